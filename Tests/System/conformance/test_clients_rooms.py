"""Shared cases for all client libraries: rooms, presence and signing, on eight shards and under the limits of the manual."""

import base64
import collections
import concurrent.futures
import contextlib
import functools
import http.client
import itertools
import json
import math
import random
import re
import threading
import time
import urllib.request

import pytest

from harness import clients_cluster
from harness.access import create_grant
from harness.barrier import settle
from harness.clients import PATIENCE, LastBytes, website
from harness.clients_cluster import SECRET, needs, numbers, token
from harness.cluster import Cluster
from harness.node import Node, until
from harness.splitting import SHARDS, plan
from harness.sse import SSE, SSEStream

CONNECTIONS = 20
RULES = f"""anyone status, subscribe open/#, publish open/#
users connections {CONNECTIONS}, messages 20/s, writes 10MiB/day
user root server, admin, manage #
"""


def is_two_stays(numbers, continues_at, begins_within):
    """Returns whether the numbers are a piece of the stay that was there, and then a piece of the new stay. Either can be `None`."""

    def is_piece(part, firsts):
        return not part or (part[0] in firsts and part == list(range(part[0], part[0] + len(part))))

    ends = range(len(numbers)) if begins_within else [len(numbers)]
    return any(is_piece(numbers[:end], [continues_at]) and is_piece(numbers[end:], begins_within) for end in ends)


