"""Does the work of the kubelet for one cluster.

The pods of the StatefulSet are real nodes on loopback. Of the pods of gateways, only the init
containers run.
"""

import threading
from contextlib import closing, suppress
from http.client import HTTPConnection

from tests.support.paths import ROOT
from tests.support.standalone_nodes import own_network

from .control_plane import HOST
from .generated import pod_command
from .loopback import GatewayService, Node, start_init_container

PODS_MAX = 5
POLL_S = 0.2
GATEWAY = "raftcache-gateway"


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
        self.gateway_starts = []
        """For each gateway that has started: its image, and the images of the ready nodes then."""
        self.sources = {}
        """The folder with the code of each image that is not built from this clone."""
        self._gateways = {}
        """The address of each gateway's pod."""
        self._init_containers = {}
        self._started_gateways = set()
        self._nodes = {}
        self._serving = set()
        """The nodes that run, and have been ready since their start."""
        self._has_ready_gateway = False
        self._service = GatewayService(folder, lambda: 200 if self._has_ready_gateway else None)
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def pods(self, program="raftcache"):
        path = f"{self._path}?labelSelector=app.kubernetes.io/name={program}"
        found = self._request("GET", path)["items"]
        return {pod["metadata"]["name"]: pod for pod in found}

    def volume(self, name):
        """Return the folder that is /data in a pod."""
        return self._folder / list(self._addresses.values())[int(name.removeprefix("demo-"))]

    def init_log(self, name):
        """Return the file with the output of a gateway's init container."""
        return self._folder / f"{name}.log"

    def close(self):
        self._closing.set()
        self._thread.join()
        for node in self._nodes.values():
            node.kill()
        for process in self._init_containers.values():
            process.kill()
            process.wait()
        self._service.close()

    def _run(self):
        while not self._closing.wait(POLL_S):
            gateways = self.pods(GATEWAY)
            self._has_ready_gateway = any(map(is_ready, gateways.values()))
            for name, pod in (self.pods() | gateways).items():
                self._sync(name, pod)

    def _sync(self, name, pod):
        path = f"{self._path}/{name}"
        if "nodeName" not in pod["spec"]:
            binding = {"metadata": {"name": name}, "target": {"name": HOST}}
            self._request("POST", f"{path}/binding", binding)
        elif "deletionTimestamp" in pod["metadata"]:
            if name in self._nodes:
                self.stops.append((name, self._serving - {name}))
                self._serving.discard(name)
                self._nodes.pop(name).stop()
            only_this = {"uid": pod["metadata"]["uid"]}
            self._request("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": only_this})
        elif pod["metadata"]["labels"]["app.kubernetes.io/name"] == GATEWAY:
            self._start_gateway(name, pod)
        else:
            self._report(pod, self._keep_running(name, pod))

    def _report(self, pod, ready, **status):
        if pod["status"]["phase"] != "Running" or ready != is_ready(pod):
            status |= {"phase": "Running", "conditions": [{"type": "Ready", "status": str(ready)}]}
            path = f"{self._path}/{pod['metadata']['name']}/status"
            self._request("PATCH", path, {"status": status})

    def _start_gateway(self, name, pod):
        """Give the pod an address, which it has even if its image can't be pulled."""
        address = self._gateways.setdefault(name, f"10.1.0.{len(self._gateways) + 1}")
        runs = _can_start(pod) and self._is_initialized(name, pod)
        if runs and name not in self._started_gateways:
            self._started_gateways.add(name)
            nodes = [image_of(node) for node in self.pods().values() if is_ready(node)]
            self.gateway_starts.append((image_of(pod), nodes))
        self._report(pod, runs, podIP=address, podIPs=[{"ip": address}])

    def _is_initialized(self, name, pod):
        if "initContainers" not in pod["spec"]:
            return True
        if name not in self._init_containers:
            (container,) = pod["spec"]["initContainers"]
            addresses = list(self._addresses.values())[: len(self.pods())]
            self._init_containers[name] = start_init_container(
                container,
                addresses,
                self._service,
                self._folder / "keys",
                self.init_log(name),
                source=self._source(pod),
            )
        return self._init_containers[name].poll() == 0

    def _source(self, pod):
        return self.sources.get(image_of(pod), ROOT)

    def _keep_running(self, name, pod):
        """Return whether the node is ready."""
        (container,) = pod["spec"]["containers"]
        if name in self.down or not _can_start(pod):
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
            self._nodes[name] = Node(
                command, self._addresses, self._folder, program, self._source(pod)
            )
            self._nodes[name].start()
        address = self._addresses[command.host]
        with suppress(OSError), closing(HTTPConnection(address, 7490, timeout=10)) as probe:
            probe.request("GET", container["readinessProbe"]["httpGet"]["path"])
            if probe.getresponse().status == 200:
                self._serving.add(name)
                return True
        return False


def image_of(pod):
    return pod["spec"]["containers"][0]["image"]


def _can_start(pod):
    """Any other image than those of the project fails."""
    return image_of(pod).startswith("raftcache:")


def is_ready(pod):
    conditions = pod["status"].get("conditions", [])
    return any((each["type"], each["status"]) == ("Ready", "True") for each in conditions)
