"""Opens one stream of Server-Sent Events after another, for a subscription or a state."""

import dataclasses
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Literal

from ._callbacks import tell
from ._errors import TidingsError, UnavailableError
from ._filters import has_wildcard
from ._http import Response, Stream
from ._messages import CLOSED, Message, decode_message, parse_json
from ._transport import LONGEST_BACKOFF, Credentials, Transport

EVENT_STREAM = "text/event-stream"

ConnectionState = Literal["connecting", "catching-up", "live", "closed"]
OnConnectionState = Callable[[ConnectionState], object]


class ReconnectError(Exception):
    """Ends a stream for a reason that is not a failure. The next request follows at once."""


@dataclasses.dataclass(slots=True)
class Event:
    id: str = ""
    """The cursor after this event, if it moves the cursor."""
    notice: str = ""
    """The name of a notice of the node, such as `tidings.gap`."""
    fields: Any = None
    """The data of that notice."""
    message: Message | None = None
    size: int = 0


class Connection:
    """One task uses it, and for each stream calls `open`, `read` and `recover`."""

    def __init__(self, transport: Transport, listener: OnConnectionState | None) -> None:
        self.state: ConnectionState = "connecting"
        self.failure: TidingsError | None = None
        """The last one since a stream has begun."""
        self.has_caught_up = False
        """The compressed stream has ended. The next one must not be compressed, or a busy topic would never become live."""
        self._transport = transport
        self._listener = listener
        self._stream: Stream | None = None
        self._url = ""
        self._failures = 0
        self._began = 0.0
        self._retry = 0.0  # seconds that the node wants this client to wait when the stream has ended
        self._expects_end = False  # The node ends this stream for a reason that only concerns this client.
        self._can_close = False  # Only a stream without wildcards and without `stale` ends with its topics.

    def enter(self, state: ConnectionState) -> None:
        if self.state not in (state, "closed"):
            self.state = state
            tell("on_connection_state", self._listener, state)

    def fail(self, failure: TidingsError) -> None:
        self.failure = failure
        self.enter("connecting")

    async def open(
        self, url: str, credentials: Credentials, filters: Sequence[str], query: Mapping[str, object]
    ) -> bool:
        """Makes one attempt. Returns False if all topics are closed."""

        def accept(response: Response) -> None:
            self._stream = None if response.status == 204 else response.stream_of(EVENT_STREAM)

        body: dict[str, object] = {"topics": filters, "format": "json", "notify": ["live"], **query}
        kind = EVENT_STREAM if self.has_caught_up else f"{EVENT_STREAM}; catch-up=gzip"
        await self._transport.attempt(url, credentials, "POST", "/v1/events", accept, body=body, stream=kind)
        self._url, self._began, self._retry, self.failure = url, time.monotonic(), 0, None
        self.has_caught_up = self._expects_end = False
        self._can_close = "notify" not in query and not any(map(has_wildcard, filters))
        if self._stream and self.state == "connecting":
            self.enter("catching-up")
        return self._stream is not None

    def close(self) -> None:
        if self._stream:
            self._stream.close()
            self._stream = None

    async def read(self, handle: Callable[[Event], Awaitable[None] | None]) -> TidingsError | None:
        """Passes each event to `handle`, and closes the stream. Returns the failure, unless it has ended on purpose."""
        assert self._stream
        try:
            while blocks := await self._stream.read(b"\n\n"):
                for block in blocks:
                    if event := self._parse(block):
                        if waiting := handle(event):
                            await waiting
                        if event.notice:
                            self._note(event.notice)
        except ReconnectError:
            return None
        except UnavailableError as failure:
            self._retry = 0
            return None if self.has_caught_up else failure
        finally:
            self.close()
        return (
            None if self.has_caught_up or self._expects_end else UnavailableError(f"{self._url} has ended the stream.")
        )

    async def recover(self, failure: TidingsError | None, has_progressed: bool) -> None:
        """Waits until the next stream is due. The backoff grows while streams break without doing any good."""
        if has_progressed or time.monotonic() - self._began > LONGEST_BACKOFF:
            self._failures = 0
        if failure:
            self._transport.fail_over(self._url)
            await self.back_off(failure, self._retry)

    async def back_off(self, failure: TidingsError, delay: float = 0) -> None:
        self._failures += 1
        self.fail(failure)
        await self._transport.pause(failure, delay or self._transport.delay(self._failures, failure))

    def _parse(self, block: bytes) -> Event | None:
        """Returns None for a heartbeat."""
        id, name, data = "", "", b""
        try:
            for line in block.split(b"\n"):
                field, _, value = line.partition(b": ")
                if field == b"data":
                    data += value
                elif field == b"id":
                    id = value.decode()
                elif field == b"event":
                    name = value.decode()
                elif field == b"retry":
                    self._retry = int(value) / 1000
            if not (data or name):
                return Event(id) if id else None
            fields = parse_json(data) if data else {}
            if name == "tidings.gap" and fields.get("explained"):
                return Event(id)  # The lost messages went with their topics, and the events of those deletions follow.
            # The other fields of a newer node's notice can have any type.
            if name.startswith("tidings.") and not (isinstance(fields, dict) and "position" in fields):
                return Event(id, name, _checked(name, fields), size=len(data))
            return Event(id, name if name == CLOSED else "", message=decode_message(fields, id), size=len(data))
        except (ValueError, LookupError, TypeError, AttributeError) as cause:
            raise UnavailableError(
                f"The stream from {self._url} has a malformed event: {cause!r}. Check the proxies in front of the node."
            ) from cause

    def _note(self, notice: str) -> None:
        match notice:
            case "tidings.live":
                self.enter("live")
            case "tidings.reconnect":
                self.has_caught_up = True
            case "tidings.auth-expires":
                self._expects_end = True
            case "tidings.closed":
                self._expects_end |= self._can_close
            case "tidings.revoked":
                # The stream would continue without some filters, and its cursor would pass their messages.
                raise ReconnectError


_REQUIRED_FIELDS = {
    "tidings.gap": ("reason", "topics"),
    "tidings.stale": ("topics",),
    "tidings.refused": ("topic", "status"),
    "tidings.checkpoint": ("addedCursor",),
    "tidings.started": ("cursor",),
}


def _checked(notice: str, fields: Any) -> Any:
    for name in _REQUIRED_FIELDS.get(notice, ()):
        if name not in fields:
            raise KeyError(name)
    return fields
