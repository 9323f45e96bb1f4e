"""Observations that tests make up for the planner of `up`."""

from unittest.mock import sentinel

from orchestrator.hosting.config.table import settings_as_text
from orchestrator.hosting.lifecycle.planning.inputs import Observed
from raftcache.settings import shared_values


def observed(state, spec, view=None):
    """Return a cluster that was last started with ``spec``. Without a view, it is stopped."""
    names = [node.name for node in state.nodes]
    seen = Observed(
        state=state,
        view=view,
        restart_policy=spec.restart,
        node_settings=dict.fromkeys(names, spec),
        settings=dict.fromkeys(names, settings_as_text(shared_values(spec))),
    )
    if view is not None:
        seen.supervisor = sentinel.supervisor
        seen.running = [node.name for node in view.nodes if node.has_process]
        seen.running += ["gateway"] * state.has_gateway
        seen.builds = {name: status.build for name, status in view.reported.items()}
    return seen
