"""WATCH tokens, which tell a client whether a key has changed since the client watched it.

Comparing revisions is not enough. Changing a deadline does not create a revision, and a key that
was created and then deleted has no revision to compare. A token is a unique number that stays
attached to a key, even a missing key, until the key next changes. Tokens are replicated state. The
protocol, the log and snapshots call a token a ``mark``.
"""

from collections import OrderedDict
from collections.abc import Iterable
from typing import Final

from .reply_cache import mixed

WATCH_TOKENS_VERSION: Final = 5
"""The first version of commands with WATCH tokens."""
WATCH_TOKENS_MAX: Final = 10_000
"""The maximum number of tokens. Beyond it, the least recently requested token is dropped."""


class WatchTokens:
    """``numbers`` maps keys to their tokens, with the least recently requested key first.

    ``last`` is the highest number so far, and ``key_bytes`` the length of all keys.
    """

    def __init__(self) -> None:
        self.numbers: OrderedDict[bytes, int] = OrderedDict()
        self.last = 0
        self.key_bytes = 0

    def issue(self, key: bytes) -> int:
        """Return the token of a key, creating it if necessary."""
        if key in self.numbers:
            self.numbers.move_to_end(key)
        else:
            self.last += 1
            self.add(key, self.last)
            if len(self.numbers) > WATCH_TOKENS_MAX:
                self.remove([next(iter(self.numbers))])
        return self.numbers[key]

    def add(self, key: bytes, number: int) -> None:
        """Give a WATCH token to a key that has none."""
        self.numbers[key] = number
        self.key_bytes += len(key)

    def remove(self, keys: Iterable[bytes]) -> None:
        """Remove the WATCH tokens of these keys, if they have any."""
        for key in filter(self.numbers.__contains__, keys):
            del self.numbers[key]
            self.key_bytes -= len(key)

    def digest(self) -> int:
        """Return a 64-bit digest of the totals; 0 if there never was a WATCH token."""
        return mixed(self.last, len(self.numbers), self.key_bytes, 0) if self.last else 0
