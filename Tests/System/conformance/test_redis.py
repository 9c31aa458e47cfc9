"""Redis pub/sub: the same bytes as Redis sends, channels as topics, access, TLS, bad input, and a broker that dies."""

import contextlib
import pathlib
import re
import ssl
import subprocess
import tempfile
import unittest

from harness.access import create_token
from harness.cluster import Cluster
from harness.node import BINARY, Node, free_port, until
from harness.node_test import NodeTest
from harness.resp import RedisConnection, command
from harness.sse import SSEStream

# Each is sent on a connection of its own, and followed by QUIT.
SAME_AS_REDIS = [
    b"PING\r\nping a\nPING a b\r\nECHO\r\nEcho ''\r\n\r\n*0\r\n*-10\r\n" + command("ECHO", b"\0\r\n\xff"),
    b"ECHO \"a\\x41\\n\\\"\\xzz\\q\"\r\n  ECHO \t b'c\\' \\n'  \r\n",
    b"SELECT 3\r\nSELECT x\r\nSELECT 03\r\nSELECT\r\nCLUSTER NODES\r\nCLUSTER\r\nCONFIG GET nothing\r\nCONFIG GET\r\nGET __Booksleeve_TieBreak\r\n",
    b"HELLO\r\nHELLO 4\r\nHELLO x\r\nHELLO 3 SETNAME\r\nHELLO 3 SETNAME a\r\nCLIENT GETNAME\r\nCONFIG GET nothing\r\nINFO cluster\r\nRESET\r\nCLIENT GETNAME\r\n",
    b"AUTH default a\r\nAUTH a b c\r\nAUTH\r\nHELLO 2 AUTH default a\r\nINFO cluster\r\nINFO nothing\r\n",
    b"CLIENT SETNAME 'a b'\r\nCLIENT SETNAME\r\nCLIENT SETNAME a\r\nCLIENT GETNAME\r\nCLIENT SETNAME ''\r\nCLIENT GETNAME\r\nCLIENT\r\nCLIENT ID 1\r\n",
    b"CLIENT REPLY SKIP\r\nECHO 1\r\nECHO 2\r\nCLIENT REPLY OFF\r\nECHO\r\nPUBLISH a b\r\nSUBSCRIBE a\r\nUNSUBSCRIBE\r\nCLIENT REPLY ON\r\nCLIENT REPLY x\r\n",
    b"SUBSCRIBE a b a\r\nPSUBSCRIBE a a*\r\nSSUBSCRIBE a\r\nPING\r\nPING x\r\nUNSUBSCRIBE c b a\r\nSUNSUBSCRIBE\r\nPUNSUBSCRIBE a\r\nPUNSUBSCRIBE\r\nPING\r\n",
    b"UNSUBSCRIBE\r\nPUNSUBSCRIBE\r\nSUNSUBSCRIBE\r\nSUBSCRIBE\r\nHELLO 3\r\nUNSUBSCRIBE\r\nSUBSCRIBE ''\r\nPING\r\nUNSUBSCRIBE\r\n",
    b"SUBSCRIBE a\r\nPUBLISH a b\r\nPUBLISH a\r\nCLIENT ID\r\nHELLO 3\r\nPUBSUB NUMPAT\r\nRESET\r\nPUBLISH a b\r\nPUBSUB NUMSUB a\r\n",
    b"HELLO 3\r\nSUBSCRIBE n/1#\r\nPSUBSCRIBE n/* n/?\r\nSSUBSCRIBE n/2\r\nPUBSUB NUMSUB n/1# n/2 n/1#\r\nPUBSUB SHARDNUMSUB n/1# n/2\r\nPUBSUB NUMPAT\r\n"
    b"PUBSUB CHANNELS n/[0-9]#\r\nPUBSUB SHARDCHANNELS n*\r\nPUBSUB NUMSUB\r\nPUBSUB NUMPAT 1\r\nPUBSUB CHANNELS a b\r\nPUBSUB\r\nRESET\r\n",
    b"PUBLISH a b\r\n*3000000000\r\n",
    b"*x\r\n",
    b"*1\r\nfoo\r\n",
    b"*1\r\n$-10\r\n",
    b"*1\r\n$2000000000\r\n",
    b"*1\r\n$99999999999999999999999\r\n",
    b"*1\r\n$+4\r\nPING\r\n",
    b'ECHO "a"b\r\n',
    b"ECHO 'a\r\n",
    b"POST / HTTP/1.1\r\nHost: a\r\n\r\nPING\r\n",
    b"Host: a\r\nPING\r\n",
]


