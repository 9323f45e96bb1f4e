"""Conditional requests: If-Match and If-None-Match (RFC 9110, 13.1).

The entity tag of a key's exact bytes is its ``mod_rev`` in quotes, such as ``"5"``. A text with an
additional newline has different bytes and therefore a different tag, ``"5-text"``. Both refer to
one revision, so a write can be conditional on either. A key that does not exist has revision 0 and
no tag.
"""

import re
from collections.abc import Sequence
from http import HTTPStatus

import msgspec

from raftcache.limits import INT64_MAX

from .responses import HttpError

_ELEMENT = re.compile(r'[ \t,]*+(\*|(?:W/)?"[\x21\x23-\x7e\x80-\U0010ffff]*")[ \t]*+(?=,|\Z)')
_OWN_TAG = re.compile(r'(W/)?"([1-9][0-9]{0,18})(-text)?"', re.ASCII)


class EntityTags(msgspec.Struct, frozen=True):
    """The entity tags in a header: any (``*``), or the tags of certain revisions."""

    everything: bool = False
    exact: frozenset[int] = frozenset()
    """Revisions whose exact bytes are listed."""
    lines: frozenset[int] = frozenset()
    """Revisions whose text with a newline is listed."""

    @property
    def revisions(self) -> frozenset[int]:
        """All listed revisions, in either form."""
        return self.exact | self.lines

    def match(self, mod_rev: int) -> bool:
        """Return whether a key at this revision (0: no key) is listed, in either form."""
        return mod_rev != 0 and (self.everything or mod_rev in self.revisions)


class Conditions(msgspec.Struct, frozen=True):
    """The conditions of a request. None: the header is missing."""

    if_match: EntityTags | None = None
    if_none_match: EntityTags | None = None

    def permit(self, mod_rev: int) -> bool:
        """Return whether a key at this revision (0: no key) may be changed."""
        if self.if_match is not None and not self.if_match.match(mod_rev):
            return False
        return self.if_none_match is None or not self.if_none_match.match(mod_rev)

    def known(self, mod_rev: int, *, line: bool) -> str | None:
        """Return the tag of this revision if the client already has it in a usable form, or None.

        With ``line``, the client requests text with a newline, and can use the exact bytes, too. In
        the other direction, it would take the newline for a part of the value.
        """
        tags = self.if_none_match
        if tags is None:
            return None
        if tags.everything or mod_rev in (tags.lines if line else tags.exact):
            return etag(mod_rev, line=line)
        return etag(mod_rev) if mod_rev in tags.exact else None

    def first_guess(self) -> int | None:
        """Return the revision for the first attempt of a write. None: read the key first."""
        guess = None
        if self.if_none_match is not None and self.if_none_match.everything:
            guess = 0
        elif self.if_match is not None and len(self.if_match.revisions) == 1:
            [guess] = self.if_match.revisions
        return guess if guess is not None and self.permit(guess) else None

    @property
    def absent(self) -> bool:
        """Whether the request has no conditions."""
        return self.if_match is None and self.if_none_match is None


def etag(mod_rev: int, *, line: bool = False) -> str:
    """Return the entity tag of a revision, or with ``line`` of its text with a newline."""
    return f'"{mod_rev}-text"' if line else f'"{mod_rev}"'


def parse_conditions(if_match: Sequence[str], if_none_match: Sequence[str]) -> Conditions:
    """Parse the conditions in these headers, which may have several lines.

    Raises:
        HttpError: A header is malformed. Ignoring it could overwrite another client's update.
    """
    return Conditions(
        # If-Match compares strongly: a weak tag never matches (RFC 9110, 13.1.1).
        _parse("If-Match", if_match, weak=False) if if_match else None,
        _parse("If-None-Match", if_none_match, weak=True) if if_none_match else None,
    )


def _parse(name: str, lines: Sequence[str], *, weak: bool) -> EntityTags:
    whole = ",".join(lines).rstrip(" \t,")
    elements = set()
    position = 0
    while position < len(whole):
        found = _ELEMENT.match(whole, position)
        if found is None:
            raise _ill_formed(name)
        position = found.end()
        elements.add(found[1])
    if "*" in elements:
        if len(elements) > 1:
            raise _ill_formed(name)
        return EntityTags(everything=True)
    exact: set[int] = set()
    text: set[int] = set()
    for element in elements:
        own = _OWN_TAG.fullmatch(element)
        if own and (weak or not own[1]) and int(own[2]) <= INT64_MAX:
            (text if own[3] else exact).add(int(own[2]))
    return EntityTags(exact=frozenset(exact), lines=frozenset(text))


def _ill_formed(name: str) -> HttpError:
    return HttpError(
        HTTPStatus.BAD_REQUEST, f'{name} must be * or a list of entity tags such as "42", "43"'
    )
