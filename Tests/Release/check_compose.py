#!/usr/bin/python3 -B
"""Runs the Compose commands of README.md and docs/install/docker.md. Then scales, configures, upgrades and breaks a Compose cluster under load.

usage: Tests/Release/check_compose.py RELEASE NEXT [readme | page | secured | volumes | drill | scale | settings | upgrade | releases]…

RELEASE and NEXT are folders that cluster/maintainers/release has written. NEXT needs only the image, of a higher version. Only `releases` also takes its
Compose files and its program, and finishes the upgrade, and it runs only if it is named. The check needs Docker,
Compose, Caddy 2.11, MinIO, curl, mosquitto-clients and python3-websockets. It uses its own project name and free ports, and leaves only images behind.
"""

import collections
import contextlib
import hmac
import http.client
import ipaddress
import itertools
import json
import os
import pathlib
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time

from release_checks import Page, log, object_store, run, succeeds

from harness import compose, documents
from harness.continuous_backup import Moments, newest_moment, now
from harness.mqtt_publisher import MQTTPublisher
from harness.node import ROOT, Node, free_port, until
from harness.tools import installed
from harness.workload import Workload

PROJECT = f"tidings-check-{os.getpid()}"
PROJECT_VARIABLES = {"COMPOSE_PROJECT_NAME": PROJECT, "CLUSTER_NETWORK": f"10.75.{os.getpid() % 256}"}
COMPOSE = "docker compose" if succeeds("docker", "compose", "version") else "docker-compose"
GUIDE = ROOT / "docs/install/docker.md"
RECOVERY = "Recover from a disaster"
UPGRADE = "/v1/cluster/upgrade"
NEW_FILES = "../tidings-NEW-compose.tar.gz"
IDLE = 'FROM debian:bookworm-slim\nSTOPSIGNAL SIGKILL\nENTRYPOINT ["sh", "-c", "sleep infinity"]\n'
# Debian's Prometheus has the same options and user as the official image. Debian has no Grafana, so its container only waits.
STAND_INS = {
    "PROMETHEUS_IMAGE": """FROM debian:bookworm-slim
RUN apt-get update && apt-get install -y --no-install-recommends prometheus && install -d -o nobody -g nogroup /prometheus
USER nobody
ENTRYPOINT ["prometheus"]
""",
    "GRAFANA_IMAGE": IDLE,
}
# The paths and the command of the official image, around the program on the PATH.
CADDY = """FROM debian:bookworm-slim
COPY caddy /usr/bin/
ENV XDG_CONFIG_HOME=/config XDG_DATA_HOME=/data
CMD ["caddy", "run", "--config", "/etc/caddy/Caddyfile", "--adapter", "caddyfile"]
"""


def build(name, dockerfile, *files):
    with tempfile.TemporaryDirectory() as context:
        pathlib.Path(context, "Dockerfile").write_text(dockerfile)
        for file in files:
            shutil.copy(file, context)
        run("docker", "build", "--tag", name, context)
    return name


def build_caddy():
    program = shutil.which("caddy")
    assert program and run(program, "version").startswith("v2.11."), (
        "put Caddy 2.11 first on the PATH: micromamba create -p DIR -c conda-forge caddy=2.11"
    )
    return build("tidings-check-caddy", CADDY, program)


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
            for container in run(
                "docker",
                "ps",
                "--all",
                "--format",
                "{{.Names}}",
                "--filter",
                f"label=com.docker.compose.project={PROJECT}",
            ).split():
                log(f"the end of the log of {container}:")
                subprocess.run(["docker", "logs", "--tail", "40", container])
            raise
        finally:
            for kind, listing, removal in (
                ("container", ["--all"], ["--force"]),
                ("volume", [], []),
                ("network", [], []),
            ):
                if found := run(
                    "docker", kind, "ls", "--quiet", *listing, "--filter", f"label=com.docker.compose.project={PROJECT}"
                ).split():
                    run("docker", kind, "rm", *removal, *found)


def load_image(folder):
    return run("docker", "load", "--input", next(folder.glob("tidings-*-image-*.tar.gz"))).split()[-1]


def unpack(folder):
    """Loads the image, and unpacks the Compose files into tidings-compose. Returns the name of the image."""
    run("tar", "-xzf", next(folder.glob("tidings-*-compose.tar.gz")), "-C", folder)
    image = load_image(folder)
    # Compose would use the load balancer of an earlier run.
    run("docker", "build", "--tag", "tidings-balancer", folder / "tidings-compose/balancer")
    return image


def published(balancer, mqtt):
    return {
        "TIDINGS_PUBLISH": balancer.address,
        "TIDINGS_PUBLISH_MQTT": mqtt.address,
        "TIDINGS_PUBLISH_REDIS": Port().address,
    }


# -- The pages


def check_readme(release, _):
    """Runs in the repository and without an image, so that Compose compiles it."""
    balancer, mqtt, image = Port(), Port(), "tidings-check-compiled"
    run("docker", "image", "rm", "--force", image, "tidings-balancer")
    with release_copy(release) as folder:
        replacements = {
            "cd docker": f"cd {shlex.quote(str(ROOT))}/docker",
            "docker compose": COMPOSE,
            "127.0.0.1:8080": balancer.address,
            "-p 1883": f"-p {mqtt.port}",
        }
        page = Page(
            ROOT / "README.md",
            folder,
            replacements,
            PROJECT_VARIABLES | published(balancer, mqtt) | {"TIDINGS_IMAGE": image},
        )
        for block in page.blocks:
            page.run_console(block)
        assert page.groups, "the README has no commands for Compose"
        log(f"the {len(page.groups)} commands of the README work")


