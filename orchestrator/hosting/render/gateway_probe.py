"""Generates the command by which Kubernetes decides whether a gateway gets new connections.

A pod has one readiness for all Services. `/readyz` alone would close them during an outage, when
workers have to wait, and `/healthz` alone would keep a gateway that can't reach the nodes. So a
gateway that fails `/readyz` is ready only if the gateways behind the Service fail it too.

Like the kubelet's own probes, the program sends no secret and does not verify the certificate.
"""

REQUEST_SECONDS = 4
SERVICE_REQUESTS = 3
"""More than one, because the Service may pass a request to the gateway that is being probed."""
SECONDS_MAX = (2 + SERVICE_REQUESTS) * REQUEST_SECONDS
"""The time for all requests, and for the start of Python on a busy host."""

READYZ_FUNCTION = f"""\
import http.client, ssl
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
def readyz(host, port):
    link = http.client.HTTPSConnection(host, int(port), timeout={REQUEST_SECONDS}, context=tls)
    try:
        link.request("GET", "/readyz", headers={{"Host": "localhost:" + port}})
        return link.getresponse().status
    except (OSError, http.client.HTTPException):
        return None"""
"""Defines a function that returns the HTTP status of a gateway, or None if it does not answer."""

_PROGRAM = f"""\
import sys
{READYZ_FUNCTION}
own, service, port = sys.argv[1:]
found = readyz(own, port)
if found is None:
    sys.exit("the gateway does not answer")
if found != 200 and any(readyz(service, port) == 200 for _ in range({SERVICE_REQUESTS})):
    sys.exit("the gateway can't serve requests, but another gateway can: see its log")
"""


def probe_command(service: str, port: int) -> list[str]:
    """Return the command for gateways that serve HTTPS at this port, behind this Service."""
    return ["python3", "-I", "-S", "-c", _PROGRAM, "127.0.0.1", service, str(port)]
