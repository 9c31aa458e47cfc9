"""The client for the Tidings publish/subscribe server: `AsyncClient` for asyncio, `Client` for plain code."""

from ._blocking import Client, Subscription
from ._client import AsyncClient, Published
from ._errors import (
    AddressError, AuthenticationError, ConflictError, ForbiddenError, InvalidRequestError, TidingsError, TopicClosedError, UnavailableError,
)
from ._relay import Relayed
from ._subscription import AsyncSubscription, Gap, Message
from ._tokens import create_token

__all__ = [
    "AddressError", "AsyncClient", "AsyncSubscription", "AuthenticationError", "Client", "ConflictError", "ForbiddenError", "Gap",
    "InvalidRequestError", "Message", "Published", "Relayed", "Subscription", "TidingsError", "TopicClosedError", "UnavailableError",
    "create_token",
]
