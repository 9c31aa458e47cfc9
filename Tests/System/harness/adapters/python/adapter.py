"""Runs the commands of ../README.md with the Python library."""

import asyncio
import contextlib
import json
import logging
import ssl
import sys
import urllib.error
import urllib.request

import tidings

clients, subscriptions, notes, newest_items, connection_states = {}, {}, {}, {}, {}
copies, copiers = {}, {}
workers, calls = {}, {}
TLS = ssl.create_default_context()  # Each client would take long to load its own.


async def features():
    return "catch-up own-ca message-cursors newest cancel signing members consumers load moderation workers".split()


async def connect(name, urls, retryFor, tokenUrl=None, grantUrl=None, caFile=None, deflate=False):
    def token():
        with urllib.request.urlopen(tokenUrl) as response:
            return response.read().decode()

    def grants(topics):
        with urllib.request.urlopen(grantUrl, json.dumps(topics).encode()) as response:
            return json.load(response)

    notes[name] = []
    clients[name] = tidings.AsyncClient(
        urls,
        token=tokenUrl and token,
        grants=grantUrl and grants,
        retry_for=retryFor,
        tls=ssl.create_default_context(cafile=caFile) if caFile else TLS,
        on_retry=lambda error, _: notes[name].append(str(error)),
    )


async def reported(name):
    """The retries of a client, or the filters that a subscription has lost."""
    return notes[name]


async def reset():
    while clients:
        await clients.popitem()[1].aclose()


def arguments_of(topic, text=None, json=None, hex=None, size=None, correlation=None, **options):
    names = {"responseTopic": "response_topic", "ifMatch": "if_match"}
    options = {names.get(name, name): value for name, value in options.items()}
    data = "x" * size if size else bytes.fromhex(hex) if hex else json if text is None else text
    return {"topic": topic, "data": data, "correlation_data": correlation and bytes.fromhex(correlation), **options}


async def result_of(call):
    published = await call
    return {"duplicate": published.duplicate, "dropped": published.dropped, "position": published.position}


async def publish(client, **message):
    return await result_of(clients[client].publish(**arguments_of(**message)))


async def enqueue(name, client, messages, interval=None):
    calls[name] = []
    for message in messages:
        calls[name].append(clients[client].enqueue(**arguments_of(**message)))
        if interval:
            await asyncio.sleep(interval)


async def outcomes(name):
    await asyncio.wait(calls[name])
    cancelled = {"error": {"kind": "Cancelled", "message": ""}}
    return [cancelled if call.cancelled() else await reply_for(result_of(call)) for call in calls[name]]


async def cancel(name, index):
    calls[name][index].cancel()


async def close(client):
    await clients[client].aclose()


async def get(client, topic):
    current = await clients[client].get(topic)
    return {"version": current.version, "value": current.message and describe(current.message)}


async def set(client, **message):
    return await result_of(clients[client].set(**arguments_of(**message)))


async def clear(client, topic, ifMatch=None):
    return await result_of(clients[client].clear(topic, if_match=ifMatch))


async def update(client, topic, edit, ttl=None):
    def change(count):
        counts.append(count)
        if edit == "throw":
            raise tidings.ConflictError("from the function")
        return {"n": [(count or 0) + 1]} if edit == "add" else tidings.CLEAR if edit == "clear" else None

    counts, decode = [], (lambda data: data["n"][0]) if edit == "add" else None
    updated = await clients[client].update(topic, change, decode=decode, ttl=ttl)
    return {"changed": updated.changed, "calls": len(counts)}


async def readValues(client, filter, maxBytes=None):
    return await clients[client].values(filter, **({"max_bytes": maxBytes} if maxBytes else {}))


async def state(name, client, filter, maxBytes=None, expectsJson=False):
    async def copy_changes():
        with contextlib.suppress(tidings.TidingsError):  # `values` reports it.
            async for change in subscriptions[name].changes():
                if change.message:
                    copies[name][change.topic] = type(change.error).__name__ if change.error else change.value
                else:
                    del copies[name][change.topic]

    options = {"max_bytes": maxBytes} if maxBytes else {}
    subscriptions[name] = await clients[client].state(filter, decode=dict if expectsJson else None, **options)
    copies[name] = {}
    copiers[name] = asyncio.create_task(copy_changes())


async def values(name):
    state = subscriptions[name]
    if state.error:
        raise state.error
    errors = {topic: type(error).__name__ for topic, error in state.errors.items()}
    return {"complete": state.is_complete, "values": dict(state) | errors, "copy": copies[name]}


