"""A run is the output of one producer on one topic: typed pieces, and then an ending."""

import asyncio
import dataclasses
import urllib.parse
from collections.abc import AsyncGenerator
from typing import Any, Literal

from ._http import Response
from ._errors import UnavailableError
from ._messages import CLOSED, Gap, Message, decode_json
from ._subscription import AsyncSubscription
from ._transport import Transport

START_WITHIN = 5  # seconds after which a run that is not stored counts as expired
CHECK_EVERY = 30  # seconds between the checks that a quiet run is still stored
JOINED = ("text", "reasoning")  # the types whose consecutive pieces are one text
QUEUED = "queued"  # announces a run whose writer has not begun
STARTED = "started"
PROGRESS = "progress"
OMITTED = "omitted"  # stands for a piece that cannot be stored
FIRST_EVENT = "first-event"  # a property of the end of a complete run: the type of the message with which it has begun
DISAPPEARED = "The producer has disappeared."
EXPIRED = "The run has expired, was deleted, or has never started."


class RunError(Exception):
    """A producer raises this to tell the readers why its run has failed. Of other exceptions they only learn the class, because a text can hold secrets."""


@dataclasses.dataclass(frozen=True, slots=True)
class Piece:
    """A part of a run. The usual types are `text`, `reasoning`, `tool-call` and `tool-result`."""

    type: str
    data: Any

    def __post_init__(self) -> None:
        if self.type in (STARTED, "stopped", "failed"):
            raise ValueError(
                f"The type '{self.type}' is reserved for the start or end of a run. Raise RunError to fail the run, or choose another type."
            )


@dataclasses.dataclass(frozen=True, slots=True)
class Run:
    """What a reader has received of a run so far."""

    state: Literal["running", "complete", "stopped", "failed", "expired"] = "running"
    pieces: tuple[Piece, ...] = ()
    reason: str | None = None
    """Why it has failed or expired."""
    lost: bool = False
    """Whether it has failed because the node heard no more from the producer. The work itself may have succeeded."""

    @property
    def text(self) -> str:
        return "".join(piece.data for piece in self.pieces if piece.type == "text" and isinstance(piece.data, str))

    @property
    def progress(self) -> Any:
        """The newest report of progress, or `None`."""
        return next((piece.data for piece in reversed(self.pieces) if piece.type == PROGRESS), None)


def _with_message(run: Run, message: Message) -> Run:
    is_text = isinstance(message.data, str)
    if message.type == STARTED:
        return run
    if message.type == "stopped":
        return Run("stopped", run.pieces)
    if message.type == "failed":
        # The node writes no reason when a lease runs out.
        if message.data in (None, ""):
            return Run("failed", run.pieces, DISAPPEARED, lost=True)
        return Run("failed", run.pieces, str(message.data))
    piece = Piece(message.type or ("text" if is_text else "data"), message.data)
    is_joined = is_text and piece.type in JOINED
    if piece.type.startswith("tidings.") or (is_joined and not piece.data):
        return run
    if is_joined and run.pieces and run.pieces[-1].type == piece.type and isinstance(run.pieces[-1].data, str):
        return Run(pieces=(*run.pieces[:-1], Piece(piece.type, run.pieces[-1].data + piece.data)))
    return Run(pieces=(*run.pieces, piece))


async def read_run(
    transport: Transport, subscription: AsyncSubscription, topic: str, start_within: float
) -> AsyncGenerator[Run, None]:
    run = None
    has_started = False
    first_cluster = _cluster_of(subscription.cursor)
    patience = start_within
    while True:
        try:
            async with asyncio.timeout(patience):
                item = await anext(subscription, None)
        except TimeoutError:
            if not await _may_be_stored(transport, topic):
                break
            patience = CHECK_EVERY
            continue
        if item is None and run:
            yield Run("complete", run.pieces)
            return
        # A reader that has started in the restored cluster has lost nothing, but gets that gap if it reconnects.
        if isinstance(item, Gap) and item.reason == "restored" and _cluster_of(item.cursor) == first_cluster:
            continue
        # A writer begins with a message, so a topic that is closed and empty has lost them.
        if item is None or isinstance(item, Gap):
            break
        if item.type == CLOSED:
            if item.properties.get(FIRST_EVENT) == STARTED and not has_started:
                break
            continue
        has_started |= item.type == STARTED
        patience = CHECK_EVERY
        run = _with_message(run or Run(), item)
        yield run
        if run.state != "running":
            return
    yield Run("expired", run.pieces if run else (), EXPIRED)


def _cluster_of(cursor: str) -> list[str]:
    return cursor.split("~")[1:2]


async def _may_be_stored(transport: Transport, topic: str) -> bool:
    def decode(response: Response) -> bool:
        # A shard without a leader may lack the newest messages.
        return bool(decode_json(response)["events"]) or "Tidings-Behind" in response.headers

    return await transport.request("GET", _newest_path(topic), decode, topics=[topic], forever=True)


async def queued_at(transport: Transport, topic: str) -> str | None:
    """Returns the position of the topic's newest message, if that has the type `queued`."""

    def decode(response: Response) -> str | None:
        if "Tidings-Behind" in response.headers:
            raise UnavailableError(f"The shard of {topic} has no leader.")
        return next(
            (event["position"] for event in decode_json(response)["events"] if event.get("type") == QUEUED), None
        )

    return await transport.request("GET", _newest_path(topic), decode, topics=[topic])


def _newest_path(topic: str) -> str:
    return "/v1/history?" + urllib.parse.urlencode({"topic": topic, "limit": 1}, quote_via=urllib.parse.quote)
