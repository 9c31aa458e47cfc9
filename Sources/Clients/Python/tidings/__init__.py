"""The client for the Tidings publish/subscribe server: `AsyncClient` for asyncio, `Client` for plain code."""

from ._blocking import Client, Subscription
from ._client import AsyncClient
from ._drafts import Published
from ._errors import (
    AddressError,
    AuthenticationError,
    ConflictError,
    ForbiddenError,
    InvalidRequestError,
    LimitError,
    NotSentError,
    PositionGoneError,
    QueueFullError,
    RunTakenError,
    TidingsError,
    TopicClosedError,
    UnavailableError,
)
from ._messages import Gap, Message
from ._runs import Piece, Run, RunError
from ._subscription import AsyncSubscription
from ._tokens import create_grant, create_token
from ._users import Disconnected, Member, Presence
from ._working import DeadLetter, Job
from ._writing import Relayed, RunWriter

__all__ = [
    "AddressError",
    "AsyncClient",
    "AsyncSubscription",
    "AuthenticationError",
    "Client",
    "ConflictError",
    "DeadLetter",
    "Disconnected",
    "ForbiddenError",
    "Gap",
    "InvalidRequestError",
    "Job",
    "LimitError",
    "Member",
    "Message",
    "NotSentError",
    "Piece",
    "PositionGoneError",
    "Presence",
    "Published",
    "QueueFullError",
    "Relayed",
    "Run",
    "RunError",
    "RunTakenError",
    "RunWriter",
    "Subscription",
    "TidingsError",
    "TopicClosedError",
    "UnavailableError",
    "create_grant",
    "create_token",
]
