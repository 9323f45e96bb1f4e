"""Chooses the names of nodes."""

from collections.abc import Sequence

from ...errors import BadConfiguration
from ..credentials.folder import ADMIN, CLUSTER

CHARACTERS_MAX = 32


def names_of(hosts: Sequence[str]) -> list[str]:
    """Return the first label of each host name, or n1, n2, n3 if those can't be names."""
    labels = [label_of(host) for host in hosts]
    are_good = all(len(label) <= CHARACTERS_MAX and not label.isdecimal() for label in labels)
    # Keys of these names exist in every cluster.
    if are_good and len({*labels, ADMIN, CLUSTER}) == len(hosts) + 2:
        return labels
    return [f"n{place}" for place in range(1, len(hosts) + 1)]


def label_of(host: str) -> str:
    """Return the name that a node at this host has by default."""
    return host.partition(".")[0]


def kubernetes_name(cluster: str) -> str:
    """Return the name of a cluster's objects in Kubernetes, which is also the prefix of its pods.

    Raises:
        BadConfiguration: it is too long.
    """
    name = cluster.lower().replace("_", "-").strip("-")
    if not name[0].isalpha():  # a Service needs a letter there
        name = f"raftcache-{name}"
    if len(name) > CHARACTERS_MAX - len("-24"):
        raise BadConfiguration(
            f"cluster: {cluster} is too long for the names of pods; use at most 29 characters"
        )
    return name