def check_monitoring(page, prometheus):
    def is_scraped():
        with contextlib.suppress(OSError, AssertionError):
            return [target["health"] for target in prometheus.json("/api/v1/targets")["data"]["activeTargets"]] == [
                "up"
            ] * 7

    def alerts():
        return [
            alert["labels"]
            for alert in prometheus.json("/api/v1/alerts")["data"]["alerts"]
            if alert["labels"]["alertname"] == "TidingsCertificateExpires"
        ]

    until(is_scraped, 120, "Prometheus to scrape five nodes, the backup and the load balancer")
    assert not alerts()
    page.output_of(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 5 -subj /CN=a -addext subjectAltName=DNS:a.example -keyout - 2>/dev/null"
        " | docker compose run --rm -T setup sh -c 'cat >balancer.pem' && docker compose restart balancer"
    )
    until(alerts, 120, "the alert for the certificate")
    assert [labels["names"] for labels in alerts()] == ["a.example"]
    log("Prometheus scrapes all nodes, and alerts when the load balancer's certificate expires soon")


def refused_addresses(page, ports, search):
    """Returns the transport and the address, as the nodes see it, of each refusal."""
    found = page.output_of(
        f"curl -sf --insecure -u \"admin:$password\" 'https://localhost:{ports['8443']}/v1/refusals?search={search}'"
    )
    return {(item["transport"], item["address"].partition(":")[0]) for item in json.loads(found)["items"]}


def check_addresses(page, ports):
    """A container with a known address publishes without credentials, and claims to be somewhere else."""
    address = PROJECT_VARIABLES["CLUSTER_NETWORK"] + ".99"
    request = r"POST /v1/topics/%s HTTP/1.1\r\nHost: localhost\r\nX-Forwarded-For: 192.0.2.1\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
    script = rf"""
        send() {{ timeout 5 openssl s_client -quiet -connect "balancer:$1"; }}
        printf '{request}' through-balancer | send 8080
        printf '\x10\x12\x00\x04MQTT\x04\x82\x00\x3c\x00\x01a\x00\x03ann' | send 1883
        printf 'AUTH ann wrong\r\nQUIT\r\n' | send 6379
        exec 3<>/dev/tcp/edge/8080 && printf '{request}' past-balancer >&3 && cat <&3"""
    run(
        "docker",
        "run",
        "--rm",
        "--network",
        f"{PROJECT}_default",
        "--ip",
        address,
        "--entrypoint",
        "bash",
        "tidings-balancer",
        "-c",
        f"({script}) >/dev/null",
    )
    assert (found := refused_addresses(page, ports, address)) == {
        (transport, address) for transport in ("http", "mqtt", "redis")
    }, found
    assert (found := refused_addresses(page, ports, "past-balancer")) == {("http", address)}, found
    log("the edges see the addresses of HTTP, MQTT and Redis clients, and believe no other container")


def check_application(page, ports):
    path, query = "/apps/1/channels", f"auth_key=shop-key&auth_timestamp={int(time.time())}&auth_version=1.0"
    secret = page.output_of('echo "$secret"').strip()
    signature = hmac.digest(secret.encode(), f"GET\n{path}\n{query}".encode(), "sha256").hex()
    url = f"https://localhost:{ports['8443']}{path}?{query}&auth_signature={signature}"
    page.output_of(f"curl -sSf --retry 30 --retry-all-errors --retry-delay 1 --cacert ca.pem '{url}'")
    log("the edges accept the key of a new Pusher application")


def check_http3(page, ports):
    python = installed("aioquic", "aioquic==1.10.0") / "bin/python"
    page.output_of(f'{python} -B {ROOT}/Tests/Release/http3_client.py {ports["443"]} caddy-ca.pem "$token"')
    gateway = PROJECT_VARIABLES["CLUSTER_NETWORK"] + ".1"
    assert (found := refused_addresses(page, ports, "through-caddy")) == {("http", gateway)}, found
    log("a client publishes, subscribes and resumes over HTTP/3, and the edges see its address")


def check_backup(page):
    def lag():
        [address] = page.output_of("docker compose exec -T backup hostname -i 2>/dev/null").split()
        metrics = run("curl", "-s", "--retry", "30", "--retry-connrefused", f"http://{address}:9464/metrics")
        return float(metrics.partition("\ntidings_backup_lag_seconds ")[2].split()[0])

    began = time.monotonic()
    until(lambda: lag() < time.monotonic() - began, 120, "the backup to reach the present")
    log("the backup signs in, and reaches the present")


def check_agreement(page):
    until(
        lambda: (
            not json.loads(page.output_of("docker compose run --rm -T cli status --json 2>/dev/null"))["cluster"][
                "differences"
            ]
        ),
        60,
        "all nodes to agree",
    )
    log("five brokers and the edges of the secured cluster do not differ")


def heading_of(block):
    before = GUIDE.read_text().splitlines()[: int(block.location.rpartition(" ")[2])]
    return next(line.lstrip("# ") for line in reversed(before) if line.startswith("##"))


