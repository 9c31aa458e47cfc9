"""The workloads of ../measure_libraries.py, with the Python library or with nats-py."""

import asyncio
import contextlib
import secrets
import sys

DATA = "x" * 100


class Tidings:
    async def connect(self, url):
        import aiohttp
        import tidings

        self.url, self.client, self.http = url, tidings.AsyncClient(url), aiohttp.ClientSession()

    def publish(self, topic):
        return self.client.enqueue(topic, DATA)

    async def bare(self, topic):
        async with self.http.post(f"{self.url}/v1/topics/{topic}", data=DATA, raise_for_status=True) as response:
            await response.json()

    async def receive(self, topic, count):
        async with await self.client.subscribe(topic, since="earliest") as messages:
            print("ready", flush=True)
            for _ in range(count):
                await anext(messages)

    async def work(self, topic, count, concurrency):
        async def handle(job):
            nonlocal count
            count -= 1
            if count == 0:
                worker.cancel()

        worker = asyncio.create_task(self.client.work(topic, topic, handle, concurrency=concurrency))
        with contextlib.suppress(asyncio.CancelledError):
            await worker


class JetStream:
    async def connect(self, url):
        import nats

        self.stream = (await nats.connect(url)).jetstream(timeout=600)
        await self.stream.add_stream(name="bench", subjects=["bench.*"])

    def publish(self, topic):
        return self.stream.publish(f"bench.{topic}", DATA.encode(), headers={"Nats-Msg-Id": secrets.token_hex(16)})

    async def receive(self, topic, count):
        messages = await self.stream.subscribe(f"bench.{topic}", ordered_consumer=True)
        print("ready", flush=True)
        async for _ in messages.messages:
            if (count := count - 1) == 0:
                break
        await messages.unsubscribe()

    async def work(self, topic, count, concurrency):
        jobs = await self.stream.pull_subscribe(f"bench.{topic}", durable=topic)
        while count > 0:
            batch = await jobs.fetch(min(count, concurrency), timeout=60)
            await asyncio.gather(*(job.ack_sync(60) for job in batch))
            count -= len(batch)


async def main(url):
    client = JetStream() if url.startswith("nats") else Tidings()
    await client.connect(url)
    while line := await asyncio.to_thread(sys.stdin.readline):
        workload, topic, *numbers = line.split()
        count, concurrency = map(int, numbers)
        match workload:
            case "publish" | "bare":
                for _ in range(count):
                    await getattr(client, workload)(topic)
            case "trickle":  # The pause lets a subscriber finish each message before the next one arrives.
                for _ in range(count):
                    await client.publish(topic)
                    await asyncio.sleep(0.002)
            case "burst":
                await asyncio.gather(*(client.publish(topic) for _ in range(count)))
            case "receive":
                await client.receive(topic, count)
            case "work":
                await client.work(topic, count, concurrency)
        print("done", flush=True)


asyncio.run(main(sys.argv[1]))
