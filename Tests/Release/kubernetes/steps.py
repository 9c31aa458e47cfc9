#!/usr/bin/python3
"""The steps of the Kubernetes test. `run` starts this in its cluster.

Each step runs the commands of one section of the Kubernetes page and checks the result, while publishers and subscribers use the Service.
"""

import collections
import http.client
import json
import os
import select
import socket
import ssl
import subprocess
import sys
import time

from harness.cluster import replica_counts
from harness.continuous_backup import Moments, newest_moment, now
from harness.documents import blocks
from harness.node import BINARY, ROOT, Node
from harness.workload import RESPONSE_TIMEOUT, Publisher, Workload

PAGE = next((ROOT / "docs").rglob("kubernetes.md"))
FOLDER = ROOT / ".build" / "kubernetes" / "page"  # where the commands of the page run
TOPICS = [f"news/load/{number}" for number in range(8)]
RATE = 5  # messages per second and topic
STEP_TIMEOUT = 600  # seconds
UPGRADE = "helm upgrade tidings cluster/chart -n tidings --reuse-values"
STEPS = {}


def until(condition, what, seconds=180):
    """Asks once a second, because each question starts a kubectl."""
    deadline = time.monotonic() + seconds
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out after {seconds} s while waiting for {what}"
        time.sleep(1)
    return value


def note(text):
    with open(FOLDER.parent / "steps.log", "a") as log:
        log.write(text + "\n")


def shell(script):
    """Runs commands and returns their output. A command that begins with `!` must fail."""
    lines = [f"if {line[2:]}; then exit 1; fi" if line.startswith("! ") else line for line in script.splitlines()]
    done = subprocess.run(
        ["bash", "-ec", "\n".join(lines)],
        cwd=FOLDER,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=STEP_TIMEOUT,
    )
    note(f"$ {script}\n{done.stdout[:5000]}")
    assert done.returncode == 0, f"{script}\n{done.stdout}"
    return done.stdout


def sections():
    """Returns the code blocks of the page, by heading."""
    found = collections.defaultdict(list)
    lines = PAGE.read_text().splitlines()
    for block in blocks(PAGE):
        start = int(block.location.rpartition(" ")[2])
        found[next(line[3:] for line in reversed(lines[:start]) if line.startswith("## "))].append(block)
    return found


def follow(heading, part=slice(None)):
    """Does what a section of the page says. Returns the output, which must contain the output that the page shows."""
    output = ""
    for block in sections()[heading][part]:
        text = "\n".join(block.lines)
        if block.kind == "sh":
            output += shell(text)
        elif block.kind == "yaml":
            (FOLDER / block.words[0]).write_text(text + "\n")
        else:
            assert text in output, output
    return output


def get(what):
    return json.loads(shell(f"kubectl -n tidings get {what} -o json"))


def pods(component):
    return {pod["metadata"]["name"]: pod for pod in get(f"pods -l app.kubernetes.io/component={component}")["items"]}


def processes():
    """Returns a value for each node that changes when it restarts."""
    return {pod["status"]["containerStatuses"][0]["containerID"] for pod in (pods("broker") | pods("edge")).values()}


class Service:
    """The Service for clients, with the methods of a node that the harness needs."""

    port = 80
    workload = None  # that of the running step
    address, request, get, json = Node.address, Node.request, Node.get, Node.json

    def __init__(self):
        self.host = get("service tidings")["spec"]["clusterIP"]
        token = shell(
            "kubectl -n tidings exec deploy/tidings-edge -- "
            "tidings token --secret-file /run/secrets/access/token-secret --user test --admin --publish 'news/#' --subscribe 'news/#'"
        )
        self.credentials = {"Authorization": f"Bearer {token.strip()}"}

    def status(self):
        return self.json("/v1/cluster", self.credentials)

    def brokers(self):
        return {
            node["name"]: node["id"]
            for node in self.status()["nodes"]
            if node["role"] == "broker" and node["state"] == "alive"
        }

    def settings(self):
        return self.json("/v1/settings", self.credentials)

    def await_agreement(self):
        def agrees():
            status = self.status()
            versions = {node["settings"] for node in status["nodes"] if node["state"] == "alive"}
            return versions == {self.settings()["version"]} and not status["cluster"]["differences"]

        until(agrees, "all nodes to have the same settings and options")

    def await_balance(self, count, replicas=3):
        def is_balanced():
            counts = replica_counts(self)
            return (
                set(counts) == {f"tidings-broker-{number}" for number in range(count)}
                and sum(counts.values()) == len(self.status()["shards"]) * replicas
                and max(counts.values()) - min(counts.values()) <= 1
                and self.status()["cluster"]["state"] == "healthy"
            )

        until(is_balanced, f"{count} brokers to share all replicas")
        self.await_agreement()


