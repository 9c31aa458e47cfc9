#!/usr/bin/python3 -B
"""Loses every disk of a cluster under load, and restores the cluster from its continuous backup in MinIO.

Three brokers hold the data, and subscribers on every transport follow a publisher. Then the brokers, the backup command and one of two
edges are killed, and the brokers' directories are deleted. The drill prints the figures of docs/operate/backup.md, and fails if a
subscriber has a duplicate, misses a message without a gap, or if a figure exceeds its bound.

MinIO is taken from PATH, or installed from conda-forge with micromamba. Unlike the store of the system tests, it checks signatures.
"""

import argparse
import collections
import contextlib
import http.client
import json
import os
import pathlib
import queue
import re
import shutil
import ssl
import subprocess
import tempfile
import threading
import time
import urllib.request

from release_checks import log, run

from harness import mqtt, subscribers
from harness.cluster import Cluster
from harness.node import BINARY, ROOT, free_port, until
from harness.sse import LINES, HTTPStream
from harness.stored import read
from harness.websocket import WebSocket, WebSocketClosed

# The signature must cope with these characters.
KEY, SECRET = "tidings", "a/secret+with:signs"
PLACE = "s3://backups/tidings/2026-01-31T12:00 a+b"
FILTER, TOPICS = "live/#", 10
PATIENCE = 600  # seconds for whatever has no bound of its own


class Store:
    """A MinIO with TLS and the bucket `backups`."""

    def __init__(self, folder):
        self.folder, self.port = folder, free_port()
        self.variables = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")} | {
            "AWS_ACCESS_KEY_ID": KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET,
            "AWS_ENDPOINT_URL": f"https://localhost:{self.port}",
            "AWS_CA_BUNDLE": f"{folder}/ca.pem",
        }

    def __enter__(self):
        (self.folder / "store/backups").mkdir(parents=True)
        run(BINARY, "certificate", "--out", self.folder)
        shutil.copy(self.folder / "node.pem", self.folder / "public.crt")
        shutil.copy(self.folder / "node-key.pem", self.folder / "private.key")
        options = ["--quiet", "--certs-dir", self.folder, "--address", f"127.0.0.1:{self.port}", self.folder / "store"]
        settings = {
            "MINIO_ROOT_USER": KEY,
            "MINIO_ROOT_PASSWORD": SECRET,
            "MINIO_BROWSER": "off",
            "MINIO_UPDATE": "off",
            "MINIO_PROMETHEUS_AUTH_TYPE": "public",
        }
        self.process = subprocess.Popen([self.program(), "server", *options], env=os.environ | settings)
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    @staticmethod
    def program():
        prefix = ROOT / ".build/minio"
        if not (found := shutil.which("minio", path=f"{os.environ['PATH']}:{prefix}/bin")):
            run("micromamba", "create", "-y", "-q", "-p", prefix, "-c", "conda-forge", "minio-server")
        return found or prefix / "bin/minio"

    def get(self, path):
        context = ssl.create_default_context(cafile=self.folder / "ca.pem")
        return fetch(self.variables["AWS_ENDPOINT_URL"] + path, context)

    def written(self):
        """Returns the writes and the bytes that MinIO itself has counted. The bytes include the headers of all requests."""
        page = self.get("/minio/metrics/v3/api/requests")
        return (
            total(page, r'minio_api_requests_total{name="PutObject".*}'),
            total(page, "minio_api_requests_traffic_received_bytes.*"),
        )

    def tidings(self, *words):
        return run(BINARY, *words, env=self.variables)

    def assert_refuses(self, reason, *words, **variables):
        done = subprocess.run([BINARY, *words], env=self.variables | variables, capture_output=True, text=True)
        assert done.returncode == 1 and reason in done.stderr, done.stderr


def fetch(url, context=None):
    """Returns None if the server does not answer with success."""
    with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=30, context=context) as response:
        return response.read().decode()


