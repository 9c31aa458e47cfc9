"""The publishes of a Python client share requests, and each subscription has a stream. All succeed and fail one by one.

With several shards, a cursor has several parts.
"""

import asyncio
import itertools
import pathlib
import secrets
import tempfile
import unittest

from harness.clients import Balancer, running
from harness.node import Node, until
from harness.python_client import PATIENCE, Retries, data, tidings


async def take(subscription, count):
    return [await anext(subscription) for _ in range(count)]


async def wait_together(subscriptions):
    """Returns tasks for the next item of each subscription, when all of them are live."""
    tasks = [asyncio.ensure_future(anext(subscription, None)) for subscription in subscriptions]
    await asyncio.to_thread(
        until, lambda: all(each.connection_state == "live" for each in subscriptions), PATIENCE, "the streams"
    )
    return tasks


class SharingTests(unittest.TestCase):
    def setUp(self):
        self.retries = Retries(self)

    def run_client(self, url, function, **options):
        async def run():
            async with tidings.AsyncClient(url, **options) as client:
                await asyncio.wait_for(function(client), 2 * PATIENCE)
            self.assertEqual(asyncio.all_tasks(), {asyncio.current_task()})

        asyncio.run(run())

    def test_many_answers(self):
        """Python: 100 answers wait for a stop, and each stop reaches only its own"""

        async def source(number):
            yield str(number)
            await asyncio.Future()

        async def run(client):
            topics = [f"runs/{number}" for number in range(100)]
            relays = [
                asyncio.create_task(client.relay(topic, source(number), lease=600))
                for number, topic in enumerate(topics)
            ]
            readers = await asyncio.gather(*(client.subscribe(topic, since="earliest") for topic in topics))
            beginnings = await asyncio.gather(*(take(reader, 2) for reader in readers))
            self.assertEqual([data(each) for each in beginnings], [["", str(number)] for number in range(100)])
            endings = await wait_together(readers)
            await client.stop(topics[7])
            self.assertEqual(
                ((await endings[7]).type, (await relays[7]).stopped, await anext(readers[7], None)),
                ("stopped", True, None),
            )
            self.assertEqual(sum(task.done() for task in relays + endings), 2)
            await asyncio.gather(*map(client.stop, topics))
            self.assertEqual({message.type for message in await asyncio.gather(*endings)}, {"stopped"})
            await asyncio.gather(*relays)
            await asyncio.to_thread(until, lambda: not balancer.reading, PATIENCE, "the streams to end")

        with Node(shards=16) as node, running(Balancer([node.port])) as balancer:
            self.run_client(balancer.url, run)

    def test_batches(self):
        """Python: publishes that are made together share a request, have their own results, and fit a small --max-message"""

        async def run(client):
            await client.publish("closed", "", close=True)
            # A request that is lost costs each of its messages one retry.
            balancer.loses = b'"published":3,"failed":3'
            results = asyncio.gather(
                client.publish("a", "text"),
                client.publish("a/+", ""),
                client.publish("closed", "late"),
                client.publish("a", b"\xff", retain=True),
                client.publish("b", "", if_match="9"),
                client.publish("c", {"a": 1}),
                return_exceptions=True,
            )
            await asyncio.to_thread(until, lambda: self.retries.records, PATIENCE, "the loss")
            balancer.loses = None
            self.assertEqual(
                [
                    result.duplicate if isinstance(result, tidings.Published) else type(result)
                    for result in await results
                ],
                [True, tidings.InvalidRequestError, tidings.TopicClosedError, True, tidings.ConflictError, True],
            )
            payloads = [f"{number} " * 20 for number in range(60)] + ["x" * 2_000]
            await asyncio.gather(*(client.publish("many", payload) for payload in payloads))
            self.assertCountEqual(data(await client.history("many", limit=100)), payloads)

        with Node("--max-message", "2KiB", shards=16) as node, running(Balancer([node.port])) as balancer:
            self.run_client(balancer.url, run)

    def test_overlap(self):
        """Python: subscriptions with overlapping filters each get their messages once, while others join, are slow and are dropped"""

        async def run(client):
            everything, one, slow = [
                await client.subscribe(filters) for filters in ("many/#", ["many/1", "many/+/none"], "many/+")
            ]
            firsts = await wait_together([everything, one, slow])
            await client.publish("many/1", "first")
            self.assertEqual(data(await asyncio.gather(*firsts)), ["first"] * 3)
            # This is more than the slow subscription may keep.
            sent = [(f"many/{number % 5}", f"{number} " + "x" * 80_000) for number in range(60)]
            reading = [asyncio.create_task(take(everything, 60)), asyncio.create_task(take(one, 12))]
            late = {}
            for number, message in enumerate(sent):
                if number % 10 == 0:
                    late[number] = asyncio.create_task(take(await client.subscribe("many/+"), 60 - number))
                await client.publish(*message)
            received, only_one = await asyncio.gather(*reading)
            self.assertCountEqual(data(received), [text for _, text in sent])
            self.assertEqual(data(only_one), [text for topic, text in sent if topic == "many/1"])
            for number, task in late.items():
                self.assertCountEqual(data(await task), [text for _, text in sent[number:]])
            self.assertCountEqual(data(await take(slow, 60)), data(received))
            self.assertCountEqual(
                data(await take(await client.subscribe("many/#", cursor=received[29].cursor), 30)), data(received[30:])
            )

        with Node(shards=16) as node:
            self.run_client(node.url, run)

    def test_leaving_and_dropping(self):
        """Python: leaving the loop, closing and dropping a subscription close its stream, and a later loop misses nothing"""

        def wait_for_streams(count):
            until(lambda: len(balancer.reading) == count, PATIENCE, f"{count} streams")

        async def run(client):
            subscription = await client.subscribe("left")
            for number in range(2):
                await client.publish("left", number)
                async for item in subscription:
                    self.assertEqual(item.data, number)
                    break
                await asyncio.to_thread(wait_for_streams, 0)
            async with await client.subscribe("left") as closed:
                dropped = await client.subscribe("left")
                await asyncio.to_thread(wait_for_streams, 2)
                waiting = asyncio.ensure_future(anext(closed, "ended"))
            del dropped
            await asyncio.to_thread(wait_for_streams, 0)
            self.assertEqual(await waiting, "ended")

        with Node() as node, running(Balancer([node.port])) as balancer:
            self.run_client(balancer.url, run)
            with tidings.Client(balancer.url) as client:
                subscription = client.subscribe("left", since="earliest", timeout=PATIENCE)
                self.assertEqual(data(itertools.islice(subscription, 2)), [0, 1])
                wait_for_streams(0)
                client.publish("left", 2)
                self.assertEqual(next(subscription).data, 2)
                wait_for_streams(1)
                del subscription
                wait_for_streams(0)

    def test_add_while_values_arrive(self):
        """Python: a filter that is added right after the start costs none of 3,000 current values"""

        async def run(client):
            await asyncio.gather(*(client.set(f"devices/{number}", "x" * 1_000) for number in range(3_000)))
            subscription = await client.subscribe("devices/+", retained=True)
            await subscription.add("room")
            await client.publish("room", "joined")
            *values, last = await take(subscription, 3_001)
            self.assertEqual((len({each.topic for each in values}), last.data), (3_000, "joined"))

        with Node() as node:
            self.run_client(node.url, run)

    def test_revocation_and_gap(self):
        """Python: a revocation ends only its own subscription, and each of the others gets its own gap"""

        async def run(client):
            lost, *kept = [await client.subscribe(topic) for topic in ("lost", "kept/1", "kept/2")]
            refused, *gaps = await wait_together([lost, *kept])
            (folder / "new").write_text("user ann subscribe kept/#, publish kept/#\n")
            (folder / "new").rename(folder / "rules")
            with self.assertRaisesRegex(tidings.ForbiddenError, "lost"):
                await refused
            other.publish("kept/2", "elsewhere", {"Authorization": f"Bearer {token}"})
            balancer.ports = [other.port]
            balancer.cut()
            self.assertEqual([gap.reason for gap in await asyncio.gather(*gaps)], ["foreign"] * 2)
            await client.publish("kept/1", "new")
            self.assertEqual(data([await anext(each) for each in kept]), ["new", "elsewhere"])

        folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        secret = secrets.token_hex(32)
        token = tidings.create_token(secret, "ann")
        (folder / "secret").write_text(secret)
        (folder / "rules").write_text("user ann subscribe #, publish #\n")
        options = ("--jwt-secret-file", f"{folder}/secret", "--access", f"{folder}/rules")
        with (
            Node(*options, shards=16) as node,
            Node(*options, shards=16) as other,
            running(Balancer([node.port])) as balancer,
        ):
            self.run_client(balancer.url, run, token=token)


if __name__ == "__main__":
    unittest.main()
