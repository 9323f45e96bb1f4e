"""Certificates for tests, made by OpenSSL."""

import ssl
import subprocess
from pathlib import Path

from raftcache.gateway.settings import Tls
from tests.support.programs import program


def make_certificate(folder: Path, name: str) -> Tls:
    """Return a certificate for ``name`` and 127.0.0.1, signed by its own key."""
    made = Tls(str(folder / f"{name}.pem"), str(folder / f"{name}.key"))
    subprocess.run(
        [
            program("openssl", "system"),
            *("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"),
            *("-nodes", "-days", "2", "-subj", f"/CN={name}", "-out", made.certificate),
            *("-keyout", made.key, "-addext", f"subjectAltName=DNS:{name},IP:127.0.0.1"),
        ],
        check=True,
        capture_output=True,
    )
    return made


def trusting(tls: Tls) -> ssl.SSLContext:
    """Return what a client uses that trusts only this certificate."""
    context = ssl.create_default_context(cafile=tls.certificate)
    context.check_hostname = False
    return context
