"""Kinds of load, with requests that are encoded in advance.

The generator shares the processors with the nodes and must be cheap. Requests are joined from
encoded parts, and only ``ok`` and ``id`` are read from a reply.
"""

from typing import Final

import msgspec

KEY_PREFIX: Final = "bench:"
KEYS_MAX: Final = 10_000
ENCODED_BYTES_MAX: Final = 32 * 1024 * 1024
"""The memory for the encoded requests of one load."""
REQUESTS_MIN: Final = 16
SLOT_DIGITS: Final = 6
OK: Final = b"\xa2ok\xc3"
NOT_OK: Final = b"\xa2ok\xc2"
ID: Final = b"\xa2id" + bytes([0xA0 | SLOT_DIGITS])
"""The field name ``id`` and the header of a text: the number of a slot, with a fixed width."""
CACHE: Final = "cache"
CACHES: Final = (CACHE, "cache-nowait")
MIXES: Final = (*CACHES, "set", "get", "90/10")
_STRIDE: Final = 7_919  # a prime: all keys are used, and neighbours are far apart
_encode = msgspec.msgpack.Encoder().encode


class Load(msgspec.Struct, frozen=True):
    """A kind of load."""

    clients: int
    """Connections."""
    in_flight: int = 1
    """Requests under way on each connection; 1: a REQ socket, more: a DEALER."""
    batch: int = 1
    """Operations in a request; 1: no batch."""
    mix: str = "set"
    """``set``, ``get``, ``90/10``: nine gets to a set, or ``cache``: see ``cache_workload``."""
    value_bytes: int = 256

    @property
    def name(self) -> str:
        """The description for people."""
        many = f"{self.clients} x {self.in_flight}" if self.in_flight > 1 else f"{self.clients}"
        per_batch = f", {self.batch} a batch" if self.batch > 1 else ""
        return f"{self.mix}, {many}{per_batch}"

    @property
    def keys(self) -> int:
        """How many keys the load uses: fewer if values are large."""
        room = ENCODED_BYTES_MAX // (self.value_bytes + 64)
        return max(REQUESTS_MIN, min(KEYS_MAX, room))


class Request(msgspec.Struct, frozen=True):
    """An encoded request in two parts, before and after the digits of the slot."""

    head: bytes
    tail: bytes


def value_of(load: Load) -> bytes:
    """Return the value that a load writes."""
    digits = b"0123456789"
    return (digits * (load.value_bytes // len(digits) + 1))[: load.value_bytes]


def key_of(number: int) -> bytes:
    """Return the key with this number."""
    return f"{KEY_PREFIX}{number:08d}".encode()


def requests_of(load: Load) -> list[Request]:
    """Encode the requests of this load, which are sent repeatedly, with different keys."""
    value = value_of(load)
    size = load.batch * (48 if load.mix == "get" else 48 + load.value_bytes)  # at most
    count = max(REQUESTS_MIN, min(load.keys, ENCODED_BYTES_MAX // size))
    operations = 0
    made = []
    for _ in range(count):
        group: list[dict[str, object]] = []
        for _ in range(load.batch):
            is_set = load.mix == "set" or (load.mix != "get" and operations % 10 == 0)
            key = key_of(operations * _STRIDE % load.keys)
            group.append(
                {"op": "set", "key": key, "value": value} if is_set else {"op": "get", "key": key}
            )
            operations += 1
        made.append(_request(group))
    return made


def fill_requests(load: Load) -> list[bytes]:
    """Encode batches that write every key of a load once, so that every get finds a value."""
    value = value_of(load)
    batch = max(1, min(100, 1024 * 1024 // (load.value_bytes + 64)))
    keys = [key_of(number) for number in range(load.keys)]
    return [
        whole(_request([{"op": "set", "key": key, "value": value} for key in group]), 0)
        for group in (keys[start : start + batch] for start in range(0, len(keys), batch))
    ]


def whole(request: Request, slot: int) -> bytes:
    """Return a complete request."""
    return request.head + slot_digits(slot) + request.tail


def slot_digits(slot: int) -> bytes:
    """Return the text for a slot."""
    return b"%0*d" % (SLOT_DIGITS, slot)


def _request(operations: list[dict[str, object]]) -> Request:
    if len(operations) == 1:
        op, fields = str(operations[0]["op"]), {**operations[0]}
        del fields["op"]
    else:
        op, fields = "batch", {"ops": operations}
    head = bytes([0x80 | (2 + len(fields))]) + _encode("op") + _encode(op) + ID
    tail = b"".join(_encode(name) + _encode(field) for name, field in fields.items())
    return Request(head, tail)