def check_page(release, other):
    ports = {written: str(free_port()) for written in ("8080", "1883", "7379", "8443", "8883", "7380", "443")}
    prometheus = Port()
    with release_copy(release) as folder:
        unpack(folder)
        run("tar", "-xzf", next(folder.glob("tidings-*-linux-*.tar.gz")), "-C", folder, "--strip-components=1")
        variables = PROJECT_VARIABLES | {
            "PATH": f"{folder}/bin:{os.environ['PATH']}",
            "PROMETHEUS_PUBLISH": prometheus.address,
            "GRAFANA_PUBLISH": Port().address,
            "CADDY_IMAGE": build_caddy(),
            "CADDY_PUBLISH_HTTP": Port().address,
            **{
                name: build(f"tidings-check-{name.split('_')[0].lower()}", dockerfile)
                for name, dockerfile in STAND_INS.items()
            },
        }
        replacements = {
            "docker compose": COMPOSE,
            "tidings:NEW": other,
            "127.0.0.1:8080": f"127.0.0.1:{ports['8080']}",
            "-p 1883": f"-p {ports['1883']}",
            "localhost:8443": f"localhost:{ports['8443']}",
            "localhost:443": f"localhost:{ports['443']}",
            "-p 8883": f"-p {ports['8883']}",
            # The files get the free ports too.
            "cd tidings-compose": "cd tidings-compose && sed -i "
            + " ".join(f"-e 's/127.0.0.1:{written}/127.0.0.1:{port}/'" for written, port in ports.items())
            + " compose*.yaml */env",
        }
        page = Page(GUIDE, folder, replacements, variables)
        # The page begins in a clone, as the check of the README does. This check begins with the release.
        page.blocks.sort(key=lambda block: "docker load" not in block.lines[0])
        # These need a disaster, which check_drill provides.
        page.blocks = [block for block in page.blocks if heading_of(block) != RECOVERY]
        # Each check follows the block that contains its text.
        checks = {
            "backup/env": lambda: check_backup(page),
            "cli passwd": lambda: check_addresses(page, ports),
            "shop-key": lambda: check_application(page, ports),
            "COMPOSE_PROFILES": lambda: check_agreement(page),
            "caddy/env": lambda: check_http3(page, ports),
            "observability": lambda: check_monitoring(page, prometheus),
        }
        for block in page.blocks:
            page.run_console(block)
            for text in [text for text in checks if text in "\n".join(block.lines)]:
                checks.pop(text)()
        assert not checks, f"no block contains {list(checks)}"
        log(f"the commands of the page work with '{COMPOSE}'")


def node_addresses():
    listing = ["--format", "{{.Names}}", "--filter", f"label=com.docker.compose.project={PROJECT}"]
    nodes = [name for name in run("docker", "ps", *listing).split() if "broker" in name or "edge" in name]
    return run(
        "docker", "inspect", "--format", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", *nodes
    ).split()


def check_secured(release, _):
    """Adds each combination to a secured cluster, and then forgets its files. The added services only wait."""
    balancer, idle = Port(), build("tidings-check-idle", IDLE)
    variables = PROJECT_VARIABLES | published(balancer, Port())
    variables |= {f"{name}_IMAGE": idle for name in ("CADDY", "POSTGRES", "PROMETHEUS", "GRAFANA")}
    variables |= {f"{name}_PUBLISH": Port().address for name in ("CADDY", "POSTGRES", "PROMETHEUS", "GRAFANA")}
    variables["CADDY_PUBLISH_HTTP"] = Port().address
    with release_copy(release) as folder:
        unpack(folder)

        def shell(command):
            words = ["sh", "-c", command.replace("docker compose", COMPOSE)]
            options = {"cwd": folder / "tidings-compose", "env": os.environ | variables, "stdin": subprocess.DEVNULL}
            return subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, **options)

        def do(command):
            done = shell(command)
            assert done.returncode == 0, f"{command}\n{done.stdout}"

        def stranger(scheme):
            url = f"{scheme}://localhost:{balancer.port}/v1/settings"
            return shell(f"curl -sk --max-time 10 -o /dev/null -w '%{{http_code}}' {url}").stdout

        def await_refusal():
            def is_refused():
                statuses = stranger("https"), stranger("http")
                assert "200" not in statuses, "a stranger reads the settings"
                return statuses[0] == "401"

            until(is_refused, 120, "the cluster to refuse a stranger")
            # The load balancer reaches only some edges, and no broker.
            addresses = node_addresses()
            assert len(addresses) >= 5, addresses
            for address, path in itertools.product(addresses, ("settings", "history?topic=private")):
                curl = f"curl -s --retry 30 --retry-connrefused --retry-delay 1 -o /dev/null -w '%{{http_code}}' 'http://{address}:8080/v1/{path}'"
                assert shell(curl).stdout == "401", f"{address} does not refuse a stranger"

        def check_forgetting():
            assert shell(f"docker compose {compose.FORGETFUL} up -d").returncode != 0
            # This skips `setup`, so the nodes themselves must refuse.
            do(f"docker compose {compose.FORGETFUL} up -d --no-deps broker-1 broker-2 broker-3")
            do(f"docker compose {compose.FORGETFUL} up -d --no-deps edge")
            for service in ("broker-1", "edge"):
                logs = f"docker compose logs {service}"
                until(lambda: "has been secured" in shell(logs).stdout, 60, f"{service} to refuse")
            assert "200" not in (stranger("https"), stranger("http"))

        additions = compose.additions()
        do(additions.pop("secure") + " && cp .env secured.env")
        for count in range(len(additions) + 1):
            for names in itertools.combinations(additions, count):
                do(
                    " && ".join(
                        ["cp secured.env .env", *map(additions.get, names), "docker compose up -d --remove-orphans"]
                    )
                )
                await_refusal()
                log(f"a stranger is refused with: {' '.join(['secure', *names])}")
        for change, options in compose.choices_of_files():
            if options != compose.SINGLE_NODE:
                do(f"{change or 'true'} && docker compose {options} up -d")
                await_refusal()
                log(f"a stranger is refused after: {change or 'up'} {options}")
        # Compose leaves the containers of a profile alone that is no longer chosen.
        do("docker compose --profile five-brokers rm --stop --force broker-4 broker-5")

        done = shell("COMPOSE_FILE=compose.yaml ./upgrade")
        assert done.returncode == 1 and "has been secured" in done.stdout and "Nothing was changed" in done.stdout
        check_forgetting()
        log("without compose.secure.yaml, `upgrade` changes nothing, and no node starts")

        # Docker doubles its pause after each failed start. After eight, the two edges count as unhealthy for 13 s more.
        until(lambda: shell("docker compose logs edge").stdout.count("has been secured") >= 16, 120, "eight refusals")
        do(f"{compose.OPEN} && docker compose {compose.FORGETFUL} up -d --force-recreate")
        until(lambda: stranger("http") == "200", 120, "the cluster to open")
        do("docker compose up -d")
        await_refusal()
        assert "has been secured" in shell(f"docker compose {compose.FORGETFUL} run --rm -T setup").stdout
        log("one command opens the cluster, until it is secured again")


