"""A cluster in a temporary folder, on free ports.

    with TemporaryCluster() as cluster:
        cluster.up()

Leaving the block stops the cluster, checks that nothing is left, and deletes the folder. Ctrl-C,
SIGTERM and SIGHUP leave the block like an exception, and are ignored during the clean-up. After a
SIGKILL, this module runs as a program in a second process, and cleans up.
"""

import json
import os
import shutil
import sys
import tempfile
import time
import warnings
import zlib
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any, Self

from raftcache.client.client_key import KEY_VARIABLE
from raftcache.client.discovery import ENDPOINTS_VARIABLE, temporary_folders
from raftcache.common.formats.redis_databases import job_databases_of

from ..admin.cluster import NodeRecord
from ..errors import (
    BadConfiguration,
    CheckFailed,
    EndedAtStart,
    NoCluster,
    OrchestratorError,
    PortInUse,
    RefusedToStart,
    UsageError,
)
from .cluster import Cluster
from .config import FILE_NAME, FILE_VARIABLE, STATE_NAME
from .config.cluster_file import parse_spec, read_spec
from .config.spec import GATEWAY_OFFSET, NODES_MAX, PORT_BAND, REDIS_OFFSET
from .config.temporary_settings import checked_settings
from .config.users import users_in_variable
from .folder.logs import in_order_of_time, last_lines_with_crashes, logging_programs
from .folder.paths import Paths
from .folder.state import first_nodes, load, locked, port_offsets, save
from .lifecycle.cleanup import CleanupStack
from .lifecycle.stop import stop_cluster
from .processes.child_environment import JOB_URL, REDIS_URL
from .processes.ports import PortReservation, is_free, reserve_ports
from .processes.watchdog import Watchdog
from .supervision import gateway
from .supervision.reaping import reaping_supervisor

NODES = 3
UP_SECONDS_MAX = 60.0
"""Enough for a busy host; usually it takes one second."""
CLIENTS = 500
"""Maximum client connections per node: few, so that any limit of file descriptors suffices."""
ATTEMPTS = 3
"""How many ranges of ports a start tries, if other programs take ports meanwhile."""
JOB_SETTINGS = {"never_evict": [15], "max_job_percent": 50}
"""The job database of the shipped cluster.yaml, for the section `cache`."""
_PORT_FAILURES = (PortInUse, RefusedToStart, EndedAtStart)
"""How a start can fail if another program has taken a port."""
_NOTE_LINES = 10
_NOTE_COLUMNS = 200
_REMOVE_ATTEMPTS = 5


