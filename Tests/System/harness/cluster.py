"""A cluster on loopback: brokers and edges in their own processes. Each can be killed and restarted."""

import pathlib
import re
import shutil
import subprocess
import tempfile
import time
import urllib.parse

from .node import Node, free_port, until


class ClusterNode(Node):
    def __init__(self, name, role, folder, join, *options, cluster_port=None):
        data = None if role == "edge" else str(folder / name)
        super().__init__(*options, data=data or "none")
        self.log_path.unlink()
        self.log_path = folder / f"{name}.log"
        self.log_path.touch()
        self.name = name
        self.role = role
        self.data = data
        self.join = join
        self.cluster_port = cluster_port or free_port()

    heartbeat = ("--heartbeat", "2s")
    prefix = ()  # Words before the node's command.

    @property
    def cluster_address(self):
        return f"{self.host}:{self.cluster_port}"

    def command(self):
        own = ["--data", self.data] if self.data else []
        joins = ["--join", ",".join(self.join)] if self.join else []
        return [
            *self.prefix,
            str(self.program),
            "serve",
            "--role",
            self.role,
            "--node",
            self.name,
            "--http",
            self.address,
            "--cluster",
            self.cluster_address,
            *(() if "--mqtt" in self.options else ("--mqtt", "off")),
            *self.heartbeat,
            "--log-format",
            "text",
            *own,
            *joins,
            *self.options,
        ]

    @property
    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def stop(self):
        if self.is_running:
            self.kill()

    def status(self):
        return self.json("/v1/cluster")

    def committed_offset(self, shard):
        """Returns the shard's highest offset that this broker knows to be committed."""
        found = re.search(
            rf'^tidings_journal_committed_offset{{shard="{shard}"}} (\d+)',
            self.get("/metrics")[2].decode(),
            re.MULTILINE,
        )
        return int(found[1]) if found else 0


