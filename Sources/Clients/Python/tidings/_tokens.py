"""Creates tokens and grants, and renews those of a client."""

import asyncio
import base64
import functools
import hmac
import json
import math
import re
import secrets
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence

RENEW_BEFORE = 60  # seconds before a token expires; more than a long-poll takes
MAX_GRANTS = 100_000  # that a client keeps; it then forgets the oldest

Token = str | Callable[[], str | Awaitable[str]]
Grant = Callable[[str], str | None | Awaitable[str | None]]


def create_token(
    secret: str | bytes, user: str | int, *, publish: str | Sequence[str] = (), subscribe: str | Sequence[str] = (),
    stamp: str | Sequence[str] = (), admin: bool = False, expires_in: float = 600, claims: Mapping[str, object] | None = None,
) -> str:
    """Signs a token (a JWT with HS256) that allows `user` to use these filters for `expires_in` seconds.

    `secret` is the content of the node's `--jwt-secret-file`. If it has several lines, the first one signs. On the topics of `stamp`, the
    user's messages have its name as their `sender`. `admin` allows the calls that manage users and the cluster, so never give it to a browser.
    """
    grants: dict[str, object] = {"publish": as_list(publish), "subscribe": as_list(subscribe)}
    if stamp:
        grants["stamp"] = as_list(stamp)
    if admin:
        grants["admin"] = True
    return _sign(secret, user, expires_in, {"jti": secrets.token_hex(8), "tidings": grants, **(claims or {})})


def create_grant(
    secret: str | bytes, user: str | int, topic: str, *, publish: bool = False, expires_in: float = 3600, claims: Mapping[str, object] | None = None,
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
    payload = {"sub": name_of(user), "iat": int(now), "exp": math.ceil(now + expires_in), **claims}
    signed = _encode(b'{"alg":"HS256","typ":"JWT"}') + "." + _encode(json.dumps(payload).encode())
    return signed + "." + _encode(hmac.digest(key, signed.encode(), "sha256"))


def name_of(user: str | int | None) -> str:
    """Without this check, all visitors who are not logged in would be the user "None"."""
    if user is None or user == "":
        raise ValueError("The user is missing. Check that the visitor is logged in, and pass its ID.")
    return str(user)


def as_list(values: str | Sequence[str]) -> list[str]:
    return [values] if isinstance(values, str) else list(values)


def _encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def _renewal_time(token: str) -> float:
    try:
        expiry = float(json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))["exp"])
    except (ValueError, LookupError, TypeError):
        return math.inf  # Not a JWT, or one without an end: it is used until a node refuses it.
    return expiry - min(RENEW_BEFORE, (expiry - time.time()) / 2)


class TokenCache:
    """Keeps the result of the application's token function until it is about to expire or a node refuses it."""

    def __init__(self, function: Callable[[], str | None | Awaitable[str | None]]) -> None:
        self._function = function
        self._lock = asyncio.Lock()
        self._token = ""
        self._renew_at = -math.inf

    @property
    def current(self) -> str | None:
        """The token, unless `get` must call the function."""
        return self._token if time.time() < self._renew_at else None

    async def get(self) -> str:
        async with self._lock:
            if time.time() >= self._renew_at:
                # A plain function may block, for example to ask a login server.
                result = await asyncio.to_thread(self._function)
                self._token = (await result if isinstance(result, Awaitable) else result) or ""
                self._renew_at = _renewal_time(self._token)
            return self._token

    def discard(self, token: str | None) -> None:
        if token == self._token:  # Otherwise another request has renewed it already.
            self._renew_at = -math.inf


class GrantCaches:
    """Has a `TokenCache` for each topic. Its token is empty if the application has no grant for the topic."""

    def __init__(self, function: Grant | None) -> None:
        self._function = function
        self._caches: dict[str, TokenCache] = {}

    def of(self, filters: Sequence[str]) -> list[TokenCache]:
        """A filter with wildcards has no grant."""
        if self._function is None:
            return []
        found = []
        for topic in filters:
            if "+" in topic or "#" in topic:
                continue
            if topic not in self._caches:
                if len(self._caches) >= MAX_GRANTS:
                    del self._caches[next(iter(self._caches))]
                self._caches[topic] = TokenCache(functools.partial(self._function, topic))
            found.append(self._caches[topic])
        return found
