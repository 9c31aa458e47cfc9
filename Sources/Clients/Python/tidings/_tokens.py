"""Creates tokens, and renews the token of a client."""

import asyncio
import base64
import hmac
import json
import math
import re
import secrets
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence

RENEW_BEFORE = 60  # seconds before a token expires; more than a long-poll takes

Token = str | Callable[[], str | Awaitable[str]]


def create_token(
    secret: str | bytes, user: str | int, *, publish: str | Sequence[str] = (), subscribe: str | Sequence[str] = (),
    stamp: str | Sequence[str] = (), expires_in: float = 600, claims: Mapping[str, object] | None = None,
) -> str:
    """Signs a token (a JWT with HS256) that allows `user` to use these filters for `expires_in` seconds.

    `secret` is the content of the node's `--jwt-secret-file`. If it has several lines, the first one signs. On the topics of `stamp`, the
    user's messages have its name as their `sender`.
    """
    key = secret.encode() if isinstance(secret, str) else secret
    if re.fullmatch(rb"[ -~\r\n]*", key):  # The node splits only text into lines.
        key = next(filter(None, key.splitlines()), b"")
    if not key:
        raise ValueError("The secret is empty. Pass the content of the node's --jwt-secret-file.")
    now = time.time()
    grants = {"publish": as_list(publish), "subscribe": as_list(subscribe)} | ({"stamp": as_list(stamp)} if stamp else {})
    payload = {"sub": str(user), "iat": int(now), "exp": math.ceil(now + expires_in), "jti": secrets.token_hex(8), "tidings": grants}
    signed = _encode(b'{"alg":"HS256","typ":"JWT"}') + "." + _encode(json.dumps({**payload, **(claims or {})}).encode())
    return signed + "." + _encode(hmac.digest(key, signed.encode(), "sha256"))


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

    def __init__(self, function: Callable[[], str | Awaitable[str]]) -> None:
        self._function = function
        self._lock = asyncio.Lock()
        self._token = ""
        self._renew_at = -math.inf

    async def get(self) -> str:
        async with self._lock:
            if time.time() >= self._renew_at:
                # A plain function may block, for example to ask a login server.
                result = await asyncio.to_thread(self._function)
                self._token = result if isinstance(result, str) else await result
                self._renew_at = _renewal_time(self._token)
            return self._token

    def discard(self, token: str | None) -> None:
        if token == self._token:  # Otherwise another request has renewed it already.
            self._renew_at = -math.inf
