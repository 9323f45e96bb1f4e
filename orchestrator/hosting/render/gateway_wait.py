"""Generates the init container that makes a new gateway in Kubernetes wait for the nodes' upgrade.

Kubernetes begins to replace the gateways as soon as their image changes, but it keeps the old
gateways until the new ones are ready. So a new pod that waits puts the gateways last.

A node is outdated if its build differs from the pod's build, unless it runs a later release: a lost
gateway must be replaced during the upgrade too, with the image that it had. The program is part of
the manifest, and not of the image, because the manifest may name the image of any release.
"""

REQUEST_SECONDS = 5
FIRST_ANSWER_SECONDS = 15
"""How long the pod waits while no node answers, because a name lookup may fail for a moment."""
RESTART_SECONDS = 600
"""How long the pod waits for an outdated node that has stopped, before it takes it for dead.
A node does not answer while it loads its snapshot. The time starts again while it applies its log.
"""

_PROGRAM = f"""\
import re, signal, socket, sys, time
from concurrent.futures import ThreadPoolExecutor
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Process 1 would ignore it.
try:
    from raftcache.client import Client
    from raftcache.common.build import running_build
    from raftcache.errors import RaftCacheError
except ImportError as error:
    print("not waiting for the nodes, because this image can't ask them:", error)
    sys.exit()
service, port, key = sys.argv[1:]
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
first_answer_by = time.monotonic() + {FIRST_ANSWER_SECONDS}
while not (replies := statuses()) and time.monotonic() < first_answer_by:
    time.sleep(1)
deadlines, applied, reported = {{}}, {{}}, []
while True:
    now = time.monotonic()
    for reply in replies:
        if reply["build"] != own and release(reply["build"]) <= release(own):
            deadlines[reply["node"]] = now + {RESTART_SECONDS}
        elif reply["caught_up"]:
            deadlines.pop(reply["node"], None)
        elif reply["node"] in deadlines and reply.get("applied") != applied[reply["node"]]:
            deadlines[reply["node"]] = now + {RESTART_SECONDS}
        applied[reply["node"]] = reply.get("applied")
    awaited = sorted(node for node in deadlines if deadlines[node] > now)
    if not awaited:
        break
    if awaited != reported:
        print("waiting until these nodes run build %s: %s" % (own, ", ".join(awaited)))
        print("gateways are upgraded after the nodes: run docs/deployment/update-pods.sh")
    reported = awaited
    time.sleep(2)
    replies = statuses()
print("starting the gateway: no node that answers is outdated")
"""

COMMAND = ["python3", "-u", "-c", _PROGRAM]
"""Its arguments are the nodes' headless Service, their port for clients, and the credential."""
