"""A test case with files for rules, passwords and tokens."""

import base64
import pathlib
import secrets
import shutil
import tempfile
import unittest

from .access import create_token
from .node import Node, free_port

# The password "secret", as a fast hash in the format of Mosquitto.
HASH = (
    "$7$101$wjVHFJtdEneohTGr$5Q1PKeYFDEGyVhUG/ZQq52i5Djaj0yLsvZ+JblfrlVt5wL9OvdmwnfmbXbslpnd/R5HvDeuS6oLouaIi2LZWRg=="
)


def basic(user, password="secret"):
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()}


class TestWithUsers(unittest.TestCase):
    def start(self, rules, *options):
        """Starts a node with the users ann, bob and eve."""
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="tidings-users-"))
        self.addCleanup(shutil.rmtree, self.folder)
        self.secret = secrets.token_hex(32)
        self.replace("rules", rules)
        self.replace("secret", self.secret)
        self.set_users("ann", "bob", "eve")
        mqtt = free_port()
        self.node = Node(
            "--access",
            f"{self.folder}/rules",
            "--password-file",
            f"{self.folder}/users",
            "--jwt-secret-file",
            f"{self.folder}/secret",
            "--shards",
            "2",
            "--event-loops",
            "2",
            "--mqtt",
            f"127.0.0.1:{mqtt}",
            *options,
        )
        self.node.mqtt = mqtt
        self.addCleanup(self.node.stop)
        return self.node.start()

    def replace(self, name, text):
        (self.folder / "new").write_text(text)
        (self.folder / "new").rename(self.folder / name)

    def set_users(self, *names):
        self.replace("users", "".join(f"{name}:{HASH}\n" for name in names))

    def token(self, user, **claims):
        return create_token(self.secret.encode(), user, 600, **claims)

    def bearer(self, user):
        return {"Authorization": f"Bearer {self.token(user)}"}
