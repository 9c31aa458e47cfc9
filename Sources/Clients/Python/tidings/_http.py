"""Makes one HTTP request. Only this module knows aiohttp."""

import base64
import contextvars
import dataclasses
import functools
import json
import re
import ssl
import urllib.parse
import urllib.request
import warnings
from collections.abc import AsyncIterator, Mapping
from typing import Any

import aiohttp
import yarl

from ._errors import AddressError, InvalidRequestError, TidingsError, UnavailableError
from ._sleep import SHORTEST_SLEEP, SleepWatch, SleptError, Wait

PIECE = 64 << 10  # bytes of a request's body. A large body may take long, as long as each piece leaves in time
SILENCE = 35  # seconds that a stream may be silent beyond the client's timeout. A heartbeat comes every 25 s
MAX_PATH = 64 << 10  # bytes
HEADER_VALUE = re.compile(r"(?! )[^\0-\x08\n-\x1f\x7f]*(?<! )")
WRONG_TLS = re.compile("CERTIFICATE_VERIFY_FAILED|WRONG_VERSION_NUMBER")
FAILURES = (aiohttp.ClientError, aiohttp.http.HttpProcessingError, OSError, SleptError)


@dataclasses.dataclass(slots=True)
class Response:
    url: str
    """The address of the node."""
    status: int
    headers: Mapping[str, str]
    content: bytes = b""
    stream: "Stream | None" = None
    """In place of the content, if the request has asked for a stream and has succeeded."""

    @property
    def is_success(self) -> bool:
        return 200 <= self.status < 300

    def json(self) -> Any:
        return json.loads(self.content.decode())

    def stream_of(self, content_type: str) -> "Stream":
        if not (self.stream and self.headers["Content-Type"].startswith(content_type)):
            raise ValueError("This is not a stream of events.")
        return self.stream


class Stream:
    """The body of a response that goes on. Its reader must close it."""

    def __init__(self, url: str, response: aiohttp.ClientResponse, watch: SleepWatch, silence: float) -> None:
        self._url = url
        self._response = response
        self._watch = watch
        self._silence = silence
        self._wakes = watch.wakes
        self._pieces: list[bytes] = []  # of a part that has not ended

    async def read(self, separator: bytes) -> list[bytes]:
        """Returns the complete parts that have arrived, and none at the end. Raises `UnavailableError` if the stream breaks."""
        try:
            async with self._watch.waiting(self._silence) as wait:
                if self._watch.wakes != self._wakes:
                    wait.note_sleep()
                while piece := await self._response.content.readany():
                    self._pieces.append(piece)
                    if b"\n" in piece:
                        *parts, rest = b"".join(self._pieces).split(separator)
                        self._pieces = [rest] if rest else []
                        if parts := [part for part in parts if part]:
                            return parts
                    wait.renew(self._silence)
        except FAILURES as cause:
            raise UnavailableError(f"The stream from {self._url} has broken: {_describe(cause)}.") from cause
        return []

    def close(self) -> None:
        self._response.close()


@dataclasses.dataclass(slots=True)
class _Attempt:
    wait: Wait
    timeout: float
    is_connected: bool = False
    """Until then, the node has certainly not seen the request."""


_attempt: contextvars.ContextVar[_Attempt] = contextvars.ContextVar("attempt")


class _Connector(aiohttp.TCPConnector):
    async def connect(self, *arguments: Any, **options: Any) -> aiohttp.connector.Connection:
        connection = await super().connect(*arguments, **options)
        attempt = _attempt.get()
        attempt.is_connected = True
        attempt.wait.renew(attempt.timeout)
        return connection

    def __del__(self, _warnings: Any = None) -> None:
        """An application need not close its client, so there is no warning.

        The loop closes the sockets, because this can run on any thread, and in a forked process that shares them with its parent.
        """
        if not self.closed and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._close)


with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # aiohttp discourages subclasses.

    class _Session(aiohttp.ClientSession):
        def __del__(self, _warnings: Any = None) -> None:
            """Without this, aiohttp reports each client that is still open when the program ends."""


