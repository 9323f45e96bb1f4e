import pytest

from tests.raftcache.gateway.tokens import TOKENS, write_tokens

from .connections import Gateway


@pytest.fixture(scope="module")
def shared_gateway(tmp_path_factory):
    folder = tmp_path_factory.mktemp("tokens")
    write_tokens(folder, TOKENS)
    with Gateway(tokens_file=str(folder / "tokens")) as running:
        yield running


@pytest.fixture
def gateway(shared_gateway):
    yield shared_gateway
    shared_gateway.reset()