class Pod:
    """One node, also while it is not ready and the Service does not lead to it."""

    port = 8080
    request, get = Node.request, Node.get

    def __init__(self, pod):
        self.host = pod["status"].get("podIP")

    def advises(self, text):
        try:
            return self.host is not None and text.encode() in self.get("/readyz")[2]
        except OSError:
            return False


class SignedInConnection(http.client.HTTPConnection):
    """Stays open between requests. Like the pool of any HTTP library, it is not used again once the server has closed it."""

    def __init__(self, service):
        super().__init__(service.host, service.port, timeout=RESPONSE_TIMEOUT)
        self.credentials = service.credentials

    def request(self, method, url, body, headers):
        if self.sock and select.select([self.sock], [], [], 0)[0]:
            self.close()
        super().request(method, url, body, headers | self.credentials)

    def getresponse(self):
        response = super().getresponse()
        if response.status != 200:
            note(f"{time.strftime('%T')} {response.peek(500)}")
        return response


class SignedInPublisher(Publisher):
    def attempt(self, body, key):
        self.connection = self.connection or SignedInConnection(self.edge)
        return super().attempt(body, key)


def step(heading, load=True, may_refuse=False):
    """Registers a step. With `load`, no message may be lost or repeated. Without `may_refuse`, no attempt to publish may fail either."""

    def register(function):
        def run():
            began = time.monotonic()
            if not load:
                function(lambda: follow(heading))
                return f"{time.monotonic() - began:.0f} s"
            service = Service()
            workload = Workload(None, TOPICS, edges=[service], connection_seconds=(5, 60))
            # Idempotency keys contain the topic, so each step has its own topics.
            workload.publishers = [
                SignedInPublisher([service], f"{topic}/{time.time_ns()}", RATE, 0) for topic in TOPICS
            ]
            service.workload = workload
            with workload:
                workload.wait_for_publishes()
                began = time.monotonic()
                function(lambda: follow(heading), service)
                workload.wait_for_publishes(120)
                seconds = time.monotonic() - began
                report = workload.finish()
            assert report.is_good and not report.unknown and (may_refuse or not report.errors), f"\n{report}"
            return (
                f"{seconds:.0f} s, {report.acknowledged} acknowledged, {sum(report.errors.values())} failed attempts, "
                f"longest pause {report.longest_publish_pause:.1f} s"
            )

        STEPS[function.__name__.replace("_", "-")] = (heading, run)

    return register


@step("Install", load=False)
def install(follow_page):
    output = follow_page()
    assert "It works\n" in output and "is healthy" in output, output
    until(lambda: get("deployment tidings-edge")["status"].get("readyReplicas") == 2, "two edges")
    service = Service()
    assert service.request("POST", "/v1/topics/news/a", "anonymous")[0] == 401
    assert service.get("/v1/cluster")[0] == 401
    service.await_agreement()


@step("Change the access rules", load=False)
def rules(follow_page):
    service = Service()
    path = "/v1/events?topic=weather/today"
    assert service.get(path)[0] == 401
    follow_page()
    until(lambda: service.get(path)[0] in (200, 204), "the new rule")


@step("Helm values", load=False)
def values(follow_page):
    assert "clusterSecret:" in follow_page()


