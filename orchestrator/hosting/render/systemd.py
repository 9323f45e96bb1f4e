"""Generates a systemd unit for all hosts, and an environment file for each."""

from ...errors import EXIT_USAGE, BadConfiguration
from ..config.spec import Spec
from ..supervision.supervisor import NEVER_RESTARTED
from . import gateway_command as gateway
from .node_command import client_port, label_of, names_of, node_arguments, probes_port
from .sizes import start_seconds

UNIT = "raftcache.service"
GATEWAY_UNIT = "raftcache-gateway.service"
_GATEWAY_FILES = "/etc/raftcache/gateway"
_FINAL_CODES = " ".join(str(code) for code in (EXIT_USAGE, *NEVER_RESTARTED) if code)

_UNIT = """\
# A node of Raft Cache. This file is the same on all hosts:
#   /etc/systemd/system/{unit}
# The file HOST.env is different on each host, and becomes
#   /etc/raftcache/node.env
# The credentials are in /etc/raftcache/keys, for example from
#   raftcache credentials create keys --nodes {names}
# docs/operate/deployment.md describes all steps.

[Unit]
Description=Node of Raft Cache
Wants=network-online.target
After=network-online.target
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
TimeoutStartSec={start_seconds}s
WatchdogSec=60s
Restart=always
RestartSec=1s
# Somebody has to look at settings, data or a disk that can't be used.
RestartPreventExitStatus={final_codes}

# Change the first path if the program is installed elsewhere.
EnvironmentFile=/etc/raftcache/node.env
ExecStart=/opt/raftcache/bin/raftcache node \\
    {arguments}

User=raftcache
Group=raftcache
StateDirectory=raftcache
StateDirectoryMode=0700
UMask=0077
# Enough for any limits.clients, and for rejected connections, which stay open for a while.
LimitNOFILE=1048576

# The node writes to its state directory only, and needs no privileges.
{confinement}"""

_GATEWAY_UNIT = """\
# A gateway for clients of Redis, beside each node. This file is the same on all hosts:
#   /etc/systemd/system/{unit}
# {files} has its credential {credential}, from
#   raftcache credentials add keys gateway --role write
# the certificate of the host {certificate} with its key {key}, and the file {tokens}.
# docs/operate/deployment.md describes all steps.

[Unit]
Description=Gateway of Raft Cache
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Service]
Type=exec
Restart=always
RestartSec=1s
RestartPreventExitStatus={final_codes}

EnvironmentFile=/etc/raftcache/node.env
ExecStart=/opt/raftcache/bin/raftcache gateway \\
    {arguments}

User=raftcache
Group=raftcache
LimitNOFILE=1048576

# The gateway writes no files, and needs no privileges.
{confinement}"""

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
    arguments = node_arguments(
        spec,
        spec.hosts,
        data="/var/lib/raftcache/node",
        keys="/etc/raftcache/keys",
        http=f"127.0.0.1:{probes_port(spec)}",
    )
    names = names_of(spec.hosts)
    unit = _UNIT.format(
        unit=UNIT,
        names=",".join(names),
        arguments=" \\\n    ".join(arguments),
        start_seconds=start_seconds(spec),
        final_codes=_FINAL_CODES,
        confinement=_CONFINEMENT,
    )
    units = {UNIT: unit} | ({GATEWAY_UNIT: _gateway_unit(spec)} if spec.redis_host else {})
    return units | {
        f"{host}.env": _environment(spec, host, name)
        for host, name in zip(spec.hosts, names, strict=True)
    }


def _gateway_unit(spec: Spec) -> str:
    arguments = gateway.gateway_arguments(
        spec, spec.hosts, files=_GATEWAY_FILES, http_host="127.0.0.1"
    )
    return _GATEWAY_UNIT.format(
        unit=GATEWAY_UNIT,
        files=_GATEWAY_FILES,
        credential=gateway.CREDENTIAL,
        certificate=gateway.CERTIFICATE,
        key=gateway.CERTIFICATE_KEY,
        tokens=gateway.TOKENS,
        arguments=" \\\n    ".join(arguments),
        final_codes=_FINAL_CODES,
        confinement=_CONFINEMENT,
    )


def _environment(spec: Spec, host: str, name: str) -> str:
    text = (
        f"# /etc/raftcache/node.env on {host}: the address at which clients and nodes reach it.\n"
        f"RAFTCACHE_NODE_ADVERTISE={host}:{client_port(spec)}\n"
    )
    if spec.redis_host:
        text += f"RAFTCACHE_GATEWAY_REDIS_ADVERTISE={host}:{gateway.redis_port(spec)}\n"
    return text if name == label_of(host) else f"{text}RAFTCACHE_NODE_NAME={name}\n"
