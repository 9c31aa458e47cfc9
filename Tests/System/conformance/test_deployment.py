"""The files for Docker, systemd and Kubernetes are valid and use only options that a node accepts."""

import ipaddress
import json
import os
import pathlib
import re
import subprocess
import tempfile
import unittest

import jsonschema
import yaml

import pytest

from harness.cluster import Cluster
from harness.node import BINARY, ROOT, Node, free_port, until
from harness.stored import assert_backs_up

DOCKER = ROOT / "docker"
UNIT = ROOT / "docs" / "systemd" / "tidings.service"
BACKUP_UNIT = UNIT.with_name("tidings-backup.service")
CHART = ROOT / "cluster" / "chart"
GRAFANA = DOCKER / "observability" / "grafana" / "provisioning"
CLOSING = 20  # seconds that a node may need to close its log after its clients are gone


def load_compose(name):
    """Returns a Compose file with the defaults of its variables."""
    return yaml.safe_load(re.sub(r"\$\{\w+:-(.*?)}", r"\1", (DOCKER / name).read_text()))


def image_environment():
    line = re.search(r"^ENV (.*)$", (DOCKER / "Dockerfile").read_text(), re.MULTILINE)[1]
    return dict(pair.split("=", 1) for pair in line.split())


class DeploymentTests(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory(prefix="tidings-test-")
        self.addCleanup(folder.cleanup)
        self.folder = pathlib.Path(folder.name)
        self.secret = self.folder / "secret"
        self.secret.write_bytes(os.urandom(32).hex().encode() + b"\n")

    def accepted_options(self, environment, *words):
        """Checks that a node accepts these environment variables, and returns the resulting options."""
        environment = {name: str(value) for name, value in environment.items() if name.startswith("TIDINGS_")}
        # The host name of the test machine must not matter.
        environment = {"TIDINGS_ADVERTISE": "10.0.0.1:7400"} | environment | {"TIDINGS_DATA": str(self.folder / "data")}
        if "TIDINGS_CLUSTER_SECRET_FILE" in environment:
            environment["TIDINGS_CLUSTER_SECRET_FILE"] = str(self.secret)
        if "TIDINGS_CONFIG" in environment:
            environment["TIDINGS_CONFIG"] = str(DOCKER / "settings.json5")
        plain = {name: value for name, value in os.environ.items() if not name.startswith("TIDINGS_")}
        done = subprocess.run(
            [BINARY, "check-config", "--json", *words],
            env=plain | environment,
            capture_output=True,
            text=True,
            timeout=20,
        )
        found = json.loads(done.stdout)
        self.assertEqual(found["mistakes"], [], environment)
        return {each["option"]: each["value"] for each in found["options"]}

    def test_compose(self):
        """A node accepts all variables in the Compose files, and is not killed before it has drained"""
        services = load_compose("compose.yaml")["services"]
        for name, service in services.items():
            if name in ("balancer", "setup", "cli", "recovery"):
                continue
            options = self.accepted_options(image_environment() | service["environment"])
            self.assertEqual(options["role"], name.split("-")[0])
            self.assertGreater(int(service["stop_grace_period"][:-1]), int(options["drain-window"][:-1]) + CLOSING)
        single = load_compose("compose.single.yaml")["services"]["tidings"]
        options = self.accepted_options(image_environment(), *single["command"].split()[1:])
        self.assertGreater(int(single["stop_grace_period"][:-1]), int(options["drain-window"][:-1]) + CLOSING)

    @pytest.mark.slow
    def test_context_of_the_image(self):
        """The files that Docker gets are a whole package without the tests, so a changed test compiles nothing"""
        included = re.findall(r"^!(.+)$", (ROOT / ".dockerignore").read_text(), re.MULTILINE)
        self.assertNotIn("Tests", included)
        subprocess.run(["cp", "--recursive", *included, self.folder], cwd=ROOT, check=True)
        done = subprocess.run(
            ["swift", "package", "describe", "--type", "json"], cwd=self.folder, capture_output=True, text=True
        )
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertEqual([product["name"] for product in json.loads(done.stdout)["products"]], ["tidings"])

    def test_secured_compose(self):
        """The secured variant gives every node the access rules, which refuse clients that have not signed in"""
        (self.folder / "passwords").touch()
        (self.folder / "applications").write_text("{}")
        files = {
            "TIDINGS_ACCESS": DOCKER / "secure" / "rules",
            "TIDINGS_PASSWORD_FILE": self.folder / "passwords",
            "TIDINGS_JWT_SECRET_FILE": self.secret,
            "TIDINGS_APPLICATIONS": self.folder / "applications",
        }
        overlay = load_compose("compose.secure.yaml")["services"]
        for name, service in load_compose("compose.yaml")["services"].items():
            if "TIDINGS_ROLE" in service.get("environment", {}):
                variables = image_environment() | service["environment"] | overlay[name]["environment"]
                self.assertIsNone(variables.pop("TIDINGS_AUTH"))
                self.assertLessEqual(set(files), set(variables))
                self.accepted_options(variables | files)
        for words, code in (
            (["-", "subscribe", "users/ann/a"], 1),
            (["-", "status"], 1),
            (["prometheus", "status"], 0),
            (["backup", "backup"], 0),
            (["backup", "admin"], 1),
            (["admin", "admin"], 0),
        ):
            done = subprocess.run(
                [BINARY, "access", "explain", "--access", files["TIDINGS_ACCESS"], *words],
                capture_output=True,
                text=True,
                timeout=20,
            )
            self.assertEqual(done.returncode, code, done.stdout + done.stderr)

    def test_commands_can_be_interrupted(self):
        """The commands that users run with Compose are not process 1, which the kernel shields from Ctrl-C"""
        base, additions = (load_compose(file)["services"] for file in ("compose.yaml", "compose.backup.yaml"))
        for name in ("cli", "backup", "recovery"):
            self.assertTrue((base.get(name, {}) | additions.get(name, {})).get("init"), name)

    def test_trusted_proxies(self):
        """The edges trust one address, which is the load balancer's, and which Docker gives to no other container"""
        cluster = load_compose("compose.yaml")
        address = cluster["services"]["balancer"]["networks"]["default"]["ipv4_address"]
        self.assertEqual(cluster["services"]["edge"]["environment"]["TIDINGS_TRUSTED_PROXIES"], address)
        self.assertNotIn(
            ipaddress.ip_address(address),
            ipaddress.ip_network(cluster["networks"]["default"]["ipam"]["config"][0]["ip_range"]),
        )
        self.assertNotIn(
            "TIDINGS_TRUSTED_PROXIES", load_compose("compose.secure.yaml")["services"]["edge"]["environment"]
        )

    def test_observability(self):
        """The observability overlay mounts existing files, and the names in its files match"""
        overlay = load_compose("compose.observability.yaml")
        mounts = [
            mount for service in overlay["services"].values() for mount in service["volumes"] if mount.startswith("./")
        ]
        self.assertEqual(len(mounts), 3)
        for mount in mounts:
            self.assertTrue((DOCKER / mount.split(":")[0]).exists(), mount)
        source = yaml.safe_load((GRAFANA / "datasources" / "prometheus.yaml").read_text())["datasources"][0]
        self.assertEqual(source["url"], "http://prometheus:9090")
        self.assertIn("prometheus", overlay["services"])
        provider = yaml.safe_load((GRAFANA / "dashboards" / "tidings.yaml").read_text())["providers"][0]
        self.assertIn(f"./observability/dashboard.json:{provider['options']['path']}/tidings.json:ro", mounts)
        variables = {
            each["name"]: each
            for each in json.loads((DOCKER / "observability" / "dashboard.json").read_text())["templating"]["list"]
        }
        self.assertEqual(variables["source"]["query"], source["type"])
        scraped = yaml.safe_load((DOCKER / "observability" / "prometheus.yaml").read_text())["scrape_configs"][0][
            "dns_sd_configs"
        ][0]
        cluster = load_compose("compose.yaml")
        aliases = cluster["services"]["broker-1"]["networks"]["default"]["aliases"]
        self.assertEqual(set(scraped["names"]), {"edge", *aliases})
        self.assertIn("edge", cluster["services"])

    def test_systemd(self):
        """systemd accepts the unit, and a node accepts its variables"""
        text = UNIT.read_text()
        pairs = dict(
            line.removeprefix("Environment=").split("=", 1)
            for line in text.splitlines()
            if line.startswith("Environment=")
        )
        options = self.accepted_options(pairs)
        stop = int(re.search(r"^TimeoutStopSec=(\d+)$", text, re.MULTILINE)[1])
        self.assertGreater(stop, int(options["drain-window"][:-1]) + CLOSING)
        self.verify_unit(UNIT)

    def test_systemd_backs_up(self):
        """systemd accepts the unit of the backup, and its command works with the variables of the Debian package"""
        self.verify_unit(BACKUP_UNIT)
        variables = dict(
            re.findall(r"(?m)^(\w+)=(.*)$", (ROOT / "cluster/maintainers/packages/debian/backup.env").read_text())
        )
        self.assertIn(
            f"\nStateDirectory={variables['BACKUP_PLACE'].removeprefix('/var/lib/')}\n", BACKUP_UNIT.read_text()
        )
        command = re.search(r"(?m)^ExecStart=/usr/local/bin/(.*)$", BACKUP_UNIT.read_text())[1]
        place = self.folder / "backup"
        with Node() as node:
            variables |= {
                "BACKUP_PLACE": str(place),
                "BACKUP_METRICS": f"127.0.0.1:{free_port()}",
                "TIDINGS_URL": node.url,
            }
            assert_backs_up(
                ["sh", "-c", f"exec {command}"], variables | {"PATH": f"{BINARY.parent}:{os.defpath}"}, place
            )

    def verify_unit(self, path):
        text, unit = path.read_text(), self.folder / path.name
        # The program must exist for the verification.
        unit.write_text(text.replace("/usr/local/bin/tidings", str(BINARY)))
        done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, timeout=30)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        done = subprocess.run(
            ["systemd-analyze", "security", "--offline=true", "--threshold=20", unit],
            capture_output=True,
            text=True,
            timeout=30,
        )
        self.assertEqual(done.returncode, 0, done.stdout[-500:])

    def test_chart(self):
        """The chart's values match its schema, and its version, options and routes are those of the program. Tests/Release/kubernetes installs it"""
        values = yaml.safe_load((CHART / "values.yaml").read_text())
        schema = jsonschema.Draft7Validator(json.loads((CHART / "values.schema.json").read_text()))
        schema.validate(values)
        for mistake in ({"broker": {}}, {"drainSeconds": "30s"}, {"options": {"--shards": 4}}, {"clusterSecret": ""}):
            self.assertFalse(schema.is_valid(values | mistake), mistake)
        version = subprocess.run([BINARY, "--version"], capture_output=True, text=True, check=True).stdout
        self.assertIn(yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"], version.split())
        templates = "".join(path.read_text() for path in (CHART / "templates").iterdir())
        used = {name.lower().replace("_", "-") for name in re.findall(r"TIDINGS_([A-Z_]+)", templates)}
        self.assertGreater(len(used), 15)
        self.assertLessEqual(used, set(self.accepted_options({})))
        probes = set(re.findall(r'httpGet: {path: "?([a-z/]+)', templates))
        self.assertEqual(len(probes), 3)
        with Node() as node:
            for path in probes:
                self.assertEqual(node.get(path, timeout=30)[0], 200, path)

    def test_names_of_settings(self):
        """The chart and Compose know all settings, so that none can be given as an option that has no effect"""
        with Node("--shards", "1") as node:
            names = set(node.json("/v1/settings")["settings"])
        self.assertEqual(
            set(json.loads((CHART / "values.schema.json").read_text())["properties"]["settings"]["properties"]), names
        )
        self.assertEqual(
            set(re.search(r'"(retention .*?)"', (CHART / "templates" / "validation.yaml").read_text())[1].split()),
            names,
        )
        self.assertEqual(
            set(
                re.search(r"TIDINGS_\((.*?)\)", (DOCKER / "upgrade").read_text())[1]
                .lower()
                .replace("_", "-")
                .split("|")
            ),
            names,
        )

    def test_chart_applies_settings(self):
        """Before an upgrade, the chart applies all settings but more replicas, and deletes messages only with the code for that change"""

        def apply(urls, retention, confirmed=""):
            variables = {
                "PATH": f"{BINARY.parent}:{os.defpath}",
                "STAGE": "before",
                "URLS": urls,
                "DIGEST": "abc",
                "CONFIRMED": confirmed,
                "SETTINGS": f'{{"replicas":"5","retention":"{retention}"}}',
            }
            return subprocess.run(
                ["sh", CHART / "scripts" / "settings.sh"], env=variables, capture_output=True, text=True, timeout=60
            )

        down = f"http://127.0.0.1:{free_port()}"
        self.assertEqual(apply(down, "7d").returncode, 0)
        with Node("--shards", "1") as node:
            node.publish("old", "message")
            self.assertEqual(apply(f"{down} {node.url}", "7d").returncode, 0)
            until(
                lambda: json.loads(node.request("POST", "/v1/settings?dryRun=true", '{"retention":"1s"}')[2])[
                    "deletes"
                ],
                20,
                "the message to age",
            )
            for confirmed in ("", "v1-abc", "v2-def"):
                done = apply(node.url, "1s", confirmed)
                self.assertEqual(done.returncode, 1)
                self.assertIn("confirmDeletion=v2-abc", done.stdout)
            done = apply(node.url, "soon")
            self.assertEqual((done.returncode, "has not accepted the settings" in done.stdout), (1, True))
            self.assertEqual(apply(node.url, "1s", "v2-abc").returncode, 0)
            self.assertEqual(node.json("/v1/settings")["version"], 3)

    def test_chart_returns_without_a_cluster(self):
        """The Jobs after an installation end while the brokers wait for their cluster, and go on once they have one"""
        script = (CHART / "scripts" / "needs-cluster.sh").read_text() + "echo changed"
        cluster = Cluster(brokers=1, edges=0, broker_options=("--bootstrap", "manual"))
        [broker] = cluster.brokers
        self.addCleanup(broker.stop)
        broker.start(wait=False)

        def run_job():
            variables = {"PATH": f"{BINARY.parent}:{os.defpath}", "URLS": broker.url}
            return subprocess.check_output(["sh", "-c", script], env=variables, text=True, timeout=60)

        self.assertEqual(run_job(), "The brokers have no cluster yet, so there is nothing to change.\n")
        subprocess.run([BINARY, "init", "--data", broker.data], check=True, capture_output=True)
        self.assertEqual(run_job(), "changed\n")

    def test_chart_keeps_access(self):
        """A rollback to a revision without access control stops if a broker has access control"""
        down = f"http://127.0.0.1:{free_port()}"
        for options, code in ((["--jwt-secret-file", str(self.secret)], 1), ([], 0)):
            with Node(*options) as node:
                done = subprocess.run(
                    ["sh", CHART / "scripts" / "keep-access.sh"],
                    env={"PATH": f"{BINARY.parent}:{os.defpath}", "URLS": f"{down} {node.url}"},
                    capture_output=True,
                    text=True,
                    timeout=60,
                )
            self.assertEqual((done.returncode, "access.enabled=false" in done.stdout), (code, code == 1), done.stderr)

    def test_chart_backs_up(self):
        """The chart's backup signs in, skips a broker that is down, and fails if all are"""
        script = "".join((CHART / "scripts" / name).read_text() for name in ("sign-in.sh", "backup.sh"))
        down = f"http://127.0.0.1:{free_port()}"
        variables = {
            "PATH": f"{BINARY.parent}:{os.defpath}",
            "TO": f"{self.folder}/backups/",
            "TOKEN_SECRET": str(self.secret),
            "ISSUER": "shop",
        }
        with Node("--jwt-secret-file", str(self.secret), "--jwt-issuer", "shop", "--shards", "1") as node:
            for urls, code in ((down, 1), (f"{down} {node.url}", 0)):
                done = subprocess.run(
                    ["sh", "-c", script, "backup"],
                    env=variables | {"URLS": urls},
                    capture_output=True,
                    text=True,
                    timeout=60,
                )
                self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        self.assertEqual(len(list(self.folder.glob("backups/*Z/manifest"))), 1)

    def test_chart_backs_up_continuously(self):
        """The chart's continuous backup signs in with a token that can change nothing"""
        token, place = self.folder / "token", self.folder / "backup"
        variables = {"PATH": f"{BINARY.parent}:{os.defpath}", "TOKEN_FILE": str(token)}
        signing = {"TOKEN_SECRET": str(self.secret), "ISSUER": "shop"}
        subprocess.run(["sh", CHART / "scripts" / "backup-token.sh"], env=variables | signing, check=True)
        with Node("--jwt-secret-file", str(self.secret), "--jwt-issuer", "shop") as node:
            assert_backs_up(
                ["sh", CHART / "scripts" / "continuous-backup.sh", "--url", node.url, place], variables, place
            )
            signed_in = {"Authorization": f"Bearer {token.read_text().strip()}"}
            self.assertEqual(node.request("POST", "/v1/settings", '{"retention":"1h"}', signed_in)[0], 403)

    def test_split(self):
        """The chart splits through a broker that answers, never merges, and gives up at once on a wrong value"""
        with Node("--shards", "1") as node:
            variables = {"PATH": f"{BINARY.parent}:{os.environ['PATH']}", "URLS": f"http://127.0.0.1:1 {node.url}"}
            for count, together, code in (("4", "users/+", 0), ("4", "users/+", 0), ("2", "", 0), ("8", "users/#", 1)):
                values = variables | {"COUNT": count, "TOGETHER": together}
                done = subprocess.run(
                    ["sh", CHART / "scripts" / "split.sh"], env=values, capture_output=True, text=True, timeout=60
                )
                self.assertEqual(done.returncode, code, done.stdout)
                self.assertEqual(
                    [shard["together"] for shard in node.json("/v1/cluster/shards")["shards"][1:]], [["users/+"]] * 3
                )

    def test_chart_reuses_volume(self):
        """The chart empties the data directory of a broker that stores no shard, and no other"""
        with Cluster(brokers=1, edges=0, options=("--shards", "1", "--replicas", "1")) as cluster:
            spare = cluster.add("broker-2", "broker").start()
            for broker, is_emptied in ((spare, True), (cluster.brokers[0], False)):
                broker.kill()
                before = set(os.listdir(broker.data))
                subprocess.run(
                    ["sh", CHART / "scripts" / "reuse-volume.sh"],
                    env=os.environ | {"TIDINGS_DATA": broker.data},
                    check=True,
                )
                self.assertEqual(set(os.listdir(broker.data)), set() if is_emptied else before)


class BalancerTests(unittest.TestCase):
    def test_haproxy(self):
        """HAProxy accepts the configuration of the load balancer"""
        with tempfile.TemporaryDirectory() as folder:
            path = pathlib.Path(folder, "haproxy.cfg")
            path.write_text(
                (DOCKER / "balancer" / "haproxy.cfg").read_text().replace("/etc/haproxy", str(DOCKER / "balancer"))
            )
            done = subprocess.run(["/usr/sbin/haproxy", "-c", "-f", path], capture_output=True, text=True, timeout=20)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertNotIn("WARNING", done.stderr)


if __name__ == "__main__":
    unittest.main()