@step("Invalid values are rejected")
def mistakes(follow_page, service):
    def generations():
        return [each["metadata"]["generation"] for each in get("statefulset,deployment")["items"]]

    before = generations(), service.settings(), get("configmap tidings-settings")
    output = follow_page()
    for reason in (
        "'replica' not allowed",
        "each shard has 3 replicas",
        "TIDINGS_RETENTION",
        "The brokers cannot start with these values",
    ):
        assert reason in output, output
    assert (generations(), service.settings(), get("configmap tidings-settings")) == before


@step("Change settings")
def settings(follow_page, service):
    def publish_large():
        return service.request("POST", "/v1/topics/news/large", "x" * 100_000, service.credentials)[0]

    before = processes()
    shell(f"{UPGRADE} --set settings.max-message=64KiB")
    assert publish_large() == 413
    follow_page()
    assert publish_large() == 200 and service.settings()["settings"]["retention"] == "7d,16GiB"
    service.await_agreement()
    assert processes() == before, "a node has restarted"


@step("Split shards")
def split(follow_page, service):
    before = processes()
    follow_page()
    assert [shard["together"] for shard in service.json("/v1/cluster/shards", service.credentials)["shards"][1:]] == [
        ["users/+"]
    ] * 7
    service.await_balance(3)
    assert processes() == before, "a node has restarted"


@step("Scale edges")
def edges(follow_page, _):
    follow_page()
    until(lambda: len(pods("edge")) == 2, "two edges to end")


@step("Add brokers")
def add_brokers(follow_page, service):
    before = {name: pod["metadata"]["uid"] for name, pod in pods("broker").items()}
    # One shard has no work for five brokers.
    assert service.request("POST", "/v1/cluster/shards", '{"to":16}', service.credentials)[0] == 200
    until(lambda: not service.json("/v1/cluster/shards", service.credentials)["splitting"], "the splits")
    follow_page()
    service.await_balance(5)
    assert before.items() <= {name: pod["metadata"]["uid"] for name, pod in pods("broker").items()}.items(), (
        "a broker has restarted"
    )


@step("Remove brokers")
def remove_brokers(follow_page, service):
    follow_page()
    assert replica_counts(service) == {
        f"tidings-broker-{number}": len(service.status()["shards"]) for number in range(3)
    }
    until(lambda: len(pods("broker")) == 3, "two pods to end")
    service.await_balance(3)


@step("Remove brokers")
def old_volume(follow_page, service):
    """A broker is added on the volume of one that has left, and removed again."""
    shell("helm upgrade tidings cluster/chart -n tidings --reuse-values --set brokers.replicas=4 --wait")
    assert "stores no shard" in shell("kubectl -n tidings logs tidings-broker-3 -c reuse-volume")
    service.await_balance(4)
    follow_page()
    until(lambda: len(pods("broker")) == 3, "the pod to end")
    service.await_balance(3)


@step("Raise the replication factor")
def more_replicas(follow_page, service):
    before = processes()
    follow_page()
    service.await_balance(5, replicas=5)
    assert before < processes(), "a node has restarted"


@step("Lower the replication factor")
def fewer_replicas(follow_page, service):
    before = processes()
    follow_page()
    until(lambda: len(pods("broker")) == 3, "two pods to end")
    service.await_balance(3)
    assert processes() < before, "a node has restarted"


def images():
    return {pod["spec"]["containers"][0]["image"] for pod in get("pods")["items"]}


def replace_nodes(command, image, service):
    before = service.brokers()
    command()
    until(lambda: images() == {image}, "the old pods to end")
    service.await_balance(3)
    assert service.brokers() == before


@step("Upgrade")
def upgrade(follow_page, service):
    replace_nodes(follow_page, "tidings:next", service)


