"""`cluster/up`: runs one node or a cluster, as a user would."""

import json
import os
import pathlib
import signal
import socket
import subprocess
import tempfile
import unittest

from harness.node import ROOT, free_port, until

UP = str(ROOT / "cluster" / "up")


class Up:
    """A running cluster/up. Entering the context waits until the cluster is ready."""

    def __init__(self, *options):
        # SwiftPM plans the build again whenever the environment has changed, which takes seconds.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
        self.process = subprocess.Popen(
            [UP, *options],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
            env=environment,
        )
        self.lines = []

    def __enter__(self):
        try:
            while not any("Ctrl-C stops" in line for line in self.lines):
                line = self.process.stdout.readline()
                if not line:
                    raise AssertionError("cluster/up ended: " + "".join(self.lines) + self.process.stderr.read())
                self.lines.append(line)
        except BaseException:
            self.__exit__()
            raise
        return self

    def commands(self):
        """The commands that it shows: subscribe with curl, subscribe with tidings, publish."""
        return [
            line.strip()
            for line in self.lines
            if line.strip().startswith(("curl", ".build", "/")) and ("curl" in line or " sub " in line)
        ]

    def signal_node(self, name, number):
        os.kill(next(int(line.split()[-1]) for line in self.lines if line.strip().startswith(name)), number)

    def expect_exit(self, code):
        """Waits for the end, and returns the errors that it printed."""
        _, errors = self.process.communicate(timeout=40)
        assert self.process.returncode == code, errors
        return errors

    def press_ctrl_c(self):
        """Like a terminal, signals the script and the command that it is running."""
        os.killpg(self.process.pid, signal.SIGINT)

    def interrupt(self):
        self.press_ctrl_c()
        self.expect_exit(0)

    def __exit__(self, *_):
        if self.process.poll() is None:
            # Let it stop the processes that it started.
            self.process.send_signal(signal.SIGTERM)
            self.process.send_signal(signal.SIGTERM)
            try:
                self.process.wait(30)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
        self.process.stdout.close()
        self.process.stderr.close()


def start_all(commands):
    """Starts the commands in the background."""
    return [
        subprocess.Popen(
            command,
            shell=True,
            cwd=ROOT,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
            start_new_session=True,
        )
        for command in commands
    ]


def kill_all(processes):
    for each in processes:
        os.killpg(each.pid, signal.SIGKILL)
        each.wait()
        each.stdout.close()


def status(port):
    return json.loads(
        subprocess.run(["curl", "-s", f"http://127.0.0.1:{port}/v1/cluster"], capture_output=True, check=True).stdout
    )


def publish(port, topic, text):
    """A publish that has failed may have been stored. With its key, it can be repeated."""
    address = f"http://127.0.0.1:{port}/v1/topics/{topic}"
    command = ["curl", "-s", "--max-time", "10", "-H", f"Idempotency-Key: {text.encode().hex()}", "-d", text, address]
    return subprocess.run(command, capture_output=True, text=True).stdout


def free_ports(count):
    """Returns the first of `count` consecutive free ports."""
    for _ in range(200):
        first = free_port()
        if first + count > 65536:
            continue
        sockets = []
        try:
            for port in range(first, first + count):
                for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                    probe = socket.socket(type=kind)
                    sockets.append(probe)
                    probe.bind(("127.0.0.1", port))
            return first
        except OSError:
            continue
        finally:
            for probe in sockets:
                probe.close()
    raise AssertionError(f"no {count} free ports in a row")


def processes_with(text):
    """Returns the IDs of processes whose command line contains the text."""
    found = []
    for entry in pathlib.Path("/proc").iterdir():
        try:
            if entry.name.isdigit() and text in (entry / "cmdline").read_text(errors="replace"):
                found.append(int(entry.name))
        except OSError:
            continue
    return found


