#!/usr/bin/python3 -B
"""Checks answers of models with the real times, which the tests of Tests/System shorten. It takes about three minutes.
usage: Tests/Searches/check_runs.py

Besides the packages of Tests/System, it needs `traefik` in PATH.
"""

import concurrent.futures
import contextlib
import pathlib
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))
from harness.browser import Browser
from harness.cluster import Cluster
from harness.node import BINARY
from harness import proxies, thinking_model
from harness.python_client import tidings
from harness.upload import Upload, check_streamed_publish

LEASE = 20
PAUSE = 80  # seconds; more than all timeouts of the proxies for ordinary requests


def check_proxy(kind, cluster):
    proxy = kind(cluster.edges[:2])
    try:
        check_streamed_publish(proxy.start(), cluster.edges[0], proxy.file, PAUSE)
    finally:
        proxy.stop()
    return f"{proxy.file} passes a streamed publish after a pause of {PAUSE} s"


def check_ending(cluster, topic, disappear):
    """The producer has published its first piece. It is silent for longer than its lease, and then disappears."""
    with tidings.Client(cluster.edges[0].url) as client:
        messages = client.subscribe(topic, since="earliest", timeout=2 * LEASE)
        next(messages)
        time.sleep(LEASE + 5)
        began = time.time()
        disappear()
        [last] = messages
    seconds = last.time.timestamp() - began
    assert last.type == "failed" and LEASE / 2 < seconds < LEASE + 1, (last, seconds)
    return f"readers get `failed` {seconds:.1f} s after the {topic} is killed"


def main():
    cluster = Cluster(shards=16, brokers=1, edges=3)
    for edge, port in zip(cluster.edges, cluster.serve_mqtt()):
        edge.mqtt = port
    with cluster, contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor(8) as pool:
        stack.enter_context(Upload(cluster.edges[2].port, "node", "chunks")).piece("half")
        command = stack.enter_context(
            subprocess.Popen(
                [BINARY, "pub", "command", "--close", "--url", cluster.edges[0].url], stdin=subprocess.PIPE, bufsize=0
            )
        )
        command.stdin.write(b"half")
        checks = [
            pool.submit(check_ending, cluster, "node", cluster.edges[2].kill),
            pool.submit(check_ending, cluster, "command", command.kill),
        ]
        checks += [
            pool.submit(check_proxy, kind, cluster)
            for kind in (proxies.Nginx, proxies.HAProxy, proxies.Caddy, proxies.Traefik)
        ]
        for check in checks:
            print(check.result(), flush=True)
    with Browser() as browser:
        seconds = thinking_model.run(browser, thinking=60, seconds_per_word=0.01)
    print(f"after 60 s of thinking and three kills, both tabs have the exact 2,000 words; stop took {seconds:.3f} s")
    assert seconds < 1


if __name__ == "__main__":
    main()
