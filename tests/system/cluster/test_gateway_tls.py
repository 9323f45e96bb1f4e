"""`up` with a gateway that has a certificate."""

import json
import urllib.error
import urllib.request
from pathlib import Path

import pytest

from tests.support.certificates import make_certificate, trusting
from tests.support.shell import BOUND_S

pytestmark = pytest.mark.processes

YAML = """
base_port: auto
nodes: 1
gateway:
  http: auto
  tls: {certificate: tls/cache.example.pem, key: tls/cache.example.key}
  names: [localhost]
"""


def test_up_serves_https_and_prints_where_the_tokens_are(shell, tmp_path):
    (tmp_path / "cluster.yaml").write_text(YAML)
    code, _, refused = shell("up")
    assert (code, "cache.example.pem: cannot be read" in refused) == (78, True)
    (tmp_path / "tls").mkdir()
    context = trusting(make_certificate(tmp_path / "tls", "cache.example"))
    started = shell.document("up")

    url, tokens = started["gateway"]["url"], Path(started["tokens"])
    assert url.startswith("https://localhost:")
    assert tokens.stat().st_mode & 0o777 == 0o600
    roles = dict(line.split() for line in tokens.read_text().splitlines())
    assert list(roles) == ["read", "write", "admin"]
    assert all(token not in json.dumps(started) for token in roles.values())

    request = urllib.request.Request(f"{url}/api/v1/cluster")  # noqa: S310 - our own URL
    with pytest.raises(urllib.error.HTTPError, match="401") as refusal:
        urllib.request.urlopen(request, timeout=BOUND_S, context=context)  # noqa: S310
    refusal.value.close()
    request.add_header("Authorization", f"Bearer {roles['read']}")
    with urllib.request.urlopen(request, timeout=BOUND_S, context=context) as answer:  # noqa: S310
        assert answer.status == 200

    assert "every HTTP request needs one" in shell("up")[1]
    assert shell.document("status")["gateway"]["state"] == "ready"
