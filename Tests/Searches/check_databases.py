#!/usr/bin/python3 -B
"""Runs the recipes of docs/guides/webhooks.md with Debian's influxdb and clickhouse-server: Tests/Searches/check_databases.py

200 devices report, and one reading is garbage. All others must arrive once, and the bad one after its repair.
"""

import contextlib
import json
import pathlib
import subprocess
import sys
import urllib.parse
import urllib.request

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))
from harness.documents import Document, blocks
from harness.node import ROOT, free_port, until

GUIDE = ROOT / "docs" / "guides" / "webhooks.md"
DEVICES, BAD, START = 200, 7, 1_790_000_000


def get(port, path, **parameters):
    query = f"?{urllib.parse.urlencode(parameters)}" if parameters else ""
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}{query}", timeout=30) as response:
        return response.read()


class InfluxDB:
    webhook, written_port, prefix = "influx", "8086", "lines"

    def command(self, folder, port):
        (folder / "influx.conf").write_text(f"""
            reporting-enabled = false
            bind-address = "127.0.0.1:{free_port()}"
            [meta]
            dir = "{folder}/meta"
            [data]
            dir = "{folder}/data"
            wal-dir = "{folder}/wal"
            [http]
            bind-address = "127.0.0.1:{port}"
            """)
        return ["/usr/bin/influxd", "-config", folder / "influx.conf"]

    def reading(self, device, time, celsius):
        return f"readings,device=d{device} celsius={celsius} {time}"

    def count(self, port):
        [result] = json.loads(get(port, "/query", db="fleet", q="SELECT count(celsius) FROM readings"))["results"]
        return result["series"][0]["values"][0][1] if "series" in result else 0


class ClickHouse:
    webhook, written_port, prefix = "clickhouse", "8123", "rows"

    def command(self, folder, port):
        (folder / "clickhouse.xml").write_text(f"""<yandex>
            <logger><level>warning</level><console>1</console></logger>
            <listen_host>127.0.0.1</listen_host><http_port>{port}</http_port>
            <path>{folder}/clickhouse/</path><mark_cache_size>5368709120</mark_cache_size>
            <profiles><default/></profiles><quotas><default/></quotas>
            <users><default><password/><networks><ip>127.0.0.1</ip></networks><profile>default</profile><quota>default</quota></default></users>
            </yandex>""")
        return ["/usr/sbin/clickhouse-server", f"--config-file={folder}/clickhouse.xml"]

    def reading(self, device, time, celsius):
        return f'{{"device": "d{device}", "time": {time}, "celsius": {celsius}}}'

    def count(self, port):
        """Without FINAL, so that a row which has arrived twice is noticed."""
        return int(get(port, "/", query="SELECT count() FROM readings"))


@contextlib.contextmanager
def running(database, folder, port):
    def is_ready():
        assert process.poll() is None, (folder / "log").read_text()[-2000:]
        with contextlib.suppress(OSError):
            return get(port, "/ping") is not None

    with (
        open(folder / "log", "wb") as log,
        subprocess.Popen(database.command(folder, port), cwd=folder, stdout=log, stderr=log) as process,
    ):
        try:
            until(is_ready, 60, "the database")
            yield
        finally:
            process.kill()


def check(database):
    port = free_port()
    [recipe] = [block for block in blocks(GUIDE) if "long" in block.words and database.written_port in block.lines[0]]
    with Document(GUIDE) as guide, running(database, guide.directory, port):
        node = guide.node
        guide.ports[database.written_port] = str(port)
        guide.run_console(recipe)
        until(
            lambda: node.json(f"/v1/webhooks/{database.webhook}")["delivered"] == database.count(port) == 1,
            30,
            "the reading of the guide",
        )
        assert node.request("PUT", f"/v1/webhooks/{database.webhook}", json.dumps({"attempts": 3}))[0] == 200

        # The devices go on reporting. This ClickHouse answers 500 to a bad row, so only their readings show that it is up.
        rounds = 0
        while not (failures := node.json("/v1/history?topic=$tidings/failures")["events"]):
            assert rounds < 300, "the bad reading was not given up"
            readings = [
                {
                    "topic": f"{database.prefix}/d{device}",
                    "datacontenttype": "text/plain",
                    "data": database.reading(device, START + rounds, "warm" if (rounds, device) == (0, BAD) else 20),
                }
                for device in range(DEVICES)
            ]
            assert node.request("POST", "/v1/publish", json.dumps(readings))[0] == 200
            rounds += 1
            until(lambda: database.count(port) > rounds * (DEVICES - 1), 30, "the readings of the other devices")
        until(lambda: database.count(port) == rounds * DEVICES, 30, "the later readings of the bad device")

        [failure] = failures
        assert failure["data"] == database.reading(BAD, START, "warm"), failure
        status, _, body = node.request(
            "POST", f"/v1/dead-letters/{failure['position']}", database.reading(BAD, START, 30)
        )
        assert status == 204 and database.count(port) == 1 + rounds * DEVICES, body
        requests = node.metric('tidings_webhook_attempts_total{result="accepted"}')
        print(
            f"{database.webhook}: {rounds * DEVICES} readings in {requests:.0f} requests. {failure['properties']['failed-reason']}"
        )


if __name__ == "__main__":
    check(InfluxDB())
    check(ClickHouse())
