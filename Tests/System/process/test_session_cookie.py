"""Signing in with the application's own session cookie: which requests count, and where the cookie must not appear."""

import http.server
import json
import threading

import pytest
from harness.cluster import run_to_exit
from harness.node import BINARY, Node, until
from harness.sse import SSEStream

SESSION = "k7secretsessionofann"
COOKIE = {"Cookie": f"theme=dark; sid={SESSION}; csrftoken=other"}
APP = "https://app.shop.example"
FROM_APP = COOKIE | {"Origin": APP}
ADMIN = {"Authorization": "Bearer root"}
INBOX = "/v1/events?topic=inbox/ann&since=earliest"


class Backend(http.server.BaseHTTPRequestHandler):
    """Knows the sessions in `server.sessions`, and the token "root"."""

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.questions.append((self.headers["Cookie"], body))
        claims = self.server.sessions.get(self.headers["Cookie"])
        if body == {"token": "root"}:
            claims = {"sub": "root", "tidings": {"admin": True, "publish": ["#"]}}
        answer = json.dumps(claims).encode()
        self.send_response(200 if claims else 401)
        self.send_header("Content-Length", len(answer))
        self.send_header("Cache-Control", "max-age=1")
        self.end_headers()
        self.wfile.write(answer)

    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def server():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Backend) as server:
        server.sessions, server.questions = {}, []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture(autouse=True)
def backend(server):
    server.sessions = {f"sid={SESSION}": {"sub": "ann"}, "sid=mallory": {"sub": "mallory"}}
    server.questions = []
    return server


@pytest.fixture(scope="module")
def node(server, tmp_path_factory):
    rules = tmp_path_factory.mktemp("cookie") / "rules"
    rules.write_text("anyone subscribe news\nusers subscribe inbox/{user}, publish inbox/{user}\n")
    access = (
        "--access",
        str(rules),
        "--access-url",
        f"http://127.0.0.1:{server.server_port}/",
        "--access-cookie",
        "sid",
    )
    origins = ("--origins", f"{APP},https://*.shop.example,loopback")
    with Node(*access, *origins, "--log-level", "debug", "--client-events", "stored") as node:
        node.publish("inbox/ann", "for Ann", ADMIN)
        yield node


OWN = {"Host": "live.shop.example", "X-Forwarded-Proto": "https"}


@pytest.mark.parametrize(
    "headers, status",
    [
        ({"Origin": APP}, 200),
        ({"Origin": "https://live.shop.example"}, 200),
        ({"Sec-Fetch-Site": "same-origin"}, 200),
        ({"Sec-Fetch-Site": "same-origin", "Sec-Fetch-Dest": "empty"}, 200),
        ({"Sec-Fetch-Site": "same-origin", "Sec-Fetch-Dest": "image"}, 401),
        ({}, 401),
        ({"Referer": f"{APP}/"}, 401),
        ({"Sec-Fetch-Site": "same-site"}, 401),
        ({"Sec-Fetch-Site": "cross-site"}, 401),
        ({"Sec-Fetch-Site": "none"}, 401),
        ({"Origin": "https://blog.shop.example"}, 401),
        ({"Origin": "https://blog.shop.example", "Sec-Fetch-Site": "same-origin"}, 401),
        ({"Origin": "http://localhost:3000"}, 401),
        ({"Origin": "http://live.shop.example"}, 401),
        ({"Origin": "http://live.shop.example", "X-Forwarded-Proto": "wss"}, 401),
        ({"Origin": "https://live.shop.example", "Sec-Fetch-Site": "cross-site"}, 401),
        ({"Origin": "http://app.shop.example"}, 403),
        ({"Origin": f"{APP}:8443"}, 403),
        ({"Origin": f"{APP}.evil.example"}, 403),
        ({"Origin": "null", "Sec-Fetch-Site": "same-origin"}, 403),
    ],
    ids=str,
)
def test_which_pages_count(node, headers, status):
    """The cookie counts only from the node's own origin or a named one, even while the node has it in its cache"""
    assert node.get(INBOX, FROM_APP)[0] == 200
    assert node.get(INBOX, COOKIE | OWN | headers)[0] == status
    assert node.request("POST", "/v1/topics/inbox/ann", "x", COOKIE | OWN | headers)[0] == status


