"""Consumer groups as a work queue: the requests of a worker, and many jobs through failures. conformance/test_clients_workers.py has the libraries."""

import collections
import json
import os
import random
import subprocess
import sys
import time

import pytest

from harness.cluster import Cluster
from harness.documents import PYTHON_CLIENT
from harness.guarded import ADMIN, GuardedNode, bearer
from harness.node import BINARY, ROOT, Node, until
from harness.splitting import split
from harness.websocket import WebSocket

PATIENCE = 60
JOBS = 10_000
WORKER = """
import os, sys, tidings
log = os.open(sys.argv[1], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
def do(job):
    os.write(log, f"{job.data}\\n".encode())
    if job.data.endswith("00") and job.attempt == 1 and sys.argv[2] == "fails":
        raise RuntimeError("once more")
tidings.Client(sys.argv[3:]).work("g", "jobs/#", do, concurrency=32, ack_wait=10, attempts=0, retry_delay=0.1)
"""


def poll(node, query="", headers=None):
    status, _, body = node.get(f"/v1/events?group=g&topic=jobs/%23&{query}", headers, timeout=PATIENCE)
    assert status in (200, 204), body
    return json.loads(body)["events"] if body else []


def tell(node, action, job, **members):
    """Returns the status, and the detail of an error."""
    body = json.dumps({"position": job["position"], "attempt": job["attempt"]} | members)
    status, _, answer = node.request("POST", f"/v1/groups/g/{action}?topic=jobs/%23", body, timeout=PATIENCE)
    return status, answer and json.loads(answer)["detail"]


def acknowledge(node, job):
    assert (
        node.request("POST", "/v1/groups/g/ack?topic=jobs/%23", json.dumps({"positions": [job["position"]]}))[0] == 204
    )


def retry_and_store(node, job, delay):
    """No response waits for the entry that stores a retry, so this waits until the log has grown."""
    end = int(node.publish("other", "")["position"].split(".")[1])
    assert tell(node, "retry", job, delay=delay)[0] == 204
    until(lambda: json.loads(node.get("/v1/cluster")[2])["shards"][0]["committed"] > end, PATIENCE)


def test_since_applies_only_to_a_new_group():
    with Node() as node:
        node.publish("jobs/1", "old")
        time.sleep(0.01)  # The next message has a later time.
        start = node.publish("jobs/1", "first")["time"]
        (job,) = poll(node, f"since={start}&wait=30&limit=9")
        assert (job["data"], job["attempt"]) == ("first", 1)
        acknowledge(node, job)
        node.publish("jobs/1", "second")
        node.kill()
        node.start()
        assert [job["data"] for job in poll(node, "since=earliest&wait=30&limit=9")] == ["second"]


def test_refused_requests_change_nothing():
    with Node(shards=1) as node:
        for text in ("done", "running"):
            node.publish("jobs/1", text)
        undelivered = node.publish("jobs/1", "waiting") | {"attempt": 1}
        done, first = (poll(node, "since=earliest&wait=30")[0] for _ in range(2))
        acknowledge(node, done)
        assert tell(node, "retry", first) == (204, b"")
        (second,) = poll(node, "wait=30")
        assert (second["data"], second["attempt"]) == ("running", 2)
        for action, members in {"extend": {"ackWait": 1}, "retry": {}, "release": {}}.items():
            jobs = (done, done | {"position": "0.99999"}, done | {"position": "7.1"}, first, first | {"attempt": 3})
            assert [tell(node, action, job, **members)[0] for job in jobs] == [404, 404, 404, 409, 409]
            assert tell(node, action, undelivered, **members)[0] in (404, 409)
        for action, members, words in [
            ("retry", {"delay": 43_201}, "0 to 43200"),
            ("retry", {"delay": -1}, "0 to 43200"),
            ("retry", {"delay": "soon"}, "0 to 43200"),
            ("retry", {"dealy": 5}, "'dealy'"),
            ("extend", {}, "1 to 43200"),
            ("extend", {"ackWait": 1e30}, "1 to 43200"),
            ("release", {"attempt": 0}, "'attempt'"),
            ("release", {"releases": -1}, "'releases'"),
            ("release", {"position": 3}, "'position'"),
        ]:
            status, detail = tell(node, action, second, **members)
            assert status == 400 and words in detail, (action, members)
        assert tell(node, "release", second)[0] == 204
        again = [poll(node, "wait=30")[0] for _ in range(2)]
        assert [(job["data"], job["attempt"]) for job in again] == [("running", 2), ("waiting", 1)]


