"""A real Prometheus scrapes a cluster: the metrics are valid, every alert fires when it should, and every panel shows data."""

import json
import pathlib
import re
import shutil
import subprocess
import tempfile
import threading
import unittest
import urllib.error
import urllib.parse
import urllib.request

import yaml

from harness.cluster import Cluster
from harness.documents import anchors
from harness.node import ROOT, free_port, until
from harness.subscribers import LongPollSubscriber, SSESubscriber, WebSocketSubscriber
from harness.wire import Wire, request

OBSERVABILITY = ROOT / "docker" / "observability"
RULES = OBSERVABILITY / "alerts.yaml"
DASHBOARD = OBSERVABILITY / "dashboard.json"
WINDOW = "4s"  # window of rates; it must contain two scrapes, one per second
ANSWER_WITHIN = 5

NODE = 'job="tidings",instance="a"'
SHARD = NODE + ',shard="3"'
BACKUP = 'job="tidings-backup",instance="c"'
# For each alert: the minutes, series that make it fire, and series that do not. Values are as in `promtool test rules`, one per minute.
ALERTS = {
    "TidingsNodeDown": (3, {f"up{{{NODE}}}": "0x9"}, {f"up{{{NODE}}}": "1x9"}),
    "TidingsNodesMissing": (
        40,
        {f"up{{{NODE}}}": "1x50", 'up{job="tidings",instance="b"}': "1x20 stale"},
        {f"up{{{NODE}}}": "1x50", 'up{job="tidings",instance="b"}': "_x20 1x30"},
    ),
    "TidingsNothingScraped": (7, {'up{job="others"}': "1x9"}, {f"up{{{NODE}}}": "0x9"}),
    "TidingsShardTakesNoPublishes": (
        3,
        {f"tidings_shard_healthy{{{SHARD}}}": "1x9", f"tidings_shard_leads{{{SHARD}}}": "0x9"},
        {
            f"tidings_shard_healthy{{{SHARD}}}": "1x9",
            f"tidings_shard_leads{{{SHARD}}}": "1x9",
            'tidings_shard_healthy{job="tidings",instance="b",shard="3"}': "0x9",
            'tidings_shard_leads{job="tidings",instance="b",shard="3"}': "0x9",
        },
    ),
    "TidingsNodeCannotPublish": (
        3,
        {f"tidings_cluster_refusing_shards{{{NODE}}}": "5x9"},
        {f"tidings_cluster_refusing_shards{{{NODE}}}": "5 0x9"},
    ),
    "TidingsDiskUnusable": (3, {f"tidings_disk_working{{{NODE}}}": "0x9"}, {f"tidings_disk_working{{{NODE}}}": "1x9"}),
    "TidingsDiskSlow": (
        7,
        {f"tidings_disk_sync_seconds{{{NODE}}}": "0.11x9"},
        {f"tidings_disk_sync_seconds{{{NODE}}}": "0.004x9"},
    ),
    "TidingsBrokerUnreachable": (
        3,
        {f"tidings_unreachable_brokers{{{NODE}}}": "1x9"},
        {f"tidings_unreachable_brokers{{{NODE}}}": "1 0x9"},
    ),
    "TidingsClusterDegraded": (
        25,
        {f"tidings_cluster_healthy{{{NODE}}}": "0 0 0 1 " * 8 + "0"},
        {f"tidings_cluster_healthy{{{NODE}}}": "1x15 0x15"},
    ),
    "TidingsElectionsRepeat": (
        40,
        {f"tidings_shard_elections_total{{{SHARD}}}": "0+1x50"},
        {f"tidings_shard_elections_total{{{SHARD}}}": "0x20 12x30"},
    ),
    "TidingsShardUnderReplicated": (
        20,
        {f"tidings_shard_under_replicated{{{SHARD}}}": "1x30"},
        {f"tidings_shard_under_replicated{{{SHARD}}}": "0x30"},
    ),
    "TidingsShardBusy": (
        20,
        {f"tidings_shard_busy{{{SHARD}}}": "1x30"},
        {f"tidings_shard_busy{{{SHARD}}}": "0x15 1x15"},
    ),
    "TidingsShardDamaged": (
        20,
        {f"tidings_shard_damaged{{{SHARD}}}": "1x30"},
        {f"tidings_shard_damaged{{{SHARD}}}": "0x10 1x20"},
    ),
    "TidingsDiskNotChecked": (
        1,
        {f"tidings_shard_check_age_seconds{{{SHARD}}}": "700000x9"},
        {f"tidings_shard_check_age_seconds{{{SHARD}}}": "90000x9"},
    ),
    "TidingsShardDiverged": (
        1,
        {f"tidings_shard_diverged{{{SHARD}}}": "1x9"},
        {f"tidings_shard_diverged{{{SHARD}}}": "0x9"},
    ),
    "TidingsMessagesGone": (5, {f"tidings_gaps_total{{{NODE}}}": "0+1x9"}, {f"tidings_gaps_total{{{NODE}}}": "7x9"}),
    "TidingsDeliveriesLate": (
        15,
        {
            f'tidings_delivery_latency_seconds_bucket{{{NODE},transport="sse",le="{le}"}}': f"0+{count}x30"
            for le, count in (("0.5", 90), ("1", 100), ("+Inf", 100))
        },
        {
            f'tidings_delivery_latency_seconds_bucket{{{NODE},transport="sse",le="{le}"}}': f"0+{count}x30"
            for le, count in (("0.1", 100), ("0.5", 100), ("+Inf", 100))
        },
    ),
    "TidingsEventLoopBusy": (
        10,
        {f'tidings_event_loop_busy_seconds_total{{{NODE},loop="0"}}': "0+58x20"},
        {f'tidings_event_loop_busy_seconds_total{{{NODE},loop="0"}}': "0+30x20"},
    ),
    "TidingsFewDescriptors": (
        7,
        {f'tidings_connections{{{NODE},transport="sse"}}': "95x9", f"tidings_connections_limit{{{NODE}}}": "100x9"},
        {
            f'tidings_connections{{{NODE},transport="sse"}}': "80x9",
            f"tidings_connections_limit{{{NODE}}}": "100x9",
            f"tidings_open_files{{{NODE}}}": "300x9",
            f"tidings_open_files_limit{{{NODE}}}": "400x9",
        },
    ),
    "TidingsConnectionsRefused": (
        5,
        {f"tidings_connections_refused_total{{{NODE}}}": "0+1x9"},
        {f"tidings_connections_refused_total{{{NODE}}}": "9x9", f"tidings_accept_pauses_total{{{NODE}}}": "9x9"},
    ),
    "TidingsRefusals": (
        20,
        {f'tidings_refusals_total{{{NODE},reason="tls"}}': "0+90x30"},
        {f'tidings_refusals_total{{{NODE},reason="{reason}"}}': "0+45x30" for reason in ("tls", "limit")},
    ),
    "TidingsAccountRefused": (
        5,
        {f'tidings_account_refusals{{{NODE},limit="writes",account="user:eve"}}': "1x9"},
        {f'tidings_account_refusals{{{NODE},limit="writes",account=""}}': "0x9"},
    ),
    "TidingsDiskBehind": (
        5,
        {f"tidings_journal_pending_bytes{{{SHARD}}}": "100000001x9"},
        {f"tidings_journal_pending_bytes{{{SHARD}}}": "1000x9"},
    ),
    "TidingsReadersWait": (
        7,
        {f"tidings_journal_read_wait_seconds{{{SHARD}}}": "2x9"},
        {f"tidings_journal_read_wait_seconds{{{SHARD}}}": "7 7 1x9"},
    ),
    "TidingsSubscribersBehind": (
        15,
        {f"tidings_subscribers_behind{{{NODE}}}": "20x20", f'tidings_connections{{{NODE},transport="sse"}}': "100x20"},
        {f"tidings_subscribers_behind{{{NODE}}}": "20x20", f'tidings_connections{{{NODE},transport="sse"}}': "300x20"},
    ),
    "TidingsConsumerLags": (
        7,
        {f"tidings_consumer_lag_seconds{{{SHARD}}}": "1000x9"},
        {f"tidings_consumer_lag_seconds{{{SHARD}}}": "60x9"},
    ),
    "TidingsGroupLags": (
        7,
        {f"tidings_group_lag_seconds{{{SHARD}}}": "1000x9"},
        {f"tidings_group_lag_seconds{{{SHARD}}}": "60x9"},
    ),
    "TidingsGroupAtLimit": (
        3,
        {'tidings_group_at_limit{job="tidings",group="mail"}': "1x9"},
        {'tidings_group_at_limit{job="tidings",group=""}': "0x9"},
    ),
    "TidingsWebhookFails": (
        7,
        {f"tidings_webhooks_failing{{{SHARD}}}": "1x9"},
        {f"tidings_webhooks_failing{{{SHARD}}}": "1x3 0 1x9"},
    ),
    "TidingsWebhookLags": (
        7,
        {f"tidings_webhook_lag_seconds{{{SHARD}}}": "1000x9"},
        {f"tidings_webhook_lag_seconds{{{SHARD}}}": "60x9"},
    ),
    "TidingsMessagesGivenUp": (
        30,
        {f"tidings_messages_given_up_total{{{NODE}}}": "0 0 1x40"},
        {f"tidings_messages_given_up_total{{{NODE}}}": "7x10 0x30"},
    ),
    "TidingsDatabaseRowsWait": (
        5,
        {f"tidings_postgres_up{{{NODE}}}": "0x9"},
        {f"tidings_postgres_up{{{NODE}}}": "0x9", 'tidings_postgres_up{job="tidings",instance="b"}': "1x9"},
    ),
    "TidingsDatabaseRowsRefused": (
        2,
        {f"tidings_postgres_refused_rows{{{NODE}}}": "3x9"},
        {f"tidings_postgres_refused_rows{{{NODE}}}": "0x9"},
    ),
    "TidingsBackupBehind": (
        8,
        {f'tidings_backup_state{{{NODE},state="behind"}}': "0 1x9"},
        {f'tidings_backup_state{{{NODE},state="behind"}}': "0 1 1 1 0x9"},
    ),
    "TidingsBackupHole": (
        5,
        {f"tidings_backup_last_hole_timestamp_seconds{{{NODE}}}": "0 0 120x9"},
        {f"tidings_backup_last_hole_timestamp_seconds{{{NODE}}}": "0x9"},
    ),
    "TidingsDiskLow": (
        7,
        {f"tidings_disk_free_bytes{{{NODE}}}": "5000000000x9", f"tidings_journal_bytes{{{SHARD}}}": "90000000000x9"},
        {f"tidings_disk_free_bytes{{{NODE}}}": "5000000000x9", f"tidings_journal_bytes{{{SHARD}}}": "9000000000x9"},
    ),
    "TidingsDiskFillsUp": (
        17,
        {f"tidings_disk_full_in_seconds{{{NODE}}}": "7200x20"},
        {f"tidings_disk_full_in_seconds{{{NODE}}}": "7200x5 200000x15"},
    ),
    "TidingsCertificateExpires": (
        1,
        {f'tidings_certificate_expiry_timestamp_seconds{{{NODE},names="a.example"}}': "1000000x9"},
        {f'tidings_certificate_expiry_timestamp_seconds{{{NODE},names="a.example"}}': "2000000x9"},
    ),
    "TidingsPeersRefused": (
        8,
        {f"tidings_link_refusals_total{{{NODE}}}": "0+5x20"},
        {f"tidings_link_refusals_total{{{NODE}}}": "0 1x20"},
    ),
    "TidingsRestarts": (
        20,
        {f"tidings_uptime_seconds{{{NODE}}}": "9 1 9 1 9 1 9x20"},
        {f"tidings_uptime_seconds{{{NODE}}}": "9 1+60x30"},
    ),
    "TidingsNodesDiffer": (
        35,
        {
            f"tidings_cluster_differences{{{NODE}}}": "1x50",
            'tidings_cluster_differences{job="tidings",instance="b"}': "2x50",
        },
        {f"tidings_cluster_differences{{{NODE}}}": "0x15 1x35"},
    ),
    "TidingsVersionsDiffer": (
        70,
        {
            f'tidings_build_info{{{NODE},version="1"}}': "1x90",
            'tidings_build_info{job="tidings",instance="b",version="2"}': "1x90",
        },
        {
            f'tidings_build_info{{{NODE},version="1"}}': "1x90",
            'tidings_build_info{job="tidings",instance="b",version="1"}': "1x90",
        },
    ),
}

