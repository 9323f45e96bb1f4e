"""What an error says about the effect of its step, which may not hold for the whole operation."""

import re
from typing import Final

WRITE_IN_DOUBT: Final = ": the write may or may not be applied; read to find out"
"""How a node ends its message when it gives up on a write."""

_NO_EFFECT: Final = r"nothing (?:was (?:done|changed|written)|has changed)"
_NO_EFFECT_CLAIM: Final = re.compile(
    rf"^{_NO_EFFECT}(?::|, because) |[;:,] (?:and |so )?{_NO_EFFECT}"
)


def without_no_effect_claim(message: str) -> str:
    """Return the message of a failed step, for an operation whose earlier steps had an effect.

    A step, or the node that refuses it, says "nothing was changed" about that step alone.
    """
    return _NO_EFFECT_CLAIM.sub("", message)
