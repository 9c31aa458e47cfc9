"""The Python library relays the output of a producer, also while the nodes of a cluster are killed."""

import asyncio
import concurrent.futures
import threading
import unittest

from harness.cluster import Cluster
from harness.node import Node, until
from harness.node_test import NodeTest
from harness.python_client import PATIENCE, Retries, lossy_proxy, tidings


class RelayTests(NodeTest):
    options = ("--max-message", "64KiB")

    def setUp(self):
        self.retries = Retries(self)
        self.client = self.enterContext(tidings.Client(self.node.url))

    def read(self, topic):
        """Returns the text of a run, and the type of its last message. Only returns if the topic is closed."""
        messages = list(self.client.subscribe(topic, since="earliest", timeout=PATIENCE))
        return "".join(message.data for message in messages if message.type != "failed"), messages[-1].type

    def run_async(self, function):
        async def run():
            async with tidings.AsyncClient(self.node.url) as client:
                await asyncio.wait_for(function(client), PATIENCE)
            self.assertEqual(asyncio.all_tasks(), {asyncio.current_task()})

        asyncio.run(run())

    def test_complete(self):
        """Python: a relay joins text up to a limit, keeps other values apart, skips empty pieces and closes the topic"""
        words = [f"{number} {'é' * 100} " for number in range(3_000)]

        async def source():
            for word in words:
                yield word

        async def relay(client):
            result = await client.relay("long", source())
            self.assertTrue(not result.stopped and result.messages < len(words), result)

        self.run_async(relay)
        self.assertEqual(self.read("long"), ("".join(words), None))
        result = self.client.relay("mixed", ["a", None, "", {"tool": 1}, {"tool": 2}, "b"])
        messages = [
            (item.data, item.type) for item in self.client.subscribe("mixed", since="earliest", timeout=PATIENCE)
        ]
        self.assertEqual(
            (messages, result.messages),
            ([("", "started")] + [(value, None) for value in ["a", {"tool": 1}, {"tool": 2}, "b"]], 4),
        )

    def test_plain_generator(self):
        """Python: `AsyncClient.relay` reads and closes a generator that blocks on one other thread, so the event loop continues"""
        may_continue, threads = threading.Event(), []

        def source():
            try:
                threads.append(threading.get_ident())
                yield "one "
                self.assertTrue(may_continue.wait(PATIENCE))
                while True:
                    threads.append(threading.get_ident())
                    yield "more "
            finally:
                threads.append("closed")

        async def relay(client):
            relaying = asyncio.create_task(client.relay("local", source()))
            async for run in client.read_run("local"):
                if run.text == "one ":
                    await client.stop("local")
                if run.state == "stopped":
                    may_continue.set()
            self.assertTrue((await relaying).stopped)
            await client.relay("listed", ["a", "b"])

        self.run_async(relay)
        self.assertEqual((threads[1:], self.read("listed")), ([threads[0], "closed"], ("ab", None)))
        self.assertNotEqual(threads[0], threading.get_ident())

    def test_lost_responses(self):
        """Python: a relay repeats no text when the response to each publish is lost once, including the first and the one that closes"""
        proxy = lossy_proxy(self, self.node, lambda response: b'"duplicate":false' in response)
        with tidings.Client(proxy) as client:
            result = client.relay("lossy", ["one ", "two ", "three"])
        self.assertEqual(
            (self.read("lossy"), len(self.retries.records)), (("one two three", None), result.messages + 2)
        )

    def test_failure(self):
        """Python: if the source fails or is interrupted, readers get its text and `failed`, and the caller gets the exception"""

        def source(error):
            yield "so far"
            raise error

        async def async_source():
            for piece in source(KeyError("model")):
                yield piece

        async def relay(client):
            with self.assertRaisesRegex(KeyError, "model"):
                await client.relay("failed/async", async_source())

        self.run_async(relay)
        for kind in (KeyError, KeyboardInterrupt):
            with self.assertRaises(kind):
                self.client.relay(f"failed/{kind.__name__}", source(kind()))
        for name in ("async", "KeyError", "KeyboardInterrupt"):
            self.assertEqual(self.read(f"failed/{name}"), ("so far", "failed"))

    def test_large_pieces(self):
        """Python: text that is too large is divided, and readers are told of any other piece that cannot be stored"""
        text = "é🙂" * 200_000
        refused = [
            tidings.Piece("tool-result", value)
            for value in ({"a": "x" * 1_200_000}, bytes(12 << 20), bytes(70 << 20), {1, 2})
        ]
        self.assertIsNone(self.client.relay("large", [text, *refused, "after"]).error)
        *_, run = self.client.read_run("large")
        omitted = tidings.Piece("omitted", {"type": "tool-result"})
        self.assertEqual(
            run, tidings.Run("complete", (tidings.Piece("text", text), *[omitted] * 4, tidings.Piece("text", "after")))
        )
        self.assertEqual(len(self.retries.warnings), 1, self.retries.warnings)
        with Node("--max-message", "2KiB") as node, tidings.Client(node.url) as client:
            client.relay("small", [text[:3_000]])
            self.assertEqual(
                list(client.read_run("small"))[-1], tidings.Run("complete", (tidings.Piece("text", text[:3_000]),))
            )

    def test_refused_piece(self):
        """Python: if a piece is refused, a relay publishes nothing after it, lets its source finish, and returns the reason"""

        def source():
            self.client.publish("refused", "before", close=True)
            yield "refused"
            until(lambda: self.retries.warnings, PATIENCE, "the refusal")
            yield "after"
            finished.append(True)

        finished = []
        self.assertIsInstance(self.client.relay("refused", source()).error, tidings.TopicClosedError)
        self.assertEqual((self.read("refused"), finished, len(self.retries.warnings)), (("before", None), [True], 1))

    def test_stop_and_cancel(self):
        """Python: stop or a cancellation interrupts a source that waits, and readers are told which it was"""

        async def source():
            try:
                yield "thinking"
                await asyncio.Future()
            finally:
                await asyncio.sleep(0)
                closed.append(True)

        async def relay(client):
            for topic in ("stopped", "cancelled"):
                subscription = await client.subscribe(topic)
                task = asyncio.create_task(client.relay(topic, source()))
                self.assertEqual([(await anext(subscription)).data for _ in range(2)], ["", "thinking"])
                if topic == "stopped":
                    await client.stop(topic)
                    self.assertEqual(await task, tidings.Relayed(messages=1, stopped=True))
                else:
                    task.cancel()
                    await asyncio.wait([task])
                    self.assertTrue(task.cancelled())

        closed = []
        self.run_async(relay)
        self.assertEqual(
            (self.read("stopped"), self.read("cancelled"), closed),
            (("thinking", "stopped"), ("thinking", "failed"), [True, True]),
        )

    def test_shutdown(self):
        """Python: readers get `failed` when the program ends or closes its client during a relay"""

        async def source():
            yield "thinking"
            await asyncio.Future()

        async def main(topic):
            client = tidings.AsyncClient(self.node.url)
            subscription = await client.subscribe(topic, timeout=PATIENCE)
            tasks.append(asyncio.create_task(client.relay(topic, source())))
            self.assertEqual([(await anext(subscription)).data for _ in range(2)], ["", "thinking"])
            if topic == "shutdown/close":
                await client.aclose()
                with self.assertRaisesRegex(tidings.TidingsError, "closed before the end"):
                    await tasks[-1]

        tasks = []
        for topic in ("shutdown/close", "shutdown/exit"):
            asyncio.run(main(topic))
            self.assertEqual(self.read(topic), ("thinking", "failed"))
            self.assertEqual(list(self.client.read_run(topic))[-1].reason, "The producer was shut down.")

    def test_stop_in_plain_code(self):
        """Python: after stop, the topic is closed while a plain source still blocks, and an earlier stop keeps it from starting"""

        def source():
            try:
                yield "first"
                self.client.stop("blocked")
                seen.append(self.read("blocked"))
                yield "dropped"
                seen.append("continued")
            finally:
                seen.append("closed")

        seen = []
        pieces = source()
        self.assertTrue(self.client.relay("blocked", pieces).stopped)
        self.client.stop("early")
        self.assertEqual(self.client.relay("early", source()), tidings.Relayed(messages=0, stopped=True))
        self.assertEqual((seen, self.read("early")), ([("first", "stopped"), "closed"], ("", "stopped")))

    def test_back_pressure(self):
        """Python: while nothing can be stored, a relay stops reading its source"""

        async def source():
            self.node.pause()
            for number in range(3_000):
                read.append(f"{number} ")
                yield read[-1]

        async def relay(client):
            task = asyncio.create_task(client.relay("paused", source()))
            try:
                await asyncio.to_thread(until, lambda: len(read) >= 1_000, PATIENCE, "the source to be read")
                for _ in range(5_000):  # Enough turns of the event loop to read the rest.
                    await asyncio.sleep(0)
                self.assertLess(len(read), 1_100)
            finally:
                self.node.resume()
            await task

        read = []
        self.run_async(relay)
        self.assertEqual((self.read("paused"), len(read)), (("".join(read), None), 3_000))


