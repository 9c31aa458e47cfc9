"""No combination of the Compose files, and no command that we print, opens a secured cluster.

Compose only reads its files here. Tests/Nightly/check_compose.py runs the same commands with Docker.
"""

import itertools
import json
import os
import shutil
import subprocess

import pytest
import yaml

from harness import compose
from harness.node import BINARY

NODES = [f"broker-{number}" for number in range(1, 6)] + ["edge"]


class Project:
    """A copy of the Compose files."""

    def __init__(self, folder):
        self.folder = shutil.copytree(compose.DOCKER, folder / "docker")
        self.secrets = folder / "secrets"
        self.secrets.mkdir()

    def shell(self, command):
        variables = {"PATH": os.environ["PATH"], "COMPOSE_PROFILES": "five-brokers"}
        done = subprocess.run(["sh", "-c", command], cwd=self.folder, env=variables, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def services(self, options=""):
        return yaml.safe_load(self.shell(f"docker-compose {options} config"))["services"]

    def start(self, service, program=f'exec "{BINARY}" --version'):
        """Runs what a container runs. `tidings` is the script `program`, and /setup is empty."""
        programs = self.folder / "bin"
        programs.mkdir(exist_ok=True)
        (programs / "tidings").write_text(f"#!/bin/sh\n{program}\n")
        (programs / "tidings").chmod(0o755)
        words = json.dumps(service.get("entrypoint", ["tidings"]) + service.get("command", ["serve"]))
        words = words.replace("$$", "$").replace("/secrets", str(self.secrets)).replace('"/setup"', '"/dev/null"')
        variables = {name: value for name, value in service.get("environment", {}).items() if value is not None}
        variables["PATH"] = f"{programs}:{os.environ['PATH']}"
        return subprocess.run(json.loads(words), env=variables, capture_output=True, text=True, timeout=60)


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def assert_secured(services):
    for name in NODES:
        variables = services[name]["environment"]
        assert variables["TIDINGS_AUTH"] is None and variables["TIDINGS_ACCESS"], f"{name} lets everyone in"
    assert services["balancer"]["environment"]["CERTIFICATE"]


def settings_of(value, place=()):
    """Yields the place of every setting in a part of a Compose file."""
    yield place
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from settings_of(inner, (*place, key))


@pytest.mark.parametrize("change, options", compose.choices_of_files())
def test_commands(project, change, options):
    """After each command of the documentation and of the files' headers, a secured cluster is still secured"""
    project.shell(compose.additions()["secure"])
    project.shell(change)
    services = project.services(options)
    if options == compose.SINGLE_NODE:
        # This is another installation, which reaches neither the cluster's messages nor its secrets.
        [node] = services.values()
        assert [mount.split(":")[0] for mount in node["volumes"]] == ["data"]
    else:
        assert_secured(services)


def test_the_commands_are_found():
    choices = compose.choices_of_files()
    assert {(change, "") for change in compose.additions().values()} <= set(choices)
    assert ("", compose.SINGLE_NODE) in choices and len(compose.additions()) >= 4


@pytest.mark.parametrize("names", list(itertools.permutations(compose.additions(), 2)), ids="-then-".join)
def test_additions(project, names):
    """Each addition keeps what another one has set, in either order"""
    for name in names:
        project.shell(compose.additions()[name])
    services = project.services()
    for name in names:
        added = yaml.safe_load((compose.DOCKER / f"compose.{name}.yaml").read_text())["services"]
        assert set(settings_of(added)) <= set(settings_of(services)), name
    # Caddy is made for a public name, so it never comes without access rules.
    if {"secure", "caddy"} & set(names):
        assert_secured(services)


def test_forgetting(project):
    """A cluster that has been secured starts with its access rules, and without them only after an explicit command"""
    project.shell(compose.additions()["secure"])
    secured, forgetful = project.services(), project.services(compose.FORGETFUL)

    def refusals(services):
        results = [project.start(services[name]) for name in ("setup", *NODES)]
        return [done.stderr for done in results if done.returncode]

    assert refusals(forgetful) == []
    (project.secrets / "balancer.pem").touch()  # As the secured variant has left it, since 0.3.0.
    assert refusals(secured) == []
    assert len(messages := refusals(forgetful)) == 1 + len(NODES)
    for message in messages:
        assert "cat secure/env >>.env" in message and compose.OPEN in message
    subprocess.run(compose.OPEN.partition(" setup ")[2], shell=True, cwd=project.secrets, check=True)
    assert refusals(forgetful) == []


def test_only_the_first_setup_creates_and_names_a_cluster(project, tmp_path):
    volume = tmp_path / "broker-1"
    script = (project.folder / "setup").read_text()
    for old, new in (
        ("/secrets", project.secrets),
        ("/var/lib/tidings", volume),
        ("/settings", project.folder / "settings"),
    ):
        script = script.replace(old, str(new))
    programs = tmp_path / "programs"
    programs.mkdir()
    (programs / "tidings").symlink_to(BINARY)
    (programs / "chown").symlink_to(shutil.which("true"))

    def set_up_with_empty_volume():
        """Returns whether the broker may create a cluster, and the name with which it starts."""
        shutil.rmtree(volume, ignore_errors=True)
        volume.mkdir()
        variables = {"PATH": f"{programs}:{os.environ['PATH']}", "PROJECT": "shop"}
        subprocess.run(["sh", "-c", script], env=variables, check=True, capture_output=True)
        started = project.start(broker, 'printf %s "$TIDINGS_CLUSTER_NAME"')
        return (volume / "init").exists(), started.stdout

    broker = project.services()["broker-1"]
    assert broker["environment"]["TIDINGS_BOOTSTRAP"] == "manual"
    creates, name = set_up_with_empty_volume()
    assert creates and name.startswith("shop-")
    assert set_up_with_empty_volume() == (False, name)
    # An installation of 0.4.0 has the secrets, but no name.
    (project.secrets / "cluster-name").unlink()
    assert set_up_with_empty_volume() == (False, "")


def test_an_opened_cluster_can_change_its_image(project):
    """`upgrade` runs check-config beside a broker that has locked its directory, and 0.3.0 has no `access open`"""
    (project.secrets / "open-to-everyone").touch()
    broker = project.services()["broker-1"]
    for command, calls in ("check-config", ["check-config"]), ("serve", ["access", "serve"]):
        done = project.start(broker | {"command": [command]}, 'echo "$1"; [ "$1" != access ]')
        assert (done.returncode, done.stdout.split()) == (0, calls)
