"""A cluster whose processes are counted: ``cluster_process.py FOLDER SETTINGS``.

PYTHONPATH selects the version. It prints one line of JSON: the endpoint of the leader, and the URL
of the Redis gateway if this version has one. It stops the cluster when its input ends.
"""

import json
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Final

from benchmarks.peers.cluster_process import temporary_cluster

LEADER: Final = "n1"
"""The samples for eviction depend on the name of the leader, so it is always the same."""
_PYTHON: Final = """#!/bin/sh
case "$1 $2 $3" in
    "-P -m raftcache.node" | "-P -m raftcache.gateway")
        name=${{4##*/}}
        exec {python} -P {counted} {folder} "${{name%.json}}" "$3" "$4" ;;
esac
exec {python} "$@"
"""


def replace_python(folder: Path) -> None:
    """Make the orchestrator start nodes and gateways through ``counted_process.py``."""
    counted = Path(__file__).with_name("counted_process.py")
    paths = {"python": sys.executable, "counted": counted, "folder": folder}
    script = folder / "python"
    script.write_text(_PYTHON.format(**{key: shlex.quote(str(paths[key])) for key in paths}))
    script.chmod(0o700)
    sys.executable = str(script)


def main() -> None:
    """Run the cluster until the input ends."""
    with temporary_cluster()(shape=sys.argv[2]) as cluster:
        replace_python(Path(sys.argv[1]))
        cluster.up()
        redis_url = cluster.serve_redis() if hasattr(cluster, "serve_redis") else ""
        file = ["--file", cluster.folder / "cluster.yaml"]
        while cluster.cluster.wait("ready", seconds=60).leader != LEADER:
            transfer = [sys.executable, "-P", "-m", "orchestrator.cli", *file, "transfer", LEADER]
            subprocess.run(transfer, stdout=subprocess.DEVNULL, check=True)
        print(json.dumps([cluster.endpoints[LEADER], redis_url]), flush=True)
        sys.stdin.read()


if __name__ == "__main__":
    main()
