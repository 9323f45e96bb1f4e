"""Each failure of TLS names what helps, and the copy works after following that advice."""

import gc
import json
import re
import subprocess
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from orchestrator.hosting.processes.ports import reserve_ports
from tests.support.certificates import make_certificate
from tests.support.programs import program
from tests.support.shell import run_here
from tests.support.waiting import wait_until

from .servers import running_redis

pytestmark = pytest.mark.processes

CLIENT_FILES = "ssl_certfile=client.pem&ssl_keyfile=client.key"


@pytest.fixture(autouse=True)
def certificates(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("server", "client", "stranger"):
        make_certificate(tmp_path, name)


def sign_server_again(*options):
    command = "x509", "-in", "server.pem", "-signkey", "server.key", "-out", "server.pem"
    subprocess.run([program("openssl", "system"), *command, *options], check=True)


@contextmanager
def tls_server(*options):
    """Yield the URL of a server's TLS port."""
    folder = Path.cwd()
    files = "--tls-cert-file", "server.pem", "--tls-key-file", "server.key"
    clients = "--tls-ca-cert-file", "client.pem", "--tls-auth-clients", "no"
    with closing(reserve_ports("127.0.0.1", [1], start=hash(folder / "tls"))) as reserved:
        port = str(reserved.base + 1)
        with running_redis(folder, "--tls-port", port, *files, *clients, *options):
            yield f"rediss://127.0.0.1:{port}"


def check(url, code, *options):
    actual, out, err = run_here("import", url, "--dry-run", "--json", *options)
    assert actual == code, out + err
    return json.loads(out)


def advised_options(url):
    """Return what the error says to append to the URL."""
    return re.findall(r"add ([?&][\w=&]+) to the URL", check(url, 69)["hint"])


def test_unknown_authority():
    with tls_server() as url:
        assert advised_options(url) == ["?ssl_ca_certs=FILE", "?ssl_cert_reqs=none"]
        check(f"{url}?ssl_ca_certs=server.pem", 0)
        check(f"{url}?ssl_cert_reqs=none", 0)


def test_wrong_authority_does_not_repeat_the_advice():
    with tls_server() as server:
        url = f"{server}?ssl_ca_certs=stranger.pem"
        assert "lacks the authority" in check(url, 69)["hint"]
        assert advised_options(url) == ["&ssl_cert_reqs=none"]
        check(f"{url}&ssl_cert_reqs=none", 0)


def test_wrong_host_name():
    sign_server_again("-clrext")
    with tls_server() as server:
        url = f"{server}?ssl_ca_certs=server.pem"
        assert advised_options(url) == ["&ssl_check_hostname=false"]
        check(f"{url}&ssl_check_hostname=false", 0)


def test_expired_certificate():
    sign_server_again("-days", "0")
    with tls_server() as server:
        url = f"{server}?ssl_ca_certs=server.pem"
        wait_until(lambda: run_here("import", url, "--dry-run")[0])
        assert "renew" in check(url, 69)["hint"]
        assert advised_options(url) == ["&ssl_cert_reqs=none"]
        check(f"{url}&ssl_cert_reqs=none", 0)


@pytest.mark.parametrize("protocol", ["TLSv1.2", "TLSv1.3"])
def test_client_certificate(protocol):
    with tls_server("--tls-auth-clients", "yes", "--tls-protocols", protocol) as server:
        url = f"{server}?ssl_ca_certs=server.pem"
        assert advised_options(url) == ["&ssl_certfile=FILE&ssl_keyfile=FILE"]
        untrusted = CLIENT_FILES.replace("client", "stranger")
        assert "server trusts the certificate" in check(f"{url}&{untrusted}", 69)["hint"]
        check(f"{url}&{CLIENT_FILES}", 0)


def test_plain_connection_to_a_tls_port():
    with tls_server() as url:
        assert "write rediss://" in check(url.replace("rediss", "redis"), 69)["hint"]


def test_tls_connection_to_a_plain_port(source):
    url = source.url.replace("redis", "rediss")
    assert "write redis://" in check(url, 69, "--timeout", "1s")["hint"]


# redis-py 5.0.0 leaves its socket open if it can't load a file.
@pytest.mark.filterwarnings("ignore:unclosed <socket:ResourceWarning")
@pytest.mark.parametrize(
    ("options", "code", "expected"),
    [
        ("ssl_ca_certs=server.key", 69, "ssl_ca_certs must contain certificates"),
        ("ssl_ca_certs=.", 64, "ssl_ca_certs can't be read"),
        ("ssl_certfile=client.pem", 69, "ssl_keyfile its private key"),
        ("ssl_certfile=client.pem&ssl_keyfile=stranger.key", 69, "ssl_keyfile its private key"),
        ("ssl_keyfile=client.key", 64, "needs ssl_certfile"),
    ],
)
def test_unusable_file_is_named_by_its_option(options, code, expected):
    with tls_server() as url:
        report = check(f"{url}?{options}", code)
    gc.collect()
    assert expected in f"{report['message']} {report.get('hint')}"
