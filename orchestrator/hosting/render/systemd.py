"""Generates a systemd unit for all hosts, and an environment file for each."""

from raftcache.gateway.settings import PLANNED_STOP_SECONDS

from ...errors import EXIT_USAGE, BadConfiguration
from ..config.spec import Spec
from ..supervision.supervisor import NEVER_RESTARTED
from . import commands
from .commands import CERTIFICATE, CERTIFICATE_KEY, TOKENS, client_port, probes_port
from .sizes import start_seconds

UNIT = "raftcache.service"
GATEWAY_UNIT = "raftcache-gateway.service"
_GATEWAY_FILES = "/etc/raftcache/gateway"
_FINAL_CODES = " ".join(str(code) for code in (EXIT_USAGE, *NEVER_RESTARTED) if code)
_NEXT_LINE = " \\\n    "

_CONFINEMENT = """\
NoNewPrivileges=yes
CapabilityBoundingSet=
ProtectSystem=strict
ProtectHome=yes
PrivateTmp=yes
PrivateDevices=yes
ProtectProc=invisible
ProtectClock=yes
ProtectHostname=yes
ProtectControlGroups=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
LockPersonality=yes
RemoveIPC=yes
RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallErrorNumber=EPERM

[Install]
WantedBy=multi-user.target
"""


def render_systemd(spec: Spec) -> dict[str, str]:
    """Return the content of each file by its name.

    Raises:
        BadConfiguration: the hosts are missing.
    """
    if not spec.hosts:
        raise BadConfiguration(
            "the names of the hosts are missing",
            hint="--hosts n1.example,n2.example,n3.example   or set `hosts` in cluster.yaml",
        )
    units = {UNIT: _node_unit(spec)}
    if spec.redis_host:
        units[GATEWAY_UNIT] = _gateway_unit(spec)
    return units | {
        f"{host}.env": _environment(spec, host, name)
        for host, name in zip(spec.hosts, commands.names_of(spec.hosts), strict=True)
    }


def _node_unit(spec: Spec) -> str:
    arguments = commands.node_arguments(
        spec,
        spec.hosts,
        data="/var/lib/raftcache/node",
        keys="/etc/raftcache/keys",
        http=f"127.0.0.1:{probes_port(spec)}",
    )
    return f"""\
# A node of Raft Cache. This file is the same on all hosts:
#   /etc/systemd/system/{UNIT}
# The file HOST.env is different on each host, and becomes
#   /etc/raftcache/node.env
# The credentials are in /etc/raftcache/keys, for example from
#   raftcache credentials create keys --nodes {",".join(commands.names_of(spec.hosts))}
# docs/operate/deployment.md describes all steps.

[Unit]
Description=Node of Raft Cache
Wants=network-online.target
After=network-online.target time-sync.target
# The default dependencies, except one: the boot does not wait until the cluster has a leader.
DefaultDependencies=no
Requires=sysinit.target
After=sysinit.target basic.target
Conflicts=shutdown.target
Before=shutdown.target
# Start a node that fails again for as long as it takes.
StartLimitIntervalSec=0

[Service]
# The node is ready when the cluster has a leader, and the node has its data.
Type=notify
# A node that hangs is restarted. One that waits for other nodes extends the time for its start.
TimeoutStartSec={start_seconds(spec)}s
WatchdogSec=60s
Restart=always
RestartSec=1s
# Somebody has to look at settings, data or a disk that can't be used.
RestartPreventExitStatus={_FINAL_CODES}

# Change the first path if the program is installed elsewhere.
EnvironmentFile=/etc/raftcache/node.env
ExecStart=/opt/raftcache/bin/raftcache node \\
    {_NEXT_LINE.join(arguments)}

User=raftcache
Group=raftcache
StateDirectory=raftcache
StateDirectoryMode=0700
UMask=0077
# Enough for any limits.clients, and for rejected connections, which stay open for a while.
LimitNOFILE=1048576

# The node writes to its state directory only, and needs no privileges.
{_CONFINEMENT}"""


def _gateway_unit(spec: Spec) -> str:
    arguments = commands.gateway_arguments(
        spec, spec.hosts, files=_GATEWAY_FILES, http_host="127.0.0.1"
    )
    # Units stop in reverse order. With more hosts, the gateway can drain without the local node.
    local_node = f" {UNIT}" if len(spec.hosts) < 3 else ""
    return f"""\
# A gateway for clients of Redis, beside each node. This file is the same on all hosts:
#   /etc/systemd/system/{GATEWAY_UNIT}
# {_GATEWAY_FILES} has its credential {commands.CREDENTIAL}, from
#   raftcache credentials add keys gateway --role write
# the certificate of the host {CERTIFICATE} with its key {CERTIFICATE_KEY}, and the file {TOKENS}.
# docs/operate/deployment.md describes all steps.

[Unit]
Description=Gateway of Raft Cache
Wants=network-online.target
After=network-online.target time-sync.target{local_node}
StartLimitIntervalSec=0

[Service]
Type=exec
# The gateway drains after SIGTERM, and needs its Lua processes until it ends.
KillMode=mixed
TimeoutStopSec={PLANNED_STOP_SECONDS}s
Restart=always
RestartSec=1s
RestartPreventExitStatus={_FINAL_CODES}

EnvironmentFile=/etc/raftcache/node.env
ExecStart=/opt/raftcache/bin/raftcache gateway \\
    {_NEXT_LINE.join(arguments)}

User=raftcache
Group=raftcache
LimitNOFILE=1048576

# The gateway writes no files, and needs no privileges.
{_CONFINEMENT}"""


def _environment(spec: Spec, host: str, name: str) -> str:
    text = (
        f"# /etc/raftcache/node.env on {host}: the address at which clients and nodes reach it.\n"
        f"RAFTCACHE_NODE_ADVERTISE={host}:{client_port(spec)}\n"
    )
    if spec.redis_host:
        text += f"RAFTCACHE_GATEWAY_REDIS_ADVERTISE={host}:{commands.redis_port(spec)}\n"
    return text if name == commands.label_of(host) else f"{text}RAFTCACHE_NODE_NAME={name}\n"
