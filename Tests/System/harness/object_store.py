"""A fake of the parts of S3 that backups use."""

import hashlib
import http.server
import threading
import urllib.parse


class Store(http.server.ThreadingHTTPServer):
    """It calls `before` with each request's method and path, and stops answering when that returns true.

    `after` is called when the request has had its effect. If it returns true, the connection closes without an answer.
    """

    request_queue_size = 64

    def __init__(self):
        super().__init__(("127.0.0.1", 0), StoreRequest)
        self.objects, self.lock, self.ended = {}, threading.Lock(), threading.Event()
        self.before = self.after = lambda method, path: False
        self.is_full = False
        self.variables = {
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{self.server_port}",
            "AWS_ACCESS_KEY_ID": "id",
            "AWS_SECRET_ACCESS_KEY": "secret",
        }

    def __enter__(self):
        threading.Thread(target=self.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *error):
        self.ended.set()
        self.shutdown()
        self.server_close()


def error(status, code):
    return status, f"<Error><Code>{code}</Code><Message>Refused.</Message></Error>".encode()


class StoreRequest(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def answer(self):
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        if self.server.before(self.command, self.path):
            return self.server.ended.wait()
        with self.server.lock:
            status, content = self.perform(body, self.server.objects)
        if self.server.after(self.command, self.path):
            self.close_connection = True
        else:
            self.wfile.write(b"HTTP/1.1 %d -\r\nContent-Length: %d\r\n\r\n%s" % (status, len(content), content))

    def perform(self, body, objects):
        if (
            not self.headers["Authorization"].startswith("AWS4-HMAC-SHA256 Credential=id/")
            or self.headers["x-amz-content-sha256"] != hashlib.sha256(body).hexdigest()
        ):
            return error(403, "InvalidAccessKeyId")
        if "?" in self.path:
            return 200, self.listing(objects)
        if self.command == "PUT":
            if self.server.is_full:
                return error(403, "QuotaExceeded")
            if self.headers["If-None-Match"] and self.path in objects:
                return error(412, "PreconditionFailed")
            objects[self.path] = body
            return 200, b""
        if self.path not in objects:
            return error(404, "NoSuchKey")
        return 200, objects[self.path] if self.command == "GET" else objects.pop(self.path) and b""

    def listing(self, objects):
        """Its pages have three objects, so that every test needs several."""
        bucket, _, query = self.path.partition("?")
        asked = dict(urllib.parse.parse_qsl(query))
        sizes = {path.removeprefix(bucket + "/"): len(content) for path, content in objects.items()}
        keys = sorted(key for key in sizes if key.startswith(asked["prefix"]) and key > asked["start-after"])
        items = "".join(f"<Contents><Key>{key}</Key><Size>{sizes[key]}</Size></Contents>" for key in keys[:3])
        return f"<ListBucketResult><IsTruncated>{str(len(keys) > 3).lower()}</IsTruncated>{items}</ListBucketResult>".encode()

    do_GET = do_PUT = do_DELETE = answer
