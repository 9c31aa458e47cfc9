"""A Django page signs in with its session cookie, and a page on a sibling subdomain tries to use that cookie.

Chromium resolves all names below `localhost` to this machine, and treats them as secure.
"""

import pathlib
import re
import socket
import subprocess
import sys
import tempfile

import pytest
from harness.browser import BrowserTestCase
from harness.node import ROOT, Node, free_port, until

VIEW = re.search(r"```python\n(@csrf_exempt.*?)```", (ROOT / "docs/guides/tokens.md").read_text(), re.DOTALL)[1]
PROJECT = f"""
import sys
import django
from django.conf import settings

settings.configure(
    SECRET_KEY="test", ALLOWED_HOSTS=["*"], ROOT_URLCONF=__name__, SESSION_COOKIE_DOMAIN="shop.localhost",
    INSTALLED_APPS=[f"django.contrib.{{name}}" for name in ("auth", "contenttypes", "sessions")],
    DATABASES={{"default": {{"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}}}},
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware", "django.middleware.csrf.CsrfViewMiddleware",
                "django.contrib.auth.middleware.AuthenticationMiddleware"],
)
django.setup()
from django.contrib import auth
from django.core.management import call_command
from django.core.servers.basehttp import run
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse, JsonResponse
from django.urls import path
from django.views.decorators.cache import cache_control
from django.views.decorators.csrf import csrf_exempt

{VIEW}

def login(request):
    auth.login(request, ann)
    return HttpResponse("Ann's page")

def logout(request):
    auth.logout(request)
    return HttpResponse()

urlpatterns = [path("tidings-access", cache_control(max_age=1)(tidings_access)), path("login", login),
               path("logout", logout), path("", lambda request: HttpResponse("Another page"))]
call_command("migrate", verbosity=0)
ann = auth.get_user_model().objects.create(pk=1, username="ann")
run("127.0.0.1", int(sys.argv[1]), get_wsgi_application(), threading=True)
"""

# Uses every way in which a page can make the browser send a request. Returns what the page could see.
ATTACKS = """
const events = `${node}/v1/events?topic=messages/1&since=earliest`, consumer = `${events}&consumer=inbox&ack=auto`;
const publish = `${node}/v1/topics/messages/1`, credentials = "include";
const loaded = (element) => new Promise((done) => { element.onload = element.onerror = done; });
const statuses = [];
for (const url of [events, consumer]) statuses.push((await fetch(url, { credentials })).status);
statuses.push((await fetch(publish, { method: "POST", body: "forged", credentials })).status);
await fetch(consumer, { mode: "no-cors", credentials });
await fetch(publish, { method: "POST", body: "forged", mode: "no-cors", credentials, referrerPolicy: "no-referrer" });
await loaded(Object.assign(new Image(), { src: consumer }));
for (const [method, action] of [["post", publish], ["get", `${node}/v1/events`]]) {
  document.body.innerHTML = `<iframe name="result"></iframe><form method="${method}" action="${action}" target="result">
    <input name="topic" value="messages/1"><input name="consumer" value="inbox"><input name="ack" value="auto"></form>`;
  const done = loaded(document.querySelector("iframe"));
  document.forms[0].submit();
  await done;
}
const socket = new WebSocket(`${node.replace("http", "ws")}/v1/ws`, "tidings.v1");
const reply = () => new Promise((done) => { socket.onmessage = ({ data }) => done(JSON.parse(data).op); });
const replies = [await reply()];
for (const message of [
  { op: "subscribe", id: "a", topics: ["messages/1"], consumer: "inbox", since: "earliest" },
  { op: "publish", ref: 1, topic: "messages/1", data: "forged" },
]) {
  socket.send(JSON.stringify(message));
  replies.push(await reply());
}
return { statuses, replies };
"""


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class SessionCookieTests(BrowserTestCase):
    @pytest.mark.slow
    def test_django(self):
        """Ann's page subscribes on each transport with only her cookie, a sibling subdomain gets nothing, and a logout ends it"""
        folder, port = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory())), free_port()
        (folder / "project.py").write_text(PROJECT)
        (folder / "rules").write_text("users publish messages/{user}\n")
        django = subprocess.Popen([sys.executable, "project.py", str(port)], cwd=folder)
        self.addCleanup(django.wait)
        self.addCleanup(django.kill)
        # The wildcard lets the sibling read responses, so that only the rule for the cookie protects Ann.
        origins = f"http://app.shop.localhost:{port},http://*.shop.localhost:{port}"
        access = ("--access-url", f"http://127.0.0.1:{port}/tidings-access", "--access-cookie", "sessionid")
        node = self.enterContext(Node(*access, "--access", str(folder / "rules"), "--origins", origins))
        until(lambda: is_listening(port), 60, "Django to start")
        address = f'window.node = "http://live.shop.localhost:{node.port}";'

        ann = self.browser.open(f"http://app.shop.localhost:{port}/login", before=address)
        ann.run("""
            const { connect } = await import(`${node}/tidings.js`);
            Object.assign(window, { seen: {}, refused: {} });
            for (const name of ["websocket", "sse", "longpoll"]) {
              window.client = connect(node, { withCredentials: true, transports: [name], onError: () => refused[name] = true });
              client.subscribe("messages/1", ({ data }) => (seen[name] ??= []).push(data), { since: "earliest" });
            }
            window.read = async (query) => (await (await fetch(`${node}/v1/events?topic=messages/1&since=earliest${query}`,
              { credentials: "include" })).json()).events.map(({ data }) => data);
            await read("&consumer=inbox&ack=auto");
            await client.publish("messages/1", "for Ann");
        """)
        ann.until("Object.keys(seen).length === 3", 30)

        sibling = self.browser.open(f"http://blog.shop.localhost:{port}/", before=address)
        self.assertEqual(sibling.run(ATTACKS), {"statuses": [401, 401, 401], "replies": ["welcome", "error", "error"]})
        self.assertEqual(ann.evaluate('read("")'), ["for Ann"])
        self.assertEqual(ann.evaluate('read("&consumer=inbox&ack=auto")'), ["for Ann"])

        # A page of the node's own origin sends no `Origin`.
        own = self.browser.open(f"http://live.shop.localhost:{node.port}/healthz")
        self.assertEqual(own.run('return (await fetch("/v1/events?topic=messages/1")).status'), 200)

        ann.run('await fetch("/logout")')
        ann.until("Object.keys(refused).length === 3", 30)
