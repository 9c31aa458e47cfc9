"""The `tidings` command: help, errors, starting a node, and the client commands."""

import json
import os
import pathlib
import re
import resource
import signal
import socket
import subprocess
import tempfile
import time
import unittest
import unittest.mock

from harness.node import BINARY, Node, free_port, until
from harness.terminal import VARIABLES, on_terminal


def run(*arguments, input=None, timeout=30, environment=None):
    done = subprocess.run(
        [str(BINARY), *arguments],
        input=input,
        capture_output=True,
        text=True,
        timeout=timeout,
        env={**VARIABLES, **(environment or {})},
    )
    return done.returncode, done.stdout, done.stderr


def test_a_token_is_refused_if_the_user_name_widens_a_filter(tmp_path):
    (tmp_path / "secret").write_text("s" * 32)
    command = ("token", "--secret-file", tmp_path / "secret", "--user")
    for user, option in (("+", "--subscribe"), ("#", "--publish"), ("ann/inbox", "--manage")):
        code, out, err = run(*command, user, option, "lobby", option, f"users/{user}")
        assert (code, out) == (2, "") and "other users" in err
    assert run(*command, "ann+shop@example.com", "--subscribe", "users/7/+")[0] == 0


class UsageTests(unittest.TestCase):
    def test_help(self):
        """Every command has --help, and --version prints the version"""
        for arguments in [
            ["--help"],
            ["serve", "--help"],
            ["pub", "--help"],
            ["sub", "--help"],
            ["consumers", "--help"],
            ["status", "--help"],
        ]:
            code, out, err = run(*arguments)
            self.assertEqual((code, err), (0, ""), arguments)
            self.assertIn("Usage: tidings", out)
        code, out, _ = run("--version")
        self.assertEqual(code, 0)
        self.assertRegex(out, r"\d+\.\d+")

    def test_help_is_grouped(self):
        """The help lists commands and the options of `tidings serve` under headings"""
        for arguments, heading, entry in [
            (["--help"], "Publish and subscribe", "tidings sub "),
            (["--help"], "Operate a cluster", "tidings drain "),
            (["serve", "--help"], "Options", "--help "),
            (["serve", "--help"], "Storage", "--data "),
            (["serve", "--help"], "Cluster", "--join "),
        ]:
            groups = [
                group
                for group in run(*arguments)[1].split("\n\n")
                if re.search(f"^ +(-h, )?{entry}", group, re.MULTILINE)
            ]
            self.assertEqual([group.splitlines()[0] for group in groups], [f"{heading}:"])

    def test_common_options(self):
        """`tidings serve --help` shows the common options, and says how to see the others"""
        common, every = (
            set(re.findall(r"^ +(?:-h, )?(--[a-z-]+)", run("serve", flag)[1], re.MULTILINE))
            for flag in ("--help", "--help-all")
        )
        self.assertTrue({"--data", "--http", "--join", "--access", "--help-all"} < common < every, common)
        self.assertLess(len(common), len(every) / 2)

    def test_usage_errors(self):
        """Invalid arguments are named, and the exit code is 2"""
        for arguments, expected in [
            (["fly"], "fly"),
            (["serve", "--prot", "1"], "--prot"),
            (["serve", "--http"], "--http"),
            (["serve", "--http", "nonsense"], "--http"),
            (["serve", "--http", "127.0.0.1:99999"], "--http"),
            (["serve", "--shards", "0"], "--shards"),
            (["serve", "--shards", "many"], "--shards"),
            (["serve", "--retention", "soon"], "--retention"),
            (["serve", "--durability", "maybe"], "--durability"),
            (["serve", "--auth", "jwt"], "--auth"),
            (["serve", "--https", "127.0.0.1:1"], "--https"),
            (["serve", "--role", "edge"], "--join"),
            (["serve", "extra"], "extra"),
            (["sub"], "FILTER"),
            (["sub", "a/#/b"], "last level"),
            (["pub"], "TOPIC"),
            (["pub", "a/+", "x"], "wildcards"),
            (["sub", "a", "--since", "yesterday"], "--since"),
            (["sub", "a", "--cursor", "x"], "cursor"),
            (["status", "--url", "ftp://a"], "ftp"),
            (["status", "--ready", "--watch"], "--watch"),
            (["pub", "a"], "empty"),
            (["sub", "a", "--consumer", "c", "--last", "2"], "--consumer"),
            (["sub", "a", "--consumer", "c", "--since", "yesterday"], "--since"),
            (["consumers", "rest", "c"], "'reset'?"),
            (["consumers", "show"], "NAME"),
            (["consumers", "delete", "c", "--since", "1h"], "--since"),
            (["status", "--context", "none"], "'none'"),
        ]:
            with self.subTest(" ".join(arguments)):
                code, out, err = run(*arguments)
                self.assertEqual((code, out), (2, ""), err)
                self.assertIn(expected, err)

    def test_names_of_certificates(self):
        """A name for a certificate cannot lead out of its folder, replace another file, or smuggle in a second name"""
        folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        clients = ("../ann", "a/../../ann", "a/b", "a,b", "a b", ".ann", "a" * 65, "ca", "node", "ann-key")
        for arguments in [*(("--client", name) for name in clients), ("a.example,DNS:b.example",), ("https://a",)]:
            with self.subTest(" ".join(arguments)):
                code, out, err = run("certificate", "--out", str(folder / "out"), *arguments)
                self.assertEqual((code, out), (2, ""), err)
                self.assertIn(arguments[-1], err)
                self.assertEqual(list(folder.iterdir()), [])
        self.assertEqual(run("certificate", "--out", str(folder), "--client", "ann@example.org")[0], 0)
        self.assertTrue((folder / "ann@example.org-key.pem").exists())

    def test_json_everywhere(self):
        """Every command that prints a result has --json"""
        for command in set(re.findall(r"^  tidings ([a-z-]+)", run("--help")[1], re.MULTILINE)) - {
            "serve",
            "completion",
            "postgres",
        }:
            self.assertIn(" --json ", run(command, "--help")[1], command)

    def test_no_node(self):
        """If no node is running, client commands exit with 1 and say how to start one"""
        url = f"http://127.0.0.1:{free_port()}"
        for arguments in [["status", "--url", url], ["consumers", "--url", url]]:
            code, _, err = run(*arguments)
            self.assertEqual(code, 1, arguments)
            self.assertIn("tidings serve", err)


