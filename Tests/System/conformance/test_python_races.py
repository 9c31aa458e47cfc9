"""The Python library when calls, cancellations and answers meet in an unlucky order."""

import asyncio
import contextlib
import inspect
import queue
import types
import unittest.mock

from harness.node_test import NodeTest
from harness.python_client import PATIENCE, tidings


def run(coroutine):
    return asyncio.run(asyncio.wait_for(coroutine, PATIENCE))


@contextlib.asynccontextmanager
async def answered_by(handler, **options):
    """Yields a client whose requests go to a function, which can return a status in an exact pass of the event loop."""

    async def request(_, url, method, path, headers, body, *others):
        status = handler(types.SimpleNamespace(headers=headers, body=body))
        return tidings._http.Response(url, await status if inspect.isawaitable(status) else status, {})

    with unittest.mock.patch("tidings._http.Connections.request", request):
        async with tidings.AsyncClient("http://127.0.0.1:1", **options) as client:
            yield client


class RaceTests(NodeTest):
    def test_cancel_at_once(self):
        """Python: a message that is cancelled right after its call is never sent"""

        async def main():
            async with tidings.AsyncClient(self.node.url) as client:
                client.enqueue("cancelled", "no").cancel()
                await client.publish("cancelled", "yes")
                self.assertEqual([message.data for message in await client.history("cancelled")], ["yes"])

        run(main())

    def test_refused_token(self):
        """Python: a token that is refused while the next request is being prepared is not sent again"""

        async def main(passes):
            async def answer(request):
                if request.headers["Authorization"] == "Bearer new":
                    return 412
                has_arrived.set()
                await may_answer.wait()
                return 401

            has_arrived, may_answer, tokens = asyncio.Event(), asyncio.Event(), ["old"]
            async with answered_by(answer, token=lambda: tokens.pop() if tokens else "new") as client:
                first = client.enqueue("first", "")
                await has_arrived.wait()
                second = client.enqueue("second", "")
                for _ in range(passes):
                    await asyncio.sleep(0)
                may_answer.set()
                errors = await asyncio.gather(first, second, return_exceptions=True)
                self.assertEqual([error.status for error in errors], [412, 412], f"after {passes} passes")

        with unittest.mock.patch("tidings._publishing.SLOW_REQUEST", 0):
            for passes in range(8):
                run(main(passes))

    def test_unknown_with_full_queue(self):
        """Python: a message that waits for room is not sent after an earlier one of its topic has an unknown outcome"""

        async def main():
            answers = [503, 401]
            async with answered_by(lambda _: answers.pop(0)) as client:
                first = client.enqueue("full", "first")
                with self.assertRaises(tidings.NotSentError):
                    await client.publish("full", "second")
                self.assertEqual(first.exception().outcome, "unknown")

        with unittest.mock.patch("tidings._publishing.MAX_QUEUE_BYTES", 1):
            run(main())

    def test_unstored_behind_stored(self):
        """Python: an unstored message waits for the answer to a stored one before it, because it would overtake that"""

        def answer(request):
            sizes.append(len(request.body.splitlines()))
            return 412

        async def main():
            async with answered_by(answer) as client:
                calls = client.enqueue("mixed", "stored"), client.enqueue("mixed", "unstored", stored=False)
                await asyncio.gather(*calls, return_exceptions=True)

        sizes = []
        run(main())
        self.assertEqual(sizes, [1, 1])

    def test_unstored_with_revoked_grant(self):
        """Python: unstored messages that share a request with a revoked grant are followed by ones with new grants"""

        def answer(request):
            sent_grants.append(request.headers["Tidings-Grant"])
            return 403

        async def main():
            answers = [{"a": "revoked", "b": "valid"}, {"b": "valid"}]
            async with answered_by(answer, grants=lambda _: answers.pop(0)) as client:
                for _ in range(2):
                    await asyncio.gather(*(client.enqueue(topic, "", stored=False) for topic in "ab"))

        sent_grants = []
        with unittest.mock.patch("tidings._publishing.MAX_UNSTORED_WAIT", PATIENCE):
            run(main())
        self.assertEqual(sent_grants, ["revoked,valid", "valid"])

    def test_cancelled_token_function(self):
        """Python: a token function that awaits something that was cancelled is called again"""

        async def token():
            if failures:
                raise failures.pop()
            return "any"

        async def main():
            async with tidings.AsyncClient(self.node.url, token=token) as client:
                await asyncio.wait_for(client.publish("token", ""), PATIENCE / 3)

        failures = [asyncio.CancelledError()]
        run(main())

    def test_cancelled_add_and_next_stay(self):
        """Python: cancelling an add does not remove a later add of the same filter"""

        async def main():
            async with tidings.AsyncClient(self.node.url) as client:
                subscription = await client.subscribe()
                first = asyncio.create_task(subscription.add("room"))
                await asyncio.sleep(0)
                first.cancel()
                subscription.remove("room")
                await subscription.add("room")
                self.assertEqual(subscription.filters, ["room"])

        run(main())

    def test_call_from_listener(self):
        """Python: a listener that calls the plain client gets an error, and does not stop all clients for ever"""

        def listener(_):
            try:
                client.publish("listener", "")
            except RuntimeError as error:
                errors.put(str(error))

        errors = queue.SimpleQueue()
        with tidings.Client(self.node.url) as client:
            client.subscribe("listener", on_connection_state=listener)
            self.assertIn("another thread", errors.get(timeout=PATIENCE))
