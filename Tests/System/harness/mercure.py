"""Tokens and settings of a Mercure hub."""

import json

from .access import create_token

PATH = "/.well-known/mercure"
PUBLISHER_KEY, SUBSCRIBER_KEY = "!ChangeThisMercureHubJWTSecretKey!", "the key for the subscribers of the hub"
HUB = {"protocol": "mercure", "publisherKeys": [PUBLISHER_KEY], "subscriberKeys": [SUBSCRIBER_KEY], "anonymous": True}


def configure(folder, **hubs):
    """Writes the files, and returns the options for them. The node's own protocols are open to the test."""
    (folder / "rules").write_text("anyone subscribe #, publish #, admin\n")
    (folder / "new").write_text(json.dumps(hubs))
    (folder / "new").rename(folder / "applications")
    return "--access", str(folder / "rules"), "--applications", str(folder / "applications")


def publisher_token(*selectors, key=PUBLISHER_KEY, lifetime=600):
    return create_token(key.encode(), None, lifetime, mercure={"publish": selectors})


def subscriber_token(*selectors, key=SUBSCRIBER_KEY, lifetime=600, payload=None):
    return create_token(key.encode(), None, lifetime, mercure={"subscribe": selectors, "payload": payload})


def bearer(token):
    return {"Authorization": f"Bearer {token}"}
