"""`node`: runs a single node in the foreground, on any host."""

import os
from typing import Any

from raftcache.common.process.environment import read_variable

from ...hosting.config.memory_fit import node_need, warn_of_bulk_writes, warn_of_memory
from ...hosting.standalone.launch import become_node
from ...hosting.standalone.options import flags, read_options, variable_of
from ..command import CommandCall, argument, command

_BARE: dict[str, dict[str, Any]] = {"keep-ttl": {"nargs": "?", "const": "true"}}
"""Flags that need no value, as in other commands."""


@command(
    *(
        argument(
            f"--{flag}", metavar=setting.placeholder, help=setting.meaning, **_BARE.get(flag, {})
        )
        for flag, setting in flags().items()
    ),
    argument("--config", metavar="FILE", help="YAML file with the same settings"),
)
def run_node(call: CommandCall) -> int:
    """Run one node in the foreground, on this or any other host.

    Start the same command on every host. The first nodes create a cluster, and later nodes join it.
    Each setting can also be in the `--config` file or in an environment variable, such as
    `RAFTCACHE_NODE_DATA` for `--data`. For `--users`, it also reads `RAFTCACHE_USERS`.

    Examples:
        bin/cluster node --data n1     # a cluster of one node
        bin/cluster node --config n1.yaml
    """
    given = {flag: getattr(call.options, flag.replace("-", "_")) for flag in flags()}
    file = call.options.config or read_variable(variable_of("config"))
    note = call.console.note
    options = read_options(given, os.environ, file, note)
    warn_of_memory(options.spec, note, node_need)
    warn_of_bulk_writes(note)
    become_node(options, note)
