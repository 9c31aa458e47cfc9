#!/usr/bin/env python3
"""Sends a Web Push for each message that its user has not seen in time: notify.py KEY_FILE [SECONDS]."""

import base64
import json
import re
import sys
import time
import urllib.parse

import py_vapid
import pywebpush
import requests
import tidings
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

NODE = "http://127.0.0.1:8080"
CONTACT = "mailto:you@example.com"  # A push service writes to this address if your pushes cause trouble.
# The page chooses the endpoint. Without this check, a user could make the worker post to your internal services.
PUSH_SERVICES = (
    r"https://([\w-]+\.)*(fcm\.googleapis\.com|push\.services\.mozilla\.com|push\.apple\.com|notify\.windows\.com)/"
)

key = py_vapid.Vapid.from_file(sys.argv[1])  # It creates the file if necessary.
wait = float(sys.argv[2]) if len(sys.argv) > 2 else 10
client = tidings.Client(NODE)


def url_of(topic):
    return f"{NODE}/v1/topics/{urllib.parse.quote(topic)}"


def retained(topic):
    response = requests.get(url_of(topic), timeout=10)
    if response.status_code == 404:
        return None
    response.raise_for_status()
    return response.text


def unseen_messages(user):
    """Returns the positions of the messages after the last one that the user has seen, up to 100."""
    positions = [message.position for message in client.history(f"inbox/{user}", limit=100)]
    seen = retained(f"seen/{user}")
    return positions[positions.index(seen) + 1 :] if seen in positions else positions


def notify(job):
    user = job.topic.split("/")[1]
    # The wait counts from the time of the message, so a job that has waited in the queue does not wait again.
    time.sleep(max(0, job.time.timestamp() + wait - time.time()))
    unseen = unseen_messages(user)
    if job.position not in unseen or not (device := retained(f"devices/{user}")):
        return print(f"no push for {user}", flush=True)
    subscription = json.loads(device)
    if not re.match(PUSH_SERVICES, subscription["endpoint"]):
        raise tidings.DeadLetter("The device's endpoint is not a known push service.")
    data = json.dumps({"text": str(job.data)[:200], "unseen": len(unseen)})
    try:
        pywebpush.webpush(subscription, data, key, {"sub": CONTACT}, ttl=86_400, timeout=10)
    except pywebpush.WebPushException as error:
        if error.response is None or error.response.status_code not in (404, 410):
            raise  # The job comes back later, and checks again whether the user has seen the message.
        # The user has withdrawn the permission.
        requests.delete(url_of(f"devices/{user}"), timeout=10).raise_for_status()
        return print(f"{user} wants no more pushes", flush=True)
    print(f"pushed to {user}", flush=True)


public_key = key.public_key.public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
client.publish("push-key", base64.urlsafe_b64encode(public_key).rstrip(b"=").decode(), retain=True)
print("waiting for messages", flush=True)
client.work("notifiers", "inbox/+", notify, concurrency=20, since="5m")