def check_volumes(release, _):
    with release_copy(release) as folder:
        unpack(folder)
        check_empty_volumes(folder / "tidings-compose")


def check_empty_volumes(folder):
    """Everything restarts while the brokers' volumes are empty, as after a failed mount. Then their data returns."""
    balancer = Port()
    variables = os.environ | PROJECT_VARIABLES | published(balancer, Port())

    def do(command, check=True):
        words = ["sh", "-c", command.replace("docker compose", COMPOSE)]
        done = subprocess.run(
            words, cwd=folder, env=variables, stdin=subprocess.DEVNULL, capture_output=True, text=True
        )
        assert done.returncode == 0 or not check, f"{command}\n{done.stdout}{done.stderr}"
        return done.stdout

    def publish(address, token):
        request = f"-H 'Authorization: Bearer {token}' -d hello http://{address}:8080/v1/topics/users/ann/inbox"
        return do(f"curl -s --max-time 20 -o /dev/null -w '%{{http_code}}' {request}", check=False)

    def await_cluster():
        do("docker compose up -d && docker compose run --rm -T cli status --wait 2m")
        return json.loads(do("docker compose run --rm -T cli status --json"))["cluster"]

    def restart_with(script):
        do("docker compose down")
        for number in 1, 2, 3:
            do(
                f"docker compose run --rm -T -v {PROJECT}_broker-{number}:/data -v {PROJECT}_away:/away setup sh -c '{script.format(number)}'"
            )

    def restart_empty():
        restart_with("rm -rf /away/{0} && mkdir /away/{0} && cp -a /data/. /away/{0} && rm -r /data/*")
        # The load balancer would wait for a healthy edge.
        do("docker compose up -d edge")

        def are_waiting():
            answers = [do(f"curl -s http://{address}:8080/readyz", check=False) for address in node_addresses()]
            return len(answers) == 5 and all("mount their volumes" in answer for answer in answers)

        until(are_waiting, 120, "all nodes to wait for the volumes")

    run("docker", "volume", "create", "--label", f"com.docker.compose.project={PROJECT}", f"{PROJECT}_away")
    do(compose.additions()["secure"])
    first = await_cluster()
    assert first["name"].startswith(PROJECT), first
    ann, mallory = (
        do(f"docker compose run --rm -T cli token --secret-file token-secret --user {user} --publish '#'").strip()
        for user in ("ann", "mallory")
    )
    do("docker compose run --rm -T cli revoke user mallory")
    assert publish(node_addresses()[0], ann) == "200"

    restart_empty()
    assert {publish(address, token) for address in node_addresses() for token in (ann, mallory)} == {"503"}
    log("with empty volumes, all nodes wait, and accept no publish")

    restart_with("rm -r /data/* && cp -a /away/{0}/. /data")
    again = await_cluster()
    assert (again["id"], again["name"]) == (first["id"], first["name"])
    assert {publish(address, mallory) for address in node_addresses()} == {"401"}
    assert do("docker compose run --rm -T cli sub users/ann/inbox --since earliest -n 1") == "hello\n"
    log("when the data returns, the cluster is as before")

    restart_empty()
    do("docker compose exec -T broker-1 tidings init")
    assert await_cluster()["id"] != first["id"]
    do("docker compose down -v")
    assert await_cluster()["name"].startswith(PROJECT)
    log("'tidings init' creates a new cluster, and so does 'up' after 'down -v'")


# -- Disasters


def host_address():
    """An address of this machine that containers can reach."""
    subnet = run("docker", "network", "inspect", "bridge", "--format", "{{(index .IPAM.Config 0).Subnet}}")
    return ipaddress.ip_network(subnet)[1]


