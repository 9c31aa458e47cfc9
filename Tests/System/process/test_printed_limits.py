"""The limits that the manual prints suit the application of their page: they refuse no honest user, and stop a member who floods."""

import contextlib
import dataclasses
import json
import re

import pytest

from harness import pusher_clients
from harness.access import create_token
from harness.node import ROOT, Node
from harness.websocket import WebSocket

SECRET = "s" * 32
LIMIT = r"(?:connections \d+|messages \d+/s|writes (?:\d+\w+/day|unlimited))(?: per \w+)?"
LARGE = "x" * 1_000_000
# Through one node, a flood may take no more than this of the default retention of 16 GiB.
MOST_OF_A_FLOOD = 100_000_000


@dataclasses.dataclass
class Load:
    """What the honest users of an application do at its busiest moment."""

    members: int = 20
    connections: int = 3  # of each member: tabs and devices
    burst: int = 10  # messages of each member within a second
    megabytes: int = 1  # what the most active member stores in a day


CHAT = Load()
# A reading every second. After an outage of a minute, a device sends what it has buffered.
DEVICES = Load(members=5, connections=1, burst=60, megabytes=20)
LOADS = {
    "docker/secure/rules": CHAT,
    "docs/install/kubernetes.md": CHAT,
    "docs/install/production.md": CHAT,
    "docs/operate/rate-limits.md": Load(members=40),
    "docs/tutorials/fastapi.md": CHAT,
    "docs/tutorials/progress.md": Load(burst=1, megabytes=0),
    "docs/tutorials/react.md": CHAT,
    "docs/guides/javascript-servers.md": CHAT,
    "docs/guides/multi-tenancy.md": Load(members=40),
    "docs/guides/fleet.md": DEVICES,
    "docs/guides/from-mosquitto.md": DEVICES,
    "docs/guides/from-mercure.md": CHAT,
    "docs/guides/cursors.md": CHAT,
    "docs/guides/rooms.md": CHAT,
    "docs/guides/tokens.md": CHAT,
    # A key press stores up to 1 KiB, and so does the cursor that moves with it: 20,000 keys a day.
    "docs/guides/yjs.md": Load(members=5, burst=30, megabytes=40),
}
PUSHER = "docs/guides/from-pusher.md"


def printed_limits(page):
    """Returns the page's rules that have limits, without their permissions."""
    text = (ROOT / page).read_text()
    if page.endswith("rate-limits.md"):
        text = re.search(r"### Limits for a tenant.*?```text(.*?)```", text, re.DOTALL)[1]
    found = re.findall(rf"\b(users|anyone|claim \S+) +(?:\w+ \S+/#, )*((?:{LIMIT}, )*{LIMIT})", text)
    return [f"{who} {limits}" for who, limits in found]


def start(folder, rules, *options):
    (folder / "secret").write_text(SECRET)
    (folder / "rules").write_text("\n".join(rules))
    return Node("--access", f"{folder}/rules", "--jwt-secret-file", f"{folder}/secret", *options)


def sign_in(user):
    """All users are in one tenant, which has the free plan."""
    token = create_token(SECRET.encode(), user, 3600, org="acme", tidings={"publish": ["#"], "subscribe": ["#"]})
    return {"Authorization": f"Bearer {token}"}


def connect(node, user, stack):
    headers = [f"{name}: {value}" for name, value in sign_in(user).items()]
    return stack.enter_context(contextlib.closing(WebSocket(node.port, headers=headers)))


def test_every_page_has_a_load():
    pages = [path for folder in ("guides", "tutorials", "install") for path in (ROOT / "docs" / folder).glob("*.md")]
    names = {str(path.relative_to(ROOT)) for path in pages}
    assert {name for name in names if printed_limits(name)} - {*LOADS, PUSHER} == set()


@pytest.mark.slow
@pytest.mark.parametrize("page", LOADS)
def test_honest_load_beside_a_flood(page, tmp_path):
    """One member takes all the messages, bytes and connections that the limits allow. The others notice nothing"""
    load, rules = LOADS[page], printed_limits(page)
    with start(tmp_path, rules) as node, contextlib.ExitStack() as stack:
        batch = json.dumps([{"topic": "flood", "data": number} for number in range(10_000)])
        assert node.request("POST", "/v1/publish", batch, sign_in("eve"), timeout=60)[0] == 200
        # The batch may have ended Eve's flood, so a second member shows how many bytes one can store.
        for _ in range(MOST_OF_A_FLOOD // len(LARGE)):
            status, _, answer = node.request("POST", "/v1/topics/flood", LARGE, sign_in("mallory"))
            if status != 200:
                break
        assert (status, b"'writes " in answer) == (429, True), answer
        if "connections" in str(rules):
            with pytest.raises(ConnectionError, match="429"):
                for _ in range(1_000):
                    connect(node, "eve", stack)

        for _ in range(load.megabytes):
            node.publish("work", LARGE, sign_in("ann"))
        for member in range(load.members):
            *_, tab = [connect(node, f"member-{member}", stack) for _ in range(load.connections)]
            for number in range(load.burst):
                tab.send({"op": "publish", "ref": number, "topic": "work", "data": "x" * 100})
            tab.message("welcome")
            answers = [tab.message() for _ in range(load.burst)]
            assert [answer for answer in answers if answer["op"] != "published"] == []


def whisper(page, channel, data):
    page.send({"event": "client-typing", "channel": channel, "data": data})


def refusals(page):
    """Returns the errors that the page has received, once the node has read everything from it."""
    page.emit("pusher:ping")
    messages = iter(lambda: json.loads(page.receive()[1]), None)
    found = []
    while (message := next(messages))["event"] != "pusher:pong":
        found += [message] if message["event"] == "pusher:error" else []
    return found


@pytest.mark.parametrize("knows_users", [False, True], ids=["unchanged pages", "pages that join a presence channel"])
def test_pusher(knows_users, tmp_path):
    """Thirty browsers type in private channels beside one that floods. All their events arrive, and other topics keep their history"""
    first_rule, second_rule = printed_limits(PUSHER)
    retention = re.search(r"--topic-retention '(.+?)'", (ROOT / PUSHER).read_text())[1]
    (tmp_path / "applications").write_text(json.dumps({"shop": pusher_clients.SHOP}))
    options = ("--applications", f"{tmp_path}/applications", "--topic-retention", retention, "--retention", "2MiB")
    with (
        start(tmp_path, [second_rule if knows_users else first_rule], *options) as node,
        contextlib.ExitStack() as stack,
    ):

        def browser(user, channel):
            page = stack.enter_context(contextlib.closing(pusher_clients.Page(node)))
            if knows_users:
                page.join(f"presence-user.{user}", {"user_id": user})
            page.join(channel)
            return page

        node.publish("orders/1", "kept", sign_in("ann"))
        eve = browser("eve", "private-flood")
        for _ in range(600):
            whisper(eve, "private-flood", "x" * 9_000)
        assert bool(refusals(eve)) == knows_users

        for room in range(30):
            reader, writer = (browser(f"{name}-{room}", f"private-room.{room}") for name in ("reader", "writer"))
            for number in range(10):
                whisper(writer, f"private-room.{room}", str(number))
            assert refusals(writer) == []
            assert [reader.expect("client-typing")["data"] for _ in range(10)] == [str(each) for each in range(10)]
        assert [event["data"] for event in node.json("/v1/history?topic=orders/1", sign_in("ann"))["events"]] == [
            "kept"
        ]
