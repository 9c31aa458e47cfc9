"""Application servers with four frameworks. Each broadcasts what a page says to all pages of that framework.

The arguments are the ports. Each port gets a process, whose settings are the files of the guide in the folder with the port's name.
"""

import asyncio
import multiprocessing
import sys

import django
import faststream.redis  # noqa: F401 Imported once for all processes, because it takes a second.
import flask
import flask_sse
import socketio
import uvicorn
from channels.generic.websocket import AsyncWebsocketConsumer
from django.conf import settings
from uvicorn.middleware.wsgi import WSGIMiddleware


def with_socket_io():
    from sockets import sio

    @sio.event
    async def connect(sid, _):
        await sio.enter_room(sid, "lobby")

    @sio.event
    async def say(_, text):
        await sio.emit("line", text, to="lobby")

    return socketio.ASGIApp(sio)


def with_channels():
    from settings import CHANNEL_LAYERS

    settings.configure(CHANNEL_LAYERS=CHANNEL_LAYERS)
    django.setup()

    class Chat(AsyncWebsocketConsumer):
        groups = ["lobby"]

        async def receive(self, text_data):
            await self.channel_layer.group_send("lobby", {"type": "line", "text": text_data})

        async def line(self, event):
            await self.send(event["text"])

    return Chat.as_asgi()


def with_flask():
    from app import app

    @app.post("/stream/say")
    def say():
        flask_sse.sse.publish(flask.request.get_data(as_text=True))
        return ""

    return WSGIMiddleware(app)


def with_faststream():
    from broker import broker

    # FastStream has no pages. This WebSocket stands for the code around it, and there is only one.
    async def serve(_, receive, send):
        @broker.subscriber("orders")
        async def line(text: str):
            await send({"type": "websocket.send", "text": text})

        await receive()
        await send({"type": "websocket.accept"})
        await broker.start()
        while text := (await receive()).get("text"):
            await broker.publish(text, "orders")

    return serve


async def serve(port):
    sys.path.insert(0, port)
    routes = {
        "socket.io": with_socket_io(),
        "channels": with_channels(),
        "stream": with_flask(),
        "faststream": with_faststream(),
    }

    async def route(scope, receive, send):
        await routes[scope["path"].split("/")[1]](scope, receive, send)

    await uvicorn.Server(uvicorn.Config(route, port=int(port), lifespan="off", log_level="warning")).serve()


for each in sys.argv[1:]:
    multiprocessing.get_context("fork").Process(target=lambda: asyncio.run(serve(each))).start()