def test_repeated_release():
    """A release that arrives twice does not take the job from its second worker"""
    with Node() as node:
        node.publish("jobs/1", "job")
        (first,) = poll(node, "since=earliest&wait=30&ackWait=600")
        assert tell(node, "release", first)[0] == 204
        (second,) = poll(node, "wait=30&ackWait=600")
        assert tell(node, "release", first)[0] == 409
        assert (second["attempt"], second["releases"]) == (1, 1)
        assert tell(node, "release", second, releases=1)[0] == 204
        assert [(job["attempt"], job["releases"]) for job in poll(node, "wait=30")] == [(1, 2)]


def test_retries_survive_a_restart():
    """After a restart, one retry still waits, and another one has its next attempt"""
    with Node(shards=1) as node:
        for text in ("later", "now"):
            node.publish("jobs/1", text)
        later, now = (poll(node, "since=earliest&wait=30&ackWait=600")[0] for _ in range(2))
        retry_and_store(node, later, delay=3600)
        retry_and_store(node, now, delay=0)
        node.kill()
        node.start()
        node.publish("jobs/1", "new")
        jobs = []
        while len(jobs) < 2:
            jobs += poll(node, "wait=30&limit=9&ackWait=600")
        assert sorted((job["data"], job["attempt"]) for job in jobs) == [("new", 1), ("now", 2)]


def test_false_claims_behind_many_jobs():
    """A worker's false claims are refuted also if its event loop has 4,096 real jobs, as many as one report to the leader takes"""
    with Node("--event-loops", "1", shards=1) as node:
        batch = json.dumps([{"topic": "jobs/1", "data": "job"}] * 512)
        for _ in range(8):
            assert node.request("POST", "/v1/publish", batch, timeout=PATIENCE)[0] == 200
        taken = 0
        while taken < 4096:
            taken += len(poll(node, "since=earliest&wait=30&limit=256&ackWait=600"))
        socket = WebSocket(node.port)
        claims = [f"0.{offset}" for offset in range(1_000_000, 1_000_100)]
        socket.subscribe("jobs/#", group="g", holding=[f"{claim}:1:jobs/1" for claim in claims], ackWait=600)
        assert [job["position"] for _ in claims for job in socket.message("lost")["jobs"]] == claims
        socket.close()


def test_websocket():
    """A worker extends, retries and releases on its connection, and hears only of errors"""
    with Node() as node:
        node.publish("jobs/1", "job")
        socket = WebSocket(node.port)
        socket.subscribe("jobs/#", group="g", since="earliest", ackWait=5)
        job = {"id": "s1", "position": socket.message("event")["position"]}
        socket.send({"op": "extend", **job, "attempt": 1, "ackWait": 30})
        time.sleep(7)
        began = time.monotonic()
        socket.send({"op": "retry", **job, "attempt": 1, "delay": 1})
        assert socket.message()["attempt"] == 2 and time.monotonic() - began >= 1
        socket.send({"op": "release", **job, "attempt": 2})
        assert socket.message()["attempt"] == 2
        socket.send({"op": "retry", **job, "attempt": 1, "ref": 7})
        assert socket.message("error").items() >= {"code": "attempt-over", "id": "s1", "ref": 7}.items()
        socket.send({"op": "ack", **job})
        socket.send({"op": "release", **job, "attempt": 2, "position": "0.99999"})
        assert socket.message("error")["code"] == "not-in-progress"
        socket.close()


@pytest.mark.slow
def test_jobs_that_wait_hold_up_no_others():
    """24,999 jobs wait for their retry, and the next one is delivered. At 25,000, the status names the group"""

    def publish(texts):
        batch = json.dumps([{"topic": "jobs/1", "data": text} for text in texts])
        assert node.request("POST", "/v1/publish", batch, timeout=PATIENCE)[0] == 200

    with Node(shards=1) as node:
        for _ in range(25):
            publish(["bad"] * 1000)
        socket = WebSocket(node.port)
        socket.subscribe("jobs/#", group="g", since="earliest", limit=128, ackWait=600)
        for _ in range(24_999):
            position = socket.message("event")["position"]
            socket.send({"op": "retry", "id": "s1", "position": position, "attempt": 1, "delay": 3600})
        last = socket.message("event")
        publish(["good"])
        until(lambda: b"'g' on jobs/# begins no new jobs" in node.get("/v1/cluster")[2], PATIENCE)
        assert b"""tidings_group_at_limit{group="'g' on jobs/#"} 1""" in node.get("/metrics")[2]
        acknowledge(node, last)
        assert socket.message("event")["data"] == "good"
        socket.close()


