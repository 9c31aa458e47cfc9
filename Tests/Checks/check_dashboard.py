#!/usr/bin/python3 -B
"""Does five daily tasks in the dashboard of a large cluster, each in at most three clicks, and takes the screenshots for the documentation."""

import argparse
import contextlib
import itertools
import json
import math
import os
import pathlib
import resource
import secrets
import socket
import subprocess
import sys
import tempfile
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.access import create_token
from harness.browser import Browser
from harness.cluster import Cluster
from harness.dashboard import Dashboard
from harness.mqtt import wire
from harness.node import BINARY, until
from harness.users import HASH, basic

RULES = "anyone status\nuser ann admin, publish #, subscribe #, writes unlimited\nusers publish sensors/{user}/#, subscribe commands/{user}, writes 10MiB/day\nuser control-room subscribe plant/#\n"
ANN = basic("ann")
JSON = {"Content-Type": "application/json"}
# Messages in each fifth of a second.
TRAFFIC = {
    "plant/press-2/vibration": 24,
    "plant/press-1/vibration": 9,
    "orders/new": 4,
    "plant/oven/temperature": 2,
    "alarms/gate": 1,
}
SIZE = (1280, 720)


def name_of(number):
    return f"sensor-{number:05}"


def batches(count, size):
    return (range(count)[start : start + size] for start in range(0, count, size))


def call(node, method, path, body=None):
    status, _, answer = node.request(method, path, body and json.dumps(body), ANN | (JSON if body else {}), timeout=60)
    assert status < 300, f"{method} {path}: {status} {answer[:300]}"
    return json.loads(answer or "{}")


def publish(node, messages):
    failed = [result for result in call(node, "POST", "/v1/publish", messages)["results"] if "error" in result]
    assert not failed, failed[0]


