#!/usr/bin/python3 -B
"""Runs the commands of docs/install/docker.md. Then scales, upgrades and breaks a Compose cluster under load.

usage: Tests/Long/check_compose.py RELEASE IMAGE [page | load]…

RELEASE is a folder that cluster/release has written. IMAGE is the image of another build, with another version. The check needs Docker,
Compose, curl, mosquitto-clients and python3-websockets. It uses its own project name and free ports, and leaves only images behind.
"""

import collections
import contextlib
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import threading

from release_checks import Page, log, run, succeeds

from harness.mqtt_publisher import MQTTPublisher
from harness.node import ROOT, Node, free_port, until
from harness.workload import Workload

PROJECT = f"tidings-check-{os.getpid()}"
COMPOSE = "docker compose" if succeeds("docker", "compose", "version") else "docker-compose"
# Debian's Prometheus has the same options and user as the official image. Debian has no Grafana, so its container only waits.
STAND_INS = {
    "PROMETHEUS_IMAGE": """FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends prometheus && install -d -o nobody -g nogroup /prometheus
USER nobody
ENTRYPOINT ["prometheus"]
""",
    "GRAFANA_IMAGE": 'FROM debian:bookworm-slim\nSTOPSIGNAL SIGKILL\nCMD ["sleep", "infinity"]\n',
}


def build(name, dockerfile):
    run("docker", "build", "--tag", name, "-", input=dockerfile)
    return name


class Port:
    """A published port, with the interface of a node."""

    host = "127.0.0.1"
    request, get, json = Node.request, Node.get, Node.json

    def __init__(self):
        self.port = free_port()
        self.address = f"{self.host}:{self.port}"


@contextlib.contextmanager
def release_copy(release):
    """Yields a folder with the files of the release. At the end, removes all that Compose has created."""
    with tempfile.TemporaryDirectory(prefix="tidings-compose-") as folder:
        shutil.copytree(release, folder, dirs_exist_ok=True)
        try:
            yield pathlib.Path(folder)
        except AssertionError:
            for container in run("docker", "ps", "--all", "--format", "{{.Names}}", "--filter", f"label=com.docker.compose.project={PROJECT}").split():
                log(f"the end of the log of {container}:")
                subprocess.run(["docker", "logs", "--tail", "40", container])
            raise
        finally:
            for kind, listing, removal in (("container", ["--all"], ["--force"]), ("volume", [], []), ("network", [], [])):
                if found := run("docker", kind, "ls", "--quiet", *listing, "--filter", f"label=com.docker.compose.project={PROJECT}").split():
                    run("docker", kind, "rm", *removal, *found)


# -- The page


def wait_scraped(prometheus, nodes):
    def is_scraped():
        with contextlib.suppress(OSError, AssertionError):
            return [target["health"] for target in prometheus.json("/api/v1/targets")["data"]["activeTargets"]] == ["up"] * nodes
    until(is_scraped, 120, "Prometheus to scrape all nodes")
    assert prometheus.json("/api/v1/rules")["data"]["groups"], "Prometheus has no alert rules"


def check_page(release, other):
    ports = {written: str(free_port()) for written in ("8080", "1883", "7379", "8443", "8883", "7380")}
    prometheus = Port()
    with release_copy(release) as folder:
        run("tar", "-xzf", next(folder.glob("tidings-*-linux-*.tar.gz")), "-C", folder, "--strip-components=1")
        variables = {
            "COMPOSE_PROJECT_NAME": PROJECT, "PATH": f"{folder}/bin:{os.environ['PATH']}", "PROMETHEUS_PUBLISH": prometheus.address, "GRAFANA_PUBLISH": Port().address,
            **{name: build(f"tidings-check-{name.split('_')[0].lower()}", dockerfile) for name, dockerfile in STAND_INS.items()}}
        replacements = {
            "docker compose": COMPOSE, "tidings:NEW": other, "127.0.0.1:8080": f"127.0.0.1:{ports['8080']}", "-p 1883": f"-p {ports['1883']}",
            "localhost:8443": f"localhost:{ports['8443']}", "-p 8883": f"-p {ports['8883']}",
            # The files get the free ports too.
            "cd tidings-compose": "cd tidings-compose && sed -i " + " ".join(
                f"-e 's/127.0.0.1:{written}/127.0.0.1:{port}/'" for written, port in ports.items()) + " compose*.yaml secure/env"}
        page = Page(ROOT / "docs/install/docker.md", folder, replacements, variables)
        for block in page.blocks:
            page.run_console(block)
            if any("observability" in line for line in block.lines):
                wait_scraped(prometheus, 5)
        log(f"the {len(page.groups)} commands of the page work with '{COMPOSE}', and Prometheus scrapes all nodes of the secured cluster")


# -- Under load