class UpTests(unittest.TestCase):
    def test_single(self):
        """cluster/up --single starts a node, prints commands that work, and stops on Ctrl-C"""
        port = free_ports(2)
        with (
            tempfile.TemporaryDirectory(prefix="tidings-test-") as folder,
            Up("--single", "--data", f"{folder}/data", "--http", f"127.0.0.1:{port}") as up,
        ):
            self.assertEqual(len(up.commands()), 3, up.lines)
            *subscribe_commands, command = up.commands()
            subscribers = start_all(subscribe_commands)
            try:
                until(lambda: status(port)["nodes"][0]["connections"]["sse"] == 2, 10, "two connected subscribers")
                self.assertIn('"position"', subprocess.run(command, shell=True, capture_output=True, text=True).stdout)
                self.assertEqual(subscribers[1].stdout.readline(), "two coffees\n")
                until(lambda: subscribers[0].stdout.readline() == "data: two coffees\n", 5, "the output of curl")
                second = subprocess.run([UP, "--single", "--http", f"127.0.0.1:{port}"], capture_output=True, text=True)
                self.assertEqual(second.returncode, 1)
                self.assertIn(f"127.0.0.1:{port}, 127.0.0.1:{port + 1} are in use", second.stderr)
                up.interrupt()
            finally:
                kill_all(subscribers)
            self.assertEqual(processes_with(folder), [])
            wrong = subprocess.run(
                [UP, "--data", f"{folder}/data", "--http", f"127.0.0.1:{free_ports(14)}"],
                capture_output=True,
                text=True,
            )
            self.assertEqual(wrong.returncode, 1)
            self.assertIn("holds the data of one node; run it with --single", wrong.stderr)

    def test_tls(self):
        """cluster/up --tls also accepts HTTPS, and MQTT and Redis pub/sub with TLS, and prints commands that work"""
        with tempfile.TemporaryDirectory(prefix="tidings-test-") as folder:
            with Up("--single", "--tls", "--data", f"{folder}/data", "--http", f"127.0.0.1:{free_ports(5)}") as up:
                curl, subscribe, ping = [line.strip() for line in up.lines if "ca.pem " in line]
                self.assertEqual(subprocess.check_output(ping, shell=True), b"PONG\n")
                self.assertIn('"certificates"', subprocess.run(curl, shell=True, capture_output=True, text=True).stdout)
                publish = (
                    subscribe.replace("mosquitto_sub", "mosquitto_pub").replace("orders/#", "orders/42")
                    + " -r -m 'two coffees'"
                )
                subprocess.run(publish, shell=True, check=True)
                received = subprocess.run(subscribe + " -C 1 -W 10", shell=True, capture_output=True, text=True)
                self.assertEqual(received.stdout, "two coffees\n")

    def test_cluster(self):
        """cluster/up starts a cluster of 3 brokers and 2 edges, survives and restarts a killed broker, stops on Ctrl-C, and keeps its data"""
        first = free_ports(14)
        options = ["--data", None, "--http", f"127.0.0.1:{first}"]
        with tempfile.TemporaryDirectory(prefix="tidings-test-") as folder:
            options[1] = f"{folder}/data"
            with Up(*options) as up:
                output = "".join(up.lines)
                for name in ("edge-1", "edge-2", "broker-1", "broker-2", "broker-3"):
                    self.assertIn(name, output)
                self.assertIn("The cluster is healthy (brokers: 3, edges: 2)", output)
                backplane = next(line.split()[-2] for line in up.lines if line.strip().startswith("edge-2"))
                self.assertEqual(
                    subprocess.check_output(["redis-cli", "-u", f"redis://{backplane}", "ping"]), b"PONG\n"
                )
                *subscribe_commands, command = up.commands()
                self.assertIn(str(first), subscribe_commands[0])
                self.assertIn(str(first + 1), command, "the command must publish at the other edge")
                subscribers = start_all(subscribe_commands)
                try:
                    until(
                        lambda: all("\n" in each.stdout.readline() for each in subscribers[:1]), 5, "the output of curl"
                    )
                    until(
                        lambda: sum(node.get("connections", {}).get("sse", 0) for node in status(first)["nodes"]) == 2,
                        10,
                        "two connected subscribers",
                    )
                    self.assertIn(
                        '"position"', subprocess.run(command, shell=True, capture_output=True, text=True).stdout
                    )
                    self.assertEqual(subscribers[1].stdout.readline(), "two coffees\n")
                    until(lambda: subscribers[0].stdout.readline() == "data: two coffees\n", 5, "the output of curl")

                    second = subprocess.run([UP, "--http", f"127.0.0.1:{first + 2}"], capture_output=True, text=True)
                    self.assertEqual(second.returncode, 1)
                    self.assertIn(f"127.0.0.1:{first + 2}, 127.0.0.1:{first + 3}", second.stderr)
                    self.assertIn("are in use", second.stderr)

                    up.signal_node("broker-2", signal.SIGKILL)
                    until(
                        lambda: up.process.stdout.readline().startswith("broker-2 has stopped (exit code 137)"),
                        10,
                        "the report of the killed broker",
                    )
                    until(
                        lambda: '"position"' in publish(first + 1, "orders/43", "one tea"),
                        20,
                        "publishing without the killed broker",
                    )
                    self.assertEqual(subscribers[1].stdout.readline(), "one tea\n")
                    restart = until(
                        lambda: (line := up.process.stdout.readline().strip()) and " --restart " in line and line,
                        10,
                        "the command that restarts the broker",
                    )
                    self.assertEqual(
                        subprocess.run(restart, shell=True, cwd=ROOT, stdout=subprocess.DEVNULL).returncode, 0
                    )
                    until(
                        lambda: {node["state"] for node in status(first)["nodes"]} == {"alive"},
                        30,
                        "the broker to be alive again",
                    )
                    up.interrupt()
                finally:
                    kill_all(subscribers)
            self.assertEqual(processes_with(folder), [])

            self.assertEqual(
                subprocess.run([UP, "--restart", "broker-2", *options[:2]], capture_output=True).returncode,
                1,
                "no cluster is running",
            )
            other = subprocess.run([UP, *options, "--brokers", "5"], capture_output=True, text=True)
            self.assertIn("start it with --brokers 3", other.stderr)
            with Up(*options) as up:
                events = json.loads(
                    subprocess.run(
                        ["curl", "-s", f"http://127.0.0.1:{first}/v1/events?topic=orders/%23&since=earliest"],
                        capture_output=True,
                    ).stdout
                )["events"]
                self.assertEqual(sorted(event["data"] for event in events), ["one tea", "two coffees"])
                # A paused edge cannot drain, so only the second Ctrl-C stops the brokers.
                up.signal_node("edge-1", signal.SIGSTOP)
                up.press_ctrl_c()
                until(
                    lambda: "Press Ctrl-C again" in up.process.stdout.readline(), 10, "the answer to the first Ctrl-C"
                )
                self.assertEqual(len(processes_with(f"{folder}/data/broker-")), 3)
                up.press_ctrl_c()
                until(
                    lambda: len(processes_with(f"{folder}/data/broker-")) == 0,
                    30,
                    "the brokers to stop without waiting for the edge",
                )
                up.signal_node("edge-1", signal.SIGCONT)
                up.expect_exit(0)
            self.assertEqual(processes_with(folder), [])

    def test_failed_node(self):
        """when cluster/up fails because of a node, it names the node and shows its log"""
        with tempfile.TemporaryDirectory(prefix="tidings-test-") as folder:
            with Up("--brokers", "1", "--edges", "0", "--data", folder, "--http", f"127.0.0.1:{free_ports(2)}") as up:
                up.signal_node("broker-1", signal.SIGKILL)
                errors = up.expect_exit(1)
            self.assertIn("broker-1 ended with exit code 137", errors)
            self.assertIn(pathlib.Path(folder, "broker-1.log").read_text().splitlines()[-1], errors)

    def test_misuse(self):
        """cluster/up refuses invalid options before it builds anything"""
        for words in (
            ["--fly"],
            ["--brokers", "8"],
            ["--brokers", "0"],
            ["--edges", "9"],
            ["--single", "--edges", "1"],
            ["--data"],
            ["--http", "8080"],
            ["--http", "127.0.0.1:65530"],
        ):
            self.assertEqual(subprocess.run([UP, *words], capture_output=True).returncode, 2, words)


if __name__ == "__main__":
    unittest.main()
