"""The pieces and the limits of a resumable response. A closed tab no longer ends the model, so these limits must."""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator

from ._runs import RunError

RESPONSE_TIME_LIMIT = 3_600  # seconds after which a response fails
MAX_RESPONSE = 64 << 20  # bytes beyond which a response fails
MAX_RESPONSE_PIECE = 32_768  # bytes


async def pieces_of(body: AsyncIterable[object], max_bytes: int) -> AsyncGenerator[str | bytes, None]:
    """Yields text where it can, because a relay joins text into fewer messages. A piece that divides a character stays bytes."""
    size = 0
    async for chunk in body:
        if not isinstance(chunk, (str, bytes, bytearray, memoryview)):
            raise TypeError(
                f"A response must consist of text or bytes, but has a {type(chunk).__name__}. Pass the framework's encoded stream."
            )
        encoded = chunk.encode() if isinstance(chunk, str) else bytes(chunk)
        size += len(encoded)
        if size > max_bytes:
            raise RunError(f"The response has exceeded its size limit of {max_bytes} bytes.")
        for start in range(0, len(encoded), MAX_RESPONSE_PIECE):
            yield _text_or_bytes(encoded[start : start + MAX_RESPONSE_PIECE])


def _text_or_bytes(piece: bytes) -> str | bytes:
    try:
        return piece.decode()
    except UnicodeDecodeError:
        return piece


@contextlib.asynccontextmanager
async def failing_after(seconds: float | None) -> AsyncIterator[None]:
    """Like `asyncio.timeout`, with an error whose text the readers of a run get."""
    try:
        async with asyncio.timeout(seconds) as limit:
            yield
    except TimeoutError:
        if not limit.expired():
            raise  # It is the model's own.
        raise RunError(f"The response has exceeded its time limit of {seconds:g} s.") from None
