"""What a restored cluster does when it starts: the restore says it first, and the operator can prevent it."""

import json
import re
import shlex
import threading

import pytest

from harness.node import Node, until
from harness.stored import read, run, succeed
from harness.webhook_load import receiver


def restore(folder, *options, source="backup", target="data"):
    """Returns the warnings."""
    done = run("restore", "--replace", "--data", folder / target, *options, folder / source)
    assert done.returncode == 0, done.stderr
    return done.stderr


def webhooks(node):
    return {webhook["name"]: webhook for webhook in node.json("/v1/webhooks")["items"]}


def test_held_webhooks_post_nothing_until_they_are_released(tmp_path):
    is_up, requests = threading.Event(), []

    def answer(event):
        requests.append(event["data"])
        return 204 if is_up.is_set() else 400 if event["data"] == "bad" else 503

    def both_wait(node):
        """Each has read its message at least a second ago."""
        return [(hook["state"], hook["lagSeconds"] > 0) for hook in webhooks(node).values()] == [("held", True)] * 2

    with receiver(answer) as (url, accepted):
        with Node() as node:
            succeed("webhooks", "add", "billing", url, "orders", "--attempts", 1, "--url", node.url)
            succeed("webhooks", "add", "mail", url, "letters", "--url", node.url)
            node.publish("orders", "bad")
            until(lambda: webhooks(node)["billing"]["givenUp"] == 1, 30, "a dead letter")
            succeed("webhooks", "change", "billing", "--attempts", 0, "--url", node.url)
            node.publish("orders", "before the backup")
            succeed("backup", tmp_path / "backup", "--url", node.url)
        assert "2 webhooks will post as soon as" in restore(tmp_path, target="unused")
        assert "2 webhooks will post nothing until" in restore(tmp_path, "--hold-webhooks")
        is_up.set()
        requests.clear()

        with Node(data=str(tmp_path / "data")) as node:
            node.publish("letters", "in the copy")
            succeed("webhooks", "change", "mail", "--attempts", 3, "--url", node.url)
            node.kill()
            node.start()
            until(lambda: both_wait(node), 30, "the lag")
            until(lambda: "the webhook 'mail' is held" in run("status", "--url", node.url).stdout, 30, "the notice")
            [letter] = [event for event in read(node, "$tidings/failures") if event.get("data") == "bad"]
            assert "is held" in run("dead-letters", "resend", letter["position"], "--url", node.url).stderr
            succeed("backup", tmp_path / "copy", "--url", node.url)
        assert "2 webhooks will post nothing until" in restore(tmp_path, source="copy", target="second")

        with Node(data=str(tmp_path / "second")) as node:
            until(lambda: both_wait(node), 30, "the lag")
            assert run("webhooks", "release", "--url", node.url).returncode == 2
            assert requests == []
            succeed("webhooks", "release", "mail", "--url", node.url)
            until(lambda: "in the copy" in requests, 30, "the released webhook")
            assert webhooks(node)["billing"]["state"] == "held" and "before the backup" not in requests
            succeed("webhooks", "release", "--all", "--url", node.url)
            until(lambda: "before the backup" in requests, 30, "the other webhook")
            assert "bad" not in [event["data"] for _, event in accepted]


@pytest.mark.parametrize(
    "limits", [("--retention", "6s"), ("--retention", "6s", "--topic-retention", "audit=1h,news=5s,chat=1MiB")]
)
def test_a_restore_says_what_retention_will_delete_and_how_to_keep_it(tmp_path, limits):
    def counts(node):
        return {topic: len(read(node, topic)) for topic in ("audit", "news", "chat", "other")}

    kept = 10 if "--topic-retention" in limits else 0
    with Node(*limits) as node:
        messages = [{"topic": topic, "data": number} for topic in counts(node) for number in range(10)]
        assert node.request("POST", "/v1/publish", json.dumps(messages))[0] == 200
        succeed("backup", tmp_path / "backup", "--url", node.url)
        until(lambda: sum(counts(node).values()) == kept, 30, "the messages to expire")

    warning = restore(tmp_path)
    assert f"retention will delete {40 - kept} messages at the first start" in warning
    with Node(data=str(tmp_path / "data")) as node:
        until(lambda: sum(counts(node).values()) == kept, 30, "the announced messages to go")

    restore(tmp_path, target="kept")
    with Node(*shlex.split(re.search("start the node with (.*)", warning)[1]), data=str(tmp_path / "kept")) as node:
        # The dry run waits until the new rules are in force.
        succeed("settings", "set", "retention", "2d", "--dry-run", "--url", node.url)
        assert sum(counts(node).values()) == 40
        succeed("backup", tmp_path / "later", "--url", node.url)
        node.kill()
        node.options = ()
        node.start()
        assert sum(counts(node).values()) == 40
    assert restore(tmp_path, source="later", target="again") == f"{tmp_path}/again replaces the old cluster\n"