class TemporaryCluster(CleanupStack):
    """A cluster that exists during a ``with`` block."""

    def __init__(
        self,
        nodes: int = NODES,
        *,
        prefix: str = "raftcache-",
        shape: str = "",
        clients: int = CLIENTS,
        signals: bool = True,
    ) -> None:
        """Create the folder and cluster.yaml.

        Args:
            nodes: number of nodes.
            prefix: prefix of the folder's name.
            shape: more lines for cluster.yaml, already checked.
            clients: maximum client connections per node, unless ``shape`` has `limits`.
            signals: whether signals leave the block. Pass False if the process handles them
                itself; if it ends without leaving the block, the second process cleans up.
        """
        super().__init__(signals=signals)
        self.keep = False
        """Set this to keep the folder with logs and data."""
        self.logs: Path | None = None
        """Set this before the block, to copy the logs to that folder at its end."""
        self.folder = Path(tempfile.mkdtemp(prefix=prefix))
        """The folder with cluster.yaml, logs and data."""
        self._size = nodes
        self._gateway_variables: dict[str, str] = {}
        try:
            self._settings = _settings(nodes, clients, shape)
            self._claim = _write_file(self.folder, nodes, self._settings)
            """Reserves the ports until the end, because all nodes may be down for a while."""
        except BaseException:
            shutil.rmtree(self.folder, ignore_errors=True)
            raise
        self.cluster = Cluster.at(self.folder / FILE_NAME)

    @property
    def endpoints(self) -> dict[str, str]:
        """Client endpoints by node. The first :meth:`up` may change them."""
        return {node.name: node.client for node in self._first_nodes(self._size)}

    @property
    def environment(self) -> dict[str, str]:
        """Environment variables by which other processes find this cluster, as it is now."""
        state = load(self.cluster.paths)
        nodes = self._first_nodes(self._size) if state is None else state.nodes
        return {
            ENDPOINTS_VARIABLE: ",".join(node.client for node in nodes),
            KEY_VARIABLE: "",
            FILE_VARIABLE: str(self.folder / FILE_NAME),
            **self._gateway_variables,
        }

    def events_up_to(self, last_node: int) -> list[str]:
        """Return the event endpoints of the present nodes, and of nodes that may be added later.

        For example, ``last_node=5`` covers n1 to n5. The first :meth:`up` may change the endpoints.
        """
        return [node.events for node in self._first_nodes(max(last_node, len(self.endpoints)))]

    def up(self, before_attempt: Callable[[], None] = lambda: None) -> None:
        """Start all nodes and wait until they are ready.

        If another program takes a port during the first start, it begins again on other ports.
        ``before_attempt`` is called when the ports are chosen, and no node runs on them yet.

        Raises:
            TryAgain: they were not ready in time.
        """
        attempts = 1 if self.cluster.paths.cluster_json.exists() else ATTEMPTS
        for attempt in range(1, attempts + 1):
            before_attempt()
            try:
                self.cluster.up(seconds=UP_SECONDS_MAX)
            except _PORT_FAILURES:
                if attempt == attempts:
                    raise
                self._move()
            else:
                return

    def _move(self) -> None:
        """Delete what a failed start has left, and choose other ports."""
        self._stop(wipe=True)
        with closing(self._claim):  # It is held until then, so that it is not chosen again.
            self._claim = _write_file(self.folder, self._size, self._settings)

    def serve_redis(self) -> str:
        """Return the URL of the Redis gateway.

        Start a gateway if ``shape`` has no section `gateway`.

        Raises:
            OrchestratorError: the gateway could not be started.
        """
        if self.cluster.state.redis:
            return self._start_gateway()
        file = self.folder / FILE_NAME
        text = file.read_text()

        def start() -> str:
            file.write_text(f"{text}gateway: {{redis: '{self._free_redis_address()}'}}\n")
            return self._start_gateway()

        for _ in range(ATTEMPTS - 1):
            with suppress(*_PORT_FAILURES):
                return start()
        return start()

    def serve_jobs(self) -> str:
        """Return the gateway's URL with the highest job database; empty if there is none."""
        databases = job_databases_of(read_spec(self.folder / FILE_NAME).spec.never_evict)
        return f"{self.serve_redis()}/{databases[-1]}" if databases else ""

    def export_gateway(self) -> None:
        """Start the Redis gateway, and add its URLs to :attr:`environment`."""
        self._gateway_variables = {
            REDIS_URL: self.serve_redis(),
            JOB_URL: self.serve_jobs(),
        }

    def _free_redis_address(self) -> str:
        """Return the usual address, or a later one if another program has taken its port."""
        host, base = self._claim.host, self._claim.base
        ports = range(base + REDIS_OFFSET, base + PORT_BAND)
        return f"{host}:{next((port for port in ports if is_free(host, port)), ports[0])}"

    def _start_gateway(self) -> str:
        paths = self.cluster.paths
        with locked(paths, "up"):
            state = self.cluster.state
            spec = read_spec(self.folder / FILE_NAME).spec
            gateway.set_addresses(state, spec)
            save(paths, state)
            gateway.apply_settings(paths, state, spec)
        gateway.await_ready(paths, state)
        return state.redis_url

    def down(self) -> None:
        """Stop the cluster, and delete its folder unless ``keep`` is set.

        Raises:
            CheckFailed: processes, ports or sockets are left, so nothing was deleted.
        """
        with closing(self._claim):
            self._stop(wipe=not self.keep)
        if not self.keep:
            shutil.rmtree(self.folder, ignore_errors=True)

    def _stop(self, *, wipe: bool) -> None:
        # NoCluster: it was never started.
        with suppress(NoCluster), reaping_supervisor(self.cluster.paths):
            if leftovers := stop_cluster(
                self.cluster.paths, wipe=wipe, at_once=True, force=True
            ).leftovers.found:
                raise CheckFailed("still there: " + "; ".join(leftovers))

    def __enter__(self) -> Self:
        """Install the signal handlers, and start the second process."""
        super().__enter__()
        program = [__name__, str(self.folder), *([str(self.logs)] if self.logs else [])]
        self.callback(self._end, Watchdog(program, new_session=True))
        return self

    def _end(self, watchdog: Watchdog) -> None:
        """Stop the cluster. If that is interrupted, the second process does it."""
        if not watchdog.is_ours:
            return  # A forked child leaves the cluster to its parent.
        problem = _copy_logs(self.cluster.paths, self.logs) if self.logs else ""
        try:
            self.down()
        except Exception:
            watchdog.dismiss()
            raise
        watchdog.dismiss()
        if problem:
            warnings.warn(problem, stacklevel=1)

    def _first_nodes(self, count: int) -> list[NodeRecord]:
        return first_nodes(self._claim.host, self._claim.base, count)


@contextmanager
def temporary_cluster(
    nodes: int = NODES, *, settings: Mapping[str, Any] | None = None, logs: str | Path | None = None
) -> Iterator[Cluster]:
    """Start an empty :class:`Cluster` on free ports, for a ``with`` block.

    Leaving the block closes its clients, stops its nodes and deletes its data. If the script is
    killed, a second process does that. An exception gets a note with the cluster's last events.

    ``settings`` has sections of cluster.yaml, such as ``{"gateway": {"redis": "auto"}}``. At the
    end, the logs are copied to the folder ``logs``, where they replace files of the same names.
    """
    if type(nodes) is not int or not 1 <= nodes <= NODES_MAX:
        raise UsageError(f"nodes={nodes!r}: expected a number from 1 to {NODES_MAX}")
    shape = "" if settings is None else _shape_of(checked_settings(settings))
    log_folder = None if logs is None else _make_log_folder(logs)
    site = TemporaryCluster(nodes, shape=shape, signals=False)
    site.logs = log_folder
    with site, site.cluster as cluster:
        site.up()
        temporary_folders.add(site.folder)
        site.callback(temporary_folders.discard, site.folder)
        try:
            yield cluster
        except BaseException as error:
            with suppress(OSError):
                error.add_note(_last_events(cluster.paths, log_folder))
            raise


