"""The parameters with which a write depends on a lock.

They are in the query, and not in headers, because a gateway that does not know them must refuse the
write instead of ignoring its fence.
"""

from typing import Annotated

import msgspec
from msgspec import Meta

from raftcache.client import Fence
from raftcache.client.raw import Operation
from raftcache.limits import INT64_MAX, KEY_BYTES_MAX


class FenceQuery(msgspec.Struct, frozen=True, kw_only=True):
    """The fence of a write. The queries of all routes that write extend it."""

    fence_key: (
        Annotated[
            bytes,
            Meta(
                min_length=1,
                max_length=KEY_BYTES_MAX,
                description="Write only while the lock with this key is held; otherwise the status"
                " is 412. It needs `fence_create_rev`.",
            ),
        ]
        | None
    ) = None
    fence_create_rev: (
        Annotated[
            int,
            Meta(ge=1, le=INT64_MAX, description="The revision at which `fence_key` was created."),
        ]
        | None
    ) = None

    def __post_init__(self) -> None:
        """Refuse half of a fence."""
        if (self.fence_key is None) != (self.fence_create_rev is None):
            raise ValueError("a fence needs both ?fence_key= and ?fence_create_rev=")

    @property
    def fence(self) -> Fence | None:
        """The fence for the client library, if there is one."""
        if self.fence_key is None or self.fence_create_rev is None:
            return None
        return Fence(self.fence_key, self.fence_create_rev)

    def fenced(self, fields: Operation) -> Operation:
        """Return the fields of a request to a node with the fence, if there is one."""
        fence = self.fence
        return fields if fence is None else {**fields, "fence": msgspec.structs.asdict(fence)}
