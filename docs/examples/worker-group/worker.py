#!/usr/bin/env python3
"""One worker of a group: worker.py NAME. Needs python3-websockets."""

import asyncio
import json
import random
import sys
import urllib.error
import urllib.request

import websockets

NODE = "127.0.0.1:8080"


async def paint(job):
    """Simulates the work."""
    if job == "crash":
        sys.exit("out of memory")
    if not str(job).startswith("picture"):
        raise ValueError("this is not a picture")
    await asyncio.sleep(random.uniform(0.1, 0.5))


def give_up(job, reason):
    body = json.dumps({"topic": job["topic"], "position": job["position"], "reason": reason})
    try:
        urllib.request.urlopen(f"http://{NODE}/v1/groups/painters/fail?topic=jobs", body.encode(), timeout=10).close()
    except urllib.error.HTTPError as error:
        if error.code != 404:  # Another worker has finished the job meanwhile.
            raise


async def work(name, socket):
    async def send(op, **more):
        await socket.send(json.dumps({"op": op, **more}))

    # A job that crashes its workers cannot say so. The group gives it up after three deliveries.
    await send("subscribe", id="jobs", group="painters", topic="jobs", attempts=3)
    async for text in socket:
        message = json.loads(text)
        match message["op"]:
            case "subscribed":
                print(f"{name} waits for jobs", flush=True)
            case "event":
                try:
                    await paint(message.get("data"))
                except ValueError as problem:  # Another attempt would fail too.
                    await asyncio.to_thread(give_up, message, str(problem))
                    print(f"{name} gave up a job: {problem}", flush=True)
                    continue
                print(f"{name} did {message['data']}", flush=True)
                # If a worker dies before the acknowledgement, another one repeats the job. Thanks to the key, the result is stored only once.
                await send(
                    "publish",
                    ref=message["position"],
                    key=message["position"],
                    topic="results",
                    data=f"{message['data']}, by {name}",
                )
            case "published":  # The result is on disk, so the job is done.
                await send("ack", id="jobs", position=message["ref"])
            case "error":
                raise OSError(message["detail"])


async def main(name):
    while True:
        try:
            async with websockets.connect(f"ws://{NODE}/v1/ws", subprotocols=["tidings.v1"]) as socket:
                await work(name, socket)
        except (OSError, websockets.WebSocketException) as problem:
            print(f"{name}: {problem}; trying again", flush=True)
        await asyncio.sleep(random.uniform(0.2, 1.5))


try:
    asyncio.run(main(sys.argv[1]))
except KeyboardInterrupt:
    pass
