"""Runs the commands of ../README.md with the Python library."""

import asyncio
import json
import logging
import ssl
import sys
import urllib.error
import urllib.request

import tidings

clients, subscriptions, notes, newest_items, sources, waits = {}, {}, {}, {}, {}, {}
workers, calls = {}, {}
TLS = ssl.create_default_context()  # Each client would take long to load its own.


async def features():
    return (
        "catch-up addresses own-ca retry-reports message-cursors newest grants partial-refusal changing-filters signing "
        "consumers load moderation workers queue cancel"
    ).split()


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


async def subscribe(name, client, filters, continues=False, changes=False, **start):
    notes[name] = []
    sources[name] = clients[client], filters
    on_refused = (lambda filter, _: notes[name].append(filter)) if continues else None
    subscriptions[name] = await clients[client].subscribe(filters, on_refused=on_refused, **start)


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
            "correlation": item.correlation_data.hex(),
        }
    return fields


async def setFilters(name, filters):
    """An application changes its filters with a new subscription, while it reads nothing from the old one."""
    client, old = sources[name]
    sources[name] = client, filters
    if name in waits:
        waits[name].cancel()
    added = [filter for filter in filters if filter not in old]
    starting = asyncio.create_task(client.subscribe(filters, cursor=subscriptions[name].cursor, added=added))
    subscriptions[name] = starting
    subscriptions[name] = await starting
    return subscriptions[name].cursor


async def take(name, count):
    async def read():
        while len(items) < count and (item := await anext(subscriptions[name], None)):
            items.append(describe(item))
            newest_items[name] = item

    items = []
    while True:
        if isinstance(subscriptions[name], asyncio.Task):
            await asyncio.wait([subscriptions[name]])
            continue
        reading = waits[name] = asyncio.create_task(read())
        await asyncio.wait([reading])
        if not reading.cancelled():
            reading.result()
            return items


async def cursor(name):
    return subscriptions[name].cursor


async def unsubscribe(name):
    del subscriptions[name]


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


async def work(name, client, group, filter, url, ackWait=30, retryDelay=1, **options):
    def handler(job):
        body = json.dumps({"topic": job.topic, "position": job.position, "attempt": job.attempt, "text": job.data})
        try:
            urllib.request.urlopen(url, body.encode()).close()
        except urllib.error.HTTPError as error:
            raise (tidings.DeadLetter if error.code == 422 else RuntimeError)(error.read().decode()) from None

    running = clients[client].work(group, filter, handler, ack_wait=ackWait, retry_delay=retryDelay, **options)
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
        return {
            "error": {"kind": type(error).__name__, "message": str(error), "outcome": error.outcome, "key": error.key}
        }


async def run(id, op, **arguments):
    print(json.dumps({"id": id, **await reply_for(globals()[op](**arguments))}), flush=True)


async def main():
    async with asyncio.TaskGroup() as commands:
        while line := await asyncio.to_thread(sys.stdin.readline):
            commands.create_task(run(**json.loads(line)))


logging.getLogger("tidings").setLevel(logging.ERROR)
asyncio.run(main())
