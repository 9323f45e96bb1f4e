"""The commands and their options, as the help pages list them."""

import contextlib
import io
import re

from orchestrator.cli import main
from orchestrator.cli.registry import LISTED


def help_page(verb: str) -> str:
    """Return a verb's help page; empty if there is no such verb."""
    page = io.StringIO()
    with (
        contextlib.redirect_stdout(page),
        contextlib.redirect_stderr(io.StringIO()),
        contextlib.suppress(SystemExit),
    ):
        main([*verb.split(), "--help"])
    return page.getvalue()


def describe_commands() -> dict[str, list[str]]:
    """Return the options of each verb."""
    found = {}
    for verb in sorted(LISTED):
        lines = re.findall(r"^  (-.*?)(?:  |$)", help_page(verb), re.MULTILINE)
        found[verb] = sorted({word for line in lines for word in re.findall(_OPTION, line)})
    return found


_OPTION = r"(?<![\w-])--?[a-z][a-z-]*"


def lacks(page: str, option: str) -> bool:
    """Tell whether a help page does not name an option."""
    return re.search(rf"(?<![\w-]){option}(?![\w-])", page) is None