class RedisTest(NodeTest):
    @classmethod
    def setUpClass(cls):
        cls.redis = free_port()
        cls.options = ("--redis", f"127.0.0.1:{cls.redis}")
        super().setUpClass()

    def connect(self, port=None, **more):
        return self.enterContext(RedisConnection(port or self.redis, **more))

    def start_redis(self):
        port = free_port()
        server = subprocess.Popen(
            ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", ""], stdout=subprocess.DEVNULL
        )
        self.addCleanup(server.wait)
        self.addCleanup(server.kill)

        def answers():
            with contextlib.suppress(OSError), RedisConnection(port) as client:
                return client.call("PING")

        until(answers, what="Redis")
        return port

    def test_replies_and_messages_have_the_bytes_of_redis(self):
        """Replies, errors and messages have the same bytes as those of Redis"""

        def comparable(output):
            return re.sub(rb"(id\r\n:)\d+|(version\r\n)\$\d+\r\n[\d.]+", rb"\1\2", output)

        def messages(port, version):
            subscriber, publisher = self.connect(port), self.connect(port)
            channels = [b"socket.io#/#", b"", b"$SYS/+/%41", b"\0\xff\xc2\x80 \xc3\xa9/\xc3", b"x%shard"]
            subscriber.send(
                command("HELLO", version) + command("SUBSCRIBE", *channels) + command("SSUBSCRIBE", "x", "")
            ).replies(8)
            output = []
            for pattern in (None, b"socket.io#/#*", b"*\xa9/?"):
                if pattern:
                    subscriber.call("PSUBSCRIBE", pattern)
                counts = [
                    publisher.call(name, channel, b"\r\n\xff")
                    for name in ("PUBLISH", "SPUBLISH")
                    for channel in [*channels, "x"]
                ]
                publisher.call("PUBLISH", "", "end")
                output += [counts, subscriber.read_until(b"$3\r\nend\r\n")]
            output.append(re.findall(rb"pubsub\w*_(?:channels|patterns):\d+", publisher.call("INFO")))
            subscriber.call("RESET")
            return output

        redis = self.start_redis()
        for script in SAME_AS_REDIS:
            with self.subTest(script):
                expected = comparable(self.connect(redis).send(script + b"QUIT\r\n").rest())
                self.assertEqual(comparable(self.connect().send(script + b"QUIT\r\n").rest()), expected)
                self.assertEqual(comparable(self.connect().send_in_pieces(script + b"QUIT\r\n", 3).rest()), expected)
        for version in (2, 3):
            self.assertEqual(messages(self.redis, version), messages(redis, version))

    def test_other_commands(self):
        """The node is a standalone master, and says that it stores no keys"""
        client = self.connect()
        self.assertLessEqual({b"redis_mode:standalone", b"role:master", b"loading:0"}, set(client.call("INFO").split()))
        self.assertEqual(client.call("SELECT", 1000), b"+OK")
        for words in (["GET", "a"], ["EVAL", "return 1", 0], ["MULTI"], ["CONFIG", "SET", "a", "b"], ["a\r\n+OK"]):
            self.assertRegex(client.call(*words), rb"^-ERR unknown (sub)?command '.*Tidings stores no keys")
        # A client that has finished sending still gets its replies.
        self.assertEqual(client.send(b"PUBLISH a 1\r\nPUBLISH b 2\r\n").finish_sending().rest(), b":0\r\n:0\r\n")

    def test_a_page_resumes_what_redis_published(self):
        """An event stream receives and resumes what was published to a channel, and a pattern receives only the topics of channels"""
        client, query = self.connect(), {"topic": "@redis/rails/room%231"}
        with SSEStream(self.port, query).wait_for_start() as stream:
            client.call("PUBLISH", "rails/room#1", "one")
            cursor, _, data = stream.message()
        client.call("PUBLISH", "rails/room#1", "two")
        with SSEStream(self.port, query, {"Last-Event-ID": cursor}) as stream:
            self.assertEqual([data, stream.message()[2]], ["one", "two"])
        client.call("PSUBSCRIBE", "web/*")
        for topic in ("web/%41", "web/%2b", "web/50%", "web/%2B"):
            self.node.publish(topic, "no channel")
            self.node.publish("@redis/" + topic, topic)
        self.assertEqual(client.reply(), [b"pmessage", b"web/*", b"web/+", b"web/%2B"])

    def test_other_prefixes(self):
        """--redis-prefix chooses the topics of the channels"""
        for prefix, topic in [("none", "news"), ("@shop-2/", "@shop-2/news")]:
            port = free_port()
            with Node("--redis", f"127.0.0.1:{port}", "--redis-prefix", prefix) as node:
                client = self.connect(port)
                client.send(b"SUBSCRIBE news\r\nPSUBSCRIBE n*\r\n").replies(2)
                self.assertEqual(self.connect(port).call("PUBSUB", "CHANNELS"), [b"news"])
                node.publish(topic, "hi")
                self.assertEqual(
                    client.replies(2), [[b"message", b"news", b"hi"], [b"pmessage", b"n*", b"news", b"hi"]]
                )

    def test_invalid_prefixes(self):
        """A --redis-prefix that would lose the order of the channels, or act as a pattern, is refused"""
        for prefix in ["shop", "shop/", "@shop", "@/", "@a*/", "@{a}/", f"@{'a' * 65}/"]:
            result = subprocess.run([BINARY, "check-config", "--redis-prefix", prefix], capture_output=True, text=True)
            self.assertEqual((result.returncode, "write 'none', or @NAME/" in result.stderr), (1, True), result.stderr)

    def test_limits(self):
        """Requests beyond a limit get an error, and large ones within the limits succeed"""
        client, names = self.connect(), [f"many/{number}" for number in range(2000)]
        client.send(
            command("PUBLISH", "a", 1)
            + command("PUBLISH", "a", b"x" * (16 * 2**20 + 1))
            + command("PUBLISH", "#" * 342, 1)
            + command("PUBLISH", "a", 2)
        )
        self.assertEqual(
            [reply if reply == 0 else reply[:14] for reply in client.replies(4)],
            [0, b"-ERR A message", b"-ERR The topic", 0],
        )
        subscriber = self.connect().send(command("SUBSCRIBE", *names))
        self.assertEqual(
            subscriber.replies(2000), [[b"subscribe", name.encode(), count] for count, name in enumerate(names, 1)]
        )
        self.assertEqual(client.call("PUBSUB", "NUMSUB", "x" * 2000, *names)[1::2], [0] + [1] * 2000)
        self.assertEqual(
            [client.call("PUBLISH", "many/1999", "hi"), subscriber.reply()], [1, [b"message", b"many/1999", b"hi"]]
        )
        self.assertEqual(
            [reply[2] for reply in subscriber.send(b"UNSUBSCRIBE\r\n").replies(2000)], list(range(1999, -1, -1))
        )
        replies = subscriber.send(command("PSUBSCRIBE", *(f"big/[a{number}]" for number in range(1025)))).replies(1025)
        self.assertEqual(
            replies[-2:], [[b"psubscribe", b"big/[a1023]", 1024], b"-ERR A connection can have at most 1024 patterns."]
        )
        self.assertEqual(client.call("PUBLISH", "big/a", "x" * 5000), 1024)
        self.assertEqual({reply[3] for reply in subscriber.replies(1024)}, {b"x" * 5000})
        subscriber.call("RESET")
        self.assertEqual(self.connect().send(b"x" * 70_000).rest(), b"-ERR Protocol error: too big inline request\r\n")

    def test_a_stuck_subscriber_delays_nobody_and_misses_nothing(self):
        """A subscriber that reads nothing delays no publisher and no other subscriber, and later gets every message of its channels in order"""
        stuck, other, publisher = self.connect(receive_buffer=4096), self.connect(), self.connect()
        for subscriber in (stuck, other):
            subscriber.send(command("SUBSCRIBE", *(f"slow{number}" for number in range(7)))).replies(7)
        payloads = [b"%d" % number + b"\xff" * 100_000 for number in range(100)]
        for number, payload in enumerate(payloads):
            self.assertEqual([publisher.call("PUBLISH", f"slow{number % 7}", payload), other.reply()[2]], [2, payload])
        self.assertTrue([reply[2] for reply in stuck.replies(100)] == payloads)