class ClusterTests(unittest.TestCase):
    def setUp(self):
        self.retries = Retries(self)
        self.cluster = self.enterContext(Cluster(options=("--drain-window", "1s"), broker_options=("--shards", "4")))
        self.pool = self.enterContext(concurrent.futures.ThreadPoolExecutor(4))
        self.urls = [edge.url for edge in self.cluster.edges]

    def connect(self, urls, **options):
        return self.enterContext(tidings.Client(urls, **options))

    def test_killed(self):
        """Python: an answer stays exact for two readers while the producer's node and then the leader are killed, and stop still arrives"""
        topic = "@run/1"
        leader = self.cluster.leader_of_topic("@run/shard")
        words = [f"{number} " for number in range(2_000)]
        texts = [[], []]

        def read(urls, text):
            for message in self.connect(urls).subscribe(topic, since="earliest", timeout=PATIENCE):
                text.append(message.data)
            return message.type

        def wait_for_readers(count):
            until(lambda: all(len("".join(text).split()) >= count for text in texts), PATIENCE, f"{count} words")

        def source():
            for number, word in enumerate(words):
                if number % 100 == 50:
                    wait_for_readers(number - 20)
                yield word
                if victim := {600: self.cluster.edges[0], 1_300: leader}.get(number):
                    victim.kill()
            wait_for_readers(len(words))
            self.connect(self.urls).stop(topic)
            concurrent.futures.wait(readers)

        readers = [self.pool.submit(read, urls, text) for urls, text in zip([self.urls, self.urls[::-1]], texts)]
        self.assertTrue(self.connect(self.urls).relay(topic, source()).stopped)
        self.assertEqual([reader.result() for reader in readers], ["stopped"] * 2)
        self.assertEqual(["".join(text) for text in texts], ["".join(words)] * 2)

    def test_drained(self):
        """Python: a publisher and a consumer lose and repeat nothing while one node drains, one hangs and all brokers restart"""
        first = self.cluster.edges[0]
        client = self.connect(self.urls)
        subscription = client.subscribe("orders/+", consumer="orders", timeout=PATIENCE)
        received = []

        def consume():
            for message in subscription:
                if message.data == "end":
                    return
                received.append((message.topic, message.data))
                subscription.ack(message)

        def publish(client, count=10):
            for _ in range(count):
                sent.append((f"orders/{len(sent) % 7}", len(sent)))
                client.publish(*sent[-1])

        def wait_for_consumer():
            until(lambda: len(received) >= len(sent) or consumer.done(), PATIENCE, "the consumer")

        sent = []
        consumer = self.pool.submit(consume)
        publish(client)
        wait_for_consumer()
        self.assertEqual(first.request("POST", f"/v1/cluster/nodes/{first.name}/drain")[0], 202)
        until(
            lambda: any(first.url in record.getMessage() for record in self.retries.records),
            PATIENCE,
            "the consumer to leave",
        )
        publish(client)
        wait_for_consumer()

        first.pause()
        publish(self.connect(self.urls, timeout=1))
        first.kill()

        for broker in self.cluster.brokers:
            broker.kill()
        publisher = self.pool.submit(publish, client)
        for broker in self.cluster.brokers:
            broker.start(wait=False)
        publisher.result()
        wait_for_consumer()
        client.publish("orders/0", "end")
        consumer.result()
        # The sort keeps the order within each topic.
        self.assertEqual(sorted(received, key=lambda each: each[0]), sorted(sent))
        self.assertEqual(next(client.subscribe("orders/+", consumer="orders", timeout=PATIENCE)).data, "end")


if __name__ == "__main__":
    unittest.main()
