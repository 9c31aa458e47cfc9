#!/usr/bin/python3 -B
"""Sends well-formed but hostile requests to a cluster that was restored from a backup and has split its shards. No node may stop.

It knows every route of openapi.yaml, the operations of the WebSocket, and the packets of MQTT. Most requests are variations of one that a node
has accepted, with values that a node has given out. If a node stops, it prints the crash report and the shortest requests that repeat it.
"""

import argparse
import collections
import contextlib
import itertools
import pathlib
import random
import re
import select
import socket
import subprocess
import sys
import tempfile
import time

import yaml

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness import hostile_requests as wire
from harness.cluster import Cluster
from harness.hostile_requests import Request
from harness.hostile_values import NAMES, OPERATOR, SECRET, TOPICS, USERS, Values
from harness.node import BINARY, ROOT, free_port, until
from harness.splitting import SHARDS, plan

RULES = f"""anyone subscribe #, publish #, status, messages 10000/s, writes unlimited
user ann manage #
user {OPERATOR} admin
"""
ADMIN = wire.authorization(OPERATOR)
# A new cluster follows, so that the closed topics, the revocations and the settings of one round do not refuse everything for ever.
STEPS_PER_ROUND = 900
# Streams, polls and sockets stay open while later requests change what they read.
OPEN_CONNECTIONS = 24
# A request that is not answered within this time stays open, and the next one is sent.
PATIENCE = 0.02
# A cursor has so many parts that one attempt says little about a combination of fields.
CURSORS_PER_REQUEST = 20
HEALTHY_WITHIN = 180


def is_cursor(value):
    return isinstance(value, str) and value.startswith("v1~")


class Finding(Exception):
    pass


class Conversation:
    """A connection, and the requests that were sent on it."""

    def __init__(self, node, protocol, user, is_http2=False):
        self.node, self.protocol, self.user, self.is_http2 = node, protocol, user, is_http2 and protocol == "http"
        self.requests = []
        self.has_replied, self.refusal = False, None
        # The fields of a WebSocket's consumer or group, and of the last job that it has received.
        self.record = None
        self.socket = socket.create_connection((node.host, node.mqtt if protocol == "mqtt" else node.port), 60)
        if protocol == "websocket":
            self.socket.sendall(wire.websocket_handshake(user))
            self.receive()

    def fileno(self):
        return self.socket.fileno()

    def send(self, request):
        self.requests.append(request)
        self.has_replied, self.refusal = False, None
        if self.protocol == "http":
            data = wire.http_bytes(request, self.user, self.is_http2)
        elif self.protocol == "websocket":
            data = wire.websocket_bytes(request)
        else:
            data = wire.mqtt_bytes(request, self.user, self.requests[0].at("member")["version"])
        with contextlib.suppress(ConnectionError):  # A node may close a connection for what it has read so far.
            self.socket.sendall(data)

    def receive(self):
        with contextlib.suppress(ConnectionError):
            return self.socket.recv(1 << 18)
        return b""

    def is_acceptance(self, reply):
        if self.protocol == "http":
            return self.is_http2 or bool(re.match(rb"HTTP/1.1 [123]", reply))
        if self.protocol == "mqtt":
            return reply[0] >> 4 != wire.mqtt_packets.DISCONNECT
        return b'"op":"error"' not in reply

    def __str__(self):
        head = f"as {self.user or 'an anonymous client'}, at {self.node.name}{', with HTTP/2' * self.is_http2}:"
        return "\n  ".join([head, *(str(request)[:3000] for request in self.requests)])


