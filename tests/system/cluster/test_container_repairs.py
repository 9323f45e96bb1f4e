"""A container with damaged nodes or an awkward volume, whose user follows the printed advice."""

import os
import re
from contextlib import suppress

import psutil
import pytest
import redis

from tests.support.container import health_check
from tests.support.damaged_folders import flipped
from tests.support.docker import PASSWORD, Docker, apply_fs_group
from tests.support.users import OTHER, is_root
from tests.support.waiting import wait_until

pytest_plugins = ["tests.support.installed"]
pytestmark = [pytest.mark.processes, is_root]

STARTED = "showing logs"
VALUE = "a-value-in-the-log"
ONE_NODE = "nodes: 1\ngateway: {http: '0.0.0.0:7480', redis: '0.0.0.0:7479', plaintext: true}\n"


@pytest.fixture
def docker(programs, tmp_path):
    with Docker(tmp_path, programs) as engine:
        yield engine


def run(docker, options="", command="up --foreground --plaintext"):
    common = "--detach --env RAFTCACHE_PASSWORD --workdir /data"
    docker.type(f"docker run {common} {options} IMAGE {command}")
    return docker.container


def restart(docker):
    docker.type("docker restart cache")
    docker.container.await_log(STARTED)


def advice(docker, pattern):
    """Return the printed command that matches, without its explanation."""
    logs = docker.container.logs()
    found = re.search(rf"(?:^|  )({pattern}.*?)(   .*)?$", logs, re.MULTILINE)
    assert found, logs
    return found[1]


def execute(docker, command):
    return docker.type(advice(docker, "docker exec").replace("raftcache COMMAND", command))


def ask(docker, *command):
    wait_until(lambda: docker.container.execute(*health_check()).returncode == 0, pause_s=0.2)
    port = docker.container.publish(7479)
    with redis.Redis("127.0.0.1", port, password=PASSWORD, decode_responses=True) as client:
        return client.execute_command(*command)


def find_process(docker, ending):
    for process in docker.container.first_process.children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            if any(word.endswith(ending) for word in process.cmdline()):
                return process
    return None


def stop_and_damage(docker, *nodes):
    for key in "abc":
        ask(docker, "SET", key, f"{VALUE}-{key}")
    execute(docker, "raftcache wait --for ready")
    assert docker.stop() == 0
    for node in nodes:
        for file in (docker.volume / ".cluster/nodes" / node).iterdir():
            data = file.read_bytes()
            if (offset := data.find(VALUE.encode())) >= 0:
                file.write_bytes(flipped(data, offset))


def test_damaged_nodes_are_repaired_in_the_container_which_ends_with_its_supervisor(docker):
    run(docker).await_log(STARTED)
    assert "n1 | " in docker.container.logs().partition("is up")[0]
    assert "raftcache.Client" not in docker.container.logs()

    stop_and_damage(docker, "n2")
    restart(docker)
    assert ask(docker, "GET", "a") == f"{VALUE}-a"
    execute(docker, advice(docker, "raftcache replace"))

    stop_and_damage(docker, "n1", "n3")
    restart(docker)
    execute(docker, advice(docker, "raftcache recover") + " --yes")
    assert ask(docker, "GET", "c") == f"{VALUE}-c"

    execute(docker, "raftcache add")
    docker.container.await_log("n4 | ")

    find_process(docker, ".supervisord").kill()
    assert docker.container.wait() == 69
    assert "supervisord has ended" in docker.container.logs()


def test_a_majority_serves_while_a_node_hangs_at_its_start(docker):
    run(docker)
    node = wait_until(lambda: find_process(docker, "n2.json"))
    node.suspend()

    assert ask(docker, "SET", "a", VALUE)

    node.resume()
    docker.container.await_log("is up")