class Containers:
    def __init__(self, folder):
        self.folder = folder
        self.balancer, self.mqtt = Port(), Port()
        self.variables = os.environ | {
            "COMPOSE_PROJECT_NAME": PROJECT, "TIDINGS_PUBLISH": self.balancer.address, "TIDINGS_PUBLISH_MQTT": self.mqtt.address, "TIDINGS_PUBLISH_REDIS": Port().address}

    def compose(self, *words):
        return run(*COMPOSE.split(), *words, cwd=self.folder, env=self.variables)

    def of(self, *services):
        return sorted(self.compose("ps", "-q", *services).split())

    def nodes(self):
        with contextlib.suppress(OSError, AssertionError):
            status = self.balancer.json("/v1/cluster")
            return [node for node in status["nodes"] if node["state"] == "alive"] if status["cluster"]["state"] == "healthy" else []
        return []

    def up(self, edges):
        self.compose("up", "-d", "--scale", f"edge={edges}")
        until(lambda: sorted(node["role"] for node in self.nodes()) == ["broker"] * 3 + ["edge"] * edges, 120, "a healthy cluster")

    def upgrade(self, image):
        return subprocess.run([self.folder / "upgrade", image], env=self.variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


@contextlib.contextmanager
def plain_requests(balancer):
    """Publishes and reads on new connections, without retries. Yields the number of responses by status or error."""
    results, stopped = collections.Counter(), threading.Event()

    def send():
        while not stopped.wait(0.03):
            for method, body in (("PUT", b"on"), ("GET", None)):
                try:
                    status, _, response = balancer.request(method, "/v1/topics/plain", body, timeout=30)
                    results[status if status == 200 else response] += 1
                except OSError as error:
                    results[repr(error)] += 1
    thread = threading.Thread(target=send)
    thread.start()
    try:
        yield results
    finally:
        stopped.set()
        thread.join()


def check_upgrade(containers, workload, image, edges):
    def http_errors():
        return sum((publisher.errors for publisher in workload.publisher_pool.publishers), collections.Counter())

    version, errors = run("docker", "run", "--rm", image, "--version").split()[1], http_errors()
    with plain_requests(containers.balancer) as results:
        done = containers.upgrade(image)
    assert done.returncode == 0, done.stdout
    assert set(results) == {200} and http_errors() == errors, f"requests failed: {results}, {http_errors() - errors}"
    until(lambda: [node["version"] for node in containers.nodes()] == [version] * (3 + edges), 30, f"{3 + edges} nodes of version {version}")
    nodes = containers.of("broker-1", "broker-2", "broker-3", "edge", "balancer")
    containers.up(edges)
    assert nodes == containers.of("broker-1", "broker-2", "broker-3", "edge", "balancer"), "the next 'up' has replaced containers"
    log(f"all nodes run {version}, there are {edges} edges, and none of {results[200]} requests without retries failed")


def check_bad_images(containers, own):
    settings = (containers.folder / ".env").read_text()
    done = containers.upgrade(build("tidings-check-refusing", f'FROM {own}\nENV TIDINGS_RETENTION=nonsense\n'))
    assert done.returncode == 1 and "Nothing was changed" in done.stdout and (containers.folder / ".env").read_text() == settings, done.stdout
    others = containers.of("broker-2", "broker-3", "edge")
    done = containers.upgrade(build("tidings-check-failing", f'FROM {own}\nCMD ["no-such-command"]\n'))
    assert done.returncode == 1 and "broker-1 did not become ready" in done.stdout and containers.of("broker-2", "broker-3", "edge") == others, done.stdout
    log("an image that refuses the configuration changes nothing; one that does not start stops the upgrade at the first broker")


def check_load(release, other):
    with release_copy(release) as folder:
        own = run("docker", "load", "--input", next(folder.glob("tidings-*-image-*.tar.gz"))).split()[-1]
        assert run("docker", "run", "--rm", own, "--version") != run("docker", "run", "--rm", other, "--version"), "the images have the same version"
        run("tar", "-xzf", next(folder.glob("tidings-*-compose.tar.gz")), "-C", folder)
        containers = Containers(folder / "tidings-compose")
        balancer = containers.balancer
        containers.up(2)
        addresses = {node["http"] for node in containers.nodes()}
        assert len(addresses) == 5, f"the nodes do not show their own addresses: {addresses}"
        devices = [MQTTPublisher([containers.mqtt], f"load/device-{number}", 2, number) for number in range(6)]
        devices += [MQTTPublisher([balancer], f"load/page-{number}", 2, number, over_websocket=True) for number in range(2)]
        topics = [f"load/{number}" for number in range(12)]
        with Workload(None, topics, rate=3, subscribers=6, separate_process=True, edges=[balancer], more_publishers=devices) as workload:
            workload.wait_for_publishes()
            containers.up(3)
            until(lambda: sum(node["connections"]["sse"] + node["connections"]["websocket"] > 0 for node in containers.nodes()) == 3, 120, "subscribers on all edges")
            log("scaled from 2 to 3 edges, and all have subscribers")
            check_upgrade(containers, workload, other, 3)
            check_bad_images(containers, own)
            check_upgrade(containers, workload, own, 3)

            # The name of an edge is the identifier of its container.
            edge = max(containers.nodes(), key=lambda node: node["connections"]["mqtt"])["name"]
            for container in (*containers.of("broker-2"), edge):
                run("docker", "kill", container)
                workload.wait_for_publishes(60)
            containers.up(3)
            log("a broker and the edge with the most MQTT clients were killed and restarted")
            workload.wait_for_publishes()
            report = workload.finish()
        print(report, flush=True)
        assert report.is_good and not report.unknown, json.dumps(report.problems[:10])
        log("no message was lost or duplicated")


def main():
    checks = {"page": check_page, "load": check_load}
    if len(sys.argv) < 3 or not pathlib.Path(sys.argv[1], "SHA256SUMS").exists() or not set(sys.argv[3:]) <= set(checks):
        sys.exit(__doc__.strip())
    for name in sys.argv[3:] or checks:
        checks[name](sys.argv[1], sys.argv[2])


if __name__ == "__main__":
    main()