class RoomTests(clients_cluster.AdaptersTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        (cls.folder / "secret").write_text(SECRET)
        (cls.folder / "rules").write_text(RULES)
        cls.access = ("--jwt-secret-file", f"{cls.folder}/secret", "--access", f"{cls.folder}/rules")
        cls.node = cls.enterClassContext(Node(*cls.access, "--shards", "8"))

    def setUp(self):
        super().setUp()
        self.add_balancers(self.node)
        self.root = self.bearer(token(user="root"))
        for library in self.libraries.values():
            library.user = f"{self._testMethodName}-{library.name}"

    def publish(self, topics, text, **fields):
        self.store(self.node, [{"topic": topic, "data": text, **fields} for topic in topics])

    def store(self, node, events):
        """Repeats the batch while the node is down or splits, which needs events with keys."""

        def is_stored():
            with contextlib.suppress(OSError):
                return json.loads(node.request("POST", "/v1/publish", batch, self.root, PATIENCE)[2]).get("failed") == 0

        batch = json.dumps(events)
        until(is_stored, PATIENCE, "the messages to be stored")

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

    def with_backend(self, library, before_answer):
        """Returns a client whose user gets a grant for every topic, unless `before_answer(topics)` returns False."""

        def answer(request):
            topics = json.loads(request[1:])
            if before_answer(topics) is False:
                return 500, {}, ""
            grants = {each: create_grant(SECRET.encode(), library.user, each, 600) for each in topics}
            return 200, {}, json.dumps({each: grant for each, grant in grants.items() if "forbidden" not in each})

        return library.connect(
            library.url,
            token_url=self.enterContext(website(lambda _: (200, {}, token(user=library.user)))).url,
            grant_url=self.enterContext(website(answer)).url,
        )

    def test_add_and_remove(self):
        """Each added filter has its own start and its own result, and a subscription can be empty"""

        def check(library):
            new, last, lots = (f"{library.topic}/{name}" for name in ("new", "last", "lots"))
            for text in numbers(3):
                self.publish([new, last], text)
            self.publish([f"{lots}/1", f"{lots}/2"], "value", retain=True)
            subscription = self.with_backend(library, lambda _: True).subscribe(since=None)
            invalid, forbidden = subscription.add("open/#/b"), subscription.add(f"{library.user}/forbidden")
            adds = [subscription.add(new), subscription.add(last, last=2), subscription.add(f"{lots}/+", retained=True)]
            self.fails("InvalidRequestError", "#", lambda: invalid.result(PATIENCE))
            self.fails("ForbiddenError", "forbidden", lambda: forbidden.result(PATIENCE))
            for add in adds:
                add.result(PATIENCE)
            self.assertCountEqual(subscription.texts(4), ["1", "2", "value", "value"])

            # Neither a filter that is there already nor one that overlaps repeats a message.
            subscription.add(last, last=2).result(PATIENCE)
            subscription.add(f"{lots}/1").result(PATIENCE)
            for text in ("once", "next"):
                self.publish([new, last, f"{lots}/1"], text)
                self.assertEqual(subscription.texts(3), [text] * 3)

            for filter in (new, last, f"{lots}/+", f"{lots}/1", "open/never-added"):
                subscription.call("remove", filter=filter)
            self.publish([new, last], "while away")
            subscription.add(new).result(PATIENCE)
            self.publish([new], "back")
            self.assertEqual(subscription.texts(1), ["back"])

        self.each(check)

    @pytest.mark.sampled
    def test_forty_rooms(self):
        """A phone returns and adds 40 rooms with their last 50 messages. One shard and eight give it the same"""
        rooms = [f"open/forty/{number}" for number in range(40)]

        def check(library):
            for node, cursor in cursors.items():
                subscription = library.connect(node.url).subscribe("open/forty-lobby", cursor=cursor)
                adds = [subscription.add(room, last=50) for room in rooms]
                received = collections.defaultdict(list)
                for item in subscription.take(40 * 50 + 1):
                    received[item["topic"]].append(item["text"])
                self.assertEqual(received, dict.fromkeys(rooms, numbers(2, 52)) | {"open/forty-lobby": ["missed"]})
                for add in adds:
                    add.result(PATIENCE)

        cursors = {}
        for node in (self.node, self.enterContext(Node("--shards", "1"))):
            cursors[node] = node.json("/v1/events?topic=open/forty-lobby")["cursor"]
            events = [{"topic": room, "data": text} for text in numbers(52) for room in rooms]
            self.store(node, [*events, {"topic": "open/forty-lobby", "data": "missed"}])
        self.each(check)

    def test_add_while_behind(self):
        """`add` finishes although the application does not read, and the buffer is full"""

        def check(library):
            busy, room = f"{library.topic}/busy", f"{library.topic}/room"
            subscription = library.connect(library.url).subscribe(busy, since=None)
            self.store(self.node, [{"topic": busy, "data": text} for text in numbers(1_500)])
            self.publish([room], "before")
            subscription.add(room, last=1).result(PATIENCE)
            self.publish([room], "after")
            items = subscription.take(1_502)
            self.assertEqual([item["text"] for item in items if item["topic"] == room], ["before", "after"])
            self.assertEqual([item["text"] for item in items if item["topic"] == busy], numbers(1_500))

        self.each(check)

    def test_slow_reader_adds_a_busy_room(self):
        """A room that was added to a full buffer gets all of its 2,000 messages, which are several megabytes"""

        def check(library):
            busy, room = f"{library.topic}/busy", f"{library.topic}/room"
            subscription = library.connect(library.url).subscribe(busy, since=None)
            self.store(self.node, [{"topic": busy, "data": text} for text in numbers(1_500)])
            subscription.add(room).result(PATIENCE)
            for first in range(0, 2_000, 400):
                self.store(self.node, [{"topic": room, "data": f"{n:2000}"} for n in range(first, first + 400)])
            items = []
            for _ in range(7):
                items += subscription.take(500)
                library.balancer.cut()
            self.assertEqual(
                [item.get("text", "").strip() for item in items if item.get("topic") != busy], numbers(2_000)
            )

        self.each(check)

    @pytest.mark.sampled
    def test_add_during_current_values(self):
        """A subscription gets all of its 3,000 current values, although a room is added while they arrive"""
        topics = [f"open/devices/{number}" for number in range(3_000)]
        for first in range(0, 3_000, 1_000):
            self.publish(topics[first : first + 1_000], "x" * 500, retain=True)

        def check(library):
            subscription = library.connect(library.url).subscribe("open/devices/+", retained=True, continues=True)
            subscription.add(library.topic).result(PATIENCE)
            self.assertEqual(sorted(item["topic"] for item in subscription.take(3_000)), sorted(topics))

        self.each(check)

    def test_overlap_while_behind(self):
        """A room that was added to a full buffer repeats nothing that an overlapping filter has delivered meanwhile"""

        def check(library):
            busy, room, other = (f"{library.topic}/{name}" for name in ("busy", "room", "other"))
            subscription = library.connect(library.url).subscribe(f"{library.topic}/#", since=None)
            self.store(self.node, [{"topic": busy, "data": text} for text in numbers(1_500)])
            subscription.add(room).result(PATIENCE)
            self.publish([room], "once")
            self.assertEqual([item["text"] for item in subscription.take(1_501) if item["topic"] == room], ["once"])
            # The room rejoins before a later filter starts, so a repeat would come before the next message.
            subscription.add(other).result(PATIENCE)
            self.publish([room], "next")
            self.assertEqual([item["text"] for item in subscription.take(1)], ["next"])

        self.each(check)

    def test_add_without_grant(self):
        """A room whose grant hangs or fails holds up neither the rooms that are there nor those that are added"""

        def check(library):
            def backend(topics):
                if hanging in topics:
                    is_asked.set()
                    is_done.wait(PATIENCE)
                return failing not in topics or is_done.is_set()

            is_asked, is_done = threading.Event(), threading.Event()
            self.addCleanup(is_done.set)
            kept, hanging, failing, good = (f"{library.user}/{name}" for name in ("kept", "hangs", "fails", "good"))
            subscription = self.with_backend(library, backend).subscribe(kept, since=None)
            never = subscription.add(hanging)
            self.assertTrue(is_asked.wait(PATIENCE))
            late, soon = subscription.add(failing, last=1), subscription.add(good)
            soon.result(PATIENCE)
            self.publish([kept, hanging, failing, good], "hello")
            self.assertCountEqual([item["topic"] for item in subscription.take(2)], [kept, good])

            subscription.call("remove", filter=hanging)
            self.fails("Cancelled", "^", lambda: never.result(PATIENCE))
            is_done.set()
            late.result(PATIENCE)
            self.assertEqual(subscription.take(1)[0]["topic"], failing)

        self.each(check)

    def test_many_bad_grants(self):
        """Each room gets its true result, also a good one after 20 with bad grants"""

        def check(library):
            def answer(request):
                owners = {room: library.user if room == good else "somebody" for room in json.loads(request[1:])}
                return 200, {}, json.dumps({r: create_grant(SECRET.encode(), owners[r], r, 600) for r in owners})

            *bad, good = (f"{library.user}/{number}" for number in range(21))
            client = library.connect(
                library.url,
                token_url=self.enterContext(website(lambda _: (200, {}, token(user=library.user)))).url,
                grant_url=self.enterContext(website(answer)).url,
            )
            subscription = client.subscribe(since=None)
            *refused, accepted = [subscription.add(room) for room in (*bad, good)]
            accepted.result(PATIENCE)
            for add in refused:
                self.fails("ForbiddenError", ".", lambda: add.result(PATIENCE))
            self.publish([good], "hello")
            self.assertEqual(subscription.texts(1), ["hello"])
            self.assertEqual(client.subscribe(*bad, good, since="earliest", continues=True).texts(1), ["hello"])

        self.each(check)

    def test_set_aside(self):
        """A room that needs a new grant while the backend fails is set aside, and later continues where it stopped"""

        def check(library):
            def backend(topics):
                if aside in topics and is_broken:
                    has_failed.set()
                    return False

            kept, aside, is_broken, has_failed = (
                f"{library.user}/kept",
                f"{library.user}/aside",
                False,
                threading.Event(),
            )
            client = self.with_backend(library, backend)
            subscription = client.subscribe(kept, aside, since=None)
            waiting = library.send("take", name=subscription.name, count=1)
            is_broken = True
            revocation = json.dumps({"user": library.user, "topic": aside})
            self.assertEqual(self.node.request("POST", "/v1/revocations", revocation, self.root, PATIENCE)[0], 200)
            self.assertTrue(has_failed.wait(PATIENCE))
            self.publish([aside], "missed")
            self.publish([kept], "meanwhile")
            self.assertEqual(waiting.result(PATIENCE)[0]["text"], "meanwhile")
            stored = subscription.call("cursor")

            is_broken = False
            self.assertEqual(subscription.texts(1), ["missed"])
            self.publish([aside], "live")
            self.assertEqual(subscription.texts(1), ["live"])
            self.assertEqual(client.subscribe(aside, cursor=stored).texts(1), ["missed"])

        self.each(check)

    def test_stays_in_rooms(self):
        """Through a failing backend, cuts, kills and splits, each stay in a room is one piece of the log, from its start on"""

        def restart():
            node.kill()
            node.start()

        node = self.enterContext(Node(*self.access, "--shards", "1"))
        splits = [functools.partial(self.split, node, count) for count in (2, 4)]
        self.stay_in_rooms(node, [self.cut_connections, splits[0], restart, splits[1], self.cut_connections])

    @pytest.mark.slow
    @pytest.mark.timeout(1800)
    def test_slow_stays_in_large_rooms(self):
        """The same holds for slow readers, megabytes in each room, 3,000 current values, and brokers that fail in turn"""

        def replace_broker(number):
            cluster.brokers[number].start(wait=False)
            cluster.brokers[(number + 1) % 3].kill()

        cluster = self.enterContext(Cluster(edges=1, options=self.access))
        (edge,) = cluster.edges
        self.split(edge, 2)
        cluster.brokers[0].kill()
        faults = [*(functools.partial(replace_broker, number) for number in range(3)), self.cut_connections]
        self.stay_in_rooms(edge, faults, rooms=2, burst=20, width=4_000, backlog=600, values=3_000)

    def cut_connections(self):
        for _ in range(5):
            for library in self.libraries.values():
                library.balancer.cut()
            time.sleep(0.03)  # This spreads the cuts over the adds.

    def split(self, node, count):
        plan(node, SHARDS, {"to": count}, self.root)
        until(lambda: not node.json(SHARDS, self.root)["splitting"], PATIENCE, "the split")

    def stay_in_rooms(self, node, faults, rooms=6, burst=1, width=1, backlog=0, values=0):
        """During each fault, every library leaves and enters rooms at random. The log keeps everything, so any gap fails.

        Each room gets the numbers from 0 on, `burst` at a time, each as a text of `width` characters. Before and after its
        changes, a library takes nothing while `backlog` numbers arrive. It also loads `values` current values again.
        """
        self.add_balancers(node)
        lobby, *rooms = everywhere = [f"stays/{number}" for number in range(rooms + 1)]
        devices = [f"open/stays/{number}" for number in range(values)]
        for first in range(0, values, 500):
            self.store(
                node, [{"topic": each, "data": "x" * 500, "retain": True} for each in devices[first : first + 500]]
            )
        # `stored` numbers are stored, and the next burst may be. The publisher stops at `wanted`, so that a slow machine
        # does not fall behind for ever.
        stored, wanted, is_over = 0, 0 if backlog else math.inf, threading.Event()

        def publish():
            nonlocal stored
            while not is_over.wait(0.05):
                if stored < wanted:
                    batch = itertools.product(range(stored, stored + burst), everywhere)
                    self.store(node, [{"topic": room, "data": f"{n:{width}}", "key": str(n)} for n, room in batch])
                    stored += burst

        def publish_backlog():
            nonlocal wanted
            goal = stored + backlog
            wanted = max(wanted, goal + burst)
            until(lambda: stored >= goal, 3 * PATIENCE, "the backlog")

        def start(library):
            library.random, failures = random.Random(1), random.Random(2)
            client = self.with_backend(library, lambda _: failures.random() > 0.2)
            library.subscription, library.next = client.subscribe(since=None), {}

        def change(library, room, leaves, last):
            """Returns the numbers with which a new stay may begin."""
            if leaves:
                library.subscription.call("remove", filter=room)
            if last is None:
                return None
            # During a failover, a broker that is behind can choose the start.
            earliest = 0 if backlog else stored
            library.subscription.add(room, **({"last": last} if last else {})).result(PATIENCE)
            return range(max(0, earliest - last), max(0, stored + burst - last) + 1)

        def change_rooms(library):
            plans = {} if lobby in library.next else {lobby: (False, 0)}
            for room in rooms:
                leaves = room in library.next and library.random.random() < 0.6
                if leaves or room not in library.next:
                    plans[room] = leaves, library.random.choice([None, 0, 0, 3, 10])
            loads = []
            if values:
                library.subscription.call("remove", filter="open/stays/+")
                loads.append(library.subscription.add("open/stays/+", retained=True))
            with concurrent.futures.ThreadPoolExecutor(len(everywhere)) as pool:
                library.starts = dict(zip(plans, pool.map(lambda room: change(library, room, *plans[room]), plans)))
            for load in loads:
                load.result(PATIENCE)

        def read_rooms(library, goal):
            starts, loaded = library.starts, []
            present = {room for room in everywhere if starts.get(room, room in library.next)}
            received = {room: [] for room in everywhere}
            while len(loaded) < values or any((received[room] or [-1])[-1] < goal for room in present):
                (item,) = library.subscription.take(1)
                self.assertNotIn("gap", item)
                if item["topic"] in received:
                    received[item["topic"]].append(int(item["text"]))
                else:
                    loaded.append(item["topic"])
            self.assertEqual(sorted(loaded), sorted(devices))
            for room, got in received.items():
                expected = library.next.pop(room, None)
                self.assertTrue(is_two_stays(got, expected, starts.get(room)), (room, got, expected, starts.get(room)))
                if room in present:
                    library.next[room] = got[-1] + 1

        self.each(start)
        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            publishing = pool.submit(publish)
            try:
                for fault in faults:
                    publish_backlog()
                    wanted += backlog
                    failing = pool.submit(fault)
                    self.each(change_rooms)
                    publish_backlog()
                    goal = stored + burst
                    wanted = max(wanted, goal + 1)
                    self.each(functools.partial(read_rooms, goal=goal))
                    failing.result()
            finally:
                is_over.set()
            publishing.result()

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

    def test_history_of_joined_room(self):
        """The history up to the cursor of a start or an `add` ends exactly where the subscription begins, also over several pages"""

        def check(library):
            lobby, room = (f"{library.topic}/{name}" for name in ("lobby", "room"))
            client = library.connect(library.url)
            # Two of these fill a page.
            past = [*numbers(3), *(letter * 400_000 for letter in "abc")]
            for text in past:
                self.publish([room], text)
            self.publish([lobby], "before")
            subscription = client.subscribe(lobby, since=None)
            started = subscription.call("cursor")
            joined = subscription.add(room).result(PATIENCE)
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

    @needs("presence")
    def test_presence_in_many_rooms(self):
        """A client enters more rooms than its user may have connections, and stays in them when it loses its subscription"""

        def check(library):
            def wait_for(count, room):
                until(lambda: len(library.call("members", name=room)) == count, PATIENCE, f"{count} members in {room}")

            rooms = [f"{library.topic}/{number}" for number in range(3 * CONNECTIONS)]
            lost = f"{library.user}/lost"
            client = self.with_backend(library, lambda _: True)
            client.subscribe(lost, since=None)
            entering = [
                library.send("presence", name=room, client=client.name, topic=room, enter=True) for room in rooms
            ]
            for room, entered in zip(rooms, entering):
                entered.result(PATIENCE)
                wait_for(1, room)

            revocation = json.dumps({"user": library.user, "topic": lost})
            self.assertEqual(self.node.request("POST", "/v1/revocations", revocation, self.root, PATIENCE)[0], 200)
            settle(self.node)
            query = {"topic": rooms[-1], "enter": rooms[-1]}
            with SSEStream(self.node.port, query, SSE | self.bearer(token(user=f"{library.user}-guest"))):
                wait_for(2, rooms[-1])

        self.each(check)

    @pytest.mark.alone
    @needs("presence")
    def test_idle_presence(self):
        """An idle member of 100 rooms with 20 members each transfers at most 2 MB an hour, with tokens for ten minutes"""
        node = self.enterContext(Node(*self.access, "--heartbeat", "3s"))
        self.add_balancers(node)
        rooms = [f"idle/{number}" for number in range(100)]
        # The libraries are members too.
        for number in range(20 - len(self.libraries)):
            query = json.dumps({"topics": ["idle/0"], "enter": rooms})
            headers = SSE | self.bearer(token("idle/#", user=f"other-{number}"))
            self.keep_present(node, headers, query)

        def count_members():
            return node.json("/v1/presence?topic=idle/99", self.bearer(token("idle/#")))["count"]

        until(lambda: count_members() == 20 - len(self.libraries), PATIENCE, "the other members")

        def enter(library):
            def issue(_):
                # The first token is due for renewal when the library has measured for a while.
                library.issued.append(token(user=library.user, lifetime=600 if library.issued else 90))
                return 200, {}, library.issued[-1]

            def grant(request):
                topics = json.loads(request[1:])
                return 200, {}, json.dumps({t: create_grant(SECRET.encode(), library.user, t, 3_600) for t in topics})

            library.issued = []
            client = library.connect(
                library.url,
                token_url=self.enterContext(website(issue)).url,
                grant_url=self.enterContext(website(grant)).url,
            )
            entering = [
                library.send("presence", name=room, client=client.name, topic=room, enter=True) for room in rooms
            ]
            for each in entering:
                each.result(PATIENCE)

        def wait_for_members(library):
            until(lambda: count_members() == 20, PATIENCE, "the node to have all members")
            for room in rooms:
                until(lambda: len(library.call("members", name=room)) == 20, PATIENCE, f"the members of {room}")

        def measure(library):
            def count(data):
                sizes.append(len(data))
                return data

            sizes, began = [], time.monotonic()
            library.balancer.edit = library.balancer.edit_request = count
            until(lambda: len(library.issued) > 1, 2 * PATIENCE, "the renewal of the token")
            time.sleep(7)  # Two more heartbeats are measured.
            heartbeats = (time.monotonic() - began) / 3
            # An hour has 144 heartbeats of 25 s, a new token for every 21 of them, and 300 bytes for each new grant.
            hourly = sum(sizes) / min(heartbeats, 21) * 144 + 100 * 300
            print(f"{library.name}: {hourly:,.0f} bytes an hour")
            # A long-poll gets no notices, so this last resort of browsers fetches its lists every 5 s, and misses the bound.
            self.assertEqual(hourly < 2_000_000, library.name != "js-longpoll", hourly)
            self.assertEqual(count_members(), 20)

        for step in (enter, wait_for_members, measure):
            self.each(step)

    def keep_present(self, node, headers, query):
        """Keeps a member in its rooms until the end of the case, as a plain EventSource does."""

        def run():
            request = urllib.request.Request(f"{node.url}/v1/events", query.encode(), headers)
            with contextlib.suppress(OSError, http.client.HTTPException):  # The node ends with the case.
                while True:
                    with urllib.request.urlopen(request, timeout=PATIENCE) as stream:
                        stream.read()

        threading.Thread(target=run, daemon=True).start()

    @needs("members")
    def test_members(self):
        """A backend asks who is in a room"""
        query = {"topic": "open/members", "enter": "open/members", "memberData": '{"status":"busy"}'}
        stream = SSEStream(self.node.port, query, SSE | self.bearer(token(user="ann")))
        self.addCleanup(stream.close)
        until(lambda: self.node.json("/v1/presence?topic=open/members")["count"], PATIENCE, "the member")
        expected = {"count": 1, "members": [{"id": "ann", "data": {"status": "busy"}}]}
        self.each(
            lambda library: self.assertEqual(
                library.connect(library.url).call("queryMembers", topic="open/members"), expected
            )
        )

    def test_connection_state(self):
        """The connection state says when a subscription is live, when it is not, and when it is live again"""

        def check(library):
            def wait_for(state):
                until(lambda: subscription.call("connectionStates")[-1:] == [state], PATIENCE, f"the state {state}")

            client = library.connect(library.url)
            subscription = client.subscribe(library.topic)
            waiting = library.send("take", name=subscription.name, count=2)
            wait_for("live")
            library.balancer.ports = []
            library.balancer.cut()
            wait_for("connecting")
            self.publish([library.topic], "missed")
            library.balancer.ports = [self.node.port]
            wait_for("live")

            before = subscription.call("connectionStates")
            subscription.add(f"{library.topic}/room").result(PATIENCE)
            self.publish([f"{library.topic}/room"], "joined")
            self.assertEqual([item["text"] for item in waiting.result(PATIENCE)], ["missed", "joined"])
            self.assertNotIn("connecting", subscription.call("connectionStates")[len(before) :])
            client.close()
            wait_for("closed")
            states = subscription.call("connectionStates")
            self.assertTrue(all(one != other for one, other in itertools.pairwise(states)), states)

        self.each(check)

    def test_breaking_streams(self):
        """A client backs off if each of its streams breaks just after it has started"""

        def check(library):
            subscription = library.connect(library.url).subscribe(library.topic)
            library.send("take", name=subscription.name, count=1)
            library.balancer.edit = lambda data: LastBytes(data) if re.search(rb'id: v1|"subscribed"', data) else data
            before = library.balancer.accepted
            library.balancer.cut()
            time.sleep(5)  # The time that is measured. The limits of the first six delays add up to 16 s.
            self.assertLessEqual(library.balancer.accepted - before, 12)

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

            for user, permission in (("+", "subscribe"), ("#", "publish"), ("ann/inbox", "manage")):
                widened = {"user": user, permission: ["lobby", f"users/{user}"]}
                self.fails("InvalidRequestError", "other users", lambda: sign("signToken", **widened))
            address = "ann+shop@example.com"
            self.assertEqual(claims(sign("signToken", user=address, subscribe=["users/7/+"]))["sub"], address)

        self.each(check)