@step("Upgrade")
def releases(follow_page, service):
    """Runs only if it is named, because the other steps could not start their release afterwards. A continuous backup runs throughout."""

    def state():
        return service.json("/v1/cluster/upgrade", service.credentials)

    (old,) = images()
    write_keys()
    follow("Backup and restore", slice(1))
    shell('mkdir -p next && tar -xzf "$NEXT"/tidings-*-linux-*.tar.gz -C next --strip-components=1')
    moments = Moments(service.workload, "s3://backups/live", FOLDER / "next/bin/tidings", **store_keys())
    moments.note("before the upgrade")
    shell('rm -r cluster/chart/*\ntar -xzf "$NEXT"/tidings-*-chart.tgz -C cluster/chart --strip-components=1')
    replace_nodes(follow_page, "tidings:next", service)
    moments.note("before going back")
    replace_nodes(lambda: shell("helm rollback tidings -n tidings --wait --timeout 10m"), old, service)
    moments.note("after going back")
    replace_nodes(follow_page, "tidings:next", service)
    until(lambda: not state()["obstacles"], "the reports of all nodes")
    token = service.credentials["Authorization"].removeprefix("Bearer ")
    shell(f"kubectl -n tidings exec deploy/tidings-edge -- tidings upgrade finish --token {token}")
    until(lambda: state()["finished"], "the upgrade to finish")
    assert service.request("POST", "/v1/topics/news/a", "anonymous")[0] == 401
    moments.note("after the upgrade")
    moments.check()


@step(None)
def eviction(_, service):
    """A node drain evicts pods in this way. It gets one broker, but not a second one."""

    def evict(name):
        body = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}})
        return f"kubectl create --raw /api/v1/namespaces/tidings/pods/{name}/eviction -f - <<<'{body}'"

    before = pods("broker")["tidings-broker-0"]["metadata"]["uid"]
    assert "disruption budget" in shell(f"{evict('tidings-broker-0')}\n! {evict('tidings-broker-1')}")
    until(
        lambda: pods("broker").get("tidings-broker-0", {"metadata": {"uid": before}})["metadata"]["uid"] != before,
        "a new pod",
    )
    shell("kubectl -n tidings wait pod/tidings-broker-0 --for condition=Ready --timeout 5m")
    service.await_balance(3)


@step("Restart all brokers", may_refuse=True)
def all_brokers(follow_page, service):
    before = service.brokers()
    follow_page()
    until(lambda: get("deployment tidings-edge")["status"].get("readyReplicas") == 2, "the edges to find the brokers")
    service.await_balance(3)
    assert service.brokers() == before


@step("Replace a lost volume")
def lost_volume(follow_page, service):
    name = "tidings-broker-1"
    identity, address = service.brokers()[name], pods("broker")[name]["status"]["podIP"]
    follow_page()
    service.await_balance(3)
    assert service.brokers()[name] != identity and pods("broker")[name]["status"]["podIP"] != address


@step("If all volumes are empty", load=False)
def empty_volumes(follow_page):
    """All pods restart while the brokers' volumes are empty, as after a failed mount. Then the data returns."""
    service = Service()
    before = service.status()["cluster"]
    assert before["name"] == "tidings/tidings"
    token = shell(
        "kubectl -n tidings exec deploy/tidings-edge -- "
        "tidings token --secret-file /run/secrets/access/token-secret --user mallory --publish 'news/#'"
    )
    revoked = {"Authorization": f"Bearer {token.strip()}"}
    assert service.request("POST", "/v1/revocations", '{"user":"mallory"}', service.credentials)[0] < 300
    names = [each["spec"]["volumeName"] for each in get("pvc")["items"]]
    folders = [get(f"pv {name}")["spec"]["local"]["path"] for name in names]

    def restart_all(command):
        shell("kubectl -n tidings scale statefulset/tidings-broker --replicas 0")
        until(lambda: not pods("broker"), "the brokers to end")
        for folder in folders:
            shell(command.format(folder))
        shell("kubectl -n tidings scale statefulset/tidings-broker --replicas 3")
        shell("kubectl -n tidings delete pod -l app.kubernetes.io/component=edge")

    def waiting_nodes():
        nodes = [Pod(pod) for pod in (pods("broker") | pods("edge")).values()]
        return len(nodes) == 5 and all(node.advises("tidings init") for node in nodes) and nodes

    restart_all("mv {0} {0}.away && mkdir {0} && chown --reference {0}.away {0} && chmod --reference {0}.away {0}")
    for node in until(waiting_nodes, "all nodes to wait for the volumes"):
        for credentials in service.credentials, revoked:
            assert node.request("POST", "/v1/topics/news/a", "lost", credentials)[0] == 503
    assert "mount their volumes" in follow_page()

    restart_all("rm -r {0} && mv {0}.away {0}")
    shell(
        "kubectl -n tidings wait pod --for condition=Ready --timeout 5m -l 'app.kubernetes.io/component in (broker,edge)'"
    )
    service.await_balance(3)
    assert service.status()["cluster"]["id"] == before["id"]
    assert service.request("POST", "/v1/topics/news/a", "x", revoked)[0] == 401