class Fuzzer:
    def __init__(self, seed, rate):
        self.choices = random.Random(seed)
        self.rate, self.last_sent = rate, 0
        self.document = yaml.load((ROOT / "docs/openapi.yaml").read_text(), yaml.CSafeLoader)
        self.values = Values(self.choices, self.document)
        self.operations = wire.all_operations(self.document, self.values.resolve)
        # The combinations of fields grow much faster than their number.
        self.weights = [(len(operation.fields) + 3) ** 1.3 for operation in self.operations]
        self.connect = next(each for each in self.operations if (each.protocol, each.name) == ("mqtt", "connect"))
        self.open = []
        # The WebSocket or MQTT connection of this step.
        self.socket = None
        self.recent = collections.deque(maxlen=OPEN_CONNECTIONS)
        self.sent, self.accepted = collections.Counter(), collections.Counter()

    # -- Requests

    def step(self, cluster):
        """Builds an honest request with as many fields as a node accepts together, and then sends false variations of it."""
        values = self.values
        [operation] = self.choices.choices(self.operations, self.weights)
        user = values.any_of([None, *USERS, *USERS, OPERATOR])
        sockets = [each for each in self.open if each.protocol == operation.protocol != "http"]
        workers = [each for each in sockets if each.record and values.chance(0.5)]
        self.socket = values.any_of(workers or sockets) if sockets and values.chance(0.8) else None
        values.begin_request(operation.subject, self.socket and self.socket.record)
        if "group" in values.record and values.chance(0.7):
            user = values.record["askedBy"]
        if any(field.name == "stream" for field in operation.fields):
            user = self.open_stream(cluster)
        first = self.first_request(operation, self.socket.user if self.socket else user)
        request = self.accepted_form(first, cluster, corrections=4)
        if not request:
            return self.try_request(self.falsified(first), cluster)
        for field in self.further_fields(request):
            grown = self.accepted_form(self.with_new(field, request), cluster, corrections=values.any_of([0, 0, 1]))
            request = grown or request
        cursors = [field for field, value in request.values.items() if is_cursor(value)]
        for _ in range(CURSORS_PER_REQUEST if cursors else 0):
            false = {field: values.false_cursor(request.values[field]) for field in cursors}
            self.try_request(Request(operation, request.values | false, request.user), cluster)
        for _ in range(min(len(request.values), 8)):
            false = self.falsified(request)
            # Python needs seconds to compress a long header for HTTP/2.
            self.try_request(false, cluster, is_http2=values.chance(0.1) and len(str(false)) < 3000)

    def open_stream(self, cluster):
        """A stream tells its ID when its token is about to expire. Returns the user of the stream."""
        events = next(each for each in self.operations if each.name == "GET /v1/events")
        given = {"topic": self.values.any_of(TOPICS), "Accept": "application/x-ndjson"}
        fields = {field: given[field.name] for field in events.fields if field.name in given}
        self.values.by_name["stream"].clear()
        self.try_request(Request(events, fields, "ann"), cluster)
        deadline = time.monotonic() + 2
        while not self.values.by_name["stream"] and time.monotonic() < deadline:
            self.read_for(PATIENCE)
        return "ann"

    def further_fields(self, request):
        """Fields hide each other: a header overrides a parameter, and of two cursors only one counts. So most steps leave some out."""
        values = self.values
        fields = [field for field in request.operation.fields if field not in request.values]
        self.choices.shuffle(fields)
        if any(field.place in ("query", "member") for field in fields) and values.chance(0.6):
            fields = [field for field in fields if field.place != "header"]
        if values.chance(0.8):
            fields = list({values.resolve(field.schema)[1] or field: field for field in fields}.values())
        return fields if values.chance(0.7) else fields[: self.choices.randint(0, len(fields))]

    def first_request(self, operation, user):
        request = Request(operation, self.values.any_of([{}, *operation.examples]), user)
        for field in operation.fields:
            if field.is_required or field in request.values and self.values.chance(0.5):
                request = self.with_new(field, request)
        return request

    def with_new(self, field, request, is_honest=True):
        # Many fields must repeat a filter of the request, and credentials must be those of its sender.
        given = request.by_name()
        filters = {"Filter": own} if (own := given.get("topic") or given.get("topics")) else {}
        self.values.record = self.values.record | filters | {"sender": request.user}
        self.values.is_honest = is_honest
        value = self.values.make(field.name, field.schema)
        return Request(request.operation, request.values | {field: value}, request.user)

    def falsified(self, request):
        for field in request.values:
            if self.values.chance(1 / len(request.values)):
                request = self.with_new(field, request, is_honest=False)
        return request

    def accepted_form(self, request, cluster, corrections):
        """Returns the request, or a correction of it, that a node has accepted."""
        while refusal := self.try_request(request, cluster):
            self.lift_obstacle(request, refusal, cluster.edges[0])
            if not corrections or not (request := self.corrected(request, refusal)):
                return None
            corrections -= 1
        return request

    def corrected(self, request, refusal):
        """Errors name fields, as in "attempts requires group=NAME". Returns the request with one of them added or changed."""
        if re.search(r"Sign in|permission", refusal):
            return Request(request.operation, request.values, OPERATOR if re.search("admin|backup", refusal) else "ann")
        words = set(re.findall(r"[\w-]+", refusal))
        named = [field for field in request.operation.fields if field.name in words]
        if "cannot be combined" in refusal or not named:
            return None
        missing = [field for field in named if field not in request.values]
        self.values.record = self.values.record if missing else {}
        return self.with_new(self.values.any_of(missing if missing and self.values.chance(0.7) else named), request)

    def lift_obstacle(self, request, refusal, node):
        """Otherwise all users would soon be revoked, and all topics closed."""
        if request.user and "revoked" in refusal:
            node.request("DELETE", f"/v1/revocations?user={request.user}", None, ADMIN, 60)
        if "closed" in refusal and (topic := request.by_name().get("topic")) in TOPICS:
            node.request("DELETE", f"/v1/streams/{topic}?force=true", None, ADMIN, 60)

    def try_request(self, request, cluster, is_http2=False):
        """Returns the refusal, if there is one. A request that waits counts as accepted."""
        protocol, conversation = request.operation.protocol, self.socket
        if conversation not in self.open or conversation.user != request.user or request.operation is self.connect:
            while len(self.open) >= OPEN_CONNECTIONS:
                self.close(min(self.choices.sample(self.open, 2), key=lambda each: each.protocol != "http"))
            conversation = Conversation(self.values.any_of(cluster.nodes), protocol, request.user, is_http2)
            self.open.append(conversation)
            self.socket = None if protocol == "http" else conversation
            if protocol == "mqtt" and request.operation is not self.connect:
                self.exchange(conversation, self.first_request(self.connect, request.user))
        if conversation in self.open:
            self.exchange(conversation, request)
        return conversation.refusal

    def exchange(self, conversation, request):
        def await_reply():
            deadline = time.monotonic() + PATIENCE
            while not conversation.has_replied and (left := deadline - time.monotonic()) > 0:
                self.read_for(left)

        time.sleep(max(0, self.last_sent + 1 / self.rate - time.monotonic()))
        self.last_sent = time.monotonic()
        self.recent.append(conversation)
        self.sent[request.operation] += 1
        conversation.send(request)
        await_reply()
        if not conversation.has_replied:
            # The request may wait for a message, or the machine may be busy.
            conversation.node.get("/healthz", timeout=60)
            await_reply()

    def read_for(self, seconds):
        for each in select.select(self.open, [], [], seconds)[0]:
            self.read(each)

    def read(self, conversation):
        reply = conversation.receive()
        is_first, conversation.has_replied = not conversation.has_replied, True
        if not reply:
            conversation.refusal = "The connection has ended." if is_first else conversation.refusal
            return self.close(conversation)
        if reply.startswith(b"HTTP/1.1 500"):
            raise Finding(f"{reply[:1000].decode(errors='replace')}\n{conversation}")
        request = conversation.requests[-1]
        if is_first and not conversation.is_acceptance(reply):
            detail = re.search(rb'"detail":"([^"]*)', reply)
            conversation.refusal = detail[1].decode(errors="replace") if detail else "It is refused."
            return None
        self.accepted[request.operation] += is_first
        if not is_first and len(reply) > 1000:
            return None  # Parsing all that the open streams deliver would take most of the time.
        asked = request.by_name() | {"askedBy": request.user}
        asked |= {self.values.resolve(field.schema)[1]: asked[field.name] for field in request.values}
        self.values.learn_from(reply, asked, request.operation.subject)
        if conversation.protocol == "websocket" and ("group" in asked or "consumer" in asked):
            conversation.record = asked
        if conversation.record and b'"position"' in reply and self.values.records:
            conversation.record = conversation.record | self.values.records[-1] | {"id": conversation.record["id"]}

    def close(self, conversation):
        self.open.remove(conversation)
        conversation.socket.close()

    # -- The cluster

    def new_cluster(self, folder):
        (folder / "rules").write_text(RULES)
        (folder / "secret").write_bytes(SECRET)
        options = ("--access", f"{folder}/rules", "--jwt-secret-file", f"{folder}/secret", "--event-loops", "2")
        cluster = Cluster(brokers=2, edges=1, options=options)
        for node in cluster.nodes:
            node.mqtt = free_port()
            node.options += ("--mqtt", f"127.0.0.1:{node.mqtt}")
        return cluster

    def fill(self, node):
        """Stores messages and current values, and learns cursors from before and after them, also from the middle of the values."""
        for query in ("", "&retained=true&limit=1", "&since=earliest&limit=3"):
            self.values.learn_from(node.get(f"/v1/events?topic=%23{query}", timeout=60)[2], {})
            for topic in TOPICS:
                node.request(self.values.any_of(["PUT", "POST"]), f"/v1/topics/{topic}", "x", timeout=60)

    def take_jobs(self, node):
        """Most routes of groups need a job that their user holds."""
        for name, user in itertools.product(NAMES, USERS):
            path = f"/v1/events?topic=jobs/%2B&group={name}&since=earliest&ackWait=600&limit=3&wait=10"
            asked = {"group": name, "GroupName": name, "Filter": "jobs/+", "askedBy": user}
            self.values.learn_from(node.get(path, wire.authorization(user), 60)[2], asked)

    def split(self, cluster, count, waits=True):
        edge = cluster.edges[0]
        plan(edge, SHARDS + "?confirm=true", {"to": count}, ADMIN)
        if waits:
            until(lambda: not edge.json(SHARDS, ADMIN)["splitting"], HEALTHY_WITHIN, "the splits")

    @contextlib.contextmanager
    def restored_cluster(self, folder):
        """The cursors of the lost cluster stay among the values, also those from after its backup."""

        def run(*words):
            subprocess.run([BINARY, *words], check=True, stdin=subprocess.DEVNULL, capture_output=True)

        with self.new_cluster(folder) as lost:
            edge = lost.edges[0]
            self.fill(edge)
            self.split(lost, 2)
            run("backup", folder / "backup", "--url", edge.url, "--token", ADMIN["Authorization"].split()[1])
            self.fill(edge)
            self.values.learn("formerCluster", self.values.by_name["Cursor"][-1].split("~")[1])
        cluster = self.new_cluster(folder)
        run("restore", "--replace", "--data", cluster.brokers[0].data, folder / "backup")
        with cluster:
            self.fill(cluster.edges[0])
            self.split(cluster, 3)
            self.fill(cluster.edges[0])
            self.take_jobs(cluster.edges[0])
            yield cluster

    def restart(self, cluster, nodes, is_orderly):
        """Whatever was accepted must be read again: after a kill from the log, and after an orderly stop from the snapshots."""
        for node in nodes:
            if not is_orderly:
                node.kill()
            elif code := node.terminate(HEALTHY_WITHIN):
                raise Finding(f"{node.name} stopped with the exit code {code}")
            node.start(wait=False)
        self.await_service(cluster)

    def await_service(self, cluster):
        """The fuzzer changes settings and adds failing webhooks, so the cluster need not be healthy."""
        for node in cluster.nodes:
            node.wait_ready(HEALTHY_WITHIN)
        until(lambda: cluster.edges[0].status()["cluster"]["publishing"] == "ok", HEALTHY_WITHIN, "all shards to serve")

    def attack(self, cluster, deadline):
        for count in range(STEPS_PER_ROUND):
            if time.monotonic() > deadline:
                break
            if count == STEPS_PER_ROUND // 3:
                self.split(cluster, self.choices.randint(4, 7), waits=False)
            if count == STEPS_PER_ROUND // 3 * 2:
                self.restart(cluster, [self.values.any_of(cluster.nodes)], self.values.chance(0.5))
            try:
                self.step(cluster)
            except ConnectionError:
                until(
                    lambda: len(cluster.running()) < len(cluster.nodes), 10, "the node that refuses connections to end"
                )
            if stopped := [node for node in cluster.nodes if not node.is_running]:
                return stopped
        if stopped := [node for node in cluster.nodes if not node.is_running]:
            return stopped
        self.restart(cluster, cluster.brokers, is_orderly=False)
        self.restart(cluster, cluster.brokers, is_orderly=True)
        return []

    # -- A finding

    def repeats(self, cluster, original, requests):
        for node in cluster.nodes:
            if not node.is_running:
                node.start(wait=False)
        self.await_service(cluster)
        again = Conversation(original.node, original.protocol, original.user, original.is_http2)
        for request in requests:
            again.send(request)
            if select.select([again], [], [], 1)[0]:
                again.receive()
        # A node that crashes can have answered before.
        deadline = time.monotonic() + 0.5
        while len(cluster.running()) == len(cluster.nodes) and time.monotonic() < deadline:
            time.sleep(0.02)
        again.socket.close()
        return len(cluster.running()) < len(cluster.nodes)

    def shortest_cause(self, cluster):
        suspects = list(dict.fromkeys(reversed(self.recent)))
        culprit = next((each for each in suspects if self.repeats(cluster, each, each.requests)), None)
        if not culprit:
            return "No single connection repeats it. The last ones were:\n" + "\n".join(map(str, suspects[:8]))
        for request in culprit.requests[culprit.protocol == "mqtt" :]:
            others = [each for each in culprit.requests if each is not request]
            if others and self.repeats(cluster, culprit, others):
                culprit.requests = others
        for request in culprit.requests:
            for field in [field for field in request.values if not field.is_required]:
                value = request.values.pop(field)
                if not self.repeats(cluster, culprit, culprit.requests):
                    request.values[field] = value
        return f"This repeats it, {culprit}"

    def run_round(self, deadline):
        with tempfile.TemporaryDirectory() as folder, self.restored_cluster(pathlib.Path(folder)) as cluster:
            if stopped := self.attack(cluster, deadline):
                for node in stopped:
                    print(f"{node.name} ended with {node.process.returncode} after {self.sent.total()} requests:")
                    print(node.whole_log()[-12_000:], flush=True)
                sys.exit(self.shortest_cause(cluster))
            for conversation in list(self.open):
                self.close(conversation)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seconds", type=int, help="how long to send requests")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--rate", type=float, default=float("inf"), help="at most this many requests per second")
    arguments = parser.parse_args()
    print(f"seed {arguments.seed}", flush=True)
    fuzzer, deadline = Fuzzer(arguments.seed, arguments.rate), time.monotonic() + arguments.seconds
    for number in itertools.count(1):
        fuzzer.run_round(deadline)
        print(f"round {number}: {fuzzer.sent.total()} requests so far, {fuzzer.accepted.total()} accepted", flush=True)
        if time.monotonic() > deadline:
            break
    never = [f"{each.protocol} {each.name}" for each in fuzzer.operations if not fuzzer.accepted[each]]
    print(f"{len(never)} of {len(fuzzer.operations)} operations were always refused: {', '.join(never)}")
    assert fuzzer.accepted.total() > fuzzer.sent.total() // 5, "most requests are refused, so they test little"


main()
