"""A whole cluster in one container, with the command that the Dockerfile names."""

import compileall
import http.client
import os
import re
import string
from contextlib import closing, suppress

import psutil
import pytest
import redis

from tests.support.container import DOCKERFILE, Container, health_check
from tests.support.waiting import BOUND_S, wait_until

pytest_plugins = ["tests.support.installed"]
pytestmark = [
    pytest.mark.processes,
    pytest.mark.slow,
    pytest.mark.skipif(os.getuid() != 0, reason="a container needs root"),
]

COMMAND = re.search(r" IMAGE (.*)", DOCKERFILE)[1].split()
REDIS_PORT, HTTP_PORT = map(int, re.findall(r"--publish 127\.0\.0\.1:\d+:(\d+)", DOCKERFILE))
UNIQUE_PART = "Zq7vK2"
PASSWORD = UNIQUE_PART + string.punctuation
NEW_PASSWORD = PASSWORD.upper()
STARTED = "showing logs"


def test_one_container_serves_a_cluster_and_keeps_its_data_in_a_volume(programs, tmp_path):
    compileall.compile_dir(programs.parent / "lib", quiet=2)  # As pip does.
    programs.parent.chmod(0o755)

    def run(password):
        return Container(tmp_path, programs, COMMAND, {"RAFTCACHE_PASSWORD": password})

    with run(PASSWORD) as first:
        first.await_log(STARTED)
        assert "http://127.0.0.1:7480/" in first.logs()
        assert "without TLS" in first.logs()
        assert "without TLS" in (first.volume / ".cluster/logs/gateway.log").read_text()
        wait_until(lambda: first.execute(*health_check()).returncode == 0, "it is healthy")
        check_http(first.publish(HTTP_PORT))
        check_play(first)
        check_failover(first)
        check_that_the_password_is_hidden(first)

    with run("") as without_password:
        assert without_password.wait() == 78
        assert "RAFTCACHE_PASSWORD is not set" in without_password.logs()

    with run(NEW_PASSWORD) as second:
        second.await_log(STARTED)
        port = second.publish(REDIS_PORT)
        assert ask_redis(port, NEW_PASSWORD, "GET", "greeting") == b"hello"
        for refused in (None, PASSWORD):
            with pytest.raises(redis.AuthenticationError):
                ask_redis(port, refused, "GET", "greeting")
        second.first_process.terminate()
        assert second.wait() == 0, second.logs()
        assert not (second.volume / ".cluster/gateway-password").exists()


def ask_redis(port, password, *command):
    with redis.Redis("127.0.0.1", port, password=password, retry=None) as client:
        return client.execute_command(*command)


def check_http(port):
    def status(path, **headers):
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=BOUND_S)) as connection:
            connection.request("GET", path, headers=headers)
            return connection.getresponse().status

    bearer = f"Bearer {PASSWORD}"
    assert status("/") == 200
    assert status("/api/v1/cluster") == 401
    assert status("/api/v1/command", Authorization=bearer, Origin=f"http://127.0.0.1:{port}") == 200
    assert status("/api/v1/cluster", Authorization=bearer, Host="cache:7480") == 200
    assert status("/api/v1/cluster", Authorization=bearer, Host="other.example") == 403
    assert status("/api/v1/cluster", Authorization=bearer, Origin="http://127.0.0.1:1") == 403


def check_play(container):
    scenario = container.volume / "talk.yaml"
    scenario.write_text("load: {protocol: redis}\nsteps: [{at: 0s, isolate: one-follower}]")
    scenario.chmod(0o644)
    played = container.execute("raftcache", "chaos", "play", "talk.yaml", "--step", input="\n\n")
    assert played.returncode == 0, played
    assert "http://127.0.0.1:7480/" in played.stdout
    assert UNIQUE_PART not in played.stdout + played.stderr


def check_failover(container):
    port = container.publish(REDIS_PORT)
    assert ask_redis(port, PASSWORD, "SET", "greeting", "hello")
    killed = container.execute("raftcache", "kill", "leader")
    assert killed.returncode == 0, killed
    assert ask_redis(port, PASSWORD, "GET", "greeting") == b"hello"


def check_that_the_password_is_hidden(container):
    assert UNIQUE_PART not in container.logs()
    (command,) = container.first_process.children()
    for process in command.children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            assert UNIQUE_PART not in f"{process.cmdline()} {process.environ()}"
    state = container.volume / ".cluster"
    files = [*state.glob("*"), *state.glob("run/*"), *state.glob("logs/*")]
    found = [path for path in files if path.is_file() and UNIQUE_PART in path.read_text()]
    assert found == [state / "gateway-password"]
    assert found[0].stat().st_mode & 0o777 == 0o600
