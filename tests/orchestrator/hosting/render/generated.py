"""Reads the commands of nodes from generated files, for hosts that are loopback addresses."""

import re
import shlex
from typing import NamedTuple

import yaml


class NodeCommand(NamedTuple):
    """How a generated file starts one node."""

    host: str
    """The name at which the others reach it."""
    arguments: list[str]
    """What follows ``raftcache``."""
    environment: dict[str, str]


def systemd_commands(files):
    unit = files["raftcache.service"].replace("\\\n", " ")
    (command,) = re.findall(r"^ExecStart=(.*)$", unit, re.MULTILINE)
    program, *arguments = shlex.split(command)
    assert program.endswith("/raftcache")
    return [
        NodeCommand(
            name.removesuffix(".env"),
            arguments,
            dict(re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE)),
        )
        for name, text in files.items()
        if name.endswith(".env")
    ]


def kubernetes_commands(files):
    documents = list(yaml.safe_load_all(files["raftcache.yaml"]))
    (found,) = [each for each in documents if each["kind"] == "StatefulSet"]
    name, spec = found["metadata"]["name"], found["spec"]
    (container,) = spec["template"]["spec"]["containers"]
    return [
        pod_command(f"{name}-{place}", "default", spec["serviceName"], container)
        for place in range(spec["replicas"])
    ]


def pod_command(name, namespace, service, container):
    values = {"POD_NAME": name, "NAMESPACE": namespace}
    assert [each["name"] for each in container["env"]] == list(values)
    arguments = [
        re.sub(r"\$\((\w+)\)", lambda found: values[found[1]], argument)
        for argument in container["args"]
    ]
    return NodeCommand(f"{name}.{service}.{namespace}.svc", arguments, {})


def compose_commands(files):
    services = yaml.safe_load(files["compose.yaml"])["services"]
    return [
        NodeCommand(name, service["command"], service["environment"])
        for name, service in services.items()
        if name not in {"keys", "gateway"}
    ]


COMMANDS = {
    "systemd": systemd_commands,
    "kubernetes": kubernetes_commands,
    "compose": compose_commands,
}
