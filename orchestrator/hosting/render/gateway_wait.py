"""Generates the init container that makes a new gateway in Kubernetes wait for the nodes' upgrade.

Kubernetes begins to replace the gateways as soon as their image changes, but it keeps the old
gateways until the new ones are ready. So a new pod that waits puts the gateways last. It waits only
while another gateway serves. While the nodes have no leader, a gateway that answers counts as
serving: its clients can connect and wait, and a new gateway could do no more for them.

A node is outdated if its build is earlier than the pod's build: a lost gateway must be replaced
during the upgrade too, with the image that it had. Of two builds of one release, the earlier build
is the one that a node has been running for longer. The program is part of the manifest, and not of
the image, because the manifest may name the image of the previous release.
"""

from .gateway_probe import READYZ_FUNCTION, SERVICE_REQUESTS

REQUEST_SECONDS = 5
FIRST_ANSWER_SECONDS = 15
"""How long the pod waits while no node answers, because a name lookup may fail for a moment."""
RESTART_SECONDS = 600
"""How long the pod waits for an outdated node that has stopped, before it takes it for dead.
A node does not answer while it loads its snapshot. The time starts again while it applies its log.
"""
UNSERVED_CHECKS = 3
"""After this many checks in a row without a serving gateway, the pod starts. A single check may
fall into an election."""

_PROGRAM = f"""\
import re, signal, socket, sys, time
from concurrent.futures import ThreadPoolExecutor
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Process 1 would ignore it.
from raftcache.client import Client
from raftcache.common.build import running_build
from raftcache.errors import RaftCacheError
{READYZ_FUNCTION}
service, port, gateways, https_port, key = sys.argv[1:]
own = running_build()
def release(build):
    return [int(number) for number in re.findall("[0-9]+", build)[:3]]
def status(host):
    endpoint = ("tcp://[%s]:%s" if ":" in host else "tcp://%s:%s") % (host, port)
    try:
        with Client([endpoint], key=key) as client:
            return client.status(endpoint, timeout={REQUEST_SECONDS})
    except RaftCacheError:
        return None
def statuses():
    try:
        hosts = {{found[4][0] for found in socket.getaddrinfo(service, None)}}
    except OSError:
        return []
    with ThreadPoolExecutor(len(hosts)) as pool:
        return [reply for reply in pool.map(status, hosts) if reply]
def is_outdated(reply, replies):
    if release(reply["build"]) != release(own):
        return release(reply["build"]) < release(own)
    uptimes = [other.get("uptime_ms", 0) for other in replies if other["build"] == own]
    return reply["build"] != own and reply.get("uptime_ms", 0) >= max(uptimes, default=0)
def another_gateway_serves(replies):
    with ThreadPoolExecutor({SERVICE_REQUESTS}) as pool:
        found = list(pool.map(lambda _: readyz(gateways, https_port), range({SERVICE_REQUESTS})))
    has_leader = any(reply.get("leader") for reply in replies)
    return 200 in found if has_leader else any(found)
first_answer_by = time.monotonic() + {FIRST_ANSWER_SECONDS}
while not (replies := statuses()) and time.monotonic() < first_answer_by:
    time.sleep(1)
deadlines, applied, reported = {{}}, {{}}, []
unserved_checks = 0
while True:
    now = time.monotonic()
    for reply in replies:
        if is_outdated(reply, replies):
            deadlines[reply["node"]] = now + {RESTART_SECONDS}
        elif reply["caught_up"]:
            deadlines.pop(reply["node"], None)
        elif reply["node"] in deadlines and reply.get("applied") != applied[reply["node"]]:
            deadlines[reply["node"]] = now + {RESTART_SECONDS}
        applied[reply["node"]] = reply.get("applied")
    awaited = sorted(node for node in deadlines if deadlines[node] > now)
    if not awaited:
        print("starting the gateway: no node that answers is outdated")
        break
    unserved_checks = 0 if another_gateway_serves(replies) else unserved_checks + 1
    if unserved_checks == {UNSERVED_CHECKS}:
        print("starting the gateway before the nodes are upgraded: no other gateway serves")
        break
    if awaited != reported:
        print("waiting until these nodes run build %s: %s" % (own, ", ".join(awaited)))
        print("gateways are upgraded after the nodes: run docs/deployment/update-pods.sh")
    reported = awaited
    time.sleep(2)
    replies = statuses()
"""

COMMAND = ["python3", "-u", "-c", _PROGRAM]
"""Its arguments are the nodes' headless Service, their port for clients, the gateways' Service,
its port for HTTPS, and the credential."""
