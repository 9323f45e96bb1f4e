"""Configures logging for a node or a gateway. The client leaves logging to the application."""

import logging
from typing import Final, TextIO

_FORMAT: Final = "%(asctime)s %(levelname)s %(message)s"


def set_up_logging(stream: TextIO, formatter: logging.Formatter | None = None) -> None:
    """Log messages of level INFO and above to ``stream``. The default format has timestamps."""
    handler = logging.StreamHandler(stream)
    handler.setFormatter(formatter or logging.Formatter(_FORMAT))
    logging.basicConfig(level=logging.INFO, handlers=[handler])