class Drill:
    """A secured cluster with a backup in S3, and a client that keeps its token, its CA and its cursor."""

    def __init__(self, folder, keys):
        self.folder, self.keys, self.balancer, self.sent = folder, keys, Port(), []
        variables = PROJECT_VARIABLES | published(self.balancer, Port())
        self.page = Page(GUIDE, folder, {"docker compose": COMPOSE}, variables)
        self.do = self.page.output_of
        (folder / "s3.env").write_text(keys)
        self.do("sed -i 's/^# BACKUP_/BACKUP_/; s|BUCKET/PATH|backups/live|' backup/env")
        self.do(compose.additions()["secure"])
        self.follow("Backup and restore")
        self.do("docker compose run --rm -T cli status --wait 5m")
        self.follow("Save the secrets")
        self.do("docker compose run --rm -T setup cat authority/ca.pem >ca.pem")
        self.token = self.ask("cli token --secret-file token-secret --user bob --expires 1d").strip()
        self.name = self.cluster()["name"]

    def blocks(self, heading):
        found = [block for block in self.page.blocks if heading_of(block) == heading]
        assert found, heading
        return found

    def follow(self, heading):
        for block in self.blocks(heading):
            self.page.run_console(block)

    def ask(self, words):
        return self.do(f"docker compose run --rm -T {words} 2>/dev/null")

    def cluster(self):
        return json.loads(self.ask("cli status --json"))["cluster"]

    def request(self, path, options=""):
        url = f"https://localhost:{self.balancer.port}{path}"
        signed_in = f"--cacert ca.pem -H 'Authorization: Bearer {self.token}'"
        return json.loads(
            self.do(f"curl -sf --retry 30 --retry-all-errors --retry-delay 1 {signed_in} {options} '{url}'")
        )

    def publish(self, text):
        self.sent.append(text)
        return self.request("/v1/topics/users/bob/inbox", f"-H 'Idempotency-Key: {text}' -d {text}")["cursor"]

    def await_backup(self):
        """Waits until the backup can restore all that has been published."""
        moment, verify = now(), "docker compose exec -T backup tidings backup --verify s3://backups/live || true"
        until(lambda: newest_moment(self.do(verify)) > moment, 180, "the backup to reach the present")

    def lose(self, *brokers):
        """Afterwards, these brokers run with empty volumes."""
        self.do("docker compose kill broker-1 broker-2 broker-3")
        for broker in brokers:
            self.ask(f"recovery sh -c 'rm -r {broker}/*'")
        self.do("docker compose start broker-1 broker-2 broker-3")

    def recover(self, options="--yes", answer="", fails=False):
        """Returns what the command prints."""
        output = self.do(f"{'! ' if fails else ''}./recover {options} <<<'{answer}'")
        print(output, flush=True)
        return output

    def interrupt_recovery(self, after):
        """Presses Ctrl-C as soon as the command has printed this text."""
        options = {"cwd": self.folder, "env": os.environ | self.page.variables, "start_new_session": True}
        with subprocess.Popen(["./recover", "--yes"], stdout=subprocess.PIPE, text=True, **options) as process:
            assert any(after in line for line in process.stdout), f"the command has not printed '{after}'"
            os.killpg(process.pid, signal.SIGINT)
        assert process.returncode != 0

    def check(self, cursor, disaster):
        """The client resumes after its first message, and the backup has what it publishes then."""
        assert self.cluster()["name"] == self.name
        self.publish(f"after-{disaster}")
        received, has_gap = [], False
        while received != self.sent[1:]:
            page = self.request(f"/v1/events?topic=users/bob/inbox&cursor={cursor}")
            assert page["events"] or "gap" in page, f"{received} instead of {self.sent[1:]}"
            received += [event["data"] for event in page["events"]]
            has_gap, cursor = has_gap or "gap" in page, page["cursor"]
        assert has_gap
        self.await_backup()
        log(f"after {disaster}, the old token works, the subscriber resumes, and the backup continues")


def rehearse(drill):
    """On a spare machine with production's files, only a copy can be restored."""
    spare = shutil.copytree(drill.folder, drill.folder.with_name("spare"), ignore=shutil.ignore_patterns(".[so]*"))
    variables = published(Port(), Port()) | {
        "COMPOSE_PROJECT_NAME": f"{PROJECT}-spare",
        "CLUSTER_NETWORK": PROJECT_VARIABLES["CLUSTER_NETWORK"].replace("10.75", "10.77"),
    }
    do = Page(GUIDE, spare, {"docker compose": COMPOSE}, variables).output_of
    try:
        assert "--copy" in do("! ./recover --yes").partition("nothing was restored")[2]
        assert "The copy 'rehearsal' serves" in do("./recover --yes --copy rehearsal")
        assert do("docker compose run --rm -T cli sub users/bob/inbox --since earliest -n 1 2>/dev/null") == "read\n"
    finally:
        do("docker compose kill; docker compose down -v")
    drill.publish("after-the-rehearsal")
    drill.await_backup()
    assert drill.cluster()["id"] in drill.ask("recovery tidings restore --show s3://backups/live")
    log("a spare machine cannot replace production, and its copy leaves the backup to production")


def lose_all_disks(drill):
    drill.lose("broker-1", "broker-2", "broker-3")
    (drill.folder / "s3.env").write_text(drill.keys.replace("right", "wrong"))
    assert "cannot be read" in drill.recover(fails=True)
    (drill.folder / "s3.env").write_text(drill.keys)
    assert "nothing was changed" in drill.recover("", answer="n", fails=True)
    drill.interrupt_recovery(after="Restoring")
    assert "restore from the backup" in drill.recover("", answer="y")


def lose_two_disks(drill):
    """The survivor has a message that the backup lacks."""
    drill.do("docker compose kill backup")
    drill.publish("only-on-the-brokers")
    drill.do("docker compose run --rm -T cli status --wait 5m")
    drill.lose("broker-1", "broker-3")
    assert "restore from broker-2" in drill.recover()


