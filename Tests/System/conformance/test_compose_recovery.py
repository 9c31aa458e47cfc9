"""`docker/recover` chooses the newest data, loses no file, and survives an interruption at any point.

Folders stand in for the volumes, and a standalone node for the brokers. Tests/Release/check_compose.py runs the whole command with Docker.
"""

import itertools
import os
import shutil
import subprocess

import pytest

from harness import compose
from harness.node import BINARY, Node
from harness.stored import read


class Machine:
    def __init__(self, folder):
        self.folder, self.volumes, self.place = folder, folder / "volumes", folder / "backup"
        for name in ("secrets", "broker-1", "broker-2", "broker-3"):
            (self.volumes / name).mkdir(parents=True)
        (folder / "compose").mkdir()
        shutil.copy(compose.DOCKER / "settings.json5", folder / "compose")
        self.add_program("chown", "true")
        # The real one would wait for the files of all other tests.
        self.add_program("sync", "true")

    def add_program(self, name, script):
        (self.folder / "bin").mkdir(exist_ok=True)
        (self.folder / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
        (self.folder / "bin" / name).chmod(0o755)

    def node(self, broker, name="shop"):
        return Node("--cluster-name", name, data=str(self.volumes / broker))

    def back_up(self, node):
        subprocess.run([BINARY, "backup", "--url", node.url, self.place], check=True, capture_output=True)

    def write_secrets(self, value):
        for name in ("cluster-secret", "token-secret", "passwords"):
            (self.volumes / "secrets" / name).write_text(value)

    def save_secrets(self):
        archive = self.folder / "compose/secrets.tar"
        subprocess.run(["tar", "-cf", archive, "-C", self.volumes / "secrets", "."], check=True)

    def step(self, *words):
        script = (compose.DOCKER / "recover-volumes").read_text()
        for old, new in (
            ("cd /volumes", f"cd {self.volumes}"),
            ("/var/lib/tidings", f"{self.volumes}/broker-1"),
            ("/compose/", f"{self.folder}/compose/"),
        ):
            script = script.replace(old, new)
        variables = {"PATH": f"{self.folder}/bin:{BINARY.parent}:{os.defpath}", "BACKUP_PLACE": str(self.place)}
        return subprocess.run(["sh", "-c", script, "sh", *words], env=variables, capture_output=True, text=True)

    def do(self, *words):
        done = self.step(*words)
        assert done.returncode == 0, done.stdout
        return done.stdout

    def choice(self, source=""):
        return self.do("plan", source, "", "").splitlines()[-1]

    def messages(self):
        with self.node("broker-1") as node:
            return [event["data"] for event in read(node, "orders")]


@pytest.fixture
def machine(tmp_path):
    """broker-2 has survived, with one message more than the backup."""
    machine = Machine(tmp_path)
    with machine.node("broker-2") as node:
        node.publish("orders", "saved")
        machine.back_up(node)
        node.publish("orders", "newer")
    return machine


def test_a_survivor_that_is_newer_than_the_backup_is_restored(machine):
    with machine.node("broker-2"):
        assert machine.choice() == "in-use"
    assert machine.choice("backup") == "backup"
    assert machine.choice() == "broker-2"
    machine.do("prepare", "broker-2", "--replace")
    machine.do("install")
    assert machine.messages() == ["saved", "newer"]
    # The survivor starts again as an empty broker, beside its old files.
    with machine.node("broker-2") as node:
        assert node.json("/v1/history?topic=orders")["events"] == []
    assert list(machine.volumes.glob("broker-2/before-restore/*/shards/0"))


def test_an_unreadable_backup_is_not_taken_for_an_old_one(machine):
    (machine.place / "manifest").write_text("damaged")
    done = machine.step("plan", "", "", "")
    assert done.returncode == 3 and "--from broker-2" in done.stdout
    assert machine.choice("broker-2") == "broker-2"


def test_most_brokers_only_need_a_start_unless_they_have_another_cluster(machine):
    shutil.copytree(machine.volumes / "broker-2", machine.volumes / "broker-3", dirs_exist_ok=True)
    assert machine.choice() == "nothing"
    assert "Rehearse on another machine" in machine.step("plan", "backup", "", "staging").stdout
    shutil.rmtree(machine.place)
    with machine.node("broker-1", name="production") as node:
        machine.back_up(node)
    shutil.rmtree(machine.volumes / "broker-1/shards")
    assert machine.choice() == "backup"


def test_saved_secrets_replace_only_those_of_another_installation(machine):
    machine.write_secrets("saved")
    machine.save_secrets()
    (machine.volumes / "secrets/token-secret").write_text("rotated")
    machine.do("install")
    assert (machine.volumes / "secrets/token-secret").read_text() == "rotated"
    machine.write_secrets("created by up")
    machine.do("install")
    assert (machine.volumes / "secrets/passwords").read_text() == "saved"
    assert [path.read_text() for path in machine.volumes.glob("secrets/before-restore/*/passwords")] == [
        "created by up"
    ]


@pytest.mark.slow
def test_each_interruption_leads_to_the_same_files(machine):
    def files():
        found = (path.relative_to(machine.volumes).parts for path in machine.volumes.rglob("*") if path.is_file())
        # Leave out the folder that is named after the time.
        return {parts[:2] + parts[3:] if parts[1] == "before-restore" else parts for parts in found}

    machine.write_secrets("saved")
    machine.save_secrets()
    machine.write_secrets("created by up")
    machine.do("prepare", "backup", "--replace")
    prepared, moves = machine.folder / "prepared", machine.folder / "moves"
    subprocess.run(["cp", "-al", machine.volumes, prepared], check=True)
    machine.do("install")
    expected = files()

    for allowed in itertools.count():
        shutil.rmtree(machine.volumes)
        subprocess.run(["cp", "-al", prepared, machine.volumes], check=True)
        moves.write_text("")
        machine.add_program("mv", f'echo >>{moves}; [ $(wc -l <{moves}) -le {allowed} ] && exec /bin/mv "$@"')
        if machine.step("install").returncode == 0:
            break
        (machine.folder / "bin/mv").unlink()
        if not (machine.volumes / "broker-1/before-restore/prepared").exists():
            assert machine.choice() == "resume"
        machine.do("install")
        assert files() == expected, f"after {allowed} moves"
    assert allowed > 10 and machine.messages() == ["saved"]
    assert (machine.volumes / "secrets/cluster-name").read_text() == "shop\n"
