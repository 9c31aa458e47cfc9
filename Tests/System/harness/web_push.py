"""Stands in for a browser's push service, and for the browsers that decrypt its messages."""

import base64
import collections
import http.server
import json
import secrets
import subprocess

from .clients import running

# These run in the environment of pywebpush, which has the packages for the encryption.
CREATE_KEY = """
from cryptography.hazmat.primitives import serialization as s
from cryptography.hazmat.primitives.asymmetric import ec
key = ec.generate_private_key(ec.SECP256R1())
print(key.private_numbers().private_value, key.public_key().public_bytes(s.Encoding.X962, s.PublicFormat.UncompressedPoint).hex())
"""
DECRYPT = """
import sys, http_ece
from cryptography.hazmat.primitives.asymmetric import ec
key = ec.derive_private_key(int(sys.argv[1]), ec.SECP256R1())
print(http_ece.decrypt(bytes.fromhex(sys.argv[3]), private_key=key, auth_secret=bytes.fromhex(sys.argv[2])).decode())
"""


class PushService:
    """The device with the name `gone` has unsubscribed. `senders` are the public keys that have signed pushes."""

    def __init__(self, python):
        self.python = python
        self.secrets = {}
        self.pushes = collections.defaultdict(list)
        self.senders = set()

    def __enter__(self):
        service = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                device, body = self.path[1:], self.rfile.read(int(self.headers["Content-Length"]))
                service.senders.add(self.headers["Authorization"].split("k=")[-1])
                if device != "gone":
                    service.pushes[device].append(body)
                self.send_response(410 if device == "gone" else 201)
                self.end_headers()

            def log_message(self, *_):
                pass

        self.running = running(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        self.url = self.running.__enter__().url
        return self

    def __exit__(self, *error):
        self.running.__exit__(*error)

    def run(self, program, *arguments):
        return subprocess.run(
            [self.python, "-c", program, *arguments], stdout=subprocess.PIPE, text=True, check=True
        ).stdout

    def subscribe(self, device):
        """Returns what `pushManager.subscribe` would."""
        private, public = self.run(CREATE_KEY).split()
        auth = secrets.token_hex(16)
        self.secrets[device] = private, auth
        keys = {"p256dh": public, "auth": auth}
        return {
            "endpoint": f"{self.url}/{device}",
            "keys": {
                name: base64.urlsafe_b64encode(bytes.fromhex(key)).rstrip(b"=").decode() for name, key in keys.items()
            },
        }

    def decrypted(self):
        return {
            device: [json.loads(self.run(DECRYPT, *self.secrets[device], body.hex())) for body in bodies]
            for device, bodies in self.pushes.items()
        }