@step("Monitoring with Prometheus", load=False)
def prometheus(follow_page):
    """There is no operator here. The step scrapes the addresses that the ServiceMonitor selects, with the token that it names."""
    for kind in ("ServiceMonitor", "PrometheusRule"):
        plural = f"{kind.lower()}s"
        definition = {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{plural}.monitoring.coreos.com"},
            "spec": {
                "group": "monitoring.coreos.com",
                "scope": "Namespaced",
                "names": {"plural": plural, "kind": kind},
                "versions": [
                    {
                        "name": "v1",
                        "served": True,
                        "storage": True,
                        "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
                    }
                ],
            },
        }
        shell(f"kubectl apply -f - <<<'{json.dumps(definition)}'\nkubectl wait crd --all --for condition=Established")
    follow_page()
    monitor = get("servicemonitor tidings")["spec"]
    (endpoint,) = monitor["endpoints"]
    secret = endpoint["authorization"]["credentials"]
    token = shell(f"kubectl -n tidings get secret {secret['name']} -o jsonpath='{{.data.{secret['key']}}}' | base64 -d")
    selector = ",".join(f"{name}={value}" for name, value in monitor["selector"]["matchLabels"].items())
    targets = [
        (each["addresses"][0], port["port"])
        for part in get(f"endpointslices -l {selector}")["items"]
        for port in part["ports"] or []
        if port["name"] == endpoint["port"]
        for each in part["endpoints"]
    ]
    assert len(targets) == 5, targets
    for target in targets:
        connection = http.client.HTTPConnection(*target, timeout=10)
        connection.request("GET", endpoint["path"], headers={"Authorization": f"Bearer {token}"})
        assert b"# TYPE tidings_" in connection.getresponse().read()


@step("Ingress and external access", load=False)
def outside(follow_page):
    name = "events.example.com"
    shell(
        f"{BINARY} certificate {name}\ncp tidings-certificates/node.pem tls.crt\ncp tidings-certificates/node-key.pem tls.key"
    )
    # The API server checks the Ingress, but no controller serves it here.
    follow_page()
    service = get("service tidings")["spec"]
    assert [port["port"] for port in service["ports"]] == [443, 8883, 6380]
    context = ssl.create_default_context(cafile=FOLDER / "tidings-certificates" / "ca.pem")

    def answer(port, request):
        with context.wrap_socket(
            socket.create_connection((service["clusterIP"], port), timeout=10), server_hostname=name
        ) as connection:
            connection.sendall(request)
            return connection.recv(4096)

    assert answer(
        443, f"GET /v1/events?topic=news/hello&since=earliest HTTP/1.1\r\nHost: {name}\r\n\r\n".encode()
    ).startswith(b"HTTP/1.1 200")
    assert answer(8883, b"\x10\x0d\x00\x04MQTT\x04\x02\x00\x3c\x00\x01a") == b"\x20\x02\x00\x00"
    assert answer(6380, b"PING\r\n") == b"+PONG\r\n"
    shell(f"{UPGRADE} --set settings.max-message=3MiB")
    tidings = "kubectl -n tidings exec tidings-broker-0 -c tidings -- tidings"
    token = shell(f"{tidings} token --secret-file /run/secrets/access/token-secret --user test --admin").strip()
    assert "3MiB" in shell(f"{tidings} settings --token {token}")
    until(
        lambda: not json.loads(shell(f"{tidings} status --json --token {token}"))["cluster"]["differences"],
        "all nodes to agree",
    )


