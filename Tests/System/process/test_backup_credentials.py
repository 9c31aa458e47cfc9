"""Backups to S3 with keys that expire. Amazon's services are played by `harness.object_store`."""

import time

import pytest

from harness.continuous_backup import Backup
from harness.node import Node, until
from harness.object_store import KeyService, Store
from harness.stored import run, succeed

PLACE = "s3://bucket"


@pytest.fixture
def store():
    with Store() as server:
        yield server


@pytest.fixture
def service(store, tmp_path):
    with KeyService(store, tmp_path / "token", life=3) as server:
        yield server


@pytest.fixture(scope="module")
def node():
    with Node() as running:
        yield running


@pytest.mark.parametrize("source", ["web identity", "container", "instance"])
def test_a_backup_outlives_its_keys(node, store, service, source, tmp_path):
    with Backup(PLACE, node, **service.variables[source]) as backup:
        backup.catch_up()
        first_expiry = min(expiry for _, expiry in list(store.keys.values()))
        until(lambda: node.publish("a", "x") and time.time() > first_expiry, 30, "the first keys to expire")
        backup.catch_up()
        assert "has failed" not in backup.output()
    service.life, before = 3600, service.issued
    succeed("restore", "--copy", "check", "--data", tmp_path / "data", PLACE, **service.variables[source])
    assert before >= 2 and service.issued == before + 1


def test_keys_that_the_store_refuses_early_are_replaced_and_a_failing_source_is_named(node, store, service):
    service.life = 3600
    with Backup(PLACE, node, **service.variables["web identity"]) as backup:
        backup.catch_up()
        service.is_down = True
        store.keys = {key: (token, 0) for key, (token, _) in store.keys.items()}
        until(lambda: "gives no keys: HTTP 403 AccessDenied" in backup.output(), 30, "the error")
        service.is_down = False
        node.publish("a", "x")
        backup.catch_up()
        assert backup.metric("holes_total") == 0


def test_the_sources_have_the_order_of_the_sdks(node, store, service):
    dead = "http://127.0.0.1:1"
    later = {"AWS_EC2_METADATA_SERVICE_ENDPOINT": dead}
    succeed("backup", f"{PLACE}/a", "--url", node.url, **service.variables["container"] | later)
    later["AWS_CONTAINER_CREDENTIALS_FULL_URI"] = dead
    succeed("backup", f"{PLACE}/b", "--url", node.url, **service.variables["web identity"] | later)
    service.is_down = True
    succeed("backup", f"{PLACE}/c", "--url", node.url, **service.variables["web identity"] | store.variables)


@pytest.mark.parametrize(
    "variables, advice",
    [
        ({"AWS_EC2_METADATA_SERVICE_ENDPOINT": "http://127.0.0.1:1"}, "there are no credentials"),
        ({"AWS_EC2_METADATA_DISABLED": "true"}, "there are no credentials"),
        ({"AWS_ACCESS_KEY_ID": "id"}, "set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
        ({"AWS_ACCESS_KEY_ID": "old", "AWS_SECRET_ACCESS_KEY": "s", "AWS_SESSION_TOKEN": "t"}, "with new keys"),
        ({"AWS_WEB_IDENTITY_TOKEN_FILE": "/missing", "AWS_ROLE_ARN": "role"}, "/missing cannot be read"),
        ({"AWS_CONTAINER_CREDENTIALS_FULL_URI": "http://keys.invalid/"}, "must be on this machine"),
    ],
)
def test_bad_credentials_get_advice_and_change_nothing(node, store, variables, advice):
    store.keys["old"] = ("t", 0)
    done = run("backup", PLACE, "--url", node.url, AWS_ENDPOINT_URL=store.variables["AWS_ENDPOINT_URL"], **variables)
    assert done.returncode != 0 and advice in done.stderr and store.objects == {}