# Further cases: all brokers are gone and only an edge, which has no shards, is left; nodes were removed an hour ago.
MORE = [
    (
        "TidingsShardTakesNoPublishes",
        20,
        True,
        {
            f"up{{{NODE}}}": "1x30",
            f"tidings_shard_healthy{{{SHARD}}}": "1x9 stale",
            f"tidings_shard_leads{{{SHARD}}}": "1x9 stale",
        },
    ),
    (
        "TidingsShardTakesNoPublishes",
        20,
        True,
        {f"tidings_shard_healthy{{{SHARD}}}": "1x5 0x4 stale", f"tidings_shard_leads{{{SHARD}}}": "1x5 0x4 stale"},
    ),
    ("TidingsNodesMissing", 40, True, {f"up{{{NODE}}}": "1x50", 'up{job="tidings",instance="b"}': "1x20 0x30"}),
    ("TidingsNodesMissing", 90, False, {f"up{{{NODE}}}": "1x99", 'up{job="tidings",instance="b"}': "1x20 stale"}),
    # The backup has never started; cannot reach its store; is current, but one node has old news; was never set up.
    ("TidingsBackupBehind", 8, True, {f"up{{{BACKUP}}}": "0x9"}),
    ("TidingsBackupBehind", 8, True, {f"tidings_backup_lag_seconds{{{BACKUP}}}": "1+60x9"}),
    (
        "TidingsBackupBehind",
        8,
        False,
        {
            f'tidings_backup_state{{{NODE},state="behind"}}': "1x9",
            'tidings_backup_state{job="tidings",instance="b",state="current"}': "1x9",
        },
    ),
    ("TidingsBackupBehind", 8, False, {f"up{{{NODE}}}": "1x9"}),
    ("TidingsBackupHole", 70, False, {f"tidings_backup_last_hole_timestamp_seconds{{{NODE}}}": "0 0 120x80"}),
]


