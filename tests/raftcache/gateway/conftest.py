"""A gateway that the tests of a module share."""

from collections.abc import Iterator

import pytest

from tests.support.gateway import Running, gateway_with_store


@pytest.fixture(scope="module")
def gateway() -> Iterator[Running]:
    """Return a gateway in front of a state machine. The tests of a module share its keys."""
    with gateway_with_store() as running:
        yield running