class Client:
    """Keeps its CA, its token and its cursor through all disasters. The step `outside` has turned on TLS."""

    def __init__(self):
        self.file = FOLDER / "client.json"
        if self.file.exists():
            self.token, self.cursor, self.unread = json.loads(self.file.read_text())
            return
        self.token = shell(
            "kubectl -n tidings exec deploy/tidings-edge -- "
            "tidings token --secret-file /run/secrets/access/token-secret --user bob --publish 'news/#' --expires 1d"
        ).strip()
        self.cursor, self.unread = self.request("topics/news/drill", "-d read")["cursor"], []

    def request(self, path, options=""):
        address = f"events.example.com:443:{get('service tidings')['spec']['clusterIP']}"
        return json.loads(
            shell(
                f"curl -sf --retry 60 --retry-all-errors --retry-delay 1 --max-time 20 --cacert tidings-certificates/ca.pem --resolve {address}"
                f" -H 'Authorization: Bearer {self.token}' {options} 'https://events.example.com/v1/{path}'"
            )
        )

    def publish_into_backup(self, text):
        verify = "kubectl -n tidings exec deploy/tidings-backup -c backup -- tidings backup --verify s3://backups/live || true"
        moment = now()
        self.request("topics/news/drill", f"-H 'Idempotency-Key: {text}' -d {text}")
        self.unread.append(text)
        self.file.write_text(json.dumps([self.token, self.cursor, self.unread]))
        until(lambda: newest_moment(shell(verify)) > moment, "the backup to reach the present")

    def resume(self, text):
        """Gets a gap and all messages after the first one. The backup must continue too."""
        self.publish_into_backup(text)
        cursor, received, has_gap = self.cursor, [], False
        while received != self.unread:
            page = self.request(f"events?topic=news/drill&cursor={cursor}")
            assert page["events"] or "gap" in page, f"{received} instead of {self.unread}"
            received += [event["data"] for event in page["events"]]
            has_gap, cursor = has_gap or "gap" in page, page["cursor"]
        assert has_gap


def lose_volumes(*numbers):
    names = " ".join(f"pvc/data-tidings-broker-{number} pod/tidings-broker-{number}" for number in numbers)
    shell(f"kubectl -n tidings delete {names} --now")


def await_waiting_brokers():
    def are_waiting():
        brokers = [Pod(pod) for pod in pods("broker").values()]
        return len(brokers) == 3 and all(broker.advises("tidings restore") for broker in brokers)

    until(are_waiting, "all brokers to wait")


def store_keys():
    return {
        "AWS_ACCESS_KEY_ID": "tidings",
        "AWS_SECRET_ACCESS_KEY": "a-secret-key",
        "AWS_ENDPOINT_URL": os.environ["STORE"],
    }


def write_keys(**changes):
    (FOLDER / "s3.env").write_text("".join(f"{name}={value}\n" for name, value in (store_keys() | changes).items()))


@step("Backup and restore", load=False)
def backup(follow_page):
    # There is no load balancer here, for which Helm would wait.
    shell(f"{UPGRADE} --set service.type=ClusterIP")
    write_keys()
    follow_page()
    # Helm does not know this Job, so its pod would stay.
    shell("kubectl -n tidings delete job first-backup --cascade=foreground")
    Client().publish_into_backup("unread")


@step("Restore the backup", load=False)
def restore(_):
    """The first attempt has a wrong key, and the operator goes on regardless."""
    heading = "Restore the backup"
    lose_volumes(0, 1, 2)
    await_waiting_brokers()
    write_keys(AWS_SECRET_ACCESS_KEY="a-wrong-key")
    follow(heading, slice(1))
    attempt, start = ("\n".join(block.lines) for block in sections()[heading][1:])
    assert "nothing was restored" in shell(f"{attempt} || true")
    shell(start.replace("--wait", ""))
    await_waiting_brokers()
    write_keys()
    follow(heading)
    Client().resume("after-all-disks")


@step("Restore on a new Kubernetes cluster", load=False)
def new_kubernetes(follow_page):
    shell("kubectl delete namespace tidings")
    follow_page()
    follow("Restore the backup")
    Client().resume("after-the-namespace")


