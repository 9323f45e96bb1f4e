"""Performs the steps of a topic in a simulated cluster."""

from raftcache.client.requests.steps import Pause, run_steps

BUSY = {"ok": False, "error": "overloaded", "message": "busy"}


def collect(cluster, steps, *, during_pause=lambda: None, refusing=(), asked=None):
    """Return the report. The nodes ``refusing`` answer with an error."""

    def ask(node, request):
        if node not in {process.name for process in cluster.running}:
            return None
        if request["op"] == "inspect" and node in refusing:
            return BUSY
        reply = cluster.ask(node, **request)
        if asked is not None and request["op"] == "inspect":
            asked.append(reply)
        return reply

    def perform(step):
        if isinstance(step, Pause):
            return during_pause()
        return {node: ask(node, step.request) for node in step.nodes or cluster.names}

    return run_steps(steps, perform)


def store(cluster, node, values, **options):
    ops = [{"op": "set", "key": key, "value": value, **options} for key, value in values.items()]
    reply = cluster.ask(node, "batch", ops=ops)
    assert all(result["ok"] for result in reply["results"]), reply
