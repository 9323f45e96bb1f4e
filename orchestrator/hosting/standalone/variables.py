"""Separates the environment variables that are settings from others with the same prefix.

Kubernetes sets variables for each Service in a namespace, and Docker for each linked container.
Their names begin with that of the Service or the link, which may well be ``raftcache-node``.
"""

import os
import re
from collections.abc import Callable, Collection, Mapping
from difflib import get_close_matches
from typing import Final

from raftcache.common.process.environment import read_variable

from ...errors import BadConfiguration
from ..config.spec import PASSWORD_VARIABLE

_OF_LINKS: Final = re.compile(
    r"""[^=]*_(
        SERVICE_(HOST|PORT(_[^=]+)?)=
      | PORT=(tcp|udp|sctp)://
      | PORT_\d+_(TCP|UDP|SCTP)(_[^=]+)?=
      | ENV_[^=]+=  # Docker: the variables of the linked container
      | NAME=/  # Docker: /container/link
    )""",
    re.VERBOSE,
)
"""The beginning of ``NAME=value`` for the variables of a Service or a link."""
_SIMILARITY_MIN: Final = 0.8


def setting_variables(
    environment: Mapping[str, str], prefix: str, known: Collection[str], warn: Callable[[str], None]
) -> dict[str, str]:
    """Return the ``known`` variables, and warn of the password and unknown prefixed variables.

    Raises:
        BadConfiguration: a variable is misspelled, or it is unclear which path it names.
    """
    if read_variable(PASSWORD_VARIABLE, environment):
        warn(
            f"warning: {PASSWORD_VARIABLE} is ignored, and protects nothing here; "
            "`up --foreground --plaintext` runs a whole cluster with that password"
        )
    found = {
        name: value
        for name in environment
        if name.startswith(prefix)
        and (value := read_variable(name, environment))
        and not _OF_LINKS.match(f"{name}={value}")
    }
    endings = [name.removeprefix(prefix) for name in known]
    for name in sorted(found.keys() - known):
        problem = f"{name}: there is no such setting"
        if near := get_close_matches(name.removeprefix(prefix), endings, 1, _SIMILARITY_MIN):
            raise BadConfiguration(problem, hint=f"did you mean {prefix}{near[0]}?")
        warn(f"warning: {problem}, so it is ignored")
        del found[name]
    for name, value in found.items():
        if value != environment[name] and os.path.lexists(environment[name]):
            raise BadConfiguration(
                f"{name} ends with a line ending, and {environment[name]!r} exists with that name",
                hint=f"if it has the data, rename it to {value!r}; then correct the variable",
            )
    return found