@step("Restore from a surviving broker", load=False)
def survivor(follow_page):
    lose_volumes(0, 1)
    follow_page()
    Client().resume("after-two-disks")


@step("Uninstall", load=False)
def uninstall(follow_page):
    """The messages are still there after another installation, here without access control."""
    follow_page()
    until(lambda: not get("pods")["items"], "all pods to end")
    shell(
        "helm install tidings cluster/chart -n tidings -f my-values.yaml --set access.enabled=false,access.confirmOpening=true --wait"
    )
    assert (
        shell("kubectl -n tidings exec deploy/tidings-edge -- tidings sub news/hello --since earliest -n 1 2>/dev/null")
        == "It works\n"
    )
    first = shell("kubectl -n tidings exec deploy/tidings-edge -- tidings settings --json")
    assert json.loads(first)["settings"]["max-message"] == "1MiB", "the settings in the old volumes have remained"
    shell(f"{UPGRADE} --set brokers.replicas=4,settings.replicas=4 --wait")
    shell("helm rollback tidings -n tidings --wait")
    assert (
        json.loads(shell("kubectl -n tidings exec deploy/tidings-edge -- tidings settings --json"))["settings"]
        == json.loads(first)["settings"]
    )
    assert (
        "tidings-broker-3"
        not in shell("kubectl -n tidings exec deploy/tidings-edge -- tidings status").partition("SHARD")[2]
    )


@step("Settings that delete messages", load=False)
def deletion(follow_page):
    """This comes late, because the steps before it read their first message again. It uses the cluster that `uninstall` leaves."""

    def version():
        return json.loads(shell(f"{tidings} settings --json"))["version"]

    def publish_old_message():
        shell(f"{tidings} pub news/old message")
        time.sleep(10)  # the retention on the page

    tidings = "kubectl -n tidings exec deploy/tidings-edge -- tidings"
    before = version()
    publish_old_message()
    assert "These settings delete messages" in follow_page() and version() == before + 1
    # The code is still in the values, but accepts no other change.
    shell(f"{UPGRADE} --set settings.retention=1h")
    publish_old_message()
    assert (
        "These settings delete messages" in shell(f"! {UPGRADE} --set settings.retention=10s")
        and version() == before + 2
    )


@step("Kustomize and Argo CD", load=False)
def rendered(follow_page):
    """Begins in a new namespace, and runs as another user."""
    shell("kubectl delete namespace tidings --ignore-not-found")
    follow("Install", slice(2))
    with open(FOLDER / "my-values.yaml", "a") as file:
        file.write("podSecurityContext: {runAsUser: 1234, runAsGroup: 1234, fsGroup: 1234}\n")
    follow_page()
    await_waiting_brokers()
    shell("kubectl -n tidings exec tidings-broker-0 -c tidings -- tidings init")
    shell("kubectl -n tidings rollout status deployment/tidings-edge")
    assert "It works\n" in follow("Install", slice(3, 4))
    lose_volumes(0, 1, 2)
    follow_page()
    await_waiting_brokers()


def save_logs():
    with open(FOLDER.parent / "pods.log", "w") as log:
        script = "k='kubectl -n tidings'; $k get pods -o wide; $k get events; for pod in $($k get pods -o name); do $k logs $pod --all-containers --prefix; done"
        subprocess.run(["bash", "-c", script], stdout=log, stderr=log)
    print(f"The logs are in {FOLDER.parent}.", file=sys.stderr)


def main(names):
    if unknown := set(names) - set(STEPS):
        sys.exit(f"There is no step {', '.join(unknown)}. The steps are: {' '.join(STEPS)}")
    assert not (untested := set(sections()) - {heading for heading, _ in STEPS.values()}), (
        f"no step runs the commands of {untested}"
    )
    for name in names or [name for name in STEPS if name != "releases"]:
        try:
            print(f"{name}: {STEPS[name][1]()}", flush=True)
        except Exception:
            save_logs()
            raise


if __name__ == "__main__":
    main(sys.argv[1:])
