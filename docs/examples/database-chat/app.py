"""The application of the chat. It talks only to PostgreSQL."""

import http.server
import json
import pathlib
import sys
import urllib.parse

import psycopg

# One statement has one snapshot, so the cursor fits the data.
LOAD = """
SELECT json_build_object('cursor', tidings.cursor(), 'rooms', json_object_agg(name, json_build_object(
  'total', total,
  'read', coalesce((SELECT number FROM readings WHERE room = name AND reader = %(user)s), 0),
  'messages', (SELECT coalesce(json_agg(messages ORDER BY number), '[]') FROM messages WHERE room = name AND number > total - 50)
) ORDER BY name)) FROM rooms"""
WRITES = {
    "/say": "INSERT INTO messages (room, sender, text) VALUES (%(room)s, %(user)s, %(text)s)",
    "/read": """INSERT INTO readings VALUES (%(user)s, %(room)s, %(number)s)
                ON CONFLICT (reader, room) DO UPDATE SET number = excluded.number WHERE readings.number < excluded.number""",
}


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        url = urllib.parse.urlsplit(self.path)
        if url.path != "/rooms":
            return self.respond(200, "text/html", pathlib.Path(__file__).with_name("index.html").read_text())
        self.run(LOAD, dict(urllib.parse.parse_qsl(url.query)))

    def do_POST(self):
        if self.path not in WRITES:
            return self.respond(404, "text/plain", "not found")
        self.run(WRITES[self.path], json.loads(self.rfile.read(int(self.headers["Content-Length"]))))

    def run(self, statement, values):
        try:
            with psycopg.connect(autocommit=True) as database:
                result = database.execute(statement, values)
                self.respond(200, "application/json", json.dumps(result.fetchone()[0] if result.description else {}))
        except psycopg.Error as error:
            self.respond(503 if isinstance(error, psycopg.OperationalError) else 400, "text/plain", str(error))

    def respond(self, status, content_type, text):
        self.send_response(status)
        self.send_header("Content-Type", f"{content_type}; charset=utf-8")
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        self.wfile.write(text.encode())


host, port = sys.argv[1].split(":")
http.server.ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
