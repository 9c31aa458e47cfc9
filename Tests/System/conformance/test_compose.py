"""No combination of the Compose files, and no command that we print, opens a secured cluster.

Compose only reads its files here. Tests/Release/check_compose.py runs the same commands with Docker.
"""

import itertools
import json
import os
import shutil
import subprocess

import pytest
import yaml

from harness import compose
from harness.node import BINARY, Node, free_port
from harness.stored import assert_backs_up

NODES = [f"broker-{number}" for number in range(1, 6)] + ["edge"]


class Project:
    """A copy of the Compose files."""

    def __init__(self, folder):
        self.folder = shutil.copytree(compose.DOCKER, folder / "docker")
        self.secrets = folder / "secrets"
        self.secrets.mkdir()
        self.volume = folder / "broker-1"

    def shell(self, command):
        variables = {"PATH": os.environ["PATH"], "COMPOSE_PROFILES": "five-brokers,tools"}
        done = subprocess.run(["sh", "-c", command], cwd=self.folder, env=variables, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def services(self, options=""):
        return yaml.safe_load(self.shell(f"docker-compose {options} config"))["services"]

    def command(self, service, program):
        """Returns the words and the variables of a container. `tidings` is the script `program`, and /setup is empty."""
        programs = self.folder / "bin"
        programs.mkdir(exist_ok=True)
        (programs / "tidings").write_text(f"#!/bin/sh\n{program}\n")
        (programs / "tidings").chmod(0o755)
        words = json.dumps(service.get("entrypoint", ["tidings"]) + service.get("command", ["serve"]))
        words = words.replace("$$", "$").replace("/secrets", str(self.secrets)).replace('"/setup"', '"/dev/null"')
        variables = {name: value for name, value in service.get("environment", {}).items() if value is not None}
        return json.loads(words.replace("/var/lib/tidings", str(self.volume))), variables | {
            "PATH": f"{programs}:{os.environ['PATH']}"
        }

    def start(self, service, program=f'exec "{BINARY}" --version'):
        words, variables = self.command(service, program)
        return subprocess.run(words, env=variables, capture_output=True, text=True, timeout=60)

    def set_up(self, refusal=None, **variables):
        """Runs the script `setup`, which cannot change owners here."""
        script = (self.folder / "setup").read_text()
        for old, new in (
            ("/secrets", self.secrets),
            ("/var/lib/tidings", self.volume),
            ("/settings", self.folder / "settings"),
        ):
            script = script.replace(old, str(new))
        variables["PATH"] = f"{BINARY.parent}:{os.environ['PATH']}"
        done = subprocess.run(["sh", "-c", "chown() { :; }\n" + script], env=variables, capture_output=True, text=True)
        assert (done.returncode == 0) == (refusal is None) and (refusal or "") in done.stderr, done.stderr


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


@pytest.mark.sampled
@pytest.mark.parametrize("names", list(itertools.permutations(compose.additions(), 2)), ids="-then-".join)
def test_additions(project, names):
    """Each addition keeps what another one has set, in either order"""
    for name in names:
        project.shell(compose.additions()[name])
    services = project.services()
    for name in names:
        added = yaml.safe_load((compose.DOCKER / f"compose.{name}.yaml").read_text())["services"]
        # Compose reads an `env_file` into `environment`.
        assert {place for place in settings_of(added) if "env_file" not in place} <= set(settings_of(services)), name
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
    (project.secrets / "balancer.pem").touch()  # As the secured variant has left it.
    assert refusals(secured) == []
    assert len(messages := refusals(forgetful)) == 1 + len(NODES)
    for message in messages:
        assert "cat secure/env >>.env" in message and compose.OPEN in message
    subprocess.run(compose.OPEN.partition(" setup ")[2], shell=True, cwd=project.secrets, check=True)
    assert refusals(forgetful) == []


def test_only_the_first_setup_creates_and_names_a_cluster(project):
    def set_up_with_empty_volume():
        """Returns whether the broker may create a cluster, and the name with which it starts."""
        shutil.rmtree(project.volume, ignore_errors=True)
        project.volume.mkdir()
        project.set_up(PROJECT="shop")
        started = project.start(broker, 'printf %s "$TIDINGS_CLUSTER_NAME"')
        return (project.volume / "init").exists(), started.stdout

    broker = project.services()["broker-1"]
    assert broker["environment"]["TIDINGS_BOOTSTRAP"] == "manual"
    creates, name = set_up_with_empty_volume()
    assert creates and name.startswith("shop-")
    assert set_up_with_empty_volume() == (False, name)
    # A cluster cannot gain a name later.
    (project.secrets / "cluster-name").unlink()
    assert set_up_with_empty_volume() == (False, "")


def test_no_empty_cluster_is_created_beside_a_backup(project, tmp_path):
    place = tmp_path / "backups"
    with Node() as node:
        subprocess.run([BINARY, "backup", "--url", node.url, place], check=True, capture_output=True)
    project.volume.mkdir()
    project.set_up("./recover", PROJECT="shop", BACKUP_PLACE=str(place))
    project.set_up("cannot be read", PROJECT="shop", BACKUP_PLACE=str(place / "manifest"))
    assert not [*project.volume.iterdir(), *project.secrets.iterdir()]
    project.set_up(PROJECT="shop", BACKUP_PLACE=str(tmp_path / "unused"))
    assert (project.volume / "init").exists()


def test_an_opened_cluster_can_change_its_image(project):
    """`upgrade` runs check-config beside a broker that has locked its directory"""
    (project.secrets / "open-to-everyone").touch()
    broker = project.services()["broker-1"]
    for command, calls in ("check-config", ["check-config"]), ("serve", ["access", "serve"]):
        done = project.start(broker | {"command": [command]}, 'echo "$1"; [ "$1" != access ]')
        assert (done.returncode, done.stdout.split()) == (0, calls)


def test_backup(project, tmp_path):
    """The service `backup` signs in to a secured node, and Prometheus expects it"""

    def targets():
        return json.loads((project.secrets / "backup-targets.json").read_text())

    project.volume.mkdir()
    project.set_up(PROJECT="shop")
    assert targets() == []
    place, real = tmp_path / "backups", f'exec "{BINARY}" "$@"'
    project.shell(f"{compose.additions()['backup']} && echo BACKUP_PLACE={place} >>.env")
    services = project.services()
    project.set_up(**services["setup"]["environment"])
    assert targets() == [{"targets": ["backup:" + services["backup"]["command"][-1].partition(":")[2]]}]

    access = ("--access", str(project.folder / "secure/rules"), "--password-file", str(project.secrets / "passwords"))
    with Node(*access) as node:
        words, variables = project.command(services["backup"], real)
        assert_backs_up([*words[:-1], f"127.0.0.1:{free_port()}"], variables | {"TIDINGS_URL": node.url}, place)
