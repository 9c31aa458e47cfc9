"""Clients that read slowly or not at all.

The nodes have several shards, because each has a cache of recent messages.
"""

import json
import re
import select
import socket
import threading
import time
import unittest

import pytest

from harness.node import Node, until
from harness.sse import SSEStream
from harness.websocket import WebSocket

MESSAGES = 400
SIZE = 100_000  # 40 MB in total, more than all buffers can hold
STOPPED = 20  # subscribers that stop reading


class SlowReaderTests(unittest.TestCase):
    @pytest.mark.alone
    def test_stopped(self):
        """Subscribers that stop reading use a bounded amount of memory, delay no one else, and receive everything in order when they continue"""
        with Node(shards=16) as node:
            stopped_subscribers = [
                SSEStream(node.port, "topic=slow/%23&format=json", receive_buffer=4096).wait_for_start()
                for _ in range(STOPPED)
            ]
            sockets = [WebSocket(node.port) for _ in range(4)]
            for socket in sockets:
                socket.subscribe("slow/#")
            live = SSEStream(node.port, "topic=slow/%23&format=json").wait_for_start()
            delays = []

            def receive_live():
                for number in range(MESSAGES):
                    event = json.loads(live.message()[2])
                    assert event["data"].startswith(f"{number} "), event["data"][:20]
                    delays.append(time.monotonic() - sent[number])

            subscriber = threading.Thread(target=receive_live, daemon=True)
            subscriber.start()
            sent = []
            before = node.memory()
            peak = before
            for number in range(MESSAGES):
                sent.append(time.monotonic())
                node.publish("slow/a", f"{number} " + "x" * SIZE)
                peak = max(peak, node.memory())
            subscriber.join(20)
            self.assertEqual(len(delays), MESSAGES, "the live subscriber was delayed")
            self.assertLess(sorted(delays)[int(MESSAGES * 0.99)], 1.0)
            # 24 queues of 256 KiB, the recent messages of 16 shards, and a margin. Without a bound, it would be about 1 GB.
            self.assertLess(peak - before, 250 << 20, f"{(peak - before) >> 20} MiB more than before")
            for stream in stopped_subscribers[:5] + sockets[:2]:
                for number in range(MESSAGES):
                    data = (
                        json.loads(stream.message()[2])["data"]
                        if isinstance(stream, SSEStream)
                        else stream.message("event")["data"]
                    )
                    self.assertTrue(data.startswith(f"{number} "), data[:20])
            self.assertEqual(
                node.json("/v1/cluster")["nodes"][0]["connections"]["sse"],
                STOPPED + 1,
                "a slow subscriber was disconnected",
            )
            # After a disconnect, slow subscribers use no resources.
            for stream in [live, *stopped_subscribers, *sockets]:
                stream.close()
            until(
                lambda: node.json("/v1/cluster")["nodes"][0]["connections"]["sse"] == 0,
                20,
                "all connections to be closed",
            )

    def test_value(self):
        """Hundreds of clients that request a large value and do not read it share one copy, and are disconnected after the write timeout"""
        with Node("--write-timeout", "3s", shards=16) as node:
            node.request("PUT", "/v1/topics/large", b"v" * (1 << 20))
            before = node.memory()
            clients = []
            for _ in range(300):
                client = socket.socket()
                client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
                client.connect((node.host, node.port))
                client.sendall(b"GET /v1/topics/large HTTP/1.1\r\nHost: a\r\n\r\n")
                clients.append(client)
            until(
                lambda: all(select.select([client], [], [], 0)[0] for client in clients),
                20,
                "a response for every client",
            )
            self.assertLess(node.memory() - before, 30 << 20)
            cut = re.compile(r"^tidings_write_timeouts_total (\d+)$", re.MULTILINE)
            until(
                lambda: int(cut.search(node.get("/metrics")[2].decode())[1]) == len(clients),
                20,
                "the node to disconnect all clients",
            )
            for client in clients:
                with self.assertRaises(ConnectionResetError):
                    while client.recv(1 << 16):
                        pass
                client.close()

    def test_reads_in_bursts(self):
        """A subscriber that reads in bursts, and repeatedly falls behind and catches up, receives everything in order"""
        with Node(shards=16) as node:
            stream = SSEStream(node.port, "topic=jerky&format=json", receive_buffer=4096).wait_for_start()
            stopped = threading.Event()
            lead = threading.Semaphore(
                16
            )  # Messages that the publisher may be ahead, so that the longest bursts catch up.
            count = 0

            def publish():
                nonlocal count
                while not stopped.is_set():
                    if not lead.acquire(timeout=0.1):
                        continue
                    node.publish("jerky", f"{count} " + "x" * 300_000)  # more than the node buffers for a subscriber
                    count += 1

            publisher = threading.Thread(target=publish, daemon=True)
            publisher.start()
            expected = 0
            try:
                for step in range(30):
                    for _ in range(step % 7 * 3):
                        data = json.loads(stream.message()[2])["data"]
                        self.assertTrue(data.startswith(f"{expected} "), (expected, data[:20]))
                        expected += 1
                        lead.release()
                    time.sleep(0.03 if step % 3 else 0.15)
            finally:
                stopped.set()
                publisher.join(10)
            while expected < count:
                self.assertTrue(json.loads(stream.message()[2])["data"].startswith(f"{expected} "))
                expected += 1
            stream.close()


if __name__ == "__main__":
    unittest.main()
