#!/usr/bin/python3 -B
"""Measures the processor time that the Python library needs for a message, while it relays many answers at once.
usage: Tests/Long/measure_python.py [ANSWERS] [WORDS PER SECOND] [SECONDS] [read]

With `read`, the same client also subscribes to each answer. The time includes the start and the end of the answers.
This is not a test.
"""

import asyncio
import pathlib
import random
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from harness.node import Node
from harness.python_client import tidings

Node.shards = None


async def measure(node, answers, rate, seconds, reads):
    async def words():
        for _ in range(rate * seconds):
            await asyncio.sleep(random.uniform(0, 2 / rate))
            yield "word "

    async def read(topic):
        text = "".join([message.data async for message in await client.subscribe(topic, since="earliest")])
        assert text == "word " * (rate * seconds), text

    async with tidings.AsyncClient(node.url) as client:
        await client.publish("warm-up", "")
        topics = [f"runs/{number}" for number in range(answers)]
        began = time.monotonic()
        used = time.process_time()
        used_by_node = node.processor_time()
        readers = asyncio.gather(*(read(topic) for topic in topics if reads))
        results = await asyncio.gather(*(client.relay(topic, words()) for topic in topics))
        await readers
        busy = time.process_time() - used
        messages = sum(result.messages for result in results)
        print(
            f"{answers} answers in {time.monotonic() - began:.1f} s: {answers * rate * seconds:,} words in {messages:,} messages, "
            f"{busy / messages * 1e3:.2f} ms for each in Python, {(node.processor_time() - used_by_node) / messages * 1e3:.2f} ms in the node")


def main(answers="100", rate="5", seconds="10", mode=""):
    with Node() as node:
        asyncio.run(measure(node, int(answers), int(rate), int(seconds), mode == "read"))


if __name__ == "__main__":
    main(*sys.argv[1:])