class Connections:
    """The connections of one client. They are opened on the event loop of its first request."""

    def __init__(self, auth: tuple[str, str] | None, tls: ssl.SSLContext | None, timeout: float) -> None:
        self._headers = {"Accept-Encoding": "gzip"}
        if auth:
            self._headers["Authorization"] = "Basic " + base64.b64encode(":".join(auth).encode()).decode()
        self._tls: dict[str, Any] = {"ssl": tls} if tls else {}
        self._timeout = timeout
        self._proxy_for = functools.cache(_proxy_for)
        self._session: aiohttp.ClientSession | None = None
        self._session_wakes = 0
        self.watch = SleepWatch()

    async def close(self) -> None:
        if self._session:
            await self._session.close()

    async def request(
        self, url: str, method: str, path: str, headers: Mapping[str, str], body: bytes, streams: bool
    ) -> Response:
        _check(path, headers)
        headers = {**self._headers, **headers}
        attempt = _Attempt(self.watch.waiting(self._timeout), self._timeout)
        _attempt.set(attempt)
        data: object = body or None
        if len(body) > PIECE:
            data, headers["Content-Length"] = _in_pieces(body, attempt), str(len(body))
        try:
            async with attempt.wait:
                if self._session is None or self._session_wakes != self.watch.wakes:
                    self._session = self._new_session()
                raw = await self._session.request(
                    method,
                    _target(url, path),
                    headers=headers,
                    data=data,
                    proxy=self._proxy_for(url),
                    allow_redirects=False,
                )
                response = Response(url, raw.status, raw.headers)
                if streams and response.is_success:
                    response.stream = Stream(url, raw, self.watch, self._timeout + SILENCE)
                else:
                    response.content = await _read(raw, attempt)
                return response
        except FAILURES as cause:
            # These errors of aiohttp print the address of a proxy with its password.
            shown = None if isinstance(cause, aiohttp.ClientResponseError) else cause
            raise _failure(url, cause, attempt.is_connected) from shown

    def _new_session(self) -> aiohttp.ClientSession:
        """After a sleep, each idle connection could cost a request its whole timeout. The old session ends with its last request."""
        connector = _Connector(
            limit=0,  # With a limit, requests that hang would block all others.
            keepalive_timeout=SHORTEST_SLEEP,
            use_dns_cache=False,
            resolver=aiohttp.ThreadedResolver(),
            **self._tls,
        )
        session = _Session(connector=connector, cookie_jar=aiohttp.DummyCookieJar(), timeout=aiohttp.ClientTimeout())
        if hasattr(session, "_retry_connection"):
            # A hidden second attempt could fail to connect, and a message that may be stored would count as refused.
            setattr(session, "_retry_connection", False)  # noqa: B010 Older versions of aiohttp lack the attribute.
        self._session_wakes = self.watch.wakes
        return session


def checked_url(text: str) -> str:
    try:
        url = yarl.URL(text)
        if url.scheme in ("http", "https") and url.host and url.port and not re.search("[?#]|//[^/]*@", text):
            return text.rstrip("/")
    except ValueError:
        pass
    # The message does not repeat the address, which may contain a password.
    raise AddressError(
        "An address is not valid. Write it like http://127.0.0.1:8080 or https://example.com/realtime, without a query. "
        "Pass credentials in token or auth."
    )


def _check(path: str, headers: Mapping[str, str]) -> None:
    if len(path) > MAX_PATH:
        raise InvalidRequestError("The topic is too long. Use a shorter one.")
    if not all(map(HEADER_VALUE.fullmatch, headers.values())):
        raise InvalidRequestError(
            "A key, type or token is empty, or contains a character that is not allowed in an HTTP header. Correct it."
        )


@functools.lru_cache(maxsize=64)
def _target(url: str, path: str) -> yarl.URL:
    """The path is encoded already. yarl would decode and resolve the levels `.` and `..` of a topic."""
    return yarl.URL(str(yarl.URL(url)).rstrip("/") + path, encoded=True)


def _proxy_for(url: str) -> str | None:
    """aiohttp's own `trust_env` reads the environment again for each request, on another thread."""
    address = urllib.parse.urlsplit(url)
    proxies = urllib.request.getproxies()
    proxy = proxies.get(address.scheme) or proxies.get("all")
    if not proxy or any(map(urllib.request.proxy_bypass, (address.netloc, address.hostname or ""))):
        return None
    return proxy if "://" in proxy else f"http://{proxy}"


async def _in_pieces(body: bytes, attempt: _Attempt) -> AsyncIterator[bytes]:
    for start in range(0, len(body), PIECE):
        attempt.wait.renew(attempt.timeout)
        yield body[start : start + PIECE]


async def _read(response: aiohttp.ClientResponse, attempt: _Attempt) -> bytes:
    pieces = []
    try:
        while not response.content.at_eof():
            attempt.wait.renew(attempt.timeout)
            pieces.append(await response.content.readany())
    except BaseException:
        response.close()
        raise
    response.release()
    return b"".join(pieces)


def _failure(url: str, cause: Exception, is_connected: bool) -> TidingsError:
    """A connection that closes during the TLS handshake is retried: a balancer does that while it has no node."""
    if WRONG_TLS.search(str(cause)):
        return AddressError(f"TLS with {url} has failed: {cause}. Check the address, or pass the node's CA in tls.")
    error = UnavailableError(f"No answer from {url}: {_describe(cause)}.")
    if is_connected:
        error.outcome = "unknown"
    return error


def _describe(cause: Exception) -> str:
    """The `repr` of an error of aiohttp can contain the headers of the request, and so the token."""
    text = cause.message if isinstance(cause, aiohttp.ClientResponseError) else str(cause)
    return f"{type(cause).__name__}: {text}" if text else type(cause).__name__