def promtool(*arguments, standard_input=None):
    done = subprocess.run(
        ["/usr/bin/promtool", *map(str, arguments)], input=standard_input, capture_output=True, text=True, timeout=30
    )
    return done.returncode, done.stdout + done.stderr


class Files(unittest.TestCase):
    def test_check(self):
        """promtool finds no error in the rules and the configuration"""
        for arguments in (("check", "rules", RULES), ("check", "config", OBSERVABILITY / "prometheus.yaml")):
            code, output = promtool(*arguments)
            self.assertEqual(code, 0, output)
            self.assertIn("SUCCESS", output)

    def test_remedies(self):
        """Every alert names a heading of the documentation"""
        for rule in yaml.safe_load(RULES.read_text())["groups"][0]["rules"]:
            page, heading = rule["annotations"]["runbook_url"].split(" }}/")[1].split("#")
            self.assertIn(heading, anchors(ROOT / "docs" / page), rule["alert"])

    def test_links(self):
        """With the address of the documentation as an external label, every alert has a link"""
        rules = yaml.safe_load(RULES.read_text())["groups"][0]["rules"]
        links = {rule["alert"]: rule["annotations"]["runbook_url"] for rule in rules}
        firing = [{"alert": name, "expr": "vector(1)", "annotations": {"url": link}} for name, link in links.items()]
        address = "https://git.example.com/docs"
        expected = [
            {"alertname": name, "exp_alerts": [{"exp_annotations": {"url": address + link.split(" }}")[1]}}]}
            for name, link in links.items()
        ]
        test = {"interval": "1m", "external_labels": {"tidings_docs": address}, "alert_rule_test": expected}
        with tempfile.TemporaryDirectory() as name:
            folder = pathlib.Path(name)
            (folder / "rules.yaml").write_text(json.dumps({"groups": [{"name": "links", "rules": firing}]}))
            (folder / "tests.yaml").write_text(json.dumps({"rule_files": ["rules.yaml"], "tests": [test]}))
            code, output = promtool("test", "rules", folder / "tests.yaml")
        self.assertEqual(code, 0, output)

    def test_dashboard(self):
        """The dashboard shows every metric of the nodes on which an alert fires"""
        rules = yaml.safe_load(RULES.read_text())["groups"][0]["rules"]
        alerted = {name for rule in rules for name in re.findall(r"tidings_\w+", rule["expr"])}
        shown = set(re.findall(r"tidings_\w+", DASHBOARD.read_text()))
        # The backup command has this metric, in a job of its own.
        self.assertEqual(alerted - shown, {"tidings_backup_lag_seconds"})

    def test_alerts(self):
        """Every alert fires when it should, and not otherwise"""
        names = re.findall(r"- alert: (\w+)", RULES.read_text())
        self.assertEqual(set(names), set(ALERTS))
        (group,) = yaml.safe_load(RULES.read_text())["groups"]
        with tempfile.TemporaryDirectory() as folder:
            cases = [
                (name, minutes, fires, series)
                for name, (minutes, *both) in ALERTS.items()
                for series, fires in zip(both, (True, False))
            ]
            for name, minutes, fires, series in cases + MORE:
                with self.subTest(name, minutes=minutes, fires=fires):
                    # promtool would evaluate all other alerts too.
                    own = [rule for rule in group["rules"] if rule["alert"] == name]
                    rules = pathlib.Path(folder) / "rules.yaml"
                    rules.write_text(json.dumps({"groups": [group | {"rules": own}]}))
                    # Only compare which alert fires, not its labels and text.
                    count = f'count(ALERTS{{alertname="{name}",alertstate="firing"}})'
                    tests = {
                        "rule_files": [str(rules)],
                        "evaluation_interval": "30s",
                        "tests": [
                            {
                                "interval": "1m",
                                "input_series": [{"series": each, "values": values} for each, values in series.items()],
                                "promql_expr_test": [
                                    {
                                        "expr": count,
                                        "eval_time": f"{minutes}m",
                                        "exp_samples": [{"labels": "{}", "value": 1}] if fires else [],
                                    }
                                ],
                            }
                        ],
                    }
                    path = pathlib.Path(folder) / "tests.yaml"
                    path.write_text(json.dumps(tests))
                    code, output = promtool("test", "rules", path)
                    self.assertEqual(code, 0, output)


