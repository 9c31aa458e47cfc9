"""The library's own thread and event loop, for plain code and for work that must not depend on the application's loop."""

import asyncio
import concurrent.futures
import inspect
import logging
import os
import threading
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

T = TypeVar("T")

# By process ID: a forked worker inherits the loop of its parent without its thread, and must neither use nor close it.
_loops: dict[int, asyncio.AbstractEventLoop] = {}
_this_thread = threading.local()


class ThreadForEachCall(concurrent.futures.ThreadPoolExecutor):
    """Resolves names and calls the application. The default executor refuses that once the main thread has ended."""

    def submit(self, function: Callable[..., T], /, *arguments: Any, **options: Any) -> concurrent.futures.Future[T]:
        def run() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(function(*arguments, **options))
                except BaseException as error:
                    future.set_exception(error)

        future: concurrent.futures.Future[T] = concurrent.futures.Future()
        threading.Thread(target=run, daemon=True).start()
        return future


def background_loop() -> asyncio.AbstractEventLoop:
    def run() -> None:
        _this_thread.runs_loop = True
        loop.run_forever()

    if os.getpid() not in _loops:
        loop = asyncio.new_event_loop()
        loop.set_default_executor(ThreadForEachCall())
        if _loops.setdefault(os.getpid(), loop) is loop:
            threading.Thread(target=run, name="tidings", daemon=True).start()
        else:
            loop.close()
    return _loops[os.getpid()]


def block_on(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine on the background loop, while the calling thread waits."""
    if getattr(_this_thread, "runs_loop", False):
        coroutine.close()
        raise RuntimeError(
            "A listener or a callback of a future cannot call the client, because it runs on the library's own thread. "
            "Make the call from another thread."
        )
    future = asyncio.run_coroutine_threadsafe(coroutine, background_loop())
    try:
        return future.result()
    finally:
        future.cancel()  # After a KeyboardInterrupt.


def block_to_the_end(coroutine: Coroutine[Any, Any, None]) -> None:
    """Like `block_on`, but after a `KeyboardInterrupt` it also waits until the coroutine has handled its cancellation."""

    async def run() -> None:
        try:
            await coroutine
        finally:
            has_ended.set()

    has_ended = threading.Event()
    try:
        block_on(run())
    finally:
        has_ended.wait()


def in_background(coroutine: Coroutine[Any, Any, T]) -> asyncio.Future[T]:
    """Runs a coroutine on the background loop, for a caller on another loop."""
    return asyncio.wrap_future(asyncio.run_coroutine_threadsafe(coroutine, background_loop()))


class _ThreadFuture(concurrent.futures.Future[T]):
    """Logs an error that nobody has looked at, as the futures of asyncio do."""

    def __init__(self, source: asyncio.Future[T]) -> None:
        super().__init__()
        self._unseen: BaseException | None = None
        source.add_done_callback(self._copy)
        self.add_done_callback(lambda own: own.cancelled() and source.get_loop().call_soon_threadsafe(source.cancel))

    def _copy(self, source: asyncio.Future[T]) -> None:
        if source.cancelled() or not self.set_running_or_notify_cancel():
            return
        if error := source.exception():
            self._unseen = error
            self.set_exception(error)
        else:
            self.set_result(source.result())

    def exception(self, timeout: float | None = None) -> BaseException | None:
        error = super().exception(timeout)
        self._unseen = None
        return error

    def result(self, timeout: float | None = None) -> T:
        self.exception(timeout)
        return super().result()

    def __del__(self) -> None:
        if self._unseen:
            logging.getLogger("tidings").error("A call has failed, and nobody has read its result: %s", self._unseen)


def for_threads(future: asyncio.Future[T]) -> concurrent.futures.Future[T]:
    """Returns a future that other threads can wait for and cancel. Call this on the loop of `future`."""
    return _ThreadFuture(future)


def bound_to(loop: asyncio.AbstractEventLoop, function: Any) -> Any:
    """Makes a function for tokens or grants usable on the background loop. A coroutine stays on `loop`, to which its connections belong."""

    async def finish(awaitable: Any) -> Any:
        return await awaitable

    async def finish_on_loop(awaitable: Any) -> Any:
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(finish(awaitable), loop))

    def call(*arguments: object) -> Any:
        result = function(*arguments)
        return finish_on_loop(result) if inspect.isawaitable(result) else result

    return call if callable(function) else function