def test_the_container_stays_while_memory_has_the_only_copy(docker):
    run(docker).await_log(STARTED)
    ask(docker, "SET", "a", VALUE)
    nodes = docker.volume / ".cluster/nodes"
    nodes.chmod(0o500)
    for folder in list(nodes.iterdir()):
        folder.rename(docker.volume / folder.name)

    docker.container.first_process.terminate()
    wait_until(lambda: docker.container.logs().count(STARTED) == 2)

    nodes.chmod(0o700)
    restart(docker)
    assert ask(docker, "GET", "a") == VALUE


def test_a_stopped_container_is_repaired_by_another_container(docker):
    (docker.volume / "cluster.yaml").write_text(ONE_NODE)
    run(docker).await_log(STARTED)
    ask(docker, "SET", "a", VALUE)
    execute(docker, "raftcache snapshot save backup")
    execute(docker, "raftcache down")
    docker.container.await_log("was taken down")
    state = docker.volume / ".cluster/cluster.json"
    state.write_text(state.read_text().replace('"restoring": ""', '"restoring": "backup"'))

    docker.type("docker restart cache")
    assert docker.container.wait() == 78
    command = advice(docker, "raftcache snapshot restore")
    docker.type(advice(docker, "docker run").replace("COMMAND", command))

    restart(docker)
    assert ask(docker, "GET", "a") == VALUE
    execute(docker, "raftcache down --wipe")
    assert docker.stop() == 0


def test_an_unnamed_user_starts_again_after_fs_group_has_opened_the_volume(docker):
    os.chown(docker.volume, 0, 0)
    (docker.volume / "lost+found").mkdir(mode=0o700)
    (docker.volume / "cluster.yaml").write_text(ONE_NODE + "authentication: true\n")
    apply_fs_group(docker.volume, OTHER)
    with run(docker, f"--read-only --user {OTHER}:{OTHER}") as killed:
        killed.await_log(STARTED)
        ask(docker, "SET", "a", VALUE)

    apply_fs_group(docker.volume, OTHER)
    restart(docker)

    assert ask(docker, "GET", "a") == VALUE
    state = docker.volume / ".cluster"
    folders = [state, *(path for path in state.rglob("*") if path.is_dir())]
    assert {path.stat().st_mode & 0o7777 for path in folders} == {0o700}


def test_the_folder_of_another_user_is_used_as_that_user_or_given_away(docker):
    os.chown(docker.volume, OTHER, OTHER)
    docker.volume.chmod(0o755)
    command = "up --foreground --plaintext --nodes 1"
    assert run(docker, command=command).wait() == 78
    assert "--workdir" not in docker.container.logs()
    user = advice(docker, "docker run --user").split()[3]
    run(docker, f"--user {user}", command).await_log(STARTED)
    docker.stop()

    assert run(docker, command=command).wait() == 78
    docker.type(advice(docker, "docker run .* chown"))
    restart(docker)
    assert ask(docker, "SET", "a", VALUE)
    docker.stop()

    assert run(docker, "--volume cache:/data:ro").wait() == 78
    assert "without `:ro`" in docker.container.logs()


def test_a_single_node_gets_the_folder_that_docker_has_created_and_keeps_it_private(docker):
    os.chown(docker.volume, 0, 0)
    docker.volume.chmod(0o755)
    assert run(docker, command="node").wait() == 78
    docker.type(advice(docker, "docker run .* chown"))
    folder = docker.volume / "node/run"
    with run(docker, command="node"):
        wait_until((folder / "admin.sock").exists)

    apply_fs_group(docker.volume, OTHER)
    run(docker, command="node")

    wait_until(lambda: folder.stat().st_mode & 0o7777 == 0o700)


def test_a_missing_working_directory_is_named(docker):
    assert run(docker, "--workdir /").wait() == 78
    assert advice(docker, "docker run") == "docker run --workdir /data ..."


def test_a_private_file_from_docker_cp_is_given_to_the_user(docker):
    file = docker.volume / "cluster.yaml"
    file.write_text(ONE_NODE)
    file.chmod(0o600)
    assert run(docker).wait() == 78

    docker.type(advice(docker, "docker run .* chown"))

    assert "is valid" in docker.type("docker run --workdir /data IMAGE check")