def test_large_jobs():
    """64 jobs of 500 kB run at once, although that is more than the owner's share of the memory"""
    with Node("--memory", "256MiB", shards=1) as node:
        for _ in range(64):
            node.publish("jobs/1", "x" * 500_000)
        socket = WebSocket(node.port)
        socket.subscribe("jobs/#", group="g", since="earliest", limit=64, ackWait=600)
        assert len({socket.message("event")["position"] for _ in range(64)}) == 64
        socket.close()


def test_named_jobs():
    """A worker keeps the running job that it names, also through a restart, and is told which of the others it has lost"""

    def name(job, **changes):
        return {"position": job["position"], "attempt": job["attempt"]} | changes

    with Node(shards=1) as node:
        for text in ("done", "repeated", "running"):
            node.publish("jobs/1", text)
        done, repeated, running = (poll(node, "since=earliest&wait=30&ackWait=600")[0] for _ in range(3))
        acknowledge(node, done)
        assert tell(node, "retry", repeated, delay=600)[0] == 204
        jobs = [name(done), name(repeated), name(running), name(done, position="0.99999")]
        lost = [jobs[0] | {"reason": "not-in-progress"}, jobs[1] | {"reason": "attempt-over"}]
        lost.append(jobs[3] | {"reason": "not-in-progress"})
        body = json.dumps({"jobs": jobs, "ackWait": 600})
        assert json.loads(node.request("POST", "/v1/groups/g/extend?topic=jobs/%23", body)[2]) == {"lost": lost}
        socket = WebSocket(node.port)
        holding = [f"{job['position']}:{job['attempt']}:jobs/1" for job in jobs]
        socket.subscribe("jobs/#", group="g", holding=holding, ackWait=600)
        assert [job for _ in lost for job in socket.message("lost")["jobs"]] == lost
        socket.close()
        acknowledge(node, repeated)
        node.kill()
        node.start()
        socket = WebSocket(node.port)
        socket.subscribe("jobs/#", group="g", holding=holding[2:3], ackWait=600)
        node.publish("jobs/1", "new")
        assert [job["data"] for job in poll(node, "wait=30&limit=9")] == ["new"]
        socket.close()


def test_jobs_from_before_a_split():
    with Node(shards=1) as node:
        for number in range(8):
            node.publish(f"jobs/{number}", "job")
        jobs = []
        while len(jobs) < 8:
            jobs += poll(node, "since=earliest&wait=30&limit=8&ackWait=60")
        split(node, to=2)
        assert [tell(node, "retry", job)[0] for job in jobs] == [204] * 8
        again = []
        while len(again) < 8:
            again += poll(node, "wait=30&limit=8")
        assert sorted(job["position"] for job in again) == sorted(job["position"] for job in jobs)


@pytest.mark.parametrize(
    "owned, method, path",
    [
        ("an idempotency key", "POST", "/v1/topics/jobs/1"),
        ("a consumer", "GET", "/v1/events?topic=jobs/1&consumer=c"),
        ("a consumer group", "GET", "/v1/events?topic=jobs/1&group=g"),
    ],
)
def test_server_without_a_name(tmp_path, owned, method, path):
    """Its token works, and the status warns when it owns something"""

    def warnings():
        return [notice for notice in node.notices() if "'sub'" in notice]

    named, nameless = (bearer(user, server=True, publish=["#"], subscribe=["#"]) for user in ("backend", None))
    key = {"Idempotency-Key": "k"}
    with GuardedNode(tmp_path) as node:
        node.publish("jobs/1", "without a key", nameless)
        assert node.request(method, path, headers=named | key)[0] < 300
        time.sleep(2)  # The status is renewed every second.
        assert warnings() == []
        assert node.request(method, path, headers=nameless | key)[0] < 300
        assert f"owns {owned}," in until(warnings, 10, "the warning")[0]


