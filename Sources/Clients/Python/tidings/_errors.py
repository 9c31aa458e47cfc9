"""The exceptions. Each type stands for one thing that the caller can do."""

from collections.abc import Mapping
from typing import Literal


class TidingsError(Exception):
    """A request has failed. The message says why, and what to do."""

    status: int | None = None
    """The HTTP status, if there was a response."""
    outcome: Literal["refused", "unknown"] = "refused"
    """For a publish: `refused` if the message was certainly not stored, `unknown` if it may be stored."""
    key: str | None = None
    """For a publish: its idempotency key. Publish again with this key to avoid a duplicate."""
    _refusals: Mapping[str, "TidingsError"] = {}
    """The error of each filter, if a node has refused all of them."""


class UnavailableError(TidingsError):
    """No node has accepted the request within `retry_for` seconds. It can succeed later."""


class LimitError(UnavailableError):
    """The account has reached a limit, and has room again only after `retry_for`. The message names the limit."""

    retry_after: int = 0
    """In how many seconds the account has room again."""


class NotSentError(TidingsError):
    """A message was not stored, because an earlier message of its topic has an unknown outcome, or the client was closed."""


class QueueFullError(TidingsError):
    """A message was not sent, because 32 MiB of messages are waiting already."""


class AddressError(TidingsError):
    """The address is not that of a Tidings node, or its certificate is not trusted."""


class AuthenticationError(TidingsError):
    """The credentials are missing or not valid."""


class ForbiddenError(TidingsError):
    """Neither the token, a grant nor a rule allows the request."""

    topics: tuple[str, ...] = ()
    """For a subscription: its filters that are refused. It is empty if the node has not listed them."""


class InvalidRequestError(TidingsError):
    """A topic, filter, cursor or option is not valid, or the message is too large."""


class PositionGoneError(TidingsError):
    """The message at `before` and all older ones have been removed."""


class TopicClosedError(TidingsError):
    """The topic accepts no more messages."""


class ConflictError(TidingsError):
    """The topic has changed since `if_match`, or the consumer exists with other topics."""


class RemovedError(TidingsError):
    """`remove` was called for the filter before `add` had finished."""


class TooLargeError(TidingsError):
    """A filter has more current values than the client may hold."""


class InvalidValueError(TidingsError):
    """The `decode` function of a state has not accepted the value of one topic."""


class RunTakenError(TidingsError):
    """The run has another writer, or has ended. This happens when a queue delivers a job twice."""
