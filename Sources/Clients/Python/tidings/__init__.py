"""The client for the Tidings publish/subscribe server: `AsyncClient` for asyncio, `Client` for plain code."""

from ._blocking import Client, State, Subscription
from ._client import AsyncClient
from ._drafts import Published
from ._errors import (
    AddressError,
    AuthenticationError,
    ConflictError,
    ForbiddenError,
    InvalidRequestError,
    InvalidValueError,
    LimitError,
    NotSentError,
    PositionGoneError,
    QueueFullError,
    RemovedError,
    RunTakenError,
    TidingsError,
    TooLargeError,
    TopicClosedError,
    UnavailableError,
)
from ._messages import Gap, Message
from ._connection import ConnectionState
from ._runs import Piece, Run, RunError
from ._state import AsyncState, Change
from ._subscription import AsyncSubscription
from ._tokens import create_grant, create_token
from ._updating import CLEAR, Updated
from ._users import Disconnected, Member, Presence
from ._values import Current
from ._working import DeadLetter, Job
from ._writing import Relayed, RunWriter

__all__ = [
    "CLEAR",
    "AddressError",
    "AsyncClient",
    "AsyncState",
    "AsyncSubscription",
    "AuthenticationError",
    "Change",
    "Client",
    "ConflictError",
    "ConnectionState",
    "Current",
    "DeadLetter",
    "Disconnected",
    "ForbiddenError",
    "Gap",
    "InvalidRequestError",
    "InvalidValueError",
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
    "RemovedError",
    "Run",
    "RunError",
    "RunTakenError",
    "RunWriter",
    "State",
    "Subscription",
    "TidingsError",
    "TooLargeError",
    "TopicClosedError",
    "UnavailableError",
    "Updated",
    "create_grant",
    "create_token",
]