def total(page, series):
    return sum(map(float, re.findall(rf"(?m)^{series} (\S+)$", page)))


class Backup:
    """`tidings backup --continuous`. It prints to the terminal."""

    def __init__(self, store, node):
        self.store, self.node, self.address = store, node, f"127.0.0.1:{free_port()}"

    def __enter__(self):
        words = ["backup", "--continuous", "--metrics", self.address, "--url", self.node.url, PLACE]
        self.process = subprocess.Popen([BINARY, *words], env=self.store.variables)
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def await_present(self):
        """Waits until everything that was acknowledged before the call can be restored."""
        began = time.monotonic()

        def has_reached():
            assert self.process.poll() is None, "the backup command has ended"
            asked = time.monotonic()
            page = fetch(f"http://{self.address}/metrics")
            return page and asked - total(page, "tidings_backup_lag_seconds") > began + 1

        until(has_reached, PATIENCE, "the backup to catch up")


# -- Clients


def publish(connection, events):
    """Returns whether each event was acknowledged."""
    connection.request("POST", "/v1/publish", json.dumps(events), {"Content-Type": "application/json"})
    response = connection.getresponse()
    answer = response.read()
    if response.status != 200:
        return [False] * len(events)
    return ["error" not in result for result in json.loads(answer)["results"]]


