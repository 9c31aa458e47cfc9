"""Messages that are not stored, and subscribers that want only the newest ones, with real clients."""

import concurrent.futures
import json
import subprocess
import unittest

from harness.cluster import Cluster
from harness.mqtt import Client
from harness.node import BINARY, Node, free_port, until
from harness.python_client import tidings
from harness.resp import RedisConnection, command
from harness.sse import SSEStream
from harness.websocket import WebSocket


class UnstoredTests(unittest.TestCase):
    def test_cluster(self):
        """Unstored messages of every protocol reach every transport on another node, and are in no log"""
        cluster = Cluster(options=("--unstored", "typing/7"))
        ports = cluster.serve_mqtt()
        with cluster:
            near, far = cluster.edges
            stream = self.enterContext(SSEStream(far.port, "/v1/events?topic=typing/%2B")).wait_for_start()
            socket, writer, device, sensor = (
                WebSocket(far.port),
                WebSocket(near.port),
                Client(ports[1]).subscribe("typing/+"),
                Client(ports[0]),
            )
            for client in socket, writer, device, sensor:
                self.addCleanup(client.close)
            socket.subscribe("typing/+")
            words = [BINARY, "pub", "--url", near.url, "--unstored", "typing/flag", "command"]
            publishers = {
                "header": lambda: near.request(
                    "POST", "/v1/topics/typing/flag", b"header", {"Tidings-Stored": "false"}
                ),
                "json": lambda: writer.send({"op": "publish", "topic": "typing/flag", "data": "json", "stored": False}),
                "property": lambda: sensor.publish(
                    "typing/flag", "property", UserProperty=[("tidings-stored", "false")]
                ),
                "rule": lambda: sensor.publish("typing/7", "rule", qos=0),
                "command": lambda: subprocess.run(words, check=True),
            }
            for text, publish in publishers.items():
                publish()
                event, packet = socket.message("event"), device.message()
                self.assertEqual((stream.message()[2], event["data"], packet.payload.decode()), (text, text, text))
                self.assertEqual(
                    (len(stream.ids), event["stored"], "position" in event, packet.qos), (1, False, False, 0)
                )
            self.assertEqual(far.json("/v1/events?topic=typing/%2B&since=earliest")["events"], [])
            self.assertEqual(near.metric("tidings_unstored_published_total"), len(publishers))

    def test_redis(self):
        """A Redis channel in --unstored reaches subscribers of the channel and of a pattern in order, with the right count, and no log"""
        port, count = free_port(), 2000
        with Node("--redis", f"127.0.0.1:{port}", "--unstored", "@redis/ticks/#") as node:
            channel, pattern, publisher = (self.enterContext(RedisConnection(port)) for _ in range(3))
            channel.call("SUBSCRIBE", "ticks/1")
            pattern.call("PSUBSCRIBE", "ticks/*")
            publisher.send(b"".join(command("PUBLISH", "ticks/1", number) for number in range(count)))
            self.assertEqual(set(publisher.replies(count)), {2})
            for subscriber in channel, pattern:
                self.assertEqual([int(reply[-1]) for reply in subscriber.replies(count)], list(range(count)))
            self.assertEqual(node.json("/v1/events?topic=@redis/ticks/1&since=earliest")["events"], [])
            # They also keep their place among stored messages.
            channels = ["stored/a", "ticks/a"]
            channel.send(command("SUBSCRIBE", *channels)).replies(2)
            publisher.send(b"".join(command("PUBLISH", channels[number % 2], number) for number in range(10)))
            self.assertEqual([int(reply[-1]) for reply in channel.replies(10)], list(range(10)))

    def test_library(self):
        """The Python library publishes and receives a message without a position, and reads only the newest ones"""
        with Node() as node, tidings.Client(node.url) as client, concurrent.futures.ThreadPoolExecutor() as pool:
            for price in range(5):
                last = client.publish("prices", price)
            subscription = client.subscribe("prices", since="earliest", newest=True, timeout=20)
            self.assertEqual(next(subscription).data, 4)
            waiting = pool.submit(next, subscription)
            until(
                lambda: client.publish("prices", "soon", stored=False).position == "" and waiting.done(),
                20,
                "the stream gets a message",
            )
            self.assertEqual(
                (waiting.result().data, waiting.result().position, waiting.result().cursor), ("soon", "", last.cursor)
            )

    def test_slow(self):
        """Of two subscribers that stall, one misses unstored messages, which is counted, and the one with newest ends with the last one"""
        with Node("--event-loops", "1") as node:
            _, newest = (
                self.enterContext(
                    SSEStream(node.port, f"/v1/events?topic=ticks&newest={value}", receive_buffer=4096)
                ).wait_for_start()
                for value in ("false", "true")
            )
            count = 200
            for number in range(count):
                node.request(
                    "POST", "/v1/topics/ticks", json.dumps([number, "x" * 50_000]).encode(), {"Tidings-Stored": "false"}
                )
            self.assertGreater(node.metric("tidings_unstored_dropped_total"), 0)
            numbers = []
            while count - 1 not in numbers:
                numbers.append(json.loads(newest.message()[2])[0])
            self.assertEqual(numbers, [*range(len(numbers) - 1), count - 1])
            self.assertLess(len(numbers), count)
