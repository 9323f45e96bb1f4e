"""Sets up the log of a node or a gateway. The client leaves that to its program."""

import logging
from typing import Final, TextIO

_FORMAT: Final = "%(asctime)s %(levelname)s %(message)s"


def set_up_logging(stream: TextIO, formatter: logging.Formatter | None = None) -> None:
    """Write messages from the level INFO on to ``stream``, by default each with its time."""
    handler = logging.StreamHandler(stream)
    handler.setFormatter(formatter or logging.Formatter(_FORMAT))
    logging.basicConfig(level=logging.INFO, handlers=[handler])
