"""Does the work of the kubelet for one StatefulSet: its pods are real nodes on loopback."""

import threading
from contextlib import closing, suppress
from http.client import HTTPConnection

from raftcache import __version__
from tests.support.standalone_nodes import own_network

from .generated import pod_command
from .loopback import Node

PODS_MAX = 5
POLL_S = 0.2


class Kubelet:
    """Starts and stops the nodes as the pods demand, and reports their readiness."""

    def __init__(self, control_plane, namespace, folder):
        self._request = control_plane.request
        self._path = f"/api/v1/namespaces/{namespace}/pods"
        self._folder = folder
        network = own_network()
        self._addresses = {
            f"demo-{place}.demo-nodes.{namespace}.svc": f"{network}.{place + 1}"
            for place in range(PODS_MAX)
        }
        self.endpoints = [f"tcp://{address}:7400" for address in self._addresses.values()]
        self.down = set()
        """Names of the pods whose nodes are killed, and not started again."""
        self.restarts = set()
        """Names of the pods whose containers are about to be killed and started again."""
        self.stops = []
        """For each node that Kubernetes has stopped: its name, and the others that served then."""
        self._nodes = {}
        self._serving = set()
        """The nodes that run, and have been ready since their start."""
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def pods(self):
        found = self._request("GET", self._path)["items"]
        return {pod["metadata"]["name"]: pod for pod in found}

    def volume(self, name):
        """Return the folder that is /data in a pod."""
        return self._folder / [*self._addresses.values()][int(name.removeprefix("demo-"))]

    def close(self):
        self._closing.set()
        self._thread.join()
        for node in self._nodes.values():
            node.kill()

    def _run(self):
        while not self._closing.wait(POLL_S):
            for name, pod in self.pods().items():
                self._sync(name, pod)

    def _sync(self, name, pod):
        path = f"{self._path}/{name}"
        if "nodeName" not in pod["spec"]:
            binding = {"metadata": {"name": name}, "target": {"name": "host"}}
            self._request("POST", f"{path}/binding", binding)
        elif "deletionTimestamp" in pod["metadata"]:
            if name in self._nodes:
                self.stops.append((name, self._serving - {name}))
                self._serving.discard(name)
                self._nodes.pop(name).stop()
            only_this = {"uid": pod["metadata"]["uid"]}
            self._request("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": only_this})
        else:
            ready = self._keep_running(name, pod)
            if pod["status"]["phase"] != "Running" or ready != is_ready(pod):
                conditions = [{"type": "Ready", "status": str(ready)}]
                status = {"phase": "Running", "conditions": conditions}
                self._request("PATCH", f"{path}/status", {"status": status})

    def _keep_running(self, name, pod):
        """Return whether the node is ready. Any other image than that of the project fails."""
        (container,) = pod["spec"]["containers"]
        if name in self.down or container["image"] != f"raftcache:{__version__}":
            self._serving.discard(name)
            if name in self._nodes:
                self._nodes.pop(name).kill()
            return False
        command = pod_command(name, pod["metadata"]["namespace"], "demo-nodes", container)
        if name in self.restarts and name in self._nodes:
            self._nodes.pop(name).kill()
        self.restarts.discard(name)
        if name not in self._nodes:
            program = container.get("command")
            self._nodes[name] = Node(command, self._addresses, self._folder, program)
            self._nodes[name].start()
        address = self._addresses[command.host]
        with suppress(OSError), closing(HTTPConnection(address, 7490, timeout=10)) as probe:
            probe.request("GET", container["readinessProbe"]["httpGet"]["path"])
            if probe.getresponse().status == 200:
                self._serving.add(name)
                return True
        return False


def is_ready(pod):
    conditions = pod["status"].get("conditions", [])
    return any((each["type"], each["status"]) == ("Ready", "True") for each in conditions)
