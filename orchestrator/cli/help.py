"""The pages that list commands. The page of a single command is made from its docstring."""

from collections.abc import Collection

from raftcache.common.text.program import PROGRAM_NAME

from ..documentation import find_page
from .registry import AUDIENCES, EVERYDAY, GROUPS, LISTED, WITH_ENDPOINTS

_USAGE = f"usage: {PROGRAM_NAME} [--file FILE | --endpoints HOST,...] [--json] COMMAND ..."
_USAGE_COLUMNS = 18


def short_help() -> str:
    """Return the page of ``--help``, with the everyday commands."""
    return f"""\
{_USAGE}
Run, use and test a replicated key-value cache.
{_table(EVERYDAY)}
COMMAND --help explains a command; --help-all lists all. See also --version.
documentation: {find_page("README.md")}
"""


def full_help() -> str:
    """Return the page of ``--help-all``, with all commands by audience."""
    sections = "\n\n".join(
        f"{group} (for {audience}):\n{_table(GROUPS[group], marked=WITH_ENDPOINTS)}"
        for audience, groups in AUDIENCES.items()
        for group in groups
    )
    return f"""\
{_USAGE}

Commands with * take --endpoints, so they work with a cluster on other hosts.

{sections}

NODES is a name (n1), several (n1,n3), or: leader, old-leader, followers,
one-follower, one, random(2), minority, majority, all, down, paused.

exit codes: 0 success; 1 degraded, not found, or a check failed; 2 unknown
whether a write happened; 64 usage; 69 no cluster or no quorum; 75 not finished,
and safe to repeat; 78 invalid configuration.

{PROGRAM_NAME} COMMAND --help prints all options of a command, with examples.
documentation: {find_page("README.md")}
"""


def credentials_help() -> str:
    """Return the page of ``credentials --help``."""
    return f"""\
usage: {PROGRAM_NAME} credentials COMMAND DIR ...

{_table(GROUPS["authentication"])}

{PROGRAM_NAME} credentials COMMAND --help prints all options, with examples.
"""


def _table(verbs: Collection[str], marked: Collection[str] = ()) -> str:
    width = max(_USAGE_COLUMNS, *(len(LISTED[verb].usage) for verb in verbs))
    return "\n".join(
        f"  {LISTED[verb].usage:<{width}} {'*' if verb in marked else ' '} {LISTED[verb].summary}"
        for verb in verbs
    )