def lose_the_machine(drill):
    drill.do("docker compose kill; docker compose down -v")
    assert "./recover" in drill.do("! docker compose up -d && docker compose logs setup")
    drill.follow(RECOVERY)


def start_without_the_saved_files(drill):
    """The .env of a fresh download names no backup, so `up` creates an empty cluster with new secrets."""
    drill.do("docker compose kill; docker compose down -v")
    drill.do(f"docker compose {compose.FORGETFUL} up -d")
    output = drill.recover()
    assert "another cluster than the backup" in output and "taken from secrets.tar" in output


def check_drill(release, _):
    """A rehearsal, and four disasters in a row. The one command of the page repairs each."""
    with release_copy(release) as folder, object_store(folder, host_address()) as store:
        unpack(folder)
        drill = Drill(folder / "tidings-compose", "".join(f"{name}={value}\n" for name, value in store.items()))
        cursor = drill.publish("read")
        drill.publish("unread")
        drill.await_backup()
        rehearse(drill)
        for disaster in lose_all_disks, lose_two_disks, lose_the_machine, start_without_the_saved_files:
            disaster(drill)
            drill.check(cursor, disaster.__name__)
        before = drill.cluster()["id"]
        assert "nothing is lost" in drill.recover("") and drill.cluster()["id"] == before
        log("on a healthy cluster, the command restores nothing")


# -- Under load


class Containers:
    def __init__(self, folder, image):
        self.folder = folder
        self.image = image
        self.balancer, self.mqtt = Port(), Port()
        self.variables = os.environ | PROJECT_VARIABLES | published(self.balancer, self.mqtt)

    def compose(self, *words):
        return run(*COMPOSE.split(), *words, cwd=self.folder, env=self.variables)

    def of(self, *services):
        return sorted(self.compose("ps", "-q", *services).split())

    def nodes(self):
        with contextlib.suppress(OSError, AssertionError):
            status = self.balancer.json("/v1/cluster")
            return (
                [node for node in status["nodes"] if node["state"] == "alive"]
                if status["cluster"]["state"] == "healthy"
                else []
            )
        return []

    def up(self, edges):
        self.compose("up", "-d", "--scale", f"edge={edges}")
        until(
            lambda: sorted(node["role"] for node in self.nodes()) == ["broker"] * 3 + ["edge"] * edges,
            120,
            "a healthy cluster",
        )
        self.await_agreement()

    def settings(self):
        return self.balancer.json("/v1/settings")

    def await_agreement(self):
        def agrees():
            return {node["settings"] for node in self.nodes()} == {
                self.settings()["version"]
            } and not self.balancer.json("/v1/cluster")["cluster"]["differences"]

        until(agrees, 60, "all nodes to have the same settings and options")

    def processes(self):
        """Returns a value for each running container that changes when it restarts."""
        running = run("docker", "ps", "--quiet", "--filter", f"label=com.docker.compose.project={PROJECT}").split()
        return set(run("docker", "inspect", "--format", "{{.Id}}@{{.State.StartedAt}}", *running).split())

    def edit(self, name, old, new):
        text = (self.folder / name).read_text()
        assert text.count(old) == 1, f"{name} does not contain '{old}' once"
        (self.folder / name).write_text(text.replace(old, new))

    def upgrade(self, *words):
        return subprocess.run(
            [self.folder / "upgrade", *words],
            env=self.variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )


@contextlib.contextmanager
def no_request_fails(balancer, workload, what):
    """Publishes and reads without retries, on new connections and on one that stays open. The workload's publishers must not fail either."""
    results, stopped = collections.Counter(), threading.Event()

    def http_errors():
        return sum((publisher.errors for publisher in workload.publisher_pool.publishers), collections.Counter())

    def send(headers):
        with contextlib.closing(http.client.HTTPConnection(balancer.host, balancer.port, timeout=30)) as connection:
            while not stopped.wait(0.03):
                for method, body in (("PUT", b"on"), ("GET", None)):
                    try:
                        connection.request(method, "/v1/topics/plain", body, headers)
                        response = connection.getresponse()
                        content = response.read()
                        results[200 if response.status == 200 else content] += 1
                    except (OSError, http.client.HTTPException) as error:
                        results[repr(error)] += 1
                        connection.close()

    errors = http_errors()
    threads = [threading.Thread(target=send, args=[{"Connection": value}]) for value in ("close", "keep-alive")]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stopped.set()
        for thread in threads:
            thread.join()
    assert set(results) == {200} and http_errors() == errors, (
        f"{what}: requests failed: {results}, {http_errors() - errors}"
    )
    log(f"{what}: none of {results[200]} requests without retries failed")


def upgrade(containers, workload, image, edges):
    version = run("docker", "run", "--rm", image, "--version").split()[1]
    with no_request_fails(containers.balancer, workload, f"upgrade to {version}"):
        done = containers.upgrade(image)
        assert done.returncode == 0, done.stdout
    until(
        lambda: [node["version"] for node in containers.nodes()] == [version] * (3 + edges),
        30,
        f"{3 + edges} nodes of version {version}",
    )
    nodes = containers.of("broker-1", "broker-2", "broker-3", "edge", "balancer")
    containers.up(edges)
    assert nodes == containers.of("broker-1", "broker-2", "broker-3", "edge", "balancer"), (
        "the next 'up' has replaced containers"
    )


