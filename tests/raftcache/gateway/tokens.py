"""A token for each role, and a gateway that requires them."""

from contextlib import contextmanager
from pathlib import Path

from tests.support.fake_node import FakeNode
from tests.support.gateway import Running, Store

TOKENS = {role: f"{role}-{'0' * 16}" for role in ("read", "write", "admin")}


def write_tokens(folder: Path, tokens: dict[str, str]) -> None:
    beside = folder / "tokens.tmp"
    beside.write_text("# tokens\n" + "".join(f"{role} {t}\n" for role, t in tokens.items()))
    beside.chmod(0o600)
    beside.replace(folder / "tokens")


@contextmanager
def gateway_with(folder, node_routes, *, has_tokens):
    """Yield a gateway, and the node behind it."""
    write_tokens(folder, TOKENS)
    tokens_file = str(folder / "tokens") if has_tokens else ""
    with (
        FakeNode(Store()) as node,
        Running([node.endpoint], tokens_file=tokens_file, node_routes=node_routes) as running,
    ):
        yield running, node
