#!/usr/bin/env python3
"""One worker of a group: worker.py NAME. Needs python3-websockets."""

import asyncio
import json
import random
import sys

import websockets

NODE = "ws://127.0.0.1:8080/v1/ws"


async def work(name, socket):
    async def send(op, **more):
        await socket.send(json.dumps({"op": op, **more}))

    await send("subscribe", id="jobs", group="painters", topic="jobs")
    async for text in socket:
        message = json.loads(text)
        match message["op"]:
            case "subscribed":
                print(f"{name} waits for jobs", flush=True)
            case "event":
                await asyncio.sleep(random.uniform(0.1, 0.5))  # simulates the work
                print(f"{name} did {message['data']}", flush=True)
                # If a worker dies before the acknowledgement, another one repeats the job. Thanks to the key, the result is stored only once.
                await send("publish", ref=message["position"], key=message["position"], topic="results", data=f"{message['data']}, by {name}")
            case "published":  # The result is on disk, so the job is done.
                await send("ack", id="jobs", position=message["ref"])
            case "error":
                raise OSError(message["detail"])


async def main(name):
    while True:
        try:
            async with websockets.connect(NODE, subprotocols=["tidings.v1"]) as socket:
                await work(name, socket)
        except (OSError, websockets.WebSocketException) as problem:
            print(f"{name}: {problem}; trying again", flush=True)
        await asyncio.sleep(random.uniform(0.2, 1.5))


try:
    asyncio.run(main(sys.argv[1]))
except KeyboardInterrupt:
    pass