def test_what_the_backend_sees(node, backend):
    """The backend gets only the named cookie, and is not asked for a page that does not count"""
    assert node.get(INBOX, {"Cookie": "sid=unseen", "Origin": "https://blog.shop.example"})[0] == 401
    assert node.get(INBOX, {"Cookie": "a=1; xsid=2; sid=unknown; b=3", "Origin": APP})[0] == 401
    assert [each for each in backend.questions if SESSION not in str(each[0]) and each[0]] == [("sid=unknown", {})]


def test_a_cookie_is_no_token(node):
    """A cached cookie does not sign in as a token, and `/v1/session` does not turn it into one"""
    assert node.get(INBOX, FROM_APP)[0] == 200
    for token in (SESSION, f"sid={SESSION}"):
        assert node.get(INBOX, {"Authorization": f"Bearer {token}"})[0] == 401
    status, headers, _ = node.request("POST", "/v1/session", headers=FROM_APP)
    assert (status, headers["Set-Cookie"]) == (401, None)


def test_planted_cookie(node):
    """A second cookie of the same name, which another subdomain can plant, signs in nobody"""
    headers = {"Cookie": f"sid=mallory; sid={SESSION}", "Origin": APP}
    assert [node.get(f"/v1/events?topic=inbox/{user}", headers)[0] for user in ("mallory", "ann")] == [401, 401]


def test_visitor_without_login(node, backend):
    """A session without a user reads public topics, and an answer without `sub` signs in nobody"""
    assert node.get("/v1/events?topic=news", {"Cookie": "sid=guest", "Origin": APP})[0] == 200
    backend.sessions["sid=nameless"] = {"tidings": {"subscribe": ["#"]}}
    assert node.get(INBOX, {"Cookie": "sid=nameless", "Origin": APP})[0] == 503


def test_responses_are_private(node):
    """No cache may reuse a response that needs the cookie without asking the node"""
    node.publish("inbox/ann", "value", ADMIN, method="PUT")
    for path in (
        INBOX,
        f"{INBOX}&limit=1",
        "/v1/topics/inbox/ann",
        "/v1/history?topic=inbox/ann",
        "/v1/presence?topic=inbox/ann",
    ):
        status, headers, _ = node.get(path, FROM_APP)
        assert status == 200 and headers["Cache-Control"] in ("no-store", "private, no-cache"), path


def test_logout(node, backend):
    """A logout ends an open stream, and the cookie appears in no log, event, status or stored file"""
    stream = SSEStream(node.port, INBOX, FROM_APP | {"Accept": "text/event-stream"})
    assert stream.status == 200
    seen = [node.get(path, ADMIN) for path in ("/v1/clients", "/v1/cluster", "/metrics")]
    backend.sessions.clear()
    seen.append(list(stream.lines()))
    until(lambda: node.get(INBOX, FROM_APP)[0] == 401, 30, "all event loops to refuse the cookie")
    seen.append(node.get(INBOX, FROM_APP))
    for path in ("/v1/refusals", "/v1/events?topic=$tidings/access&topic=$tidings/clients&since=earliest"):
        seen.append(node.json(path, ADMIN))
    assert SESSION not in str(seen) + node.whole_log()
    assert not node.files_with(SESSION.encode())


@pytest.mark.parametrize(
    "options, reason",
    [
        (("--access-url", "http://127.0.0.1:1/", "--access-cookie", "sid", "--origins", f"{APP},*"), "--origins '*'"),
        (("--access-cookie", "sid"), "needs --access-url"),
        (("--access-url", "http://127.0.0.1:1/", "--access-cookie", f"sid={SESSION}"), "not the name of a cookie"),
    ],
    ids=["any origin", "no callback", "no name"],
)
def test_refused_at_the_start(options, reason, tmp_path):
    """The node does not start with a cookie that it could not protect or check"""
    code, output = run_to_exit([BINARY, "serve", "--data", tmp_path, "--http", "127.0.0.1:0", *options], 30)
    assert (code, reason in output, SESSION in output) == (2, True, False), output