def fill(node, megabytes):
    """Publishes messages of 1 kB to 900 topics."""
    with contextlib.closing(http.client.HTTPConnection(node.address, timeout=60)) as connection:
        for _ in range(megabytes * 1000 // 900):
            assert all(publish(connection, [{"topic": f"old/{n}", "data": os.urandom(500).hex()} for n in range(900)]))


class Publisher(threading.Thread):
    """Publishes numbered messages of 200 bytes, in batches 10 ms apart. It repeats none, so every duplicate is the cluster's."""

    def __init__(self, node, rate):
        super().__init__(daemon=True)
        self.node, self.rate = node, rate
        self.acknowledged = {}  # The time for each number.
        self.stopped = threading.Event()

    def run(self):
        connection = http.client.HTTPConnection(self.node.address, timeout=10)
        began, sent = time.monotonic(), 0
        while not self.stopped.wait(0.01):
            due = int((time.monotonic() - began) * self.rate)
            # What was due during an outage is left out.
            numbers, sent = range(max(sent, due - self.rate), due), due
            events = [{"topic": f"live/{number % TOPICS}", "data": f"{number:0200}"} for number in numbers]
            try:
                results = publish(connection, events) if events else []
            except (OSError, http.client.HTTPException):
                connection.close()
                continue
            self.acknowledged |= {number: time.monotonic() for number, is_ok in zip(numbers, results) if is_ok}

    def stop(self):
        self.stopped.set()
        self.join()

    def times(self):
        return list(self.acknowledged.values())


class NDJSONSubscriber(subscribers.Subscriber):
    name = "NDJSON"

    def run_connection(self):
        self.cursor = self.cursor or self.node.json(f"/v1/events?{self.query()}")["cursor"]
        with HTTPStream(self.node.port, self.query(), LINES) as stream:
            if stream.status != 200:
                raise ValueError(f"status {stream.status}")
            self.started.set()
            while not self.should_disconnect():
                line = json.loads(stream.read_line().strip() or "{}")
                if "gap" in line:
                    self.gaps.append(line["gap"])
                elif "topic" in line:
                    self.record(line)
                    self.cursor = subscribers.advance_cursor(self.cursor, line["position"])


class WebSocketSubscriber(subscribers.Subscriber):
    """Keeps its cursor as docs/reference/websocket.md says."""

    name = "WebSocket"
    socket = None

    def run_connection(self):
        with (
            contextlib.suppress(WebSocketClosed),
            contextlib.closing(WebSocket(self.node.port)) as self.socket,
        ):
            start = {"cursor": self.cursor} if self.cursor else {}
            self.socket.send({"op": "subscribe", "id": "all", "topics": list(self.filters), **start})
            while not self.should_disconnect():
                message = self.socket.message()
                if message["op"] == "event":
                    self.record(message)
                    self.cursor = subscribers.advance_cursor(self.cursor, message["position"])
                elif message["op"] == "gap":
                    self.gaps.append(message)
                elif message["op"] in ("subscribed", "cursor"):
                    self.cursor = message["cursor"]
                    self.started.set()
                elif message["op"] == "error":
                    raise ValueError(message)

    def interrupt(self):
        if self.socket:
            self.socket.close()


class MQTTSubscriber(subscribers.Subscriber):
    name, transport = "MQTT", "tcp"

    def port(self):
        return self.node.mqtt_port

    def run_connection(self):
        try:
            client = mqtt.Client(self.port(), transport=self.transport)
        except (AssertionError, queue.Empty) as refusal:
            raise ConnectionError(refusal) from None
        try:
            client.subscribe(*self.filters, qos=0, cursor=self.cursor, positions=True)
            self.started.set()
            while not self.should_disconnect() and (client.disconnects.empty() or not client.messages.empty()):
                with contextlib.suppress(queue.Empty):
                    self.receive(client.messages.get(timeout=0.1))
        except (AssertionError, queue.Empty) as refusal:
            raise ConnectionError(refusal) from None
        finally:
            client.close()

    def receive(self, message):
        if message.topic == "$tidings/gap":
            self.gaps.append(json.loads(message.payload))
        else:
            self.cursor = dict(message.properties.UserProperty)["tidings-position"]
            self.record({"topic": message.topic, "position": self.cursor, "data": message.payload.decode()})


class MQTTOverWebSocketSubscriber(MQTTSubscriber):
    name, transport = "MQTT over WebSocket", "websockets"

    def port(self):
        return self.node.port


def subscribe_on_all_transports(node, cursor_file):
    kinds = (
        subscribers.SSESubscriber,
        subscribers.LongPollSubscriber,
        NDJSONSubscriber,
        WebSocketSubscriber,
        MQTTSubscriber,
        MQTTOverWebSocketSubscriber,
    )
    command = subscribers.CommandSubscriber(node, FILTER, cursor_file=cursor_file)
    return [each.start() for each in (*(kind(node, FILTER) for kind in kinds), command)]


def come_back(subscriber):
    if isinstance(subscriber, subscribers.CommandSubscriber):
        # The command was killed, perhaps between printing a message and saving its cursor. That duplicate is not the restore's.
        cursor = subscriber.cursor_file.read_text().strip()
        for _, position, _ in subscriber.events:
            cursor = subscribers.advance_cursor(cursor, position)
        subscriber.cursor_file.write_text(cursor + "\n")
    subscriber.stopped.clear()
    subscriber.thread = threading.Thread(target=subscriber._run, daemon=True)
    subscriber.start()


def judge(subscriber, stored, acknowledged):
    """`stored` are the numbers in the restored cluster. Returns how many acknowledged messages the subscriber has missed."""

    def received():
        return [int(data) for _, _, data in list(subscriber.events)]

    newest = set({number % TOPICS: number for number in sorted(stored)}.values())
    until(lambda: newest <= set(received()), PATIENCE, f"{subscriber.name} to catch up")
    numbers = received()
    twice = [number for number, count in collections.Counter(numbers).items() if count > 1]
    assert not twice, f"{subscriber.name} has {len(twice)} duplicates, from {twice[0]} on"
    assert not (lacking := stored - set(numbers)), f"{subscriber.name} lacks {len(lacking)} stored messages"
    for topic, texts in subscriber.by_topic().items():
        assert texts == sorted(texts), f"{subscriber.name} has {topic} out of order"
    missed = acknowledged - set(numbers)
    assert subscriber.gaps or not missed, f"{subscriber.name} has missed {len(missed)} messages without a gap"
    return len(missed)


# -- The drill


class Drill:
    def __init__(self, options, folder, store, cluster):
        self.options, self.folder, self.store, self.cluster = options, folder, store, cluster
        self.surviving_edge, self.lost_edge = cluster.edges
        self.publisher = Publisher(self.surviving_edge, options.rate)
        self.figures = []

    def note(self, what, value, bound=None):
        log(f"{what}: {round(value, 2):g}")
        self.figures.append((what, value, bound))

    def check_a_full_backup(self):
        url = ("--url", self.lost_edge.url)
        self.lost_edge.publish("first", "message")
        self.store.assert_refuses("SignatureDoesNotMatch", "backup", PLACE, *url, AWS_SECRET_ACCESS_KEY="wrong")
        self.store.assert_refuses("NoSuchBucket", "backup", "s3://missing/a", *url)
        self.store.tidings("backup", f"{PLACE}-full", *url)
        self.store.assert_refuses("has a backup already", "backup", f"{PLACE}-full", *url)
        copy = self.folder / "full"
        self.store.tidings("restore", "--copy", "drill", "--data", copy, "--shards", "5", f"{PLACE}-full")
        assert json.loads(run(BINARY, "export", "--data", copy))["data"] == "message"

    def measure_idle_writes(self):
        before, _ = self.store.written()
        time.sleep(60 * self.options.idle_minutes)
        writes = self.store.written()[0] - before
        # Each minute has 20 signs of life and one log file. The window can contain one more of each.
        self.note(f"writes in {self.options.idle_minutes} idle minutes", writes, 21 * self.options.idle_minutes + 2)

    def measure_written_bytes(self, backup):
        """The publisher runs meanwhile. The last second of the log is not in the store yet, at both ends."""

        def sample():
            page = self.cluster.brokers[0].get("/metrics")[2].decode()
            return total(page, "tidings_journal_bytes{.*}"), self.store.written()[1], len(self.publisher.acknowledged)

        backup.await_present()
        before = sample()
        time.sleep(self.options.seconds)
        logged, written, messages = (new - old for old, new in zip(before, sample()))
        self.note("messages a second", messages / self.options.seconds)
        self.note("bytes written for each byte of the log", written / logged, 1.5)

    def destroy(self, backup):
        """Returns the time of the disaster."""
        victims = [*self.cluster.brokers, backup, self.lost_edge]
        for victim in victims:
            victim.process.kill()
        moment = time.monotonic()
        for victim in victims:
            victim.process.wait()
        for broker in self.cluster.brokers:
            shutil.rmtree(broker.data)
        return moment

    def recover(self, disaster):
        """Follows docs/operate/backup.md. This is the real recovery, so it does not hold the webhooks."""
        began = time.monotonic()
        log(self.store.tidings("restore", "--replace", "--data", self.cluster.brokers[0].data, PLACE))
        restored = time.monotonic()
        self.note("seconds for tidings restore", restored - began)
        for node in (*self.cluster.brokers, self.lost_edge):
            node.start(wait=False)
        self.lost_edge.wait_ready(PATIENCE)
        until(lambda: self.lost_edge.request("POST", "/v1/topics/probe", "x")[0] < 300, PATIENCE, "the restarted edge")
        self.note("seconds from the disaster until a restarted edge publishes", time.monotonic() - disaster, 60)
        until(lambda: self.publisher.times()[-1] > restored, PATIENCE, "a publish to work")
        first = next(moment for moment in self.publisher.times() if moment > restored)
        self.note("seconds from the disaster until a surviving edge publishes", first - disaster, 60)
        run(BINARY, "status", "--wait", f"{PATIENCE}s", "--url", self.surviving_edge.url)
        self.note("seconds from the disaster until all replicas are complete", time.monotonic() - disaster)

    def check_messages(self, disaster, readers):
        """Returns the numbers of the publisher's messages in the restored cluster."""
        acknowledged = self.publisher.acknowledged
        stored = {int(event["data"]) for event in read(self.surviving_edge, FILTER)}
        lost = [moment for number, moment in acknowledged.items() if number not in stored]
        self.note("acknowledged messages lost", len(lost))
        self.note("seconds of messages lost", disaster - min(lost, default=disaster), 2)
        for description, reader in readers:
            missed = judge(reader, stored, set(acknowledged))
            log(
                f"{reader.name}, {description}: {len(reader.events)} messages, {missed} missed, {len(reader.gaps)} gaps"
            )
        return stored

    def check_continued_backup(self, stored):
        """The place now has the restored cluster too, with all that the first one has held."""
        copy = self.folder / "copy"
        self.store.tidings("restore", "--copy", "drill", "--data", copy, PLACE)
        lines = run(BINARY, "export", "--data", copy, FILTER).splitlines()
        assert {int(json.loads(line)["data"]) for line in lines} == stored, "a second restore has other messages"
        old = run(BINARY, "export", "--data", copy, "old/0").splitlines()
        assert len(old) == self.options.megabytes * 1000 // 900, "old messages are missing"

    def run(self, cleanup):
        self.check_a_full_backup()
        fill(self.lost_edge, self.options.megabytes)
        log(f"the cluster holds {self.options.megabytes} MB")
        with Backup(self.store, self.lost_edge) as backup:
            backup.await_present()
            with Backup(self.store, self.lost_edge) as spare:
                until(lambda: "seconds NaN" in (fetch(f"http://{spare.address}/metrics") or ""), PATIENCE, "a spare")
            self.measure_idle_writes()
            connected = subscribe_on_all_transports(self.surviving_edge, self.folder / "connected")
            away = subscribe_on_all_transports(self.lost_edge, self.folder / "away")
            for subscriber in connected + away:
                cleanup.callback(subscriber.stop)
            self.publisher.start()
            cleanup.callback(self.publisher.stop)
            # These miss what the backup lacks, and must get the rest from the restored log.
            for subscriber in away:
                until(lambda: subscriber.events, PATIENCE, f"the first message of {subscriber.name}")
                subscriber.stop()
            self.measure_written_bytes(backup)
            disaster = self.destroy(backup)
        log("all brokers and their disks are gone")
        self.recover(disaster)
        with Backup(self.store, self.lost_edge) as backup:
            for subscriber in away:
                come_back(subscriber)
            self.publisher.stop()
            backup.await_present()
            readers = [("connected", each) for each in connected] + [("away", each) for each in away]
            stored = self.check_messages(disaster, readers)
            log(self.store.tidings("backup", "--verify", PLACE))
        self.check_continued_backup(stored)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=1000, help="what the cluster holds before the load begins")
    parser.add_argument("--rate", type=int, default=1000, help="messages a second")
    parser.add_argument("--seconds", type=int, default=60, help="the time under load before the disaster")
    parser.add_argument("--idle-minutes", type=int, default=3, help="the time in which writes are counted while idle")
    options = parser.parse_args()
    with contextlib.ExitStack() as cleanup:
        folder = pathlib.Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="tidings-drill-")))
        store = cleanup.enter_context(Store(folder))
        until(lambda: store.get("/minio/health/cluster") is not None, 60, "MinIO to start")
        cluster = Cluster(shards=2)
        for edge, port in zip(cluster.edges, cluster.serve_mqtt()):
            edge.mqtt_port = port
        drill = Drill(options, folder, store, cleanup.enter_context(cluster))
        drill.run(cleanup)
    for what, value, bound in drill.figures:
        print(f"{round(value, 2):10g}  {what}" + (f" (at most {bound})" if bound else ""))
    exceeded = [what for what, value, bound in drill.figures if bound and value > bound]
    assert not exceeded, f"beyond its bound: {'; '.join(exceeded)}"
    print("passed")


if __name__ == "__main__":
    main()
