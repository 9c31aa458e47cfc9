"""The node's web page: the status of the cluster."""

import json
import time
from datetime import UTC, datetime

import pytest

from harness.browser import BrowserTestCase
from harness.cluster import Cluster
from harness.dashboard import CONTRAST, Dashboard
from harness.node import Node, until

# The values on the page, for comparisons.
STATES = "Object.fromEntries([...document.querySelectorAll('#nodes tr')].map((row) => [row.dataset.name, row.dataset.state]))"
LEADERS = "[...document.querySelectorAll('#shards li')].map((cell) => cell.dataset.leader)"
FIGURES = (
    "Object.fromEntries([...document.querySelectorAll('.tiles dd[id]')].map((each) => [each.id, each.textContent]))"
)


def state_of(node):
    return f"({STATES})['{node.name}']"


class DashboardTests(BrowserTestCase):
    def open(self, node, **options):
        page = self.browser.open(node.url + "/", **options)
        page.until('document.body.dataset.link === "live"')
        page.evaluate("window.isSamePage = true")
        return page

    def test_broker_dies(self):
        """When a broker dies and returns, an open page shows it as dead, shows the new leaders, and then shows it as alive again"""
        with Cluster(shards=16, brokers=3, edges=1) as cluster:
            page = self.open(cluster.edges[0])
            names = {node.name for node in cluster.nodes}
            page.until(f"Object.values({STATES}).filter((state) => state === 'alive').length === {len(names)}")
            page.until("document.querySelector('#verdict').dataset.state === 'healthy'")
            self.assertEqual(set(page.evaluate(STATES)), names)
            self.assertEqual(len(page.evaluate(LEADERS)), 16)

            killed = cluster.leader_of(3)
            self.assertIn(killed.name, page.evaluate(LEADERS))
            killed.kill()
            page.until(f"({LEADERS}).every((leader) => leader && leader !== '{killed.name}')", 20)
            page.until(f"{state_of(killed)} === 'dead'", 30)
            page.until("document.querySelector('#verdict').dataset.state === 'degraded'")
            page.until(f"document.querySelector('#why').textContent.includes('{killed.name} is dead')")
            page.until("document.querySelector('#publishing').textContent === 'Publishing works.'")
            page.until(
                "[...document.querySelectorAll('#shards li')].every((cell) => cell.dataset.state === 'under-replicated')",
                20,
            )
            self.assertNotIn(killed.name, page.evaluate(LEADERS))
            cluster.edges[0].publish("while/dead", "x")

            killed.start(wait=False)
            page.until(f"{state_of(killed)} === 'alive'", 30)
            page.until("document.querySelector('#verdict').dataset.state === 'healthy'", 30)
            page.until("[...document.querySelectorAll('#shards li')].every((cell) => cell.dataset.state === 'ok')", 20)
            self.assertTrue(page.evaluate("document.querySelector('#why').hidden"))
            self.assertTrue(page.evaluate("window.isSamePage"), "the page was reloaded")
            self.assertEqual(page.console, [])

    def test_dead_leader(self):
        """A dead leader does not seem to lack the whole log and brings up no empty lists, and no leader looks idle"""
        with Cluster(edges=1) as cluster:
            cluster.edges[0].publish("orders/1", "x")
            killed = cluster.leader_of(0)
            killed.kill()
            page = self.open(cluster.edges[0])
            page.until(f"{state_of(killed)} === 'dead'", 30)
            page.until(f"({LEADERS})[0] && ({LEADERS})[0] !== '{killed.name}'", 20)
            dashboard = Dashboard(self.open(cluster.edges[0]))
            dashboard.wait_for("orders/1", "#highlights")
            dashboard.page.until("!document.querySelector('#highlights [aria-busy=true]')")
            self.assertEqual(dashboard.texts("#highlights h2"), ["Busiest topics"])
            self.assertEqual(dashboard.texts("#summary-shards"), ["1 shard with 3 replicas · 1 topic"])
            self.assertNotIn(f"{killed.name}, lag", page.evaluate("document.querySelector('#shards li').title"))
            self.assertEqual(dashboard.texts("#nodes [data-name^=broker] [data-label^=From]"), ["–"] * 3)

    def test_lost_node(self):
        """When its node dies or hangs, the page says so and shows the time of the last update. It reconnects automatically"""
        with Cluster(shards=16, brokers=1, edges=1, options=("--replicas", "1")) as cluster:
            edge = cluster.edges[0]
            page = self.open(edge)
            edge.kill()
            page.until('document.body.dataset.link === "lost"')
            self.assertRegex(
                page.evaluate('document.querySelector("#link").textContent'),
                r"^edge-1 does not respond\. Last update: \d\d:\d\d:\d\d$",
            )
            edge.start(wait=False)
            page.until('document.body.dataset.link === "live"', 30)
            edge.pause()
            page.until('document.body.dataset.link === "lost"', 20)
            edge.resume()
            page.until('document.body.dataset.link === "live"', 30)
            self.assertTrue(page.evaluate("window.isSamePage"))

    def test_one_node(self):
        """For a standalone node, the page shows one healthy node and the current rates of published and delivered messages"""
        with Node("--node", "<b>solo</b>", shards=16) as node:
            page = self.open(node)
            page.until("document.querySelector('#verdict').dataset.state === 'healthy'")
            self.assertEqual(page.evaluate(STATES), {"<b>solo</b>": "alive"})
            self.assertEqual(
                page.evaluate("document.querySelectorAll('main b').length"),
                0,
                "a node's name was interpreted as markup",
            )
            self.assertEqual(set(page.evaluate(LEADERS)), {"<b>solo</b>"})
            page.run('document.querySelector("#follow button").click()')
            page.until('document.querySelector("#state").dataset.state === "live"')
            self.assertTrue(page.evaluate(FIGURES)["publish-rate"].startswith("0"))
            for number in range(40):
                node.publish("orders/1", str(number))
            page.until("Number(document.querySelector('#publish-rate').textContent) > 0")
            page.until("Number(document.querySelector('#deliver-rate').textContent) > 0")
            page.until("document.querySelector('#latency').textContent.startsWith('≤')")
            page.until(
                "[...document.querySelectorAll('#transports tr')].some((row) => row.textContent.startsWith('WebSocket1≤'))"
            )
            page.until("document.querySelector('#publish-chart .line').getAttribute('d').includes('L')")
            page.run("document.querySelector('#shard-details').open = true")
            page.until("document.querySelectorAll('#shard-rows tr').length === 16")
            self.assertEqual(page.console, [])

    def test_what_comes_first(self):
        """The overview has the nodes above its lists, no empty list, and a scale on each chart"""
        with Node() as node:
            node.publish("orders/1", "x")
            page = self.open(node, size=(1280, 800))
            dashboard = Dashboard(page)
            dashboard.wait_for("orders/1", "#highlights")
            self.assertEqual(dashboard.texts("#home h2"), ["Nodes", "Busiest topics", "Shards", "Transports"])
            self.assertRegex(" ".join(dashboard.texts(".levels :first-child")), r"^([1246]0* ){3}[1246]0*m?s$")

    def test_charts(self):
        """The charts have a time axis, and the pointer shows the values of one moment in all of them"""
        with Node() as node:
            start = (time.time() // 600 - 4) * 600
            items = [
                {
                    "time": datetime.fromtimestamp(start + 10 * step, UTC).isoformat(),
                    "totals": {"publishRate": 700 if step < 120 else 30, "deliverRate": 1400, "connections": 12},
                }
                for step in range(240)
            ]
            page = self.open(
                node,
                size=(1280, 800),
                before=f"""
                  const plain = fetch;
                  fetch = async (url, init) => url.endsWith("/v1/cluster/history") ? Response.json({json.dumps({"items": items})}) : plain(url, init);
                """,
            )
            dashboard = Dashboard(page)
            ticks = dashboard.texts("#publish-chart .ticks span")
            self.assertRegex(" ".join(ticks), r"^\d\d:\d[05]( \d\d:\d[05])+$")

            def point_at(share):
                box = page.evaluate("document.querySelector('#publish-chart .plot').getBoundingClientRect().toJSON()")
                page.call(
                    "Input.dispatchMouseEvent", type="mouseMoved", x=box["x"] + share * box["width"], y=box["y"] + 9
                )

            point_at(0)
            dashboard.wait_for(time.strftime("%H:%M:", time.localtime(start)), ".tip")
            self.assertEqual(dashboard.texts(".tip strong"), ["700 /s", "1,400 /s", "12", "no data"])
            point_at(0.55)
            dashboard.wait_for("30 /s", "#publish-chart .tip")
            point_at(-1)
            until(lambda: dashboard.texts(".tip") == [], what="the values to disappear")

    def test_one_broker(self):
        """A single node has no words about leaders, followers and terms"""
        with Node() as node:
            dashboard = Dashboard(self.open(node))
            dashboard.page.run("document.querySelector('#shard-details').open = true")
            dashboard.wait_for("ok", "#shard-rows")
            self.assertNotRegex(dashboard.texts("#home")[0], r"(?i)lead|follow|term|replica")

    def test_backup(self):
        """A backup that is behind replaces the green headline, and no note is cut off"""
        with Node() as node:
            status = node.json("/v1/cluster")
            status["cluster"]["backup"] = {"state": "current", "place": "s3://backups/production"}
            dashboard = Dashboard(self.open_with_status(node, status))
            dashboard.wait_for("Backup: current, in s3://backups/production", "#backup")
            self.assertEqual(dashboard.page.evaluate("health.textContent"), "healthy")

            status["cluster"]["backup"] |= {"state": "behind", "behindSince": "2026-01-31T12:00:00Z", "reaches": None}
            status["cluster"]["notices"] = [f"Limit {number} was reached. " * 10 for number in range(10)]
            dashboard = Dashboard(self.open_with_status(node, status))
            dashboard.wait_for("s3://backups/production has been behind since 2026-0", "#why li")
            self.assertEqual(dashboard.page.evaluate("health.textContent"), "the backup is behind")
            self.assertEqual(dashboard.texts("#alert"), ["backup behind"])
            self.assertTrue(dashboard.page.evaluate("why.scrollHeight <= why.clientHeight"))

    def test_busiest_loop(self):
        """Each node shows how busy its busiest event loop is, and its largest work, unless it is idle"""
        with Node() as node:
            status = node.json("/v1/cluster")
            status["nodes"][0]["busiestLoop"] = {"index": 1, "percent": 83, "work": "the links to other nodes"}
            page = self.open_with_status(node, status)
            Dashboard(page).wait_for("%, mostly for the links to other nodes", "#nodes .load")
            self.assertRegex(Dashboard(page).texts("#nodes .load")[0], r"^Busiest loop: 83\s%")

            status["nodes"][0]["busiestLoop"]["percent"] = 1
            idle = Dashboard(self.open_with_status(node, status))
            idle.wait_for("alive", "#nodes")
            self.assertNotIn("Busiest loop", idle.texts("#nodes")[0])

    def open_with_status(self, node, status):
        event = json.dumps(f"data: {json.dumps(status)}\n\n")
        return self.browser.open(
            node.url + "/",
            before=f"""
              const plain = fetch;
              fetch = async (url, init) => (url.endsWith("/v1/cluster/events") ? new Response({event}) : plain(url, init));
            """,
        )

    def test_any_state(self):
        """The page shows a node's state even if it does not know the word, and counts the node's replicas as down"""
        with Node() as node:
            status = node.json("/v1/cluster")
            status["nodes"][0]["state"] = "hibernating"
            page = self.open_with_status(node, status)
            Dashboard(page).wait_for("hibernating", "#nodes .state")
            self.assertEqual(
                set(page.evaluate("[...document.querySelectorAll('#shards .pip')].map((pip) => pip.dataset.is)")),
                {"dead"},
            )

    def test_narrow(self):
        """On a phone, the page fits the screen, in light and dark mode, and with long node names"""
        with (
            Cluster(shards=16, brokers=3, edges=1) as cluster,
            Node("--node", "a-rather-long-name-of-a-node-" + "x" * 60, shards=16) as node,
        ):
            for shown in (cluster.edges[0], node):
                for scheme in ("light", "dark"):
                    with self.subTest(node=shown.url, scheme=scheme):
                        page = self.open(shown, size=(390, 844))
                        page.call(
                            "Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}]
                        )
                        page.until("document.querySelectorAll('#shards li').length === 16")
                        page.run("document.querySelector('#shard-details').open = true")
                        page.until("document.querySelectorAll('#shard-rows tr').length === 16")
                        widest = "Math.max(document.documentElement.scrollWidth - document.documentElement.clientWidth, document.body.scrollWidth - document.body.clientWidth)"
                        self.assertLessEqual(page.evaluate(widest), 0)
                        self.assertEqual(
                            page.evaluate("matchMedia('(prefers-color-scheme: dark)').matches"), scheme == "dark"
                        )

    def test_contrast(self):
        """All text has a contrast of at least 4.5 to 1, in light and dark mode"""
        with Node() as node:
            for scheme in ("light", "dark"):
                page = self.open(node)
                page.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
                for verdict in ("healthy", "degraded", "unavailable"):
                    with self.subTest(scheme=scheme, verdict=verdict):
                        self.assertEqual(page.run(CONTRAST % verdict), [])

    def test_policy(self):
        """The page can only load scripts and data from its own node, and cannot be embedded in other pages"""
        with Node() as node:
            status, headers, _ = node.get("/")
            policy = {rule.split()[0]: rule.split()[1:] for rule in headers["Content-Security-Policy"].split(";")}
            self.assertEqual(status, 200)
            self.assertEqual(policy["default-src"], ["'none'"])
            self.assertEqual((policy["script-src"], policy["style-src"], policy["connect-src"]), (["'self'"],) * 3)
            self.assertEqual(policy["frame-ancestors"], ["'none'"])
            page = self.open(node)
            page.run("""
              window.refused = [];
              addEventListener("securitypolicyviolation", (event) => refused.push(event.effectiveDirective));
              const script = document.createElement("script");
              script.textContent = "window.ran = true";
              document.body.append(script);
              document.body.insertAdjacentHTML("beforeend", "<img src='http://127.0.0.1:1/x'><p style='color: red'>");
            """)
            page.until("refused.length >= 3")
            self.assertEqual(set(page.evaluate("refused")), {"script-src-elem", "img-src", "style-src-attr"})
            self.assertFalse(page.evaluate("'ran' in window"))

    @pytest.mark.alone
    def test_status_events(self):
        """The page receives new leaders and dead nodes about one second after the node detects them"""
        with Cluster(shards=16, brokers=3, edges=1) as cluster:
            page = self.browser.open(cluster.edges[0].url + "/healthz")
            page.run("""
              window.told = [];
              const source = new EventSource("/v1/cluster/events");
              source.onmessage = (event) => told.push([performance.now(), JSON.parse(event.data)]);
            """)
            page.until("told.length >= 4")
            gaps = page.evaluate("told.slice(1).map(([at], index) => at - told[index][0])")
            self.assertLess(max(gaps), 2500)
            status = page.evaluate("told.at(-1)[1]")
            for node in status["nodes"]:
                self.assertLessEqual(
                    {"behind", "latency", "rates", "connections", "uptime", "incarnation", "version"}, node.keys()
                )
            self.assertLessEqual({"behind", "latency", "publishRate", "deliverRate"}, status["totals"].keys())
            killed = cluster.brokers[0]
            other = cluster.brokers[1]
            killed.kill()

            def shows_new_leaders(status):
                names = {node["id"]: node["name"] for node in status["nodes"]}
                gone = all(node["state"] != "alive" for node in status["nodes"] if node["name"] == killed.name)
                return gone and all(
                    shard["leader"] and names[shard["leader"]] != killed.name for shard in status["shards"]
                )

            until(lambda: shows_new_leaders(other.status()), 20, "new leaders for all shards")
            known = page.evaluate("performance.now()")
            until(lambda: shows_new_leaders(page.evaluate("told.at(-1)[1]")), 20, "the page to receive the new leaders")
            self.assertLess(page.evaluate("performance.now()") - known, 2500)
