"""Creates tokens and grants, and renews the token of a client."""

import asyncio
import base64
import hmac
import json
import math
import re
import secrets
import time
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from typing import Any

from ._callbacks import call, within_deadline

RENEW_BEFORE = 60  # seconds before a token expires

Token = str | Callable[[], str | Awaitable[str]]
Spawn = Callable[[Coroutine[Any, Any, Any]], asyncio.Task[Any]]


def create_token(
    secret: str | bytes,
    user: str | int,
    *,
    publish: str | Sequence[str] = (),
    subscribe: str | Sequence[str] = (),
    manage: str | Sequence[str] = (),
    stamp: str | Sequence[str] = (),
    server: bool = False,
    admin: bool = False,
    expires_in: float = 600,
    claims: Mapping[str, object] | None = None,
) -> str:
    """Signs a token (a JWT with HS256) that allows `user` to use these filters for `expires_in` seconds.

    `secret` is the content of the node's `--jwt-secret-file`. If it has several lines, the first one signs. `manage` includes `publish`, and
    also allows writing runs, closing and deleting topics, and removing messages. On the topics of `stamp`, the user's messages have its name
    as their `sender`. `server` frees your application from the limits of users, and `admin` controls the cluster: give neither to a browser.
    """
    _check_filters(
        name_of(user), [each for filters in (publish, subscribe, manage, stamp) for each in as_list(filters)]
    )
    optional = {"manage": as_list(manage), "stamp": as_list(stamp), "server": server, "admin": admin}
    permissions = {"publish": as_list(publish), "subscribe": as_list(subscribe)} | {
        name: value for name, value in optional.items() if value
    }
    return _sign(secret, user, expires_in, {"jti": secrets.token_hex(8), "tidings": permissions, **(claims or {})})


def create_grant(
    secret: str | bytes,
    user: str | int,
    topic: str,
    *,
    publish: bool = False,
    expires_in: float = 3600,
    claims: Mapping[str, object] | None = None,
) -> str:
    """Signs a grant that allows `user` to read one topic and to be present in it, for `expires_in` seconds, and at most for a day.

    The client sends it in addition to its token. `secret` is the same as for `create_token`.
    """
    return _sign(secret, user, expires_in, {"tidings": {"topic": topic, "publish": publish}, **(claims or {})})


def _sign(secret: str | bytes, user: str | int, expires_in: float, claims: Mapping[str, object]) -> str:
    key = secret.encode() if isinstance(secret, str) else secret
    if re.fullmatch(rb"[ -~\r\n]*", key):  # The node splits only text into lines.
        key = next(filter(None, key.splitlines()), b"")
    if not key:
        raise ValueError("The secret is empty. Pass the content of the node's --jwt-secret-file.")
    now = time.time()
    payload: dict[str, Any] = {"sub": name_of(user), "iat": int(now), "exp": math.ceil(now + expires_in), **claims}
    name_of(payload["sub"])  # Without it, each token of a server would have other keys, consumers and groups.
    signed = _encode(b'{"alg":"HS256","typ":"JWT"}') + "." + _encode(json.dumps(payload).encode())
    return signed + "." + _encode(hmac.digest(key, signed.encode(), "sha256"))


def _check_filters(user: str, filters: Sequence[str]) -> None:
    """An application that signs "users/NAME/#" would let the user "+" read the topics of all users."""
    if re.search("[/+#]", user) and (widened := [each for each in filters if user in each]):
        raise ValueError(
            f"The user name '{user}' contains '/', '+' or '#', so the filter '{widened[0]}' could match the topics of other users. "
            "Use an ID without these characters."
        )


def name_of(user: str | int | None) -> str:
    """Without this check, all visitors who are not logged in would be the user "None"."""
    if user is None or user == "":
        raise ValueError("The user is missing. Check that the user is logged in, and pass their ID.")
    return str(user)


def as_list(values: str | Sequence[str]) -> list[str]:
    return [values] if isinstance(values, str) else list(values)


def _encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def claims_of(token: str) -> dict[str, Any]:
    """A token need not be a JWT, and then has none."""
    try:
        claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
    except (ValueError, LookupError):
        return {}
    return claims if isinstance(claims, dict) else {}


def renewal_time(token: str) -> float:
    try:
        expiry = float(claims_of(token)["exp"])
    except (ValueError, LookupError, TypeError):
        return math.inf  # Not a JWT, or one without an end: it is used until a node refuses it.
    return expiry - min(RENEW_BEFORE, (expiry - time.time()) / 2)


class TokenCache:
    """Keeps the result of the application's token function until it is about to expire or a node refuses it."""

    def __init__(
        self, function: Callable[[], str | None | Awaitable[str | None]], timeout: float, spawn: Spawn
    ) -> None:
        self._function = function
        self._timeout = timeout
        self._spawn = spawn
        self._renewal: asyncio.Task[None] | None = None
        self._token = ""
        self._renew_at = -math.inf

    @property
    def is_discarded(self) -> bool:
        return self._renew_at == -math.inf

    async def get(self) -> str:
        """Requests that wait for a new token continue together, so that they can also share the call for their grants."""
        if time.time() >= self._renew_at:
            if self._renewal is None or self._renewal.done():
                self._renewal = self._spawn(self._renew())
            await asyncio.shield(self._renewal)
        return self._token

    async def _renew(self) -> None:
        self._token = await within_deadline("token", call(self._function), self._timeout) or ""
        self._renew_at = renewal_time(self._token)

    def discard(self, token: str | None) -> None:
        if token == self._token:  # Otherwise another request has renewed it already.
            self._renew_at = -math.inf