class AccessTest(unittest.TestCase):
    def test_large_answers(self):
        """Socket.IO's answer about 20,000 clients reaches the other server. Only clients that have signed in may send so much"""
        folder, port, secret = (
            pathlib.Path(self.enterContext(tempfile.TemporaryDirectory())),
            free_port(),
            b"a secret of 32 bytes for the tests",
        )
        (folder / "secret").write_bytes(secret)
        (folder / "rules").write_text("anyone publish @redis/#, subscribe @redis/#\n")
        options = [
            "--redis",
            f"127.0.0.1:{port}",
            "--access",
            str(folder / "rules"),
            "--jwt-secret-file",
            str(folder / "secret"),
        ]
        answer = b"x" * 700 * 20_000
        with Node(*options), RedisConnection(port) as asking, RedisConnection(port) as answering:
            asking.call("SUBSCRIBE", "socket.io-response#/#")
            self.assertEqual(
                answering.call("PUBLISH", "a", answer[: 2**20 + 1]), b"-ERR A message can have at most 1048576 bytes."
            )
            answering.call("AUTH", create_token(secret, "app", 600))
            self.assertEqual(answering.call("PUBLISH", "socket.io-response#/#", answer), 1)
            self.assertTrue(asking.reply()[2] == answer)
        with Node("--redis", f"127.0.0.1:{port}", "--redis-max-message", "1KiB"), RedisConnection(port) as client:
            self.assertEqual(client.call("PUBLISH", "a", answer[:1025]), b"-ERR A message can have at most 1024 bytes.")

    def test_grants_over_tls(self):
        """Over TLS, a client signs in with a token, and gets what its grants allow under any spelling of a channel"""
        folder, port, secret = (
            pathlib.Path(self.enterContext(tempfile.TemporaryDirectory())),
            free_port(),
            b"a secret of 32 bytes for the tests",
        )
        subprocess.run([BINARY, "certificate", "--out", folder], check=True, capture_output=True)
        (folder / "secret").write_bytes(secret)
        (folder / "rules").write_text(
            "user app publish @redis/chat/#, subscribe @redis/chat/#, subscribe @redis/room%23\n"
        )
        options = [
            "--certificate",
            folder / "node.pem",
            "--key",
            folder / "node-key.pem",
            "--access",
            folder / "rules",
            "--jwt-secret-file",
            folder / "secret",
        ]
        token = create_token(secret, "app", 600)

        def connect():
            client = self.enterContext(RedisConnection(port))
            client.socket = ssl.create_default_context(cafile=folder / "ca.pem").wrap_socket(
                client.socket, server_hostname="localhost"
            )
            return client

        def code(*words):
            reply = client.call(*words)
            return reply.split()[0].decode() if isinstance(reply, bytes) else "allowed"

        with Node("--redis-tls", f"127.0.0.1:{port}", *map(str, options)):
            client = connect()
            self.assertEqual(
                [code("PUBLISH", "chat/1", "a"), code("HELLO", 3), code("AUTH", token[:-4] + "AAAA")],
                ["-NOAUTH", "-NOAUTH", "-WRONGPASS"],
            )
            self.assertEqual(
                connect().send(b"*11\r\n").rest(), b"-ERR Protocol error: unauthenticated multibulk length\r\n"
            )
            self.assertEqual(code("HELLO", 3, "AUTH", "default", token), "allowed")
            for words in (
                ["PUBLISH", "room#", "a"],
                ["SPUBLISH", "room#", "a"],
                ["SUBSCRIBE", "room%23"],
                ["SUBSCRIBE", "chat/1", "#"],
                ["PSUBSCRIBE", "chat*"],
            ):
                self.assertEqual(code(*words), "-NOPERM", words)
            self.assertEqual([client.call("SUBSCRIBE", "room#")[2], client.call("PSUBSCRIBE", "chat/*")[2]], [1, 2])
            cli = [
                "redis-cli",
                "--tls",
                "--cacert",
                folder / "ca.pem",
                "-h",
                "localhost",
                "-p",
                str(port),
                "-a",
                token,
                "PUBLISH",
                "chat/1",
                "hi",
            ]
            self.assertEqual(subprocess.run(cli, capture_output=True, text=True, timeout=20).stdout, "1\n")
            self.assertEqual(client.reply(), [b"pmessage", b"chat/*", b"chat/1", b"hi"])
            self.assertEqual([code("RESET"), code("PING")], ["+RESET", "-NOAUTH"])


