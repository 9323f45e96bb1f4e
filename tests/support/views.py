"""Views of a cluster and replies of nodes that tests make up."""

from orchestrator.admin.observe.probe import Prober
from orchestrator.admin.observe.view import ClusterView, NodeView


def node(name, **fields):
    """Return a voter that is ready, unless ``fields`` say otherwise."""
    unknown = dict.fromkeys(NodeView.__struct_fields__)
    usual = {"name": name, "state": "ready", "client": "", "pid": 1, "voter": True}
    return NodeView(**unknown | usual | fields)


def view_of(*nodes, **fields):
    """Return a cluster that n1 leads in term 4, unless ``fields`` say otherwise."""
    usual = {"cluster": "demo", "leader": "n1", "term": 4, "quorum": 2, "supervisor_running": True}
    return ClusterView(nodes=list(nodes), **usual | fields)


THREE_READY = view_of(node("n1"), node("n2"), node("n3"))


def answering(name, leader=None, term=5, **status):
    """Return a voter whose status names this leader, or none."""
    role = "leader" if leader == name else "follower"
    status |= {"node": name, "role": role, "term": term, "leader": leader and {"id": leader}}
    return node(name, state="ready" if leader else "behind", role=role, term=term, status=status)


KILLED = node("n1", state="killed", pid=None)
ELECTING = view_of(KILLED, answering("n2"), answering("n3"), leader=None, term=None)
ELECTED = view_of(KILLED, answering("n2", "n2"), answering("n3", "n2"), leader="n2", term=5)


class FixedStatuses(Prober):
    """A prober that always returns the same statuses, and counts the requests."""

    def __init__(self, *statuses):
        super().__init__({})
        self.asked = 0
        self._statuses = {status["node"]: status for status in statuses}

    def statuses(self, _names, _seconds):
        self.asked += 1
        return self._statuses


class Replies:
    """A prober that returns these replies in turn; None: the node is silent."""

    def __init__(self, *replies):
        self.requests = []
        self._replies = iter(replies)

    def ask(self, names, fields, _seconds):
        self.requests.append(fields)
        reply = next(self._replies)
        return dict.fromkeys(names, reply and {"ok": True} | reply)

    def close(self):
        pass
