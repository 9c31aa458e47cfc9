"""The programs of the guides keep their promises when responses are lost and processes are killed. test_docs.py runs their commands."""

import os
import subprocess

import pytest

from harness.documents import ADDRESS, PYTHON_CLIENT, blocks
from harness.node import BINARY, ROOT, Node, until
from harness.clients import PATIENCE, Balancer, running, website
from harness.postgres import Postgres
from harness.python_client import tidings


def write_files(page, folder, address):
    """Writes the named code blocks of a page into a folder. Returns the commands of its `sh` blocks."""
    found = blocks(ROOT / "docs" / page)
    for block in found:
        if block.words:
            (folder / block.words[0]).write_text("\n".join(block.lines).replace(ADDRESS, address))
    return ["\n".join(block.lines) for block in found if block.kind == "sh"]


@pytest.mark.parametrize("command", ["php notify.php", "ruby notify.rb"])
def test_other_languages(command, tmp_path):
    """Without a library, a publish whose response is lost is stored once, and only what can succeed later is repeated"""

    def run(server):
        write_files("guides/other-languages.md", tmp_path, server.url.removeprefix("http://"))
        return subprocess.run(command.split(), cwd=tmp_path, capture_output=True, text=True, timeout=PATIENCE)

    (tmp_path / "token.secret").write_text("a" * 64)
    with Node("--jwt-secret-file", f"{tmp_path}/token.secret") as node, running(Balancer([node.port])) as balancer:
        balancer.loses = b'"duplicate":false'
        done = run(balancer)
        assert done.returncode == 0, done.stdout + done.stderr
        assert (
            len(node.json("/v1/history?topic=notifications/ann", {"Authorization": f"Bearer {done.stdout}"})["events"])
            == 1
        )

    statuses = [503, 429, 403, 200]
    with website(lambda _: (statuses.pop(0), {}, "the reason")) as server:
        done = run(server)
    assert (done.returncode != 0, "the reason" in done.stdout + done.stderr, statuses) == (True, True, [200])


@pytest.fixture
def postgres():
    with Postgres() as server:
        yield server


def test_postgresql(postgres, tmp_path):
    """Each reading becomes one row, although the worker, the node and the database are killed, and a bad message does not stop the worker"""

    def shell(command):
        return subprocess.Popen(
            ["sh", "-c", f"exec {command}"], cwd=tmp_path, env=environment, stdout=subprocess.PIPE, text=True
        )

    def publish(count):
        for _ in range(count):
            sent.append(float(len(sent)))
            client.publish(f"sensors/{len(sent) % 5}/temperature", sent[-1])

    def stored():
        return [celsius for (celsius,) in postgres.query("SELECT celsius FROM readings ORDER BY celsius")]

    def acknowledged():
        return node.json("/v1/consumers/postgres")["cursor"]

    def kill_database():
        postgres.crash()
        publish(5)
        assert worker.wait(PATIENCE) == 1
        postgres.start()

    sent = []
    with Node() as node, tidings.Client(node.url) as client:
        create, work, measure, show = write_files("tutorials/postgresql.md", tmp_path, node.address)
        environment = (
            os.environ
            | {"PATH": f"{BINARY.parent}:/usr/bin:/bin", "PYTHONPATH": str(PYTHON_CLIENT), "TIDINGS_URL": node.url}
            | postgres.variables
        )
        assert shell(create).communicate()[0] == "CREATE TABLE\n" * 2
        client.publish("sensors/0/temperature", "warm\0")
        worker = shell(work)
        try:
            publish(10)
            until(stored, PATIENCE, "the first row")
            start = acknowledged()
            until(lambda: publish(5) or acknowledged() != start, PATIENCE, "an acknowledgement")
            for failure in (lambda: (worker.kill(), worker.wait()), lambda: (node.kill(), node.start()), kill_database):
                # The worker has rows that it has not acknowledged, which it will receive again.
                publish(20)
                until(lambda: len(stored()) >= len(sent) - 10, PATIENCE, "rows")
                failure()
                if worker.poll() is not None:
                    worker = shell(work)
            publish(20)
            until(lambda: stored()[-1] == sent[-1] and len(stored()) >= len(sent), PATIENCE, "all rows")
            assert stored() == sent
            assert postgres.query("SELECT detail FROM problems") == [
                (r"sensors/0/temperature is not a number: 'warm\x00'",)
            ]
            assert shell(measure).wait() == 0
            until(lambda: shell(show).communicate()[0] == "kitchen|21.5\n", PATIENCE, "the reading of the guide")
            # The second reading comes too soon for an acknowledgement of its own, and nothing follows.
            publish(2)
            lag = "/v1/events?topic=sensors/%2B/temperature&cursor="
            until(
                lambda: not node.json(lag + acknowledged())["events"], PATIENCE, "the last readings to be acknowledged"
            )
        finally:
            worker.kill()
            worker.wait()