class ClusterTest(unittest.TestCase):
    def test_order_across_nodes(self):
        """Messages of one connection keep their order across channels and nodes"""
        cluster = Cluster(broker_options=("--shards", "4"))
        ports = cluster.serve_redis()
        with (
            cluster,
            RedisConnection(ports[0]) as publisher,
            RedisConnection(ports[1]) as channels,
            RedisConnection(ports[1]) as pattern,
        ):
            names = [f"room.{number}" for number in range(8)]
            channels.send(command("SUBSCRIBE", *names)).replies(8)
            pattern.call("PSUBSCRIBE", "room.*")

            def publish(count):
                publisher.send(b"".join(command("PUBLISH", names[number % 8], number) for number in range(count)))

            def received(subscriber, count):
                return [int(reply[-1]) for reply in subscriber.replies(count)]

            for count in (40, 6000):
                publish(count)
                self.assertEqual(publisher.replies(count), [2] * count)
                for subscriber in (channels, pattern):
                    self.assertEqual(received(subscriber, count), list(range(count)))

    def test_leaving_loses_no_message(self):
        """A publisher that closes without reading its replies loses nothing, nor does a subscriber that unsubscribes right after a message"""
        cluster = Cluster(broker_options=("--shards", "4"))
        ports = cluster.serve_redis()
        with cluster, RedisConnection(ports[0]) as publisher, RedisConnection(ports[1]) as subscriber:
            for number, kind in enumerate(["", "P"] * 100):
                subscriber.call(kind + "SUBSCRIBE", "room")
                self.assertEqual(publisher.call("PUBLISH", "room", number), 1)
                self.assertEqual(subscriber.call(kind + "UNSUBSCRIBE", "room")[-1], b"%d" % number)
                self.assertEqual(subscriber.reply()[-1], 0)
            subscriber.call("PSUBSCRIBE", "room.*")
            with RedisConnection(ports[0]) as hasty:
                hasty.send(b"".join(command("PUBLISH", f"room.{number % 8}", number) for number in range(100)))
            self.assertEqual([int(reply[-1]) for reply in subscriber.replies(100)], list(range(100)))