def connect_devices(cluster, ports, count):
    """Adds devices and returns their sockets. Each has its own address, and some leave again."""
    sockets, passwords = [], {}
    for numbers in batches(count, 1000):
        passwords |= {
            item["name"]: item["secret"]
            for item in call(cluster.edges[0], "POST", "/v1/devices", {"names": list(map(name_of, numbers))})["items"]
        }
    for edge in cluster.edges:
        until(
            lambda: edge.get("/v1/access", basic(name_of(count - 1), passwords[name_of(count - 1)]))[0] == 200,
            30,
            "the new devices",
        )
    for numbers in batches(count, 200):
        for number in numbers:
            name = name_of(number)
            device = socket.create_connection(
                ("127.0.0.1", ports[number % len(ports)]), 60, (f"127.1.{number // 250}.{1 + number % 250}", 0)
            )
            will = (f"sensors/{name}/status", b"offline", 1, True)
            device.sendall(
                wire.connect(
                    name, wire.V311, clean=False, keep_alive=3600, will=will, user=name, password=passwords[name]
                )
                + wire.subscribe(1, (f"commands/{name}", 0), version=wire.V311)
            )
            sockets.append(device)
        expected = wire.connack(version=wire.V311) + wire.suback(1, 0, version=wire.V311)
        for device in sockets[-len(numbers) :]:
            with device.makefile("rb") as answers:
                assert answers.read(len(expected)) == expected
    for device in sockets[7::10]:
        device.close()
    call(cluster.edges[0], "POST", "/v1/revocations", {"user": name_of(count // 2 + 4), "reason": "stolen"})
    for path in (
        "/v1/devices?limit=50&sort=newest",
        f"/v1/devices?search={name_of(1)}",
        f"/v1/devices/{name_of(1)}",
    ) * 2:
        began = time.monotonic()
        call(cluster.edges[0], "GET", path)
        print(f"{path}: {time.monotonic() - began:.2f} s", flush=True)
    return sockets


def create_topics(node, count, devices):
    for numbers in batches(count, 2000):
        publish(
            node,
            [
                {"topic": f"sensors/{name_of(number % devices)}/channel-{number // devices}", "data": {"value": 21.5}}
                for number in numbers
            ],
        )


@contextlib.contextmanager
def traffic(node):
    """Publishes to some topics, and keeps all consumers but `billing` up to date."""
    consumers = {
        "billing": "orders/%23",
        "shipping": "orders/%23",
        "pager": "alarms/%23",
        "oven-control": "plant/oven/%23",
    }
    stop = threading.Event()

    def step(number):
        load = 1 + 0.3 * math.sin(number / 70) + 0.15 * math.sin(number / 17)  # so that the charts have a shape
        publish(
            node,
            [
                {"topic": topic, "data": {"sequence": number, "value": 40 + (number * 7 + each) % 23}}
                for topic, count in TRAFFIC.items()
                for each in range(round(count * load))
            ],
        )
        for name, filter in consumers.items():
            if number == 0 or (name != "billing" and number % 5 == 0):
                call(node, "GET", f"/v1/events?consumer={name}&topic={filter}&since=earliest")

    def run():
        for number in itertools.count(1):
            if stop.wait(0.2):
                return
            step(number)

    step(0)
    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def watch_plant(port, secret):
    """Subscribes, so that the pictures show deliveries. It ends with the cluster."""
    client = wire.Client(
        port,
        "control-room",
        user="control-room",
        password=create_token(secret, "control-room", 7200),
        keep_alive=0,
        timeout=None,
    )
    client.subscribe(("plant/#", 0))

    def read():
        with contextlib.suppress(ConnectionError):
            while client.socket.recv(1 << 16):
                pass

    threading.Thread(target=read, daemon=True).start()


@contextlib.contextmanager
def continuous_backup(node, folder):
    variables = os.environ | {"TIDINGS_URL": node.url, "TIDINGS_USER": "ann", "TIDINGS_PASSWORD": "secret"}
    with subprocess.Popen([BINARY, "backup", "--continuous", folder], env=variables) as process:
        try:
            yield
        finally:
            process.kill()


def cause_refusals(port, secret, name):
    def connect(name, lifetime):
        return wire.Client(port, name, user=name, password=create_token(secret, name, lifetime), timeout=30)

    with contextlib.suppress(ConnectionError):
        connect("gateway-north", -3600)
    with connect(name, 600) as device:
        for _ in range(3):
            assert device.publish("sensors/boiler/temperature", "71", qos=1) == 0x87
    with connect("display-lobby", 600) as device:
        device.subscribe(("orders/#", 0))


def do_tasks(browser, cluster, devices, pictures):
    page = browser.open(cluster.edges[0].url + "/", size=SIZE)
    dashboard = Dashboard(page)

    def picture(name, scheme="light", size=SIZE, chart=None):
        if not pictures:
            return
        page.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
        page.call(
            "Emulation.setDeviceMetricsOverride",
            width=size[0],
            height=size[1],
            deviceScaleFactor=1,
            mobile=size[0] < 600,
        )
        page.until("!document.querySelector('[aria-busy=true], #done:not(:empty)')", 60)
        if chart:
            box = page.evaluate(f"document.querySelector('{chart} .plot').getBoundingClientRect().toJSON()")
            page.call("Input.dispatchMouseEvent", type="mouseMoved", x=box["x"] + 0.7 * box["width"], y=box["y"] + 9)
            dashboard.wait_for(":", ".tip")
        page.screenshot(pictures / f"{name}.png")
        page.call(
            "Emulation.setDeviceMetricsOverride", width=SIZE[0], height=SIZE[1], deviceScaleFactor=1, mobile=False
        )

    @contextlib.contextmanager
    def task(what):
        page.evaluate("location.hash = '#/'")
        dashboard.wait_for("Busiest topics", "#highlights")
        dashboard.clicks, began = 0, time.monotonic()
        yield
        print(f"{what}: {dashboard.clicks} clicks, {time.monotonic() - began:.1f} s", flush=True)
        assert dashboard.clicks <= 3

    dashboard.click("Sign in")
    dashboard.sign_in("ann", "secret")
    dashboard.wait_for("billing", "#highlights")
    dashboard.wait_for("Backup: current", "#backup")
    picture("dashboard", size=(1280, 930), chart="#publish-chart")

    found, kicked = len(devices) // 2, len(devices) // 30 * 10
    with task("find a device"):
        dashboard.press("/")
        dashboard.type(name_of(found))
        dashboard.press("Enter")
        dashboard.click(name_of(found), row="MQTT")
        dashboard.wait_for(f"127.1.{found // 250}.{1 + found % 250}", ".facts")
    picture("dashboard-device", size=(1280, 720))
    dashboard.click("Devices")
    dashboard.type(name_of(found)[:-1])
    until(lambda: 0 < len(dashboard.texts("#page tbody tr")) <= 10, 30, "the result of the search")
    picture("dashboard-devices", size=(1280, 640))

    with task("see why another was refused"):
        dashboard.click("Access")
        assert "sensors/boiler/temperature" in dashboard.wait_for("boiler-7", "#page tr")
    picture("dashboard-refusals", size=(1280, 480))
    picture("dashboard-phone", "dark", (390, 720))

    with task("disconnect a third"):
        dashboard.press("/")
        dashboard.type(name_of(kicked))
        dashboard.press("Enter")
        dashboard.click(name_of(kicked), row="online")
        dashboard.click("Disconnect")
        dashboard.wait_for("Disconnect", "dialog")
        dashboard.click("Disconnect")
        assert devices[kicked].recv(1) == b""

    with task("find the busiest topic"):
        dashboard.click("Topics")
        dashboard.wait_for(next(iter(TRAFFIC)), "#page tbody tr:first-child")
    picture("dashboard-topics", size=(1280, 560))
    dashboard.click("orders/new")
    dashboard.wait_for("sequence", "#page pre")
    dashboard.wait_for("Messages per", ".traffic")
    picture("dashboard-topic", "dark", (1280, 900), chart=".traffic")

    with task("find the slowest consumer"):
        dashboard.click("Consumers")
        dashboard.wait_for("billing", "#page tbody tr:first-child")
    picture("dashboard-consumers", size=(1280, 460))

    cluster.edges[1].pause()
    dashboard.click("Clients")
    dashboard.wait_for(f"This list is incomplete. No answer from {cluster.edges[1].name}.")
    assert page.console == [], page.console


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", type=int, default=10_000, help="100 to 60,000")
    parser.add_argument("--topics", type=int, default=100_000)
    parser.add_argument("--shards", type=int, default=16, help="1 for the screenshots")
    parser.add_argument("--seconds", type=int, default=120, help="of traffic before the dashboard opens")
    parser.add_argument("--pictures", type=pathlib.Path, help="the folder for screenshots, such as docs/images")
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    folder, secret = pathlib.Path(tempfile.mkdtemp(prefix="tidings-dashboard-")), secrets.token_hex(32).encode()
    for name, content in {"rules": RULES.encode(), "users": f"ann:{HASH}\n".encode(), "secret": secret}.items():
        (folder / name).write_bytes(content)
    access = (
        "--access",
        f"{folder}/rules",
        "--password-file",
        f"{folder}/users",
        "--jwt-secret-file",
        f"{folder}/secret",
    )
    cluster = Cluster(options=access, folder=folder, shards=options.shards)
    ports = cluster.serve_mqtt()
    with cluster:
        devices = connect_devices(cluster, ports, options.clients)
        create_topics(cluster.edges[0], options.topics, options.clients)
        watch_plant(ports[0], secret)
        with traffic(cluster.edges[0]), contextlib.ExitStack() as stack:
            stack.enter_context(
                continuous_backup(cluster.edges[0], stack.enter_context(tempfile.TemporaryDirectory(prefix="backup-")))
            )
            time.sleep(options.seconds)
            cause_refusals(ports[0], secret, "boiler-7")
            stack.callback(cluster.edges[1].resume)
            do_tasks(stack.enter_context(Browser()), cluster, devices, options.pictures)


if __name__ == "__main__":
    main()
