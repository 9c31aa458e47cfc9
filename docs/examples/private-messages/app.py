#!/usr/bin/env python3
"""A web application with logins. Its users send each other private messages.

python3 app.py add NAME    adds a user; the password comes from standard input
python3 app.py serve       serves http://127.0.0.1:8000/
"""

import base64
import hashlib
import hmac
import html
import http.cookies
import http.server
import json
import pathlib
import secrets
import sys
import time
import urllib.parse
import urllib.request

NODE = "http://127.0.0.1:8080"
SECRET = pathlib.Path("token.secret").read_text().strip().encode()  # The node has the same secret.
USERS = pathlib.Path("users.json")  # {name: [salt, hash of the password]}
users = json.loads(USERS.read_text()) if USERS.exists() else {}
sessions = {}  # {cookie: name}


def hash_password(password, salt):
    return hashlib.scrypt(password.encode(), salt=bytes.fromhex(salt), n=2**14, r=8, p=1).hex()


def is_right(name, password):
    salt, stored = users.get(name, ["00", ""])  # An unknown name takes as long as a wrong password.
    return hmac.compare_digest(hash_password(password, salt), stored)


def create_token(**claims):
    """Returns a JSON Web Token (HS256) that is valid for ten minutes."""
    now = int(time.time())
    parts = [{"alg": "HS256", "typ": "JWT"}, {"iat": now, "exp": now + 600, **claims}]

    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    signed = b".".join(encode(json.dumps(part).encode()) for part in parts)
    return (signed + b"." + encode(hmac.digest(SECRET, signed, "sha256"))).decode()


def send_message(sender, receiver, text):
    """Publishes as the application, so that nobody can send in the name of another user."""
    token = create_token(sub="$app", tidings={"server": True, "publish": ["messages/+"]})
    request = urllib.request.Request(
        f"{NODE}/v1/topics/messages/{receiver}",
        data=json.dumps({"from": sender, "text": text}).encode(),
        headers={"Authorization": f"Bearer {token}", "Content-Type": "application/json"},
    )
    urllib.request.urlopen(request, timeout=10).close()


class Application(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        path, _, query = self.path.partition("?")
        if path == "/":
            page = pathlib.Path("index.html").read_text()
            self.answer(
                200,
                page.replace("[[user]]", html.escape(self.user() or "")).replace("[[query]]", html.escape(query)),
                "text/html",
            )
        elif path == "/token" and self.user():
            self.answer(200, create_token(sub=self.user()))
        else:
            self.answer(401 if path == "/token" else 404)

    def do_POST(self):
        length = min(int(self.headers.get("Content-Length", 0)), 100_000)
        form = dict(urllib.parse.parse_qsl(self.rfile.read(length).decode()))
        if self.path == "/login":
            if not is_right(form.get("name"), form.get("password", "")):
                return self.redirect("/?wrong")
            cookie = secrets.token_urlsafe()
            sessions[cookie] = form["name"]
            self.redirect("/", f"session={cookie}; HttpOnly; SameSite=Lax; Path=/")
        elif self.path == "/logout":
            sessions.pop(self.cookie(), None)
            self.redirect("/", "session=; Max-Age=0; Path=/")
        elif self.path == "/send" and self.user():
            if form.get("to") not in users:
                return self.answer(404, "There is no such user.")
            try:
                send_message(self.user(), form["to"], form.get("text", ""))
                self.answer(204)
            except OSError as problem:
                self.answer(502, f"The node did not accept the message: {problem}")
        else:
            self.answer(401 if self.path == "/send" else 404)

    def cookie(self):
        cookie = http.cookies.SimpleCookie(self.headers.get("Cookie", "")).get("session")
        return cookie and cookie.value

    def user(self):
        """Returns the name of the user who is logged in, or None."""
        return sessions.get(self.cookie())

    def redirect(self, path, cookie=None):
        self.answer(303, headers={"Location": path} | ({"Set-Cookie": cookie} if cookie else {}))

    def answer(self, status, text="", kind="text/plain", headers=None):
        self.send_response(status)
        defaults = {"Content-Type": f"{kind}; charset=utf-8", "Cache-Control": "no-store"}
        for name, value in (defaults | (headers or {})).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass


if sys.argv[1] == "add":
    salt = secrets.token_hex(16)
    users[sys.argv[2]] = [salt, hash_password(sys.stdin.readline().rstrip("\n"), salt)]
    USERS.write_text(json.dumps(users))
else:
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 8000), Application)
    print("Open http://127.0.0.1:8000/", flush=True)
    server.serve_forever()
