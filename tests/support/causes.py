"""Checks that events are listed after their causes.

Events can be lost while a node starts, so a cause may be missing. It must not come later.
"""

from raftcache.monitoring.narration.event_times import causes_of, step_of
from raftcache.monitoring.narration.stream import time_of

DOWN = {"ended", "killed", "stopped", "paused"}


def assert_causes_come_first(events, *, with_processes=False):
    """Check the order and the times of events.

    ``with_processes``: there are events about the processes of the nodes, too.
    """
    to_come = [step_of(event) for event in events]
    happened, followers, states, last_ms = set(), set(), _States(), 0
    for event in events:
        at_ms = time_of(event)
        what = event.get("kind"), event.get("node"), at_ms, event.get("text")
        assert at_ms >= last_ms, f"{what} is listed after {last_ms}"
        last_ms = at_ms
        for cause in causes_of(event):
            is_late = cause in to_come and cause not in happened
            assert not is_late, f"{what} is listed before its cause: {cause}"
        happened.add(to_come.pop(0))
        if event["kind"] == "leader":
            followers.add(event["node"])
        elif event["kind"] in {"leader_lost", "stopping", "process"}:
            followers.discard(event["node"])
        elif event["kind"] == "undone":  # The nodes may have been started again.
            followers -= set(event["fault"]["targets"])
        elif event["kind"] == "election_started":
            assert event["node"] not in followers, f"{what} is listed before the loss of the leader"
        if with_processes:
            states.check(event, what)


class _States:
    """The processes that are down, and those that were."""

    def __init__(self):
        self._silent = set()
        self._down = set()
        self._seen = set()
        self._stopping = set()

    def check(self, event, what):
        match event["kind"]:
            case "process":
                is_down = event["state"] in DOWN
                change = set.add if is_down else set.discard
                change(self._down, event["node"])
                change(self._silent, event["node"])
                self._stopping.discard(event["node"])
                return
            case "stopping":  # The node closes its sockets before its process ends.
                self._stopping.add(event["node"])
            case "fault":
                self._down |= set(event["fault"]["targets"])
            case "members":
                states = {one["id"]: one["process"] for one in event["nodes"]}
                self._seen |= {node for node, state in states.items() if state == "running"}
                found = {node for node in self._seen & set(states) if states[node] in DOWN}
                assert found == self._down & self._seen & set(states), (
                    f"{what} does not fit the events before"
                )
            case "leader_gone":
                assert event["leader"] in self._down | self._stopping, (
                    f"{what} is listed before the end of a process"
                )
        assert event.get("node") not in self._silent, f"{what} is listed before the node runs"
