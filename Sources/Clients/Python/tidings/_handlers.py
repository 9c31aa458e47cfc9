"""Runs the handlers of a worker: coroutines on the application's event loop, and plain functions on threads."""

import asyncio
import collections
import contextvars
import inspect
import queue
import threading
from collections.abc import Awaitable, Callable
from typing import Any


class _Mailbox:
    """Calls functions on an event loop, from any thread. Waking a loop costs a system call, so calls share one."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._calls: collections.deque[tuple[Callable[..., object], tuple[object, ...]]] = collections.deque()
        self._is_woken = False

    def post(self, function: Callable[..., object], *arguments: object) -> None:
        self._calls.append((function, arguments))
        if not self._is_woken and not self._loop.is_closed():
            self._is_woken = True
            self._loop.call_soon_threadsafe(self._deliver)

    def _deliver(self) -> None:
        self._is_woken = False  # First, so that a call that arrives from now on wakes the loop again.
        while self._calls:
            function, arguments = self._calls.popleft()
            function(*arguments)


class Call:
    """One call of the handler."""

    def __init__(self, job: object, context: contextvars.Context) -> None:
        self.job = job
        self.context = context
        self.ended: asyncio.Future[BaseException | None] = asyncio.get_running_loop().create_future()
        """The result is what the handler has raised."""
        self.task: asyncio.Task[None] | None = None


class Handlers:
    """Create it on the application's loop. `start`, `cancel` and `close` are for the worker's loop."""

    def __init__(self, handler: Callable[[Any], object], worker_loop: asyncio.AbstractEventLoop) -> None:
        self._handler = handler
        self._is_coroutine = inspect.iscoroutinefunction(handler)
        self._context = contextvars.copy_context()
        self._application = _Mailbox(asyncio.get_running_loop())
        self._worker = _Mailbox(worker_loop)
        self._queue: queue.SimpleQueue[Call | None] = queue.SimpleQueue()
        self._threads = 0
        self._running = 0

    def start(self, job: object) -> Call:
        call = Call(job, self._context.copy())
        self._running += 1
        if self._is_coroutine:
            self._application.post(self._begin_task, call, None)
            return call
        if self._running > self._threads:
            self._threads += 1
            # A handler that hangs must not keep the process from ending.
            threading.Thread(target=self._serve, name="tidings-worker", daemon=True).start()
        self._queue.put(call)
        return call

    def cancel(self, call: Call) -> None:
        """Python cannot cancel a plain function."""
        self._application.post(lambda: call.task and call.task.cancel())

    def close(self) -> None:
        for _ in range(self._threads):
            self._queue.put(None)

    def _serve(self) -> None:
        while call := self._queue.get():
            try:
                result = call.context.run(self._handler, call.job)
            except BaseException as error:
                self._worker.post(self._end, call, error)
            else:
                if inspect.isawaitable(result):
                    self._application.post(self._begin_task, call, result)
                else:
                    self._worker.post(self._end, call, None)

    def _begin_task(self, call: Call, awaitable: Awaitable[object] | None) -> None:
        failure: BaseException | None = asyncio.CancelledError()  # If the task is cancelled before it has begun.

        async def run() -> None:
            nonlocal failure
            try:
                result: Any = awaitable or self._handler(call.job)
                await result
                failure = None
            except BaseException as error:  # Even a `SystemExit` fails only its job.
                failure = error

        call.task = asyncio.create_task(run(), context=call.context)
        call.task.add_done_callback(lambda _: self._worker.post(self._end, call, failure))

    def _end(self, call: Call, failure: BaseException | None) -> None:
        self._running -= 1
        if not call.ended.cancelled():
            call.ended.set_result(failure)
