"""Guessing passwords is slow and counted, and keeps nobody else out."""

import socket
import subprocess
import time
import unittest

from harness.mqtt import wire
from harness.node import BINARY, until
from harness.users import TestWithUsers, basic

RULES = "anyone status\nusers subscribe #\n"
HOME, ELSEWHERE, GUESSER = "127.0.0.1", "127.0.0.2", "127.0.0.3"


class GuessingTests(TestWithUsers):
    def connect(self, port, source):
        connection = socket.create_connection(("127.0.0.1", port), 10, (source, 0))
        self.addCleanup(connection.close)
        return connection

    def send(self, headers, source=HOME, connection=None):
        connection = connection or self.connect(self.node.port, source)
        lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        connection.sendall(f"HEAD /v1/topics/a HTTP/1.1\r\nHost: localhost\r\n{lines}\r\n".encode())
        return connection

    def send_mqtt(self, user, password, source):
        connection = self.connect(self.node.mqtt, source)
        connection.sendall(wire.connect("", wire.V311, user=user, password=password))
        return connection

    def answer(self, connection, seconds):
        """Returns the first bytes of the answer, or None if there is none in this time."""
        connection.settimeout(seconds)
        try:
            return connection.recv(4096)
        except TimeoutError:
            return None

    def assert_signs_in(self, connection, seconds=5):
        # The topic has no value.
        self.assertIn(b" 404 ", self.answer(connection, seconds) or b"no answer")

    def test_cache(self):
        """A right guess after many wrong ones is not answered sooner because the user has signed in before, over HTTP or MQTT"""
        self.start(RULES)
        for _ in range(16):
            self.assert_signs_in(self.send(basic("ann")))
        for number in range(60):
            self.send(basic("ann", number), GUESSER) if number % 2 else self.send_mqtt("ann", str(number), GUESSER)
        until(lambda: self.node.metric("tidings_sign_ins_refused_total") >= 6, 10, "the first refusals")
        for right in (self.send(basic("ann"), GUESSER), self.send_mqtt("ann", "secret", GUESSER)):
            self.assertIsNone(self.answer(right, 0.3))
        self.assertLess(self.node.metric("tidings_sign_ins_refused_total"), 20)

    def test_counted(self):
        """Guesses are counted and logged with their address, also if the guesser does not wait for the answers"""
        self.start(RULES)
        for number in range(100):
            self.send(basic("ann", number), GUESSER).close()
        until(lambda: self.node.metric("tidings_sign_ins_refused_total") >= 95, 5, "the guesses to be counted")
        self.node.wait_for_event("sign-in-refused", naming=GUESSER)

    def test_others_sign_in(self):
        """While a password is guessed, its user signs in from other addresses and keeps its connections, and other users sign in from the same address"""
        self.start(RULES)
        # With a slow hash, the guesses are still being checked when the user arrives.
        subprocess.run([BINARY, "passwd", self.folder / "users", "ann"], input="slow", text=True, check=True)
        self.node.kill()
        self.node.start()
        ann = basic("ann", "slow")
        earlier = self.send(ann, GUESSER)
        self.assert_signs_in(earlier)
        for number in range(100):
            self.send(basic("ann", number), GUESSER)
        for connection in [self.send(ann, ELSEWHERE) for _ in range(16)] + [
            self.send(ann, connection=earlier),
            self.send(basic("bob"), GUESSER),
        ]:
            # The hashes take over a second of processor time, which other tests share. To wait behind the guesses would take 95 s.
            self.assert_signs_in(connection, 20)

    def test_proxy(self):
        """Behind a trusted proxy, guesses count for the address in X-Forwarded-For, which the client cannot forge, and for its IPv6 prefix"""
        self.start(RULES, "--trusted-proxies", "127.0.0.0/31")
        for number in range(40):
            self.send(basic("ann", number) | {"X-Forwarded-For": f"192.0.2.{number}, 2001:db8:1:1::{number}"})
            self.send(basic("bob", number) | {"X-Forwarded-For": f"192.0.2.{number}"}, GUESSER)
        self.assert_signs_in(self.send(basic("ann") | {"X-Forwarded-For": "2001:db8:2::1"}))
        self.assertIsNone(self.answer(self.send(basic("ann") | {"X-Forwarded-For": "2001:db8:1:1::ffff"}), 0.3))
        self.assertIsNone(self.answer(self.send(basic("bob") | {"X-Forwarded-For": "192.0.2.200"}, GUESSER), 0.3))

    def test_names(self):
        """The answers to wrong passwords do not reveal whether a name exists, also if the passwords look like tokens"""
        self.start(RULES)
        began = time.monotonic()
        passwords = ["1", "2", "3", "4", "ey.a.b", "5", self.token("eve") + "x"]
        attempts = {name: [self.send(basic(name, password)) for password in passwords] for name in ("ann", "nobody")}

        def summary(connection):
            lines = self.answer(connection, 10).split(b"\r\n")
            return [line for line in lines if not line.startswith(b"Date")]

        self.assertEqual(*([summary(each) for each in connections] for connections in attempts.values()))
        self.assertGreater(time.monotonic() - began, 1)


if __name__ == "__main__":
    unittest.main()