class Cluster:
    """Brokers and edges. `with Cluster() as cluster:` starts them and waits until the cluster is healthy.

    Unless `shards` or the options say otherwise, it has one shard, like that of a user.
    With fewer than three brokers, it has as many replicas as brokers. If it `grows`, it wants three, and starts degraded.
    """

    def __init__(
        self, brokers=3, edges=2, broker_options=(), edge_options=(), options=(), folder=None, shards=None, grows=False
    ):
        self.grows = grows
        if brokers < 3 and not grows and "--replicas" not in (*options, *broker_options):
            broker_options = ("--replicas", str(brokers), *broker_options)
        shards = shards or Node.shards
        if shards and "--shards" not in (*options, *broker_options):
            broker_options = ("--shards", str(shards), *broker_options)
        self.folder = pathlib.Path(folder or tempfile.mkdtemp(prefix="tidings-cluster-"))
        ports = [free_port() for _ in range(brokers)]
        self.join = [f"127.0.0.1:{port}" for port in ports]
        expect = ["--bootstrap-expect", str(brokers)]
        self.brokers = [
            ClusterNode(
                f"broker-{number}",
                "broker",
                self.folder,
                self.join,
                *expect,
                *options,
                *broker_options,
                cluster_port=port,
            )
            for number, port in enumerate(ports, 1)
        ]
        self.edges = [
            ClusterNode(f"edge-{number}", "edge", self.folder, self.join, *options, *edge_options)
            for number in range(1, edges + 1)
        ]
        self.extra = []

    @property
    def nodes(self):
        return self.brokers + self.edges

    def add(self, name, role, join=None, *options):
        """Adds a node that is stopped together with the cluster. Does not start it."""
        node = ClusterNode(name, role, self.folder, self.join if join is None else join, *options)
        self.extra.append(node)
        return node

    def serve_mqtt(self):
        """Makes all edges serve MQTT. Call it before the start. Returns their ports, in the order of the edges."""
        ports = [free_port() for _ in self.edges]
        for edge, port in zip(self.edges, ports):
            edge.options = (*edge.options, "--mqtt", f"127.0.0.1:{port}")
        return ports

    def serve_redis(self):
        """Does the same for Redis."""
        ports = [free_port() for _ in self.edges]
        for edge, port in zip(self.edges, ports):
            edge.options = (*edge.options, "--redis", f"127.0.0.1:{port}")
        return ports

    def start(self):
        for node in self.nodes:
            node.start(wait=False)
        if self.grows:
            self._wait_for_missing_brokers()
        else:
            self.wait_healthy()
        return self

    def _wait_for_missing_brokers(self):
        for node in self.nodes:

            def serves_but_lacks_brokers():
                try:
                    status = node.status()["cluster"]
                except OSError:
                    return False
                return (
                    status["publishing"] == "ok"
                    and status["state"] == "degraded"
                    and any("need 3 brokers" in reason for reason in status["why"])
                )

            until(serves_but_lacks_brokers, 30, f"{node.name} to serve, and to ask for more brokers")

    def stop(self):
        for node in self.nodes + self.extra:
            node.stop()
            node.collect_long_turns()
        shutil.rmtree(self.folder, ignore_errors=True)

    def show_logs(self):
        for node in self.nodes + self.extra:
            print(f"-- end of the log of {node.name}:\n{node.log()}", flush=True)

    def __enter__(self):
        try:
            return self.start()
        except BaseException:
            self.show_logs()
            self.stop()
            raise

    def __exit__(self, kind, error, trace):
        if error is not None and kind is not SystemExit:
            self.show_logs()
        self.stop()

    # -- State

    def running(self, nodes=None):
        return [node for node in (self.nodes if nodes is None else nodes) if node.is_running and not node.is_paused]

    def wait_healthy(self, seconds=30.0):
        """Waits until every running node reports that the whole cluster is healthy. Returns the duration in seconds."""
        began = time.monotonic()
        why = {}

        def healthy():
            for node in self.nodes:
                if node.process and not node.is_running:
                    continue
                if not node.process:
                    return False
                try:
                    if node.get("/readyz", timeout=2)[0] != 200:
                        why[node.name] = "not ready"
                        return False
                    status = node.status()
                except (OSError, AssertionError) as error:
                    why[node.name] = repr(error)
                    return False
                why[node.name] = status["cluster"]["why"]
                alive = {each["name"] for each in status["nodes"] if each["state"] == "alive"}
                expected = {each.name for each in self.running()}
                if status["cluster"]["state"] != "healthy" or not expected <= alive:
                    return False
            return True

        try:
            until(healthy, seconds, "the cluster to become healthy")
        except AssertionError as error:
            raise AssertionError(f"{error}; {why}") from error
        return time.monotonic() - began

    def is_missed(self, node):
        """Returns whether a running broker takes the node for dead."""
        nodes = self.running(self.brokers)[0].status()["nodes"]
        return all(each["state"] == "dead" for each in nodes if each["name"] == node.name)

    def wait_for_leaders(self):
        """Waits until a running broker leads each shard. Right after a kill, the status still names the old leaders."""

        def are_elected():
            status, names = self.edges[0].status(), [node.name for node in self.running(self.brokers + self.extra)]
            running = [node["id"] for node in status["nodes"] if node["name"] in names]
            return all(shard.get("leader") in running for shard in status["shards"])

        until(are_elected, 30, "a leader for each shard")

    def leader_of(self, shard):
        """Returns the shard's leader. If the running brokers disagree, the one with the highest term counts."""

        def found():
            best = (0, None)
            for broker in self.running(self.brokers):
                try:
                    status = broker.status()
                except (OSError, AssertionError):
                    continue
                names = {node["id"]: node["name"] for node in status["nodes"]}
                for each in status["shards"]:
                    if each["id"] == shard and each["leader"] and each["term"] > best[0]:
                        best = (each["term"], names.get(each["leader"]))
            leader = next((broker for broker in self.brokers if broker.name == best[1]), None)
            return leader if leader in self.running() else None

        return until(found, 20, f"a leader of shard {shard}")

    def shards_of(self, broker):
        """Returns the shards that a broker reports to lead."""
        status = broker.status()
        own = next(node["id"] for node in status["nodes"] if node["name"] == broker.name)
        return [shard["id"] for shard in status["shards"] if shard["leader"] == own]

    def shard_of(self, topic):
        """Returns the shard of a topic. Publishes the message `where` to the topic to find out."""
        return int(self.edges[0].publish(topic, "where")["cursor"].split("~")[2].split(".")[0])

    def leader_of_topic(self, topic):
        return self.leader_of(self.shard_of(topic))

    def read_all(self, filter):
        """Returns (topic, data) of all stored messages, in order."""
        found, query = [], "since=earliest"
        while True:
            response = self.edges[0].json(f"/v1/events?topic={urllib.parse.quote(filter)}&{query}")
            if not response["events"]:
                return found
            found += [(event["topic"], event["data"]) for event in response["events"]]
            query = "cursor=" + response["cursor"]

    def topics_by_shard(self, prefix, shards=16, per_shard=1):
        """Returns topic names below the prefix, by shard, with the same number of topics for each shard."""
        found = {}
        for number in range(1000):
            topic = f"{prefix}/{number}"
            known = found.setdefault(self.shard_of(topic), [])
            if len(known) < per_shard:
                known.append(topic)
            if len(found) == shards and all(len(topics) == per_shard for topics in found.values()):
                return found
        raise AssertionError("found no topic for some shards")

    def add_copy_of(self, broker):
        """Adds a second node with a copy of a broker's data directory. The broker must be stopped."""
        copy = self.add(broker.name + "-twin", "broker", None, *broker.options)
        shutil.copytree(broker.data, copy.data)
        return copy


def replica_counts(node):
    """Returns how many replicas each node stores, by its name. Learners count too."""
    status = node.status()
    names = {each["id"]: each["name"] for each in status["nodes"] if each["state"] != "dead"}
    counts = {}
    for shard in status["shards"]:
        for replica in shard["replicas"]:
            name = names.get(replica["node"], "gone")
            counts[name] = counts.get(name, 0) + 1
    return counts


def is_balanced(node, names):
    """Returns whether exactly these nodes store three replicas of each shard, evenly distributed, and the cluster is healthy."""
    counts, status = replica_counts(node), node.status()
    return (
        set(counts) == set(names)
        and sum(counts.values()) == 3 * len(status["shards"])
        and max(counts.values()) - min(counts.values()) <= 1
        and status["cluster"]["state"] == "healthy"
    )


def run_to_exit(command, seconds=10):
    """Runs a command that ends by itself. Returns its exit code and output."""
    done = subprocess.run(command, capture_output=True, timeout=seconds, text=True, stdin=subprocess.DEVNULL)
    return done.returncode, done.stdout + done.stderr