class StartTests(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory(prefix="tidings-test-")
        self.addCleanup(folder.cleanup)
        self.folder = pathlib.Path(folder.name)

    def assert_refused(self, expected, *arguments, environment=None, code=1):
        exit_code, _, err = run("serve", *arguments, timeout=20, environment=environment)
        self.assertEqual(exit_code, code, err)
        for word in [expected] if isinstance(expected, str) else expected:
            self.assertIn(word, err)

    def options(self, *more):
        return ["--data", str(self.folder / "data"), "--http", f"127.0.0.1:{free_port()}", *more]

    def test_dashboard_address(self):
        """A node prints the address of its dashboard"""
        with Node() as node:
            self.assertIn(f"Its dashboard is at {node.url}/", node.wait_for_event("started"))

    def test_port_in_use(self):
        """A port that is in use is named, with the option that changes it"""
        with socket.create_server(("127.0.0.1", 0)) as taken:
            port = taken.getsockname()[1]
            self.assert_refused(
                [str(port), "--http"], "--data", str(self.folder / "data"), "--http", f"127.0.0.1:{port}"
            )

    def test_any_cluster_port(self):
        """With port 0, a node finds a cluster port that is free for both TCP and UDP"""
        host = "127.3.0.1"
        first, last = map(int, pathlib.Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
        _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
        for _ in range((last - first) // 4):
            self.enterContext(socket.socket(type=socket.SOCK_DGRAM)).bind((host, 0))
        for _ in range(16):
            node = Node("--role", "edge", "--cluster", f"{host}:0", "--join", f"{host}:1")
            self.addCleanup(node.stop)
            node.start(wait=False)
            until(
                lambda: node.process.poll() is not None or node.events("link", naming=f"{host}:1"),
                20,
                "an attempt to join",
            )
            self.assertIsNone(node.process.poll(), node.log())
            node.stop()

    def test_data_directory_held(self):
        """A second node with the same data directory refuses to start and names the process that uses it"""
        with Node() as node:
            self.assert_refused(
                [node.data, str(node.process.pid)], "--data", node.data, "--http", f"127.0.0.1:{free_port()}"
            )
            self.assertEqual(node.get("/readyz")[0], 200)

    def test_foreign_directories(self):
        """A directory with other files, a file, or an impossible path is refused and left unchanged"""
        full = self.folder / "full"
        full.mkdir()
        (full / "thesis.txt").write_text("years of work")
        self.assert_refused(str(full), "--data", str(full), "--http", f"127.0.0.1:{free_port()}")
        self.assertEqual([path.name for path in full.iterdir()], ["thesis.txt"])
        file = self.folder / "file"
        file.write_text("x")
        self.assert_refused(str(file), "--data", str(file), "--http", f"127.0.0.1:{free_port()}")
        self.assert_refused("/proc/nowhere", "--data", "/proc/nowhere", "--http", f"127.0.0.1:{free_port()}")

    def test_beyond_loopback(self):
        """A node that anyone could access refuses to start without --auth none"""
        port = free_port()
        self.assert_refused("--auth none", "--data", str(self.folder / "data"), "--http", f"0.0.0.0:{port}", code=2)
        node = Node("--auth", "none", "--http", f"0.0.0.0:{port}")
        node.port = port
        node.command = lambda: [
            str(BINARY),
            "serve",
            "--data",
            node.data,
            "--http",
            f"0.0.0.0:{port}",
            "--auth",
            "none",
        ]
        with node:
            self.assertEqual(node.get("/readyz")[0], 200)

    def test_shown_address(self):
        """A node that listens on all addresses shows its host name, or the address at which other nodes reach it"""
        cluster = free_port()
        for options, host in (
            ((), os.uname().nodename),
            (("--cluster", f"127.0.0.1:{cluster}", "--advertise", f"127.0.0.7:{cluster}"), "127.0.0.7"),
        ):
            node = Node("--auth", "none", *options)
            node.options += ("--http", f"0.0.0.0:{node.port}")
            with node:
                self.assertEqual(node.json("/v1/cluster")["nodes"][0]["http"], f"{host}:{node.port}")

    def test_configuration(self):
        """Options override environment variables, which override the file. Mistakes in the file are reported with their line"""
        file = self.folder / "tidings.json5"
        file.write_text("{\n  // of the file\n  node: 'from-file',\n  shards: 3,\n}\n")
        node = Node("--config", str(file))
        with node:
            status = node.json("/v1/cluster")
            self.assertEqual((status["nodes"][0]["name"], status["cluster"]["shards"]), ("from-file", 3))
        os.environ["TIDINGS_NODE"] = "from-environment"
        try:
            with Node("--config", str(file)) as node:
                self.assertEqual(node.json("/v1/cluster")["nodes"][0]["name"], "from-environment")
            with Node("--config", str(file), "--node", "from-flag") as node:
                self.assertEqual(node.json("/v1/cluster")["nodes"][0]["name"], "from-flag")
        finally:
            del os.environ["TIDINGS_NODE"]
        for text, expected in [
            ("{\n  shrads: 3,\n}", ["shrads", "2"]),
            ("{\n\n  shards: 'many',\n}", ["shards", "3"]),
            ("{\n  shards: ,\n}", ["2"]),
            ("[]", ["tidings.json5"]),
        ]:
            file.write_text(text)
            self.assert_refused(expected, *self.options("--config", str(file)), code=2)
        self.assert_refused("nowhere.json5", *self.options("--config", str(self.folder / "nowhere.json5")), code=2)
        self.assert_refused("TIDINGS_SHARDS", *self.options(), environment={"TIDINGS_SHARDS": "many"}, code=2)

    def test_exit_without_closing(self):
        """a node that exits on a second signal does not clean up libraries, which would crash the threads that still use them"""
        with unittest.mock.patch.dict(os.environ, LD_DEBUG="files"), Node() as node:
            node.pause()
            node.process.send_signal(signal.SIGINT)
            node.process.send_signal(signal.SIGTERM)
            node.resume()
            self.assertEqual(node.process.wait(20), 0)
            self.assertRegex(node.whole_log(), "calling init: .*libcrypto")
            self.assertNotRegex(node.whole_log(), "calling fini: .*libcrypto")

    def test_stopping(self):
        """SIGTERM drains the node, SIGINT stops it immediately. Both disconnect subscribers, keep the data, and exit with 0"""
        for number, code in ((signal.SIGTERM, 0), (signal.SIGINT, 0)):
            with self.subTest(number), Node("--drain-window", "1s") as node:
                node.publish("a", "x")
                from harness.sse import SSEStream

                stream = SSEStream(node.port, "topic=a").wait_for_start()
                node.process.send_signal(number)
                with self.assertRaises(ConnectionError):
                    while True:
                        stream.event()
                self.assertEqual(node.process.wait(15), code)
                node.start()
                self.assertEqual(len(node.json("/v1/events?topic=a&since=earliest")["events"]), 1)

    def test_ready(self):
        """`status --ready` exits with 1 and a reason while the node waits for its cluster, and with 0 when it accepts clients"""
        waiting = Node("--cluster", f"127.0.0.1:{free_port()}", "--bootstrap-expect", "2")
        self.addCleanup(waiting.stop)
        waiting.start(wait=False)
        code, out, _ = until(
            lambda: (
                (response := run("status", "--ready", "--url", waiting.url))
                and "1 of 2 brokers" in response[2]
                and response
            ),
            20,
            "the node to report that it waits for brokers",
        )
        self.assertEqual((code, out), (1, ""))
        with Node() as node:
            self.assertEqual(run("status", "--ready", "--url", node.url), (0, "ready\n", ""))


class CommandTests(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.node = Node().start()
        cls.addClassCleanup(cls.node.stop)

    def run_here(self, *arguments, **more):
        return run(*arguments, "--url", self.node.url, **more)

    def test_publish_and_subscribe(self):
        """`pub` publishes a message or lines, and `sub` prints them"""
        self.assertEqual(self.run_here("pub", "line/one", "hello")[0], 0)
        self.assertEqual(self.run_here("pub", "line/one", input="all\nof it")[0], 0)
        self.assertEqual(
            self.run_here("pub", "line/many", "-", input="".join(f"{number}\n" for number in range(1000)))[0], 0
        )
        code, out, err = self.run_here("sub", "line/one", "--since", "earliest", "-n", "2")
        self.assertEqual((code, out), (0, "hello\nall\nof it\n"), err)
        code, out, _ = self.run_here("sub", "line/many", "--since", "earliest", "-n", "1000", "--json")
        self.assertEqual(
            [json.loads(line)["data"] for line in out.splitlines()], [str(number) for number in range(1000)]
        )
        code, out, _ = self.run_here("sub", "line/many", "--last", "3", "-n", "3")
        self.assertEqual(out, "997\n998\n999\n")

    def test_topics_and_control_characters(self):
        """`sub -v` prints topics. A terminal gets colours, unless NO_COLOR is set, and never the control characters of a message."""
        self.run_here("publish", "verbose/a", "red\x1b[31m\n2")
        words = ["subscribe", "-v", "verbose/#", "--since", "earliest", "-n", "1", "--url", self.node.url]
        self.assertEqual(run(*words)[1], "verbose/a red\x1b[31m\n2\n")
        self.assertEqual(on_terminal(*words), (0, "\x1b[36mverbose/a\x1b[0m red\\u001b[31m\n2\n"))
        self.assertEqual(on_terminal(*words, NO_COLOR="1"), (0, "verbose/a red\\u001b[31m\n2\n"))

    def test_delete_asks(self):
        """On a terminal, `delete` says how much it will delete, and does so only after a yes"""
        for topic in ("asked/a", "asked/b", "asked/b"):
            self.node.publish(topic, "12345")
        code, shown = on_terminal("topics", "delete", "asked/#", "--url", self.node.url, typed="\n")
        self.assertEqual(code, 1)
        self.assertIn(
            f"  asked/a\n  asked/b\nCluster at {self.node.url}: Delete 2 topics with up to 3 messages (", shown
        )
        self.assertEqual(
            self.run_here("topics", "delete", "asked/#", "--dry-run", "--json")[1],
            '{"topic":"asked/a"}\n{"topic":"asked/b"}\n',
        )
        self.assertEqual(
            on_terminal("topics", "delete", "asked/a", "--yes", "--json", "--url", self.node.url),
            (0, '{"deleted":1}\n'),
        )
        self.assertIn(
            "1 topic deleted", on_terminal("topics", "delete", "asked/#", "--url", self.node.url, typed="y\n")[1]
        )

    def test_options_of_publish(self):
        """`pub` sets type, event, retention, idempotency key and condition, and checks JSON before it publishes"""
        response = json.loads(
            self.run_here(
                "pub",
                "opt/a",
                '{"x":1}',
                "--content-type",
                "application/json",
                "--type",
                "made",
                "--retain",
                "--key",
                "k",
                "--json",
            )[1]
        )
        self.assertFalse(response["duplicate"])
        self.assertTrue(json.loads(self.run_here("pub", "opt/a", '{"x":1}', "--key", "k", "--json")[1])["duplicate"])
        event = self.node.json("/v1/events?topic=opt/a&since=earliest")["events"][0]
        self.assertEqual((event["type"], event["data"]), ("made", {"x": 1}))
        self.assertEqual(self.node.get("/v1/topics/opt/a")[2], b'{"x":1}')
        for arguments, more in ((["{bad"], {}), ([], {"input": "[1,\n2"}), ([""], {})):
            code, _, err = self.run_here("pub", "opt/a", *arguments, "--content-type", "application/json", **more)
            self.assertEqual(code, 2)
            self.assertIn("--content-type application/json: the message is not JSON", err)
        self.assertEqual(self.node.get("/v1/topics/opt/a")[2], b'{"x":1}')
        self.assertEqual(len(self.node.json("/v1/events?topic=opt/a&since=earliest")["events"]), 1)
        code, _, err = self.run_here("pub", "opt/a", "x", "--if-match", "99")
        self.assertEqual(code, 1)
        self.assertIn("newest offset", err)

    def test_json_is_sent_as_json(self):
        """`pub` sends objects and arrays as JSON, and warns if it sends something as text that looks like JSON"""

        def publish(topic, *arguments, **more):
            code, _, warning = self.run_here("pub", f"kind/{topic}", *arguments, **more)
            self.assertEqual(code, 0, warning)
            events = self.node.json(f"/v1/events?topic=kind/{topic}&since=earliest")["events"]
            return [event["data"] for event in events if "data" in event], warning

        self.assertEqual(publish("object", '{"price":77}'), ([{"price": 77}], ""))
        self.assertEqual(publish("input", input=" [1,\n2]\n"), ([[1, 2]], ""))
        self.assertEqual(publish("text", "[1]", "--content-type", "text/plain"), (["[1]"], ""))
        self.assertEqual(publish("log", "-", input='[INFO] up\n42\n{"a":1}\n'), (["[INFO] up", "42", {"a": 1}], ""))
        data, warning = publish("unquoted", "{price:77}")
        self.assertEqual(data, ["{price:77}"])
        self.assertIn("the message is not valid JSON, so it was published as text", warning)
        data, warning = publish("lines", "-", input='{}\n{"a":\n{"b":\n')
        self.assertEqual(data, [{}, '{"a":', '{"b":'])
        self.assertEqual(re.findall(r"line \d+ is not valid JSON", warning), ["line 2 is not valid JSON"])
        data, warning = publish("pieces", "--close", input='{"a":1}')
        self.assertEqual("".join(data), '{"a":1}')
        self.assertIn("--close publishes it as text", warning)

    def test_cursor_file(self):
        """`sub --cursor-file` resumes where it stopped"""
        with tempfile.TemporaryDirectory() as folder:
            cursor_file = str(pathlib.Path(folder) / "place")
            self.run_here("pub", "place/a", "-", input="1\n2\n3\n")
            self.assertEqual(
                self.run_here("sub", "place/#", "--since", "earliest", "--cursor-file", cursor_file, "-n", "2")[1],
                "1\n2\n",
            )
            self.run_here("pub", "place/a", "4")
            self.assertEqual(self.run_here("sub", "place/#", "--cursor-file", cursor_file, "-n", "2")[1], "3\n4\n")
            pathlib.Path(cursor_file).write_text("nonsense")
            code, _, err = self.run_here("sub", "place/#", "--cursor-file", cursor_file, "-n", "1")
            self.assertEqual(code, 1)
            self.assertIn(cursor_file, err)

    def test_status_and_consumers(self):
        """`status` and `consumers` print tables, or JSON with --json"""
        self.node.publish("consumed/a", "1")
        self.node.get("/v1/events?topic=consumed/%23&consumer=billing&since=earliest")
        self.assertIn("healthy", self.run_here("status")[1])
        self.assertEqual(json.loads(self.run_here("status", "--json")[1])["cluster"]["state"], "healthy")
        self.assertIn("billing", self.run_here("consumers")[1])
        # --since applies to a new consumer only. An existing one resumes at its position.
        self.assertEqual(self.run_here("pub", "consumed/new", "first")[0], 0)
        self.assertEqual(
            self.run_here("sub", "consumed/new", "--consumer", "fresh", "--since", "earliest", "-n", "1")[1], "first\n"
        )
        self.assertEqual(self.run_here("consumers", "delete", "fresh")[0], 0)
        self.assertEqual(self.run_here("consumers", "reset", "billing", "--since", "earliest")[0], 0)
        self.assertEqual(self.run_here("consumers", "delete", "billing")[0], 0)
        self.assertNotIn("billing", self.run_here("consumers")[1])
        code, _, err = self.run_here("consumers", "show", "billing")
        self.assertEqual(code, 1)
        self.assertIn("no consumer", err)

    def test_lines_through_kill(self):
        """`pub -` loses and duplicates no line when the node is killed and restarted"""
        with Node() as node:
            publisher = subprocess.Popen(
                [str(BINARY), "pub", "lines", "-", "--url", node.url], stdin=subprocess.PIPE, stderr=subprocess.DEVNULL
            )
            for number in range(2000):
                publisher.stdin.write(f"{number}\n".encode())
                publisher.stdin.flush()
                if number in (500, 1200):
                    node.kill()
                    node.start()
                elif number % 50 == 0:
                    time.sleep(0.005)
            publisher.stdin.close()
            self.assertEqual(publisher.wait(60), 0)
            events = []
            cursor = "since=earliest"
            while len(events) < 2000:
                response = node.json(f"/v1/events?topic=lines&{cursor}")
                if not response["events"]:
                    break
                events += [event["data"] for event in response["events"]]
                cursor = f"cursor={response['cursor']}"
            self.assertEqual(events, [str(number) for number in range(2000)])


class ContextTests(unittest.TestCase):
    def test_context(self):
        """A context saves address and credentials in a private file. Its credentials go to no other address unless you name it."""
        with tempfile.TemporaryDirectory() as home:

            def tidings(*words, **variables):
                return run(*words, environment={"XDG_CONFIG_HOME": "", "HOME": home, **variables})

            secret = pathlib.Path(home, "secret")
            secret.write_text("s" * 32)
            token = json.loads(
                tidings("token", "--secret-file", str(secret), "--user", "ann", "--publish", "a", "--json")[1]
            )["token"]
            with Node("--jwt-secret-file", str(secret)) as node:
                self.assertEqual(
                    tidings(
                        "context",
                        "save",
                        "other",
                        "--url",
                        f"127.0.0.1:{free_port()}",
                        "--user",
                        "bob",
                        TIDINGS_PASSWORD="hidden",
                    )[0],
                    0,
                )
                self.assertEqual(tidings("context", "save", "here", "--url", node.url, TIDINGS_TOKEN=token)[0], 0)
                self.assertEqual(pathlib.Path(home, ".config/tidings/contexts.json").stat().st_mode & 0o777, 0o600)
                self.assertEqual(tidings("pub", "a", "1")[0], 0)
                for refused in (
                    tidings("pub", "a", "1", "--url", node.url),
                    tidings("pub", "a", "1", TIDINGS_URL=node.url),
                    tidings("pub", "a", "1", "--token", "x"),
                ):
                    self.assertIn("HTTP 401", refused[2])
                tidings("context", "use", "other")
                self.assertIn("cannot reach", tidings("pub", "a", "1")[2])
                self.assertEqual(
                    tidings("pub", "a", "1", "--context", "here", TIDINGS_URL="ftp://a", TIDINGS_TOKEN="x")[0], 0
                )
            self.assertRegex(tidings("context")[1], r"^NAME .*\nhere +\S+ +token\nother +\S+ +password of bob +yes\n$")
            tidings("context", "delete", "other")
            self.assertEqual(
                json.loads(tidings("context", "--json")[1]),
                {"name": "here", "url": node.url, "credentials": "token", "current": False},
            )


class StandaloneTests(unittest.TestCase):
    """Nodes that run alone."""

    def test_mqtt_port(self):
        """With port 0, the log names the port on which the node serves MQTT"""
        with Node("--mqtt", "127.0.0.1:0", "--log-format", "text") as node:
            found = re.search(r"mqtt=127\.0\.0\.1:(\d+)", node.wait_for_event("started"))
            with socket.create_connection(("127.0.0.1", int(found[1])), timeout=5) as client:
                client.sendall(bytes.fromhex("101000044d5154540502003c000003616263"))
                self.assertEqual(client.recv(1)[0] >> 4, 2)

    def test_ready_means_healthy(self):
        """A script that has waited for /readyz finds a healthy node, however soon it asks"""
        with Node("--shards", "64") as node:
            for _ in range(3):
                self.assertEqual(node.terminate(), 0)
                node.start(wait=False)
                # Unlike `until`, this loop never pauses.
                while (reachable(node) or [0])[0] != 200:
                    self.assertIsNone(node.process.poll(), "the node has exited")
                cluster = node.json("/v1/cluster")["cluster"]
                self.assertEqual(cluster["state"], "healthy", cluster)

    def test_damaged_alone(self):
        """A standalone node with a damaged shard still serves reads, and its status names the shard that refuses publishes"""
        # One of several shards is damaged.
        with Node(shards=16) as node:
            for _ in range(20):
                node.publish("damaged", "x" * 200)
            self.assertEqual(node.terminate(), 0)
            snapshot = next(pathlib.Path(node.data).glob("shards/*/*.snapshot"))
            shard = snapshot.parent
            snapshot.unlink()
            log = next(shard.glob("*.log"))
            content = bytearray(log.read_bytes())
            content[1000] ^= 4
            log.write_bytes(content)
            node.start(wait=False)
            until(lambda: (answer := reachable(node)) and b"is starting" not in answer[2], 20, "the node to start")
            status, _, body = node.get("/readyz")
            self.assertEqual((status, body), (200, b"ready\n"))
            cluster = node.json("/v1/cluster")["cluster"]
            self.assertEqual((cluster["state"], cluster["refusing"]), ("degraded", 1), cluster)
            self.assertIn(f"shard {shard.name}: ", cluster["why"][0])


def reachable(node):
    try:
        return node.get("/readyz")
    except OSError:
        return None


if __name__ == "__main__":
    unittest.main()