async def subscribe(name, client, filters, continues=False, **start):
    notes[name], connection_states[name] = [], ["connecting"]
    subscriptions[name] = await clients[client].subscribe(
        filters,
        on_refused=(lambda filter, _: notes[name].append(filter)) if continues else None,
        on_connection_state=connection_states[name].append,
        **start,
    )


async def add(name, filter, **start):
    return await subscriptions[name].add(filter, **start)


async def remove(name, filter):
    subscriptions[name].remove(filter)


async def connectionStates(name):
    return connection_states[name]


async def queryMembers(client, topic):
    presence = await clients[client].members(topic)
    return {"count": presence.count, "members": [{"id": each.id, "data": each.data} for each in presence.members]}


def describe(item):
    if isinstance(item, tidings.Gap):
        return {"gap": item.reason, "topics": item.topics, "cursor": item.cursor}
    kind = {str: "text", bytes: "hex"}.get(type(item.data), "json")
    fields = {
        "topic": item.topic,
        "type": item.type,
        "sender": item.sender,
        "cursor": item.cursor,
        kind: item.data.hex() if kind == "hex" else item.data,
    }
    if item.properties:
        lists = {name: [value] if isinstance(value, str) else value for name, value in item.properties.items()}
        fields |= {
            "properties": lists,
            "responseTopic": item.response_topic,
            "correlation": item.correlation_data and item.correlation_data.hex(),
        }
    return fields


async def take(name, count):
    items = []
    while len(items) < count and (item := await anext(subscriptions[name], None)):
        items.append(describe(item))
        newest_items[name] = item
    return items


async def cursor(name):
    return subscriptions[name].cursor


async def unsubscribe(name):
    if isinstance(ended := subscriptions.pop(name), tidings.AsyncState):
        await ended.aclose()


async def acknowledge(name):
    await subscriptions[name].ack(newest_items[name])


async def removeMessage(client, topic, position):
    return await clients[client].remove_message(topic, position)


async def removeFromRoom(client, user, topic):
    await clients[client].remove_from_room(user, topic)


async def disconnect(client, user):
    return (await clients[client].disconnect(user)).connections


async def signToken(secret, user, expiresIn, **permissions):
    return signed(tidings.create_token, secret, user, expires_in=expiresIn, **permissions)


async def signGrant(secret, user, topic, expiresIn, publish=False):
    return signed(tidings.create_grant, secret, user, topic, expires_in=expiresIn, publish=publish)


def signed(sign, *arguments, **options):
    try:
        return sign(*arguments, **options)
    except ValueError as error:
        raise tidings.InvalidRequestError(str(error)) from error


async def follow(client, filters, loadUrl, loadTimeout, count):
    def load():
        with urllib.request.urlopen(loadUrl) as response:
            return response.read().decode()

    changes = clients[client].follow(filters, lambda: asyncio.to_thread(load), load_timeout=loadTimeout)
    return [(await anext(changes)).data for _ in range(count)]


async def history(client, topic, count, before=None, upTo=None):
    return [
        describe(message) | {"position": message.position}
        for message in await clients[client].history(topic, before=before, up_to=upTo, limit=count)
    ]


async def work(name, client, group, filter, url, ackWait=30, retryDelay=1, timeLimit=None, **options):
    def handler(job):
        body = json.dumps({"topic": job.topic, "position": job.position, "attempt": job.attempt, "text": job.data})
        try:
            with urllib.request.urlopen(url, body.encode()) as response:
                return asyncio.sleep(3600) if response.read() == b"hang" else None
        except urllib.error.HTTPError as error:
            raise (tidings.DeadLetter if error.code == 422 else RuntimeError)(error.read().decode()) from None

    options |= {"ack_wait": ackWait, "retry_delay": retryDelay, "time_limit": timeLimit}
    running = clients[client].work(group, filter, handler, **options)
    workers[name] = asyncio.create_task(running)


async def stopWork(name):
    workers[name].cancel()
    await awaitWork(name)


async def awaitWork(name):
    await asyncio.wait([workers[name]])
    if not workers[name].cancelled():
        workers[name].result()


async def reply_for(work):
    try:
        return {"value": await work}
    except tidings.TidingsError as error:
        kind = "Cancelled" if isinstance(error, tidings.RemovedError) else type(error).__name__
        return {"error": {"kind": kind, "message": str(error), "outcome": error.outcome, "key": error.key}}


async def run(id, op, **arguments):
    print(json.dumps({"id": id, **await reply_for(globals()[op](**arguments))}), flush=True)


async def main():
    async with asyncio.TaskGroup() as commands:
        while line := await asyncio.to_thread(sys.stdin.readline):
            commands.create_task(run(**json.loads(line)))


logging.getLogger("tidings").setLevel(logging.ERROR)
asyncio.run(main())
