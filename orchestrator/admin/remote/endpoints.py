"""The endpoints of nodes, from the addresses that users write."""

from ..addresses import parse_address


def parse_endpoint(text: str) -> str:
    """Return the endpoint for clients of the node at ``HOST``, ``HOST:PORT`` or an endpoint.

    Raises:
        ValueError: this is no address at which a node can be reached.
    """
    address = parse_address(text)
    if address.is_wildcard:
        raise ValueError(f"'{text}' stands for all addresses of a host; name one of them")
    return address.client


def parse_endpoints(text: str) -> tuple[str, ...]:
    """Return the endpoints in a list that is separated by commas.

    Raises:
        ValueError: one of them is no address, or there is none.
    """
    parts = [part for part in text.split(",") if part.strip()]
    if not parts:
        raise ValueError("at least one address of a node is needed, such as n1.example")
    return tuple(dict.fromkeys(map(parse_endpoint, parts)))


def shown(endpoint: str) -> str:
    """Return an endpoint as users write it."""
    return endpoint.removeprefix("tcp://")