def _shape_of(settings: dict[str, Any]) -> str:
    """Return lines of cluster.yaml. A gateway gets a job database, as with `run --gateway`."""
    defaults: dict[str, Any] = {"limits": {"clients": CLIENTS}, "chaos": {"enabled": True}}
    if settings.get("gateway") and "never_evict" not in (settings.get("cache") or {}):
        defaults["cache"] = JOB_SETTINGS
    merged = {name: values | (settings.get(name) or {}) for name, values in defaults.items()}
    items = (settings | merged).items()
    return "".join(f"{name}: {json.dumps(value, ensure_ascii=False)}\n" for name, value in items)


def _make_log_folder(logs: object) -> Path:
    """Create the folder for the logs, and check at once that it takes files."""
    if not isinstance(logs, str | os.PathLike) or not logs:
        raise UsageError(f"logs={logs!r}: expected the path of a folder")
    try:
        folder = Path(logs).absolute()
        folder.mkdir(parents=True, exist_ok=True)
        tempfile.TemporaryFile(dir=folder).close()
    except (OSError, ValueError) as error:
        raise UsageError(f"logs={str(logs)!r}: expected a writable folder: {error}") from None
    return folder


def _copy_logs(paths: Paths, folder: Path) -> str:
    """Copy the logs. A problem is returned, because it must not prevent the clean-up."""
    try:
        folder.mkdir(parents=True, exist_ok=True)
        for file in paths.logs.glob("*.*"):
            with suppress(FileNotFoundError):  # It was just rotated.
                shutil.copyfile(file, folder / file.name)
    except OSError as error:
        return f"the logs of the temporary cluster could not be copied to {folder}: {error}"
    return ""


def _last_events(paths: Paths, log_folder: Path | None) -> str:
    logs = last_lines_with_crashes(paths, logging_programs(paths), _NOTE_LINES)
    lines = [f"  {name}: {line}"[:_NOTE_COLUMNS] for name, line in in_order_of_time(logs)]
    rest = f"all logs: {log_folder}" if log_folder else "logs=FOLDER keeps all logs"
    return "\n".join([f"last events of the temporary cluster ({rest}):", *lines[-_NOTE_LINES:]])


def with_job_database(shape: str) -> str:
    """Return these lines of cluster.yaml with a section `cache` that defines a job database.

    An existing section `cache` is dropped, because a scenario has it only for its built-in load.
    """
    others = [line for line in shape.splitlines(keepends=True) if not line.startswith("cache:")]
    return f"{''.join(others)}cache: {json.dumps(JOB_SETTINGS)}\n"


def _settings(nodes: int, clients: int, shape: str) -> str:
    """Return the text of cluster.yaml, without the ports."""
    given = {line.partition(":")[0] for line in shape.splitlines()}
    limits = f"{{clients: {clients}}}"
    own = {"cluster": "throwaway", "nodes": nodes, "limits": limits, "chaos": "{enabled: true}"}
    if not parse_spec(shape.encode()).spec.authentication and (users := users_in_variable()):
        own["users"] = json.dumps(users, ensure_ascii=False)
    return "".join(f"{name}: {own[name]}\n" for name in own if name not in given) + shape


def _write_file(folder: Path, nodes: int, text: str) -> PortReservation:
    """Write cluster.yaml with these settings and free ports; return their reservation."""
    host = parse_spec(text.encode()).spec.host
    start = zlib.crc32(bytes(folder))
    claim = reserve_ports(host, [*port_offsets(nodes), REDIS_OFFSET, GATEWAY_OFFSET], start=start)
    if claim is None:
        raise BadConfiguration("found no free range of ports on this host")
    (folder / FILE_NAME).write_text(f"{text}base_port: {claim.base}\n")
    return claim


def main(arguments: list[str]) -> int:
    """Remove a temporary cluster whose owner was killed; return 0 if nothing is left of it."""
    folder, *logs = map(Path, arguments)
    if logs:
        _copy_logs(Paths(folder / STATE_NAME, None), logs[0])
    for attempt in range(_REMOVE_ATTEMPTS):
        time.sleep(0.2 * attempt)
        try:
            if Cluster.at(folder / FILE_NAME).down(wipe=True).leftovers.found:
                continue
        except NoCluster:
            pass  # the owner was killed before it started the cluster
        except (OrchestratorError, OSError):
            continue
        shutil.rmtree(folder, ignore_errors=True)
        return 0
    return 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
