"""Declares the counters of a node, each with its description.

``status`` returns each of them below ``metrics``, and ``/metrics`` as ``raftcache_NAME_total``.
"""

from typing import Annotated, get_args

import msgspec


class Counters(msgspec.Struct):
    """What a node has counted since its process began."""

    rejected_connections: Annotated[
        int, "Connections closed because there were too many, or because they did not authenticate."
    ] = 0
    rejected_keys: Annotated[
        int, "Connections closed because their credential was unknown or revoked."
    ] = 0
    lease_reads: Annotated[
        int, "Reads of clients that the leader answered under its read lease, without a round."
    ] = 0


def counter_descriptions() -> dict[str, str]:
    """Return the description of each counter by its name."""
    return {field.name: get_args(field.type)[1] for field in msgspec.structs.fields(Counters)}
