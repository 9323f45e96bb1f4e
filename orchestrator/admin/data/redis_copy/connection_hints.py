"""Chooses the advice for a failed connection to Redis, such as the TLS option that helps.

redis-py keeps only the text of the original error, so the advice depends on OpenSSL's wording.
"""

import re

from .address import RedisAddress


def hint_for(address: RedisAddress, reason: str) -> str:
    """Return what to do about a connection that has failed with this message."""
    if "CERTIFICATE_VERIFY_FAILED" in reason:
        return _server_certificate_hint(address, reason)
    if re.search("Connection refused|No route to host|unreachable|Error -[0-9]", reason):
        return "check that Redis runs at this host and port"
    if address.tls is None:
        return "check that Redis runs there; if this port needs TLS, write rediss:// for redis://"
    if re.search(r"NO_CERTIFICATE_OR_CRL_FOUND|\[X509\] PEM lib", reason):
        return "the file of ssl_ca_certs must contain certificates in PEM format"
    if re.search("PEM lib|KEY_(VALUES|TYPE)_MISMATCH|NO_CERTIFICATE_ASSIGNED", reason):
        return (
            "ssl_certfile must name the client's certificate, and ssl_keyfile its private key, "
            "both in PEM format"
        )
    if re.search("WRONG_VERSION_NUMBER|record layer failure|Timeout connecting", reason):
        return "check that Redis runs there; if this port has no TLS, write redis:// for rediss://"
    if re.search("ALERT_.*(CERTIFICATE|UNKNOWN_CA|HANDSHAKE_FAILURE)", reason):
        return _client_certificate_hint(address)
    if "Timeout" in reason:
        return "check that Redis answers, or raise --timeout"
    # The server's alert is lost if the connection is reset before the client has read it.
    return (
        f"{_client_certificate_hint(address)}\n"
        "if this port has no TLS, write redis:// for rediss://"
    )


def _server_certificate_hint(address: RedisAddress, reason: str) -> str:
    if "mismatch" in reason:
        return (
            "use a host name that the server's certificate contains, or "
            f"{_add(address, 'ssl_check_hostname=false')}"
        )
    if re.search("has expired|not yet valid", reason):
        remedy = "check the clock of this host, and renew the server's certificate"
    elif not re.search("issuer|self.signed|first certificate", reason):
        remedy = "replace the server's certificate"
    elif _has_file(address, "ssl_ca_certs"):
        remedy = "the file of ssl_ca_certs lacks the authority that signed the server's certificate"
    else:
        remedy = (
            "for a private certificate authority or a self-signed certificate, "
            f"{_add(address, 'ssl_ca_certs=FILE')}"
        )
    return (
        f"{remedy}\nto accept any certificate, even an impostor's, "
        f"{_add(address, 'ssl_cert_reqs=none')}"
    )


def _client_certificate_hint(address: RedisAddress) -> str:
    if _has_file(address, "ssl_certfile"):
        return "check that the server trusts the certificate in ssl_certfile, and that it is valid"
    return (
        "if the server needs a client certificate, "
        f"{_add(address, 'ssl_certfile=FILE&ssl_keyfile=FILE')}"
    )


def _has_file(address: RedisAddress, option: str) -> bool:
    return option in (address.tls or {})


def _add(address: RedisAddress, options: str) -> str:
    """Return the advice to append options to the URL. A shell needs quotes around ``&``."""
    text = ("&" if address.has_options else "?") + options
    return f"add {text} to the URL" + (", and put the URL in quotes" if "&" in text else "")
