"""Fakes of the parts of S3 that backups use, and of the services that give out temporary keys."""

import datetime
import hashlib
import http.server
import json
import math
import secrets
import threading
import time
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
        self.is_full, self.has_conditions, self.ignores_conditions = False, True, False
        # For each key ID, its session token and when it expires.
        self.keys = {"id": (None, math.inf)}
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
        key = self.headers["Authorization"].removeprefix("AWS4-HMAC-SHA256 Credential=").partition("/")[0]
        if key not in self.server.keys or self.headers["x-amz-content-sha256"] != hashlib.sha256(body).hexdigest():
            return error(403, "InvalidAccessKeyId")
        token, expiry = self.server.keys[key]
        if self.headers["x-amz-security-token"] != token:
            return error(400, "InvalidToken")
        if time.time() > expiry:
            return error(400, "ExpiredToken")
        if self.headers["If-None-Match"] and not self.server.has_conditions:
            return error(501, "NotImplemented")
        if "?" in self.path:
            return 200, self.listing(objects)
        if self.command == "PUT":
            if self.server.is_full:
                return error(403, "QuotaExceeded")
            if self.headers["If-None-Match"] and self.path in objects and not self.server.ignores_conditions:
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


class KeyService(http.server.ThreadingHTTPServer):
    """STS, the endpoint of a container and the metadata service of EC2 in one. Its keys open `store` for `life` seconds.

    STS and the container's endpoint require the token in `token_file`, which changes after each use.
    """

    ROLE = "arn:aws:iam::123456789012:role/backup"

    def __init__(self, store, token_file, life):
        super().__init__(("127.0.0.1", 0), KeyRequest)
        self.store, self.token_file, self.life = store, token_file, life
        self.issued, self.is_down = 0, False
        token_file.write_text("first+token/=\n")
        url = f"http://127.0.0.1:{self.server_port}"
        sources = {
            "web identity": {
                "AWS_WEB_IDENTITY_TOKEN_FILE": str(token_file),
                "AWS_ROLE_ARN": self.ROLE,
                "AWS_ENDPOINT_URL_STS": url,
            },
            "container": {
                "AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{url}/v1/credentials?pod=backup",
                "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": str(token_file),
            },
            "instance": {"AWS_EC2_METADATA_SERVICE_ENDPOINT": url},
        }
        endpoint = {"AWS_ENDPOINT_URL": store.variables["AWS_ENDPOINT_URL"]}
        self.variables = {source: endpoint | variables for source, variables in sources.items()}

    def __enter__(self):
        threading.Thread(target=self.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *error):
        self.shutdown()
        self.server_close()

    def issue(self, token_field):
        key, token, expiry = secrets.token_hex(8), secrets.token_urlsafe() + "+/=", math.ceil(time.time() + self.life)
        self.store.keys[key] = (token, expiry)
        self.issued += 1
        self.token_file.write_text(secrets.token_hex())
        ending = datetime.datetime.fromtimestamp(expiry, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        return {"AccessKeyId": key, "SecretAccessKey": "secret", token_field: token, "Expiration": ending}


class KeyRequest(http.server.BaseHTTPRequestHandler):
    def answer(self):
        body = self.rfile.read(int(self.headers["Content-Length"] or 0)).decode()
        content = None if self.server.is_down else self.perform(dict(urllib.parse.parse_qsl(body)))
        status, content = error(403, "AccessDenied") if content is None else (200, content.encode())
        self.wfile.write(b"HTTP/1.0 %d -\r\nContent-Length: %d\r\n\r\n%s" % (status, len(content), content))

    def perform(self, form):
        service, roles = self.server, "/latest/meta-data/iam/security-credentials/"
        token, has_session = (
            service.token_file.read_text().strip(),
            self.headers["X-aws-ec2-metadata-token"] == "session",
        )
        wanted = {"Action": "AssumeRoleWithWebIdentity", "RoleArn": service.ROLE, "WebIdentityToken": token}
        match self.command, self.path:
            case "POST", "/" if wanted.items() <= form.items() and {"RoleSessionName", "Version"} <= form.keys():
                fields = "".join(f"<{name}>{value}</{name}>" for name, value in service.issue("SessionToken").items())
                return f"<AssumeRoleWithWebIdentityResponse><Credentials>{fields}</Credentials></AssumeRoleWithWebIdentityResponse>"
            case "GET", "/v1/credentials?pod=backup" if self.headers["Authorization"] == token:
                return json.dumps(service.issue("Token"))
            case "PUT", "/latest/api/token" if self.headers["X-aws-ec2-metadata-token-ttl-seconds"]:
                return "session"
            case "GET", path if has_session and path == roles:
                return "backup"
            case "GET", path if has_session and path == roles + "backup":
                return json.dumps({"Code": "Success"} | service.issue("Token"))

    do_GET = do_PUT = do_POST = answer
