"""Variables that a platform sets stop no process; a misspelt setting does."""

import pytest

from orchestrator.errors import BadConfiguration
from orchestrator.hosting.standalone import gateway, options
from tests.support.shell import cluster_in

NAMES = [
    *("raftcache", "raftcache-node", "raftcache-nodes", "raftcache-node-0", "raftcache-gateway"),
    *("raftcache-gateway-tls", "raftcache-node-http", "raftcache-node-cluster", "raftcache-key"),
]


def links(name):
    """Return what Kubernetes sets for a Service with this name, and Docker for such a link."""
    variables = {
        "SERVICE_HOST": "127.0.0.1",
        "SERVICE_PORT": "7400",
        "SERVICE_PORT_HTTP_PROBES": "7490",
        "PORT": "tcp://127.0.0.1:7400",
        "NAME": f"/web/{name}",
        "ENV_RAFTCACHE_NODE_DATA": "/data",
        "ENV_prompt": "100% %(x)s\n",
    }
    for protocol in ("tcp", "udp", "sctp"):
        port = f"PORT_7400_{protocol.upper()}"
        variables |= {
            port: f"{protocol}://127.0.0.1:7400",
            f"{port}_PROTO": protocol,
            f"{port}_PORT": "7400",
            f"{port}_ADDR": "127.0.0.1",
        }
    return {f"{name.upper().replace('-', '_')}_{key}": text for key, text in variables.items()}


ALL_LINKS = {key: text for name in NAMES for key, text in links(name).items()}


def read_node(environment, warn):
    return options.read_options({"data": "d"}, environment, None, warn)


def read_gateway(environment, warn):
    return gateway.read_gateway_settings({"endpoints": "n1"}, environment, warn)


@pytest.mark.parametrize("read", [read_node, read_gateway])
@pytest.mark.parametrize("name", NAMES)
def test_variables_of_services_and_links_are_ignored_silently(read, name):
    assert read(links(name), pytest.fail) == read({}, pytest.fail)


@pytest.mark.parametrize("read", [read_node, read_gateway])
def test_the_password_of_a_container_causes_a_warning(read):
    warnings = []

    assert read({"RAFTCACHE_PASSWORD": "x" * 16}, warnings.append) == read({}, pytest.fail)
    (warning,) = warnings
    assert "RAFTCACHE_PASSWORD is ignored" in warning
    assert "xxx" not in warning


def test_a_setting_counts_beside_the_variables_of_a_service():
    assert read_node(ALL_LINKS | {"RAFTCACHE_NODE_NAME": "n7"}, pytest.fail).name == "n7"


@pytest.mark.parametrize("ending", ["PORT", "HOST", "URL", "NAMESPACE", "VERSION"])
@pytest.mark.parametrize(("read", "module"), [(read_node, options), (read_gateway, gateway)])
def test_an_unknown_variable_causes_a_warning(read, module, ending):
    name, warnings = module.VARIABLES + ending, []

    assert read({name: "1"}, warnings.append) == read({}, pytest.fail)
    assert warnings == [f"warning: {name}: there is no such setting, so it is ignored"]


@pytest.mark.parametrize(
    ("read", "name"),
    [
        *((read_node, options.variable_of(flag)) for flag in options.flags()),
        *((read_gateway, gateway.variable_of(flag)) for flag in gateway.FLAGS),
    ],
)
def test_a_variable_without_its_last_letter_is_refused(read, name):
    with pytest.raises(BadConfiguration, match=f"{name[:-1]}: there is no such setting") as caught:
        read({name[:-1]: "1"}, pytest.fail)

    assert caught.value.hint == f"did you mean {name}?"


@pytest.mark.processes
def test_a_node_starts_beside_services(hosts):
    [host] = hosts.add(1)

    host.start(environment=ALL_LINKS | {"RAFTCACHE_NODE_URL": "1"})

    host.wait_for("leader")
    assert host.log.read_text().count("no such setting") == 1


@pytest.mark.processes
def test_commands_work_beside_services(tmp_path, monkeypatch):
    for name, text in ALL_LINKS.items():
        monkeypatch.setenv(name, text)
    with cluster_in(tmp_path, "nodes: 1\nbase_port: auto\ngateway: {http: auto}\n") as shell:
        assert shell.status("ok")["gateway"]["state"] == "ready"


@pytest.mark.parametrize("empty", ["", "\r"])
@pytest.mark.parametrize(
    ("read", "name"),
    [
        *((read_node, options.variable_of(flag)) for flag in (*options.flags(), "nmae")),
        *((read_gateway, gateway.variable_of(flag)) for flag in gateway.FLAGS),
        (read_gateway, "RAFTCACHE_KEY"),
    ],
)
def test_an_empty_variable_counts_as_unset(read, name, empty):
    assert read({name: empty}, pytest.fail) == read({}, pytest.fail)


@pytest.mark.parametrize("ending", ["\r", "\n", "\r\n"])
def test_a_line_ending_selects_no_other_data_folder(tmp_path, ending):
    def read(folder):
        return options.read_options({}, {"RAFTCACHE_NODE_DATA": folder}, None, pytest.fail)

    assert read(f"{tmp_path}/data{ending}") == read(f"{tmp_path}/data")

    (tmp_path / f"data{ending}").mkdir()
    with pytest.raises(BadConfiguration, match="ends with a line ending"):
        read(f"{tmp_path}/data{ending}")
