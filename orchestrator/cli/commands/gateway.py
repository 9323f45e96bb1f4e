"""`gateway`: runs a gateway in the foreground, on any host."""

import os
import sys
from pathlib import Path

from raftcache.common.process.logs import set_up_logging

from ...errors import BadConfiguration
from ...extra import require_extra
from ...hosting.config.memory_fit import warn_of_bulk_writes
from ...hosting.processes.environment import program_environment
from ...hosting.standalone.gateway import FLAGS, read_gateway_settings
from ..command import CommandCall, argument, command


@command(
    *(
        argument(f"--{flag}", metavar=placeholder, help=meaning)
        for flag, (placeholder, meaning) in FLAGS.items()
    ),
)
def run_gateway(call: CommandCall) -> int:
    """Run a gateway for HTTP and Redis' protocol in the foreground, for nodes on other hosts.

    It serves data and the live page, and can transfer the leadership and add and remove nodes. The
    nodes at --endpoints tell it about all other nodes. Each option is also an environment variable,
    such as `RAFTCACHE_GATEWAY_LISTEN` for `--listen`. For a cluster of this host, `up` starts a
    gateway.

    Examples:
        bin/cluster gateway --endpoints n1.example,n2.example --key client-web.json
        bin/cluster gateway --endpoints n1.example,n2.example --redis 127.0.0.1:7479
    """
    require_extra()
    from raftcache.gateway.access.token_file import create_tokens
    from raftcache.gateway.main import follow_members, run
    from raftcache.gateway.settings import SettingsError

    options = call.options
    given = {flag: getattr(options, flag.replace("-", "_")) for flag in FLAGS}
    given["endpoints"] = ",".join(options.endpoints or ())
    given["key"] = options.key_file
    settings = read_gateway_settings(given, os.environ, call.console.note)
    warn_of_bulk_writes(call.console.note)
    set_up_logging(sys.stdout)
    try:
        if settings.tokens_file and create_tokens(Path(settings.tokens_file)):
            call.console.note(f"wrote {settings.tokens_file} with a token for each role")
    except SettingsError as error:
        raise BadConfiguration(str(error)) from error
    os.environ.update(program_environment())  # for the commands that the gateway runs
    return run(settings, follow_members)
