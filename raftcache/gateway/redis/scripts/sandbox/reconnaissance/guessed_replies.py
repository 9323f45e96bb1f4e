"""Guesses the reply to a command whose data is not fetched, for a reconnaissance run.

The guess is the last reply to the most similar command. The script has already continued after that
reply, whereas a missing value often makes a script fail or return.
"""

import re
from typing import Final

from raftcache.gateway.redis.commands.plans import Arguments
from raftcache.gateway.redis.resp.replies import Reply
from raftcache.gateway.redis.scripts.sandbox.replies import string_bytes

_REPLIES_MAX: Final = 32
_REPLY_BYTES_MAX: Final = 256 << 10
_REPLY_ITEMS_MAX: Final = 10_000
"""Larger replies are not remembered, because their memory counts against the script."""
_COMPARED_BYTES: Final = 256
_WORD: Final = re.compile(rb"(?<![A-Za-z0-9])[A-Za-z]+(?![A-Za-z0-9])|^[g-zG-Z]")
"""A word without digits, or a first letter that cannot begin a hexadecimal ID."""


class GuessedReplies:
    """Remembers recent replies by the name of the command and the words in its key and field."""

    def __init__(self) -> None:
        self._replies: dict[tuple[bytes, frozenset[bytes]], tuple[Reply, Reply]] = {}
        """The last reply, and the last reply that was not empty."""
        self.prefers_values = False
        """Whether to avoid empty replies. Only some of the similar commands may tolerate them."""

    def learn(self, arguments: Arguments, reply: Reply) -> None:
        """Remember a real reply."""
        is_long = isinstance(reply, (list, dict)) and len(reply) > _REPLY_ITEMS_MAX
        if is_long or string_bytes(reply) > _REPLY_BYTES_MAX:
            return
        form = _form_of(arguments)
        _, value = self._replies.pop(form, (reply, reply))
        self._replies[form] = reply, reply or value
        if len(self._replies) > _REPLIES_MAX:
            del self._replies[next(iter(self._replies))]

    def guess(self, arguments: Arguments) -> Reply:
        """Return a plausible reply, or None if the script has not called this command recently."""
        form = name, words = _form_of(arguments)
        if form not in self._replies:
            similar = [known for known in reversed(self._replies) if known[0] == name]
            form = min(similar, key=lambda known: len(known[1] ^ words), default=form)
        last, value = self._replies.get(form, (None, None))
        return value if self.prefers_values else last


def _form_of(arguments: Arguments) -> tuple[bytes, frozenset[bytes]]:
    """Return what the calls in a loop have in common, such as ``GET`` with ``user`` and ``age``."""
    name, *operands = [argument[:_COMPARED_BYTES] for argument in arguments[:3]]
    return name, frozenset(_WORD.findall(b" ".join(operands)))