def check_bad_images(containers, own):
    settings = (containers.folder / ".env").read_text()
    done = containers.upgrade(build("tidings-check-refusing", f"FROM {own}\nENV TIDINGS_RETENTION=nonsense\n"))
    assert (
        done.returncode == 1
        and "Nothing was changed" in done.stdout
        and (containers.folder / ".env").read_text() == settings
    ), done.stdout
    others = containers.of("broker-2", "broker-3", "edge")
    done = containers.upgrade(build("tidings-check-failing", f"FROM {own}\nENV TIDINGS_HTTP=192.0.2.1:8080\n"))
    assert (
        done.returncode == 1
        and "broker-1 did not become ready" in done.stdout
        and containers.of("broker-2", "broker-3", "edge") == others
    ), done.stdout
    log(
        "an image that refuses the configuration changes nothing; one that does not start stops the upgrade at the first broker"
    )


@contextlib.contextmanager
def under_load(release, edges, additions=(), afterwards=lambda containers: None):
    """Yields a cluster and its workload. At the end, every subscriber must have every message once."""
    with release_copy(release) as folder:
        containers = Containers(folder / "tidings-compose", unpack(folder))
        balancer = containers.balancer
        for name in additions:
            run("sh", "-c", compose.additions()[name], cwd=containers.folder)
        containers.up(edges)
        addresses = {node["http"] for node in containers.nodes()}
        assert len(addresses) == 3 + edges, f"the nodes do not show their own addresses: {addresses}"
        devices = [MQTTPublisher([containers.mqtt], f"load/device-{number}", 2, number) for number in range(6)]
        devices += [
            MQTTPublisher([balancer], f"load/page-{number}", 2, number, over_websocket=True) for number in range(2)
        ]
        topics = [f"load/{number}" for number in range(12)]
        with Workload(
            None, topics, rate=3, subscribers=6, separate_process=True, edges=[balancer], more_publishers=devices
        ) as workload:
            workload.wait_for_publishes()
            yield containers, workload
            workload.wait_for_publishes()
            report = workload.finish()
        print(report, flush=True)
        assert report.is_good and not report.unknown, json.dumps(report.problems[:10])
        log("no message was lost or duplicated")
        afterwards(containers)


def add_unready_edge(containers):
    """An edge that cannot join is like a new edge in its first moment. This one stays until the load balancer has checked it."""

    def is_down():
        stats = run(
            "docker",
            "exec",
            *containers.of("balancer"),
            "bash",
            "-c",
            "exec 3<>/dev/tcp/127.0.0.1/9999 && echo 'show stat' >&3 && cat <&3",
        )
        return any(line.startswith("edges,") and ",DOWN," in line for line in stats.splitlines())

    # It listens before it gets the name of the edges, so it answers 503 instead of refusing connections.
    edge = run(
        "docker",
        "run",
        "--detach",
        "--label",
        f"com.docker.compose.project={PROJECT}",
        containers.image,
        "serve",
        "--auth",
        "none",
        "--role",
        "edge",
        "--join",
        "127.0.0.1:1",
    )
    until(lambda: "not in a cluster yet" in subprocess.getoutput(f"docker logs {edge}"), 60, "the edge to listen")
    run("docker", "network", "connect", "--alias", "edge", f"{PROJECT}_default", edge)
    until(is_down, 60, "the load balancer to check the edge")
    run("docker", "rm", "--force", edge)


def check_scaling(release, _):
    with under_load(release, 2) as (containers, workload):
        balancer = containers.balancer
        with no_request_fails(balancer, workload, "an edge that is not ready"):
            add_unready_edge(containers)
        for edges in (6, 2, 3):
            with no_request_fails(balancer, workload, f"scaling to {edges} edges"):
                containers.up(edges)
        until(
            lambda: (
                sum(node["connections"]["sse"] + node["connections"]["websocket"] > 0 for node in containers.nodes())
                == 3
            ),
            120,
            "subscribers on all edges",
        )
        edge = max(containers.nodes(), key=lambda node: node["connections"]["mqtt"])
        with no_request_fails(balancer, workload, "killing a broker"):
            run("docker", "kill", *containers.of("broker-2"))
            workload.wait_for_publishes(60)
        assert edge["name"].startswith(PROJECT), f"the edge {edge['name']} does not have the name of its container"
        run("docker", "kill", edge["name"])
        workload.wait_for_publishes(60)
        containers.up(3)
        log("a broker and the edge with the most MQTT clients were killed and restarted")


def check_upgrades(release, other):
    with under_load(release, 3) as (containers, workload):
        own = containers.image
        assert run("docker", "run", "--rm", own, "--version") != run("docker", "run", "--rm", other, "--version"), (
            "the images have the same version"
        )
        upgrade(containers, workload, other, 3)
        check_bad_images(containers, own)
        upgrade(containers, workload, own, 3)


def replace_files(containers, archive):
    """Runs the command of the page that takes the files of a new release."""
    (command,) = [
        block.lines[0] for block in documents.blocks(ROOT / "docs/install/docker.md") if NEW_FILES in block.lines[0]
    ]
    run("sh", "-c", command.replace(NEW_FILES, shlex.quote(str(archive))), cwd=containers.folder)


