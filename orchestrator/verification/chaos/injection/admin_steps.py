"""Executes the steps that change the members or the leader."""

from ....admin.membership.operation import NewNode
from ....errors import UsageError
from ....hosting.folder.paths import Paths
from ....hosting.membership.commands import begin

ADD_SECONDS_MAX = 30.0
"""How long a new node may take to catch up. Later steps wait meanwhile."""


def administer(paths: Paths, action: str, selector: str, nodes: list[str]) -> list[str]:
    """Execute a step on the ``nodes`` of its selector; return the added, removed or leading ones.

    Raises:
        OrchestratorError: it was refused, or was not complete in time.
    """
    with begin(paths, action) as operation:
        if action == "transfer":
            return [operation.transfer(nodes).leader]
        if action == "remove":
            operation.remove(nodes)
            return nodes
        if selector in operation.before:
            raise UsageError(f"{selector} is a member already")
        if selector.isdigit():
            operation.scale(len(operation.before) + int(selector), ADD_SECONDS_MAX)
        else:
            operation.add(NewNode(selector), ADD_SECONDS_MAX)
        return operation.outcomes[0].added
