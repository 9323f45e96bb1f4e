"""The addresses of nodes, as users write them."""

import pytest

from orchestrator.admin.addresses import parse_endpoint, parse_endpoints


def test_a_list_names_each_node_once() -> None:
    assert parse_endpoints("a, tcp://a:7400,[::1]:1,") == ("tcp://a:7400", "tcp://[::1]:1")
    with pytest.raises(ValueError, match="at least one address"):
        parse_endpoints(" , ")


@pytest.mark.parametrize("text", ["0.0.0.0:7400", "[::]", "*"])
def test_an_address_that_others_can_not_reach_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match="name one of them"):
        parse_endpoint(text)


@pytest.mark.parametrize("url", ["http://n1:7480", "redis://n1:7479/15"])
def test_the_address_of_a_gateway_is_recognised(url: str) -> None:
    with pytest.raises(ValueError, match="the address of a gateway, not of a node"):
        parse_endpoint(url)
