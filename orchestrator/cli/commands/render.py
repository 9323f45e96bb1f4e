"""`render`: generates files that run the nodes on several hosts."""

import re
from collections.abc import Callable
from pathlib import Path

import msgspec

from ...errors import BadConfiguration, UsageError
from ...files import make_folder, replace_file
from ...hosting.config.cluster_file import read_spec
from ...hosting.config.spec import Spec
from ...hosting.config.syntax import parse_hosts
from ...hosting.folder.paths import NoClusterFile, locate_by_file
from ...hosting.lifecycle.new_cluster import require_file
from ...hosting.render.commands import DEFAULT_CONTAINERS, Containers
from ...hosting.render.compose import render_compose
from ...hosting.render.kubernetes import render_kubernetes
from ...hosting.render.systemd import render_systemd
from ...hosting.render.timing import MEASURED_ROUND_TRIP_MS_MAX, TOO_LONG, with_round_trip
from ...units import parse_duration_ms
from ..command import CommandCall, argument, command, switch

TARGETS: dict[str, Callable[..., dict[str, str]]] = {
    "systemd": render_systemd,
    "kubernetes": render_kubernetes,
    "compose": render_compose,
}
"""The function for each target. It returns the content of each file by its name."""
ROUND_TRIP_MS_MAX = 10_000


def _round_trip_ms(text: str) -> int:
    milliseconds = parse_duration_ms(text)
    if milliseconds > ROUND_TRIP_MS_MAX:
        raise ValueError(f"{text} is not allowed; use up to 10s")
    return milliseconds


def _image(text: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9][\w.:/@-]*", text, re.ASCII):
        raise ValueError(f"{text!r} is not the name of an image, such as example.org/raftcache:1")
    return text


@command(
    argument(
        "target", choices=list(TARGETS), metavar="|".join(TARGETS), help="what runs the nodes"
    ),
    argument(
        "--hosts",
        type=parse_hosts,
        metavar="A,B,C",
        help="names of the hosts (default: `hosts` in cluster.yaml)",
    ),
    argument(
        "--round-trip",
        type=_round_trip_ms,
        metavar="50ms",
        help="choose Raft's timeouts for this round-trip time between the hosts (default: the"
        " timeouts in cluster.yaml, which are for up to 10 ms)",
    ),
    argument(
        "--image",
        type=_image,
        metavar="NAME",
        help="the image for kubernetes and compose (default: raftcache, with this version as tag)",
    ),
    switch("--share-hosts", help="let Kubernetes run several nodes on one host, for a test"),
    argument("--output", metavar="DIR", help="write files to this folder instead of printing them"),
    switch("--force", help="replace files that have been changed"),
)
def run_render(call: CommandCall) -> None:
    """Generate files that run a node on each of several hosts.

    The sections `raft`, `storage`, `cache` and `limits` of cluster.yaml apply. Each generated file
    says at its top how to use it. compose is for a trial on one host. Without the names of hosts,
    kubernetes and compose take the number of `nodes` in cluster.yaml. With `gateway.redis`, the
    files also run gateways for clients of Redis.

    Examples:
        bin/cluster render systemd --hosts n1,n2,n3 --output files
        bin/cluster render kubernetes --image example.org/raftcache:1 > raftcache.yaml
        bin/cluster render compose > compose.yaml
    """
    options = call.options
    console = call.console
    spec = _read(call)
    if options.hosts:
        spec = msgspec.structs.replace(spec, hosts=options.hosts)
    if options.round_trip is not None:
        spec = with_round_trip(spec, options.round_trip)
        if options.round_trip > MEASURED_ROUND_TRIP_MS_MAX:
            console.note(f"warning: {TOO_LONG}")
    containers = Containers(options.image or DEFAULT_CONTAINERS.image, options.share_hosts)
    if options.target != "systemd":
        files = TARGETS[options.target](spec, containers)
    elif options.image or options.share_hosts:
        raise UsageError("--image and --share-hosts are for containers, which systemd does not use")
    else:
        files = render_systemd(spec)
    if options.output is None:
        for name, text in files.items():
            console.say(f"{_title(name) if len(files) > 1 else ''}{text}".rstrip("\n"))
    else:
        for path in write_files(Path(options.output), files, force=options.force):
            console.say(f"wrote {path}")
    console.document(files=files)


def _title(name: str) -> str:
    return f"\n# ----- {name} -----\n"


def _read(call: CommandCall) -> Spec:
    """Return the content of cluster.yaml; the defaults if there is none."""
    try:
        reading = read_spec(require_file(locate_by_file(call.options.file, call.options.state)))
    except NoClusterFile:
        return Spec()
    for warning in reading.warnings:
        call.console.note(f"warning: {warning}")
    if reading.spec.plaintext:
        call.console.note("warning: gateway.plaintext is only for `up`; rendered gateways use TLS")
    if reading.spec.users:
        call.console.note("warning: users is only for `up`; rendered nodes require credentials")
    return reading.spec


def write_files(folder: Path, files: dict[str, str], *, force: bool) -> list[Path]:
    """Write files into a folder, which is created, and return their paths.

    Raises:
        BadConfiguration: one of them exists with another content, so nothing was written.
    """
    paths = {folder / name: text for name, text in files.items()}
    try:
        for path, text in paths.items():
            if not force and path.exists() and path.read_bytes() != text.encode():
                raise BadConfiguration(
                    f"{path} exists with different content",
                    nothing_was="written",
                    hint="--force replaces it",
                )
        folder.mkdir(parents=True, exist_ok=True)
        make_folder(folder)  # only syncs it: other users may have to read these files
        for path, text in paths.items():
            replace_file(path.resolve(), text.encode(), own=True)
    except OSError as error:
        raise BadConfiguration(f"{error.filename or folder}: {error.strerror}") from error
    return list(paths)
