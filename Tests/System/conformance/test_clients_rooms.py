"""Shared cases for all client libraries: rooms, presence and signing, on eight shards and under the limits of the manual."""

import base64
import collections
import concurrent.futures
import contextlib
import json
import time
import urllib.request

from harness import clients_cluster
from harness.access import create_grant
from harness.clients import PATIENCE, website
from harness.clients_cluster import SECRET, needs, numbers, token
from harness.node import Node, until

CONNECTIONS = 20
RULES = f"""anyone status, subscribe open/#, publish open/#
users connections {CONNECTIONS}, messages 20/s, writes 10MiB/day
user root server, publish #
"""


class RoomTests(clients_cluster.AdaptersTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        (cls.folder / "secret").write_text(SECRET)
        (cls.folder / "rules").write_text(RULES)
        options = ("--jwt-secret-file", f"{cls.folder}/secret", "--access", f"{cls.folder}/rules", "--shards", "8")
        cls.node = cls.enterClassContext(Node(*options))

    def setUp(self):
        super().setUp()
        self.add_balancers(self.node)
        for library in self.libraries.values():
            library.user = f"{self._testMethodName}-{library.name}"

    def publish(self, topics, text):
        batch = json.dumps([{"topic": topic, "data": text} for topic in topics])
        answer = self.node.request("POST", "/v1/publish", batch, self.bearer(token(user="root")), PATIENCE)[2]
        self.assertEqual(json.loads(answer).get("failed"), 0, answer[:500])

    def bearer(self, issued):
        return {"Authorization": f"Bearer {issued}"}

    def test_connection_limit(self):
        """A client waits while its user has no connection left, and then continues"""

        def check(library):
            def note_refusal(data):
                refusals.append(data.startswith(b"HTTP/1.1 429"))
                return data

            refusals, issued = [], token(user=library.user)
            library.balancer.edit = note_refusal
            client = self.sign_in(library, lambda: issued)
            headers = self.bearer(issued) | {"Accept": "text/event-stream"}
            request = urllib.request.Request(f"{self.node.url}/v1/events?topic=open/other", headers=headers)
            with contextlib.ExitStack() as tabs:
                for _ in range(CONNECTIONS):
                    tabs.enter_context(urllib.request.urlopen(request, timeout=PATIENCE))
                published = library.send("publish", client=client.name, topic=library.topic, text="patient")
                started = library.send(
                    "subscribe", name=library.user, client=client.name, filters=[library.topic], since="earliest"
                )
                until(lambda: sum(refusals) >= 2, PATIENCE, "the refusals")
            self.assertEqual((published.result(PATIENCE)["duplicate"], started.result(PATIENCE)), (False, None))
            self.assertEqual(library.call("take", name=library.user, count=1)[0]["text"], "patient")

        self.each(check)

    @needs("grants", "changing-filters")
    def test_hundred_rooms(self):
        """A user with grants for 100 rooms joins and leaves rooms while messages flow, and misses and repeats nothing"""

        def check(library):
            def grant(request):
                grants = {
                    room: create_grant(SECRET.encode(), library.user, room, 600) for room in json.loads(request[1:])
                }
                return 200, {}, json.dumps(grants)

            def receive():
                while sum(texts[-1] == "end" for texts in received.values()) < 100:
                    (item,) = subscription.take(1)
                    received[item["topic"]].append(item["text"])

            rooms = [f"{library.user}/{number}" for number in range(108)]
            self.publish(rooms, "old")
            client = library.connect(
                library.url,
                token_url=self.enterContext(website(lambda _: (200, {}, token(user=library.user)))).url,
                grant_url=self.enterContext(website(grant)).url,
            )
            subscription = client.subscribe(*rooms[:100], since=None, changes=True)
            received, cursors = collections.defaultdict(list), {}
            with concurrent.futures.ThreadPoolExecutor(2) as pool:
                receiving = pool.submit(receive)
                for step in range(8):
                    publishing = pool.submit(self.publish, rooms, str(step))
                    cursors[rooms[100 + step]] = subscription.call("setFilters", filters=rooms[step + 1 : 101 + step])
                    publishing.result()
                self.publish(rooms, "end")
                receiving.result()

            sent = [*numbers(8), "end"]
            self.assertEqual({room: received[room] for room in rooms[8:100]}, dict.fromkeys(rooms[8:100], sent))
            for room in rooms[:8]:
                self.assertEqual(received[room], sent[:-1][: len(received[room])], room)
            for room, cursor in cursors.items():
                past = [item["text"] for item in client.history(room, 50, upTo=cursor)]
                self.assertEqual((past[:1], past[1:] + received[room]), (["old"], sent), room)

        self.each(check)

    @needs("changing-filters")
    def test_added_later(self):
        """An application that starts with a stored cursor and more filters misses nothing, and gets no history of the new ones"""

        def check(library):
            kept, *added = (f"{library.topic}/{number}" for number in range(20))
            self.publish(added, "old")
            self.publish([kept], "seen")
            client = library.connect(library.url)
            first = client.subscribe(kept, since=None)
            cursor = first.call("cursor")
            first.call("unsubscribe")
            self.publish([kept], "missed")
            subscription = client.subscribe(kept, *added, cursor=cursor, added=added)
            self.publish(added, "new")
            self.assertCountEqual(subscription.texts(20), ["missed"] + ["new"] * 19)

        self.each(check)

    @needs("changing-filters")
    def test_history_of_joined_room(self):
        """The history up to the cursor of a start or a change ends exactly where the subscription begins, also over several pages"""

        def check(library):
            lobby, room = (f"{library.topic}/{name}" for name in ("lobby", "room"))
            client = library.connect(library.url)
            # Two of these fill a page.
            past = [*numbers(3), *(letter * 400_000 for letter in "abc")]
            for text in past:
                self.publish([room], text)
            self.publish([lobby], "before")
            subscription = client.subscribe(lobby, since=None, changes=True)
            started = subscription.call("cursor")
            joined = subscription.call("setFilters", filters=[lobby, room])
            self.publish([lobby, room], "after")
            self.assertCountEqual([item["topic"] for item in subscription.take(2)], [lobby, room])
            self.assertEqual([item["text"] for item in client.history(lobby, 50, upTo=started)], ["before"])
            self.assertEqual(
                [item["text"][:9] for item in client.history(room, 50, upTo=joined)], [text[:9] for text in past]
            )

        self.each(check)

    @needs("presence")
    def test_presence(self):
        """A client sees who is in a room, who joins and who leaves, also after its connection has broken"""

        def check(library):
            def enter(user, **options):
                name = f"{library.user}-{user}"
                client = self.sign_in(library, lambda: token(user=name))
                library.call("presence", name=name, client=client.name, topic=library.topic, **options)
                return name

            def expect(members):
                def known():
                    return {each["id"]: each.get("data") for each in library.call("members", name=watcher)}

                until(lambda: known() == members, PATIENCE, f"the members {members}")

            ann = enter("ann", enter=True, data={"status": "büsy"})
            watcher = enter("watcher", enter=False)
            expect({ann: {"status": "büsy"}})
            library.balancer.cut()
            bob = enter("bob", enter=True)
            expect({ann: {"status": "büsy"}, bob: None})
            library.call("unsubscribe", name=bob)
            expect({ann: {"status": "büsy"}})

        self.each(check)

    @needs("signing")
    def test_signing(self):
        """A node accepts the tokens and grants that a library signs, for exactly their topics and their time"""

        def check(library):
            def sign(op, **arguments):
                return library.call(op, **{"secret": secret, "user": "änn", "expiresIn": 300} | arguments)

            def statuses(topic, headers):
                return [
                    self.node.get(f"/v1/events?topic={topic}", headers)[0],
                    self.node.request("POST", f"/v1/topics/{topic}", b"", headers)[0],
                ]

            def claims(signed):
                return json.loads(base64.urlsafe_b64decode(signed.split(".")[1] + "=="))

            secret, own = f"{SECRET}\nan older secret, which only verifies\n", library.user
            issued = sign("signToken", user=own, subscribe=[f"{own}/+"], publish=[f"{own}/out"])
            self.assertEqual(statuses(f"{own}/in", self.bearer(issued)), [200, 403])
            self.assertEqual(statuses(f"{own}/out", self.bearer(issued)), [200, 200])
            self.assertEqual(statuses("room", self.bearer(issued)), [403, 403])
            for publish, expected in ((False, [200, 403]), (True, [200, 200])):
                grant = sign("signGrant", user=own, topic="room", publish=publish)
                self.assertEqual(statuses("room", self.bearer(issued) | {"Tidings-Grant": grant}), expected)

            server = claims(sign("signToken", manage=["runs/#"], server=True))
            self.assertEqual(
                (server["sub"], server["tidings"]["manage"], server["tidings"]["server"]), ("änn", ["runs/#"], True)
            )
            for each in (server, claims(grant)):
                self.assertAlmostEqual(each["exp"] - each["iat"], 300, delta=2)
                self.assertAlmostEqual(each["iat"], time.time(), delta=PATIENCE)
            self.fails("InvalidRequestError", "(?i)user", lambda: sign("signGrant", user="", topic="room"))
            self.fails("InvalidRequestError", "(?i)secret", lambda: sign("signToken", secret="\n"))

        self.each(check)