def check_releases(release, other):
    """The new files run both images, because whoever goes back has replaced the old ones. A continuous backup runs throughout."""
    with under_load(release, 2, additions=["backup"]) as (containers, workload):
        own, files, folder = containers.image, pathlib.Path(sys.argv[2]).resolve(), containers.folder.parent
        run("tar", "-xzf", next(files.glob("tidings-*-linux-*.tar.gz")), "-C", folder, "--strip-components=1")
        moments = Moments(workload, containers.folder / "backups", folder / "bin/tidings")
        moments.note("before the upgrade")
        replace_files(containers, next(files.glob("tidings-*-compose.tar.gz")))
        for image, stage in ((other, "before going back"), (own, "after going back"), (other, "before finishing")):
            upgrade(containers, workload, image, 2)
            moments.note(stage)
        with no_request_fails(containers.balancer, workload, "finishing"):
            until(lambda: not containers.balancer.json(UPGRADE)["obstacles"], 60, "the reports of all nodes")
            containers.compose("run", "--rm", "-T", "cli", "upgrade", "finish")
            until(lambda: containers.balancer.json(UPGRADE)["finished"], 60, "the upgrade to finish")
        needed = f"release {containers.balancer.json(UPGRADE)['targetRelease']} or newer"
        others = containers.of("broker-2", "broker-3", "edge")
        with no_request_fails(containers.balancer, workload, "going back too late"):
            done = containers.upgrade(own)
        assert done.returncode == 1 and needed in done.stdout, done.stdout
        assert containers.of("broker-2", "broker-3", "edge") == others
        upgrade(containers, workload, other, 2)
        moments.note("after the upgrade")
        moments.check()


def apply(containers, *words):
    done = containers.upgrade(*words)
    assert done.returncode == 0, done.stdout
    containers.await_agreement()


def check_refusal(containers, name, old, new, reason):
    before = containers.settings(), containers.processes()
    containers.edit(name, old, new)
    done = containers.upgrade()
    assert (
        done.returncode == 1 and reason in done.stdout and (containers.settings(), containers.processes()) == before
    ), done.stdout
    containers.edit(name, new, old)


def check_mistakes(containers):
    for mistake in (
        ("settings.json5", "24h,16GiB", "soon", "soon"),
        ("settings.json5", "retention:", "retension:", "retension"),
        ("settings.json5", "replicas: 3", "replicas: 5", "need 5 brokers"),
        ("compose.yaml", "TIDINGS_DRAIN_WINDOW: 15s", "TIDINGS_RETENTION: 7d", "Move it"),
        ("compose.yaml", 'EXPECT: "3"', "EXPECT: many", "configuration of broker-1"),
    ):
        check_refusal(containers, *mistake)


def change_limits(containers):
    def publish_large():
        return containers.balancer.request("POST", "/v1/topics/large", "x" * 100_000)[0]

    assert publish_large() == 200
    containers.edit("settings.json5", "24h,16GiB", "7d,16GiB")
    containers.edit("settings.json5", "1MiB", "64KiB")
    apply(containers)
    assert publish_large() == 413 and containers.settings()["settings"]["retention"] == "7d,16GiB"


def change_replicas(containers, old, new):
    containers.variables["COMPOSE_PROFILES"] = "five-brokers" if new == 5 else ""
    containers.edit("settings.json5", f"replicas: {old}", f"replicas: {new}")
    apply(containers)
    assert {len(shard["replicas"]) for shard in containers.balancer.json("/v1/cluster")["shards"]} == {new}


def change_option(containers):
    def is_on():
        return containers.balancer.request("POST", "/v1/echo", "hello")[0] == 200

    before = containers.processes()
    assert not is_on()
    containers.edit("compose.yaml", "&environment", '&environment\n    TIDINGS_DIAGNOSTICS: "on"')
    apply(containers)
    after = containers.processes()
    assert is_on() and len(after) == len(before) and len(before & after) == 1, "only the load balancer may remain"
    containers.up(2)
    assert containers.processes() == after, "the next 'up' has replaced containers"


def check_deletion(containers):
    shorter = ("settings.json5", "7d,16GiB", "1m,1GiB")
    check_refusal(containers, *shorter, "--yes")
    containers.edit(*shorter)
    apply(containers, "--yes")
    assert containers.settings()["settings"]["retention"] == "1m,1GiB"
    log("a retention that deletes messages needs --yes")


def check_settings(release, _):
    with under_load(release, 2, afterwards=check_deletion) as (containers, workload):
        balancer, before = containers.balancer, containers.processes()
        with no_request_fails(balancer, workload, "mistakes"):
            check_mistakes(containers)
        with no_request_fails(balancer, workload, "other retention and max-message"):
            change_limits(containers)
        # The second round adds brokers under the names of those that have left.
        for old, new in ((3, 5), (5, 3)) * 2:
            with no_request_fails(balancer, workload, f"{new} brokers and replicas"):
                change_replicas(containers, old, new)
        assert containers.processes() == before, "a node has restarted"
        with no_request_fails(balancer, workload, "another option of all nodes"):
            change_option(containers)


def main():
    checks = {
        "readme": check_readme,
        "page": check_page,
        "secured": check_secured,
        "volumes": check_volumes,
        "drill": check_drill,
        "scale": check_scaling,
        "settings": check_settings,
        "upgrade": check_upgrades,
        "releases": check_releases,
    }
    if (
        len(sys.argv) < 3
        or not pathlib.Path(sys.argv[1], "SHA256SUMS").exists()
        or not set(sys.argv[3:]) <= set(checks)
    ):
        sys.exit(__doc__.strip())
    other = load_image(pathlib.Path(sys.argv[2]))
    for name in sys.argv[3:] or [name for name in checks if name != "releases"]:
        checks[name](sys.argv[1], other)


if __name__ == "__main__":
    main()