PYTHON_BLOCKS = """
import asyncio, signal, sys, tidings, time
async def do(job):
    print("begun", flush=True)
    time.sleep(6)
async def main():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    await tidings.AsyncClient(sys.argv[1]).work("g", "jobs/#", do, ack_wait=2)
asyncio.run(main())
"""
PYTHON_SLEEPS = """
import signal, sys, tidings, time
signal.signal(signal.SIGTERM, signal.default_int_handler)
tidings.Client(sys.argv[1]).work("g", "jobs/#", lambda _: print("begun", flush=True) or time.sleep(6), ack_wait=2)
"""
NODE_BLOCKS = f"""
import {{ connect }} from "{ROOT}/Sources/Clients/JavaScript/server.js";
const client = connect(process.argv[1]);
process.once("SIGTERM", () => client.close());
const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 6_000);
await client.work("g", "jobs/#", () => (console.log("begun"), block()), {{ ackWait: 2_000 }});
"""


@pytest.mark.parametrize(
    "command",
    [
        [sys.executable, "-Bc", PYTHON_BLOCKS],
        [sys.executable, "-Bc", PYTHON_SLEEPS],
        ["node", "--input-type=module", "-e", NODE_BLOCKS],
    ],
    ids=["asyncio", "plain", "node"],
)
def test_handler_that_blocks(command):
    """It keeps its job although it blocks its event loop, and finishes the job after SIGTERM"""
    environment = os.environ | {"PYTHONPATH": str(PYTHON_CLIENT)}
    with Node() as node:
        node.publish("jobs/1", "job")
        with subprocess.Popen([*command, node.url], env=environment, stdout=subprocess.PIPE) as worker:
            try:
                assert worker.stdout.readline() == b"begun\n"
                worker.terminate()
                assert poll(node, "wait=10") == []
                worker.wait(PATIENCE)
            finally:
                worker.kill()


def test_owners_of_groups(tmp_path):
    """Two users with one group name have two groups, and the list shows why"""
    with GuardedNode(tmp_path) as node:
        for user in ("worker-1", "worker-2"):
            poll(node, headers=bearer(user, subscribe=["#"]))
        environment = os.environ | {"TIDINGS_URL": node.url, "TIDINGS_TOKEN": ADMIN["Authorization"].split()[1]}
        lines = subprocess.check_output([BINARY, "groups"], env=environment, text=True).splitlines()
        assert sorted(line.split()[:2] for line in lines) == [
            ["NAME", "OWNER"],
            ["g", "user:worker-1"],
            ["g", "user:worker-2"],
        ]


@pytest.mark.slow
@pytest.mark.parametrize("has_faults", [False, True])
def test_many_jobs(tmp_path, has_faults):
    """Each job is done at least once while brokers, edges and workers are killed, and exactly once without faults"""

    def start_worker():
        urls = [edge.url for edge in chance.sample(cluster.edges, 2)]
        command = [sys.executable, "-B", "-c", WORKER, log, "fails" if has_faults else "works", *urls]
        return subprocess.Popen(command, env=os.environ | {"PYTHONPATH": str(PYTHON_CLIENT)}, stderr=subprocess.DEVNULL)

    def done():
        return collections.Counter(log.read_text().split())

    def is_queue_empty():
        status, _, body = cluster.edges[0].get("/v1/groups")
        page = json.loads(body)
        return (
            status == 200
            and not page.get("missing")
            and [group.get("lag", {}).get("messages") for group in page["items"]] == [0]
        )

    seed = random.randrange(1 << 32)
    print("seed", seed)
    chance = random.Random(seed)
    log = tmp_path / "done"
    log.touch()
    with Cluster(shards=4) as cluster:
        for start in range(0, JOBS, 1000):
            batch = json.dumps(
                [{"topic": f"jobs/{n % 50}", "data": str(n), "key": str(n)} for n in range(start, start + 1000)]
            )
            until(
                lambda: json.loads(cluster.edges[0].request("POST", "/v1/publish", batch)[2]).get("failed") == 0,
                PATIENCE,
            )
        workers = [start_worker() for _ in range(3)]
        try:
            for turn in range(1, 7) if has_faults else ():
                until(lambda: len(done()) >= turn * JOBS // 8, 2 * PATIENCE, "progress")
                worker = workers.pop(chance.randrange(len(workers)))
                worker.kill()
                worker.wait()
                workers.append(start_worker())
                node = chance.choice(cluster.brokers if turn % 3 else cluster.edges)
                node.kill()
                node.start()
            until(lambda: len(done()) == JOBS, 4 * PATIENCE, "all jobs to be done")
            until(is_queue_empty, PATIENCE, "all jobs to be acknowledged")
        finally:
            for worker in workers:
                worker.kill()
                worker.wait()
    assert set(done()) == {str(number) for number in range(JOBS)}
    assert has_faults or set(done().values()) == {1}
