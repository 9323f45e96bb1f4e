"""Reads a command line of bash that ends at the cursor, and quotes text that continues it."""

import re
from typing import Final, NamedTuple

_SPECIAL: Final = {
    "": re.compile(r"[^\w/.,+%-]"),
    "'": re.compile("'"),
    '"': re.compile(r'["$`\\!]'),
}
"""The characters that need a backslash, by the kind of quote that is open."""


class BashLine(NamedTuple):
    """The words of a line as a program would get them; the last one is incomplete."""

    words: list[str]
    quote: str
    """The quote that is open at the end; empty if there is none."""
    is_escaped: bool
    """Whether the line ends with a backslash that lacks its character."""

    def continued(self, typed: str, word: str) -> str:
        """Return ``typed``, which is the end of the line, and after it the rest of ``word``."""
        quote = self.quote
        rest = word.removeprefix(self.words[-1])
        rest = _SPECIAL[quote].sub(lambda found: f"{quote}\\{found[0]}{quote}", rest)
        if quote and rest.endswith(quote):
            rest += quote  # bash closes the quote itself only after any other character
        return (typed[:-1] if self.is_escaped else typed) + rest


def read_line(line: str) -> BashLine:
    """Split a line into words and remove its quotes. Nothing is expanded."""
    words, quote, is_escaped, is_begun = [""], "", False, False
    for character in line:
        if is_escaped:
            words[-1] += "\\" + character if quote and character not in '"$`\\' else character
            is_escaped = False
        elif character == "\\" and quote != "'":
            is_escaped = True
        elif character in "'\"" and quote in {"", character}:
            quote = "" if quote else character
        elif quote or character not in " \t\n":
            words[-1] += character
        else:
            words += [""] * is_begun
            is_begun = False
            continue
        is_begun = True
    return BashLine(words, quote, is_escaped)