class Prometheus:
    """A Prometheus with its own port and directory."""

    def __init__(self, targets):
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="tidings-prometheus-"))
        self.port = free_port()
        shutil.copy(RULES, self.folder)
        (self.folder / "prometheus.yaml").write_text(
            json.dumps(
                {
                    "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
                    "rule_files": ["alerts.yaml"],
                    "scrape_configs": [{"job_name": "tidings", "static_configs": [{"targets": targets}]}],
                }
            )
        )
        self.log = open(self.folder / "log", "wb")
        self.process = subprocess.Popen(
            [
                "/usr/bin/prometheus",
                f"--config.file={self.folder}/prometheus.yaml",
                f"--storage.tsdb.path={self.folder}/data",
                f"--web.listen-address=127.0.0.1:{self.port}",
            ],
            stdout=self.log,
            stderr=self.log,
        )

    def stop(self):
        self.process.kill()
        self.process.wait()
        self.log.close()
        shutil.rmtree(self.folder, ignore_errors=True)

    def fetch(self, path, **parameters):
        try:
            with urllib.request.urlopen(
                f"http://127.0.0.1:{self.port}{path}?{urllib.parse.urlencode(parameters)}", timeout=ANSWER_WITHIN
            ) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            # While it starts, Prometheus returns 503 with plain text. Errors of queries are JSON.
            if error.code == 503 and "json" not in error.headers.get("Content-Type", ""):
                return {"status": "not started"}
            return json.load(error)
        except OSError:
            assert self.process.poll() is None, (self.folder / "log").read_text()[-2000:]
            return {"status": "not started"}

    def query(self, expression):
        response = self.fetch("/api/v1/query", query=expression)
        assert response["status"] == "success", f"{expression}: {response}"
        return response["data"]["result"]


