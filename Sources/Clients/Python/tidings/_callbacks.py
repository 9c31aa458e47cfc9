"""Calls the application's functions `token`, `grants` and `load`, and reads its plain iterables, so that one that hangs stops nothing for good."""

import asyncio
import concurrent.futures
import contextvars
import logging
import sys
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, TypeVar

from ._background import ThreadForEachCall
from ._errors import UnavailableError

# By module, the base of its errors. Those of requests and urllib are an OSError.
HTTP_ERRORS = {"aiohttp": "ClientError", "httpx": "HTTPError"}

T = TypeVar("T")


class _NoAnswerError(TimeoutError):
    pass


def is_network_error(error: BaseException) -> bool:
    """A function that raises such an error is called again. A library that nobody has imported cannot have raised it."""
    bases = (getattr(sys.modules.get(module), name, OSError) for module, name in HTTP_ERRORS.items())
    return isinstance(error, (OSError, *bases))


async def call(function: Callable[..., Any], *arguments: object) -> Any:
    """A plain function may block, for example to ask a login server. If it hangs, it must not use up the loop's pool."""
    run = contextvars.copy_context().run
    result = await asyncio.wrap_future(ThreadForEachCall().submit(run, function, *arguments))
    return await result if isinstance(result, Awaitable) else result


def tell(name: str, listener: Callable[..., object] | None, *arguments: object) -> None:
    """Calls a listener of the application. Its failure must not stop the work of the client."""
    if listener:
        try:
            listener(*arguments)
        except Exception:
            logging.getLogger("tidings").exception(f"The {name} function has failed.")


class OnOwnThread:
    """Reads a plain iterable without blocking the event loop. All steps share one thread, because a model may keep state there."""

    def __init__(self, source: Iterable[object]) -> None:
        self._source = source
        self._iterator = iter(source)
        self._context = contextvars.copy_context()
        self._thread = concurrent.futures.ThreadPoolExecutor(1, "tidings-source")

    def __aiter__(self) -> "OnOwnThread":
        return self

    async def __anext__(self) -> object:
        piece = await self._call(next, self._iterator, self)
        if piece is self:
            raise StopAsyncIteration
        return piece

    async def aclose(self) -> None:
        closing = self._call(getattr(self._source, "close", lambda: None))
        self._thread.shutdown(wait=False)
        await asyncio.shield(closing)

    def _call(self, function: Callable[..., object], *arguments: object) -> asyncio.Future[object]:
        return asyncio.wrap_future(self._thread.submit(lambda: self._context.run(function, *arguments)))


async def within_deadline(name: str, result: Awaitable[T], seconds: float | None) -> T:
    """Unlike `asyncio.wait_for`, this does not wait for a function that ignores its cancellation."""
    task = asyncio.ensure_future(result)
    try:
        await asyncio.wait([task], timeout=seconds)
    finally:
        task.cancel()
    if not task.done():
        raise _NoAnswerError(f"The {name} function has not returned within {seconds:g} s.")
    if task.cancelled():  # This would look like a cancellation of the caller, and end its work without an error.
        raise _NoAnswerError(f"The {name} function was cancelled.")
    return task.result()


def failure_of(name: str, error: Exception) -> UnavailableError:
    """Returns what is reported before the function is called again."""
    if isinstance(error, _NoAnswerError):
        return UnavailableError(str(error))
    return UnavailableError(f"The {name} function has failed: {error!r}.")