class Scraping(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        # With several shards, every broker leads some and follows others.
        cls.cluster = Cluster(brokers=3, edges=1, shards=4)
        cls.addClassCleanup(cls.cluster.stop)
        cls.cluster.start()
        cls.edge = cls.cluster.edges[0]
        cls.prometheus = Prometheus([node.address for node in cls.cluster.nodes])
        cls.addClassCleanup(cls.prometheus.stop)
        cls.subscribers = [
            kind(cls.edge, "watched/#") for kind in (SSESubscriber, WebSocketSubscriber, LongPollSubscriber)
        ]
        for subscriber in cls.subscribers:
            cls.addClassCleanup(subscriber.stop)
            subscriber.start()
        cls.lines = Wire(cls.edge.port)
        cls.addClassCleanup(cls.lines.close)
        cls.lines.send(request("GET", "/v1/events?topic=watched/%23", {"Accept": "application/x-ndjson"}))
        cls.lines.head()
        cls.stopped = threading.Event()
        cls.traffic = threading.Thread(target=cls.publish, daemon=True)
        cls.traffic.start()
        cls.addClassCleanup(cls.traffic.join)
        cls.addClassCleanup(cls.stopped.set)

    @classmethod
    def publish(cls):
        number = 0
        while not cls.stopped.wait(0.05):
            cls.edge.publish(f"watched/{number % 20}", str(number))
            number += 1

    def expressions(self):
        for panel in json.loads(DASHBOARD.read_text())["panels"]:
            for target in panel.get("targets", []):
                yield panel["title"], target["expr"].replace("$__rate_interval", WINDOW).replace("$job", "tidings")

    def test_metrics(self):
        """promtool finds no error in the metrics of a broker and an edge"""
        for node in (self.cluster.brokers[0], self.edge):
            code, output = promtool("check", "metrics", standard_input=node.get("/metrics")[2].decode())
            self.assertEqual((code, output), (0, ""), node.name)

    def test_queries(self):
        """Every query and rule is valid, and every panel of the dashboard shows data for a working cluster"""
        total = len(self.cluster.nodes)
        until(
            lambda: (
                self.prometheus.fetch("/api/v1/query", query=f"count(up == 1) == {total}").get("data", {}).get("result")
            ),
            20,
            "Prometheus to scrape all nodes",
        )
        expressions = list(self.expressions())
        self.assertGreater(len(expressions), 40)
        # This cluster has neither TLS nor a database.
        left = {each: None for each in expressions if each[0] not in ("Certificate expires in", "PostgreSQL")}
        for _, expression in expressions:
            self.prometheus.query(expression)

        def shown():
            for each in list(left):
                found = self.prometheus.query(each[1])
                if found and not all(sample["value"][1] == "NaN" for sample in found):
                    del left[each]
            return not left

        try:
            until(shown, 15, "data for every query")
        except AssertionError:
            self.fail(f"queries without data: {list(left)}")
        rules = self.prometheus.fetch("/api/v1/rules")["data"]["groups"][0]["rules"]
        self.assertEqual({rule["name"] for rule in rules}, set(ALERTS))
        for rule in rules:
            self.assertEqual(rule.get("lastError", ""), "", rule["name"])
            self.prometheus.query(rule["query"])

        def active():
            return [
                rule["name"]
                for rule in self.prometheus.fetch("/api/v1/rules")["data"]["groups"][0]["rules"]
                if rule["alerts"]
            ]

        # A shard whose leader has just changed may have no leader in one scrape. The alert is then pending, but does not fire.
        try:
            until(lambda: not active(), 15, "all alerts to end")
        except AssertionError:
            self.assertEqual(active(), [], "alerts for a healthy cluster")
        for panel, expression in expressions:
            if panel == "Nodes up":
                self.assertEqual(self.prometheus.query(expression)[0]["value"][1], str(total))
            elif panel in (
                "Nodes down",
                "Shards that refuse publishes",
                "Shards without a leader",
                "Shards missing a replica",
            ):
                self.assertEqual(self.prometheus.query(expression)[0]["value"][1], "0", panel)

    def test_z_loss(self):
        """When a broker dies, the dashboard shows a node that is down, missing replicas, and new leaders"""
        self.cluster.brokers[0].kill()
        panels = dict(self.expressions())

        def number(panel):
            found = self.prometheus.query(panels[panel])
            return float(found[0]["value"][1]) if found else None

        until(lambda: number("Nodes down") == 1, 10, "the dead node")
        until(lambda: (number("Shards missing a replica") or 0) > 0, 15, "missing replicas")
        until(
            lambda: number("Shards without a leader") == 0 and number("Shards that refuse publishes") == 0,
            15,
            "new leaders for all shards",
        )
