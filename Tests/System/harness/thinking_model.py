"""A model that thinks and then writes 2,000 words behind nginx, while nodes are killed. Two tabs read it, and one stops it."""

import asyncio
import concurrent.futures
import contextlib
import threading
import time

from .cluster import Cluster
from .proxies import Nginx
from .python_client import tidings

TOPIC = "runs/thinking"
WORDS = [f"{number} " for number in range(2_000)]
READ = f"""
  window.client = (await import("/tidings.js")).connect();
  window.text = ""; window.ending = null;
  (async () => {{
    let type;
    for await (const event of client.events("{TOPIC}", {{ since: "earliest" }})) {{ window.text += event.data; type = event.type; }}
    window.ending = type ?? "complete";
  }})();
"""


def run(browser, thinking, seconds_per_word):
    """Checks the text and the ending in both tabs. Returns the seconds that the request to stop has taken to reach the model."""
    gates = {0: threading.Event(), 700: threading.Event(), 1_400: threading.Event()}
    stopped = concurrent.futures.Future()

    async def model():
        try:
            await asyncio.sleep(thinking)
            for number, word in enumerate(WORDS):
                # On a busy machine, the text must not be complete before the kills.
                while number in gates and not gates[number].is_set():
                    await asyncio.sleep(0.01)
                await asyncio.sleep(seconds_per_word)
                yield word
            await asyncio.Future()
        finally:
            stopped.set_result(time.time())

    async def relay(url):
        async with tidings.AsyncClient(url) as client:
            return await client.relay(TOPIC, model())

    with contextlib.ExitStack() as stack:
        cluster = Cluster(broker_options=("--shards", "1"))
        for edge, port in zip(cluster.edges, cluster.serve_mqtt()):
            edge.mqtt = port
        stack.enter_context(cluster)
        proxy = Nginx(cluster.edges)
        stack.callback(proxy.stop)
        url = f"http://{proxy.start().address}"
        loop = asyncio.new_event_loop()
        threading.Thread(target=loop.run_forever, daemon=True).start()
        stack.callback(loop.call_soon_threadsafe, loop.stop)
        result = asyncio.run_coroutine_threadsafe(relay(url), loop)
        tabs = [browser.open(f"{url}/healthz") for _ in range(2)]
        for tab in tabs:
            tab.run(READ)

        def wait_for_words(count):
            for tab in tabs:
                tab.until(f"ending || text.length >= {len(''.join(WORDS[:count]))}", thinking + 60)

        def restart(node):
            node.kill()
            node.start()

        # The proxy chooses the producer's node, so both edges are killed: one while the model thinks, and one while it writes.
        restart(cluster.edges[0])
        gates[0].set()
        wait_for_words(500)
        gates[700].set()
        restart(cluster.edges[1])
        wait_for_words(1_200)
        leader = cluster.leader_of(0)
        gates[1_400].set()
        restart(leader)
        wait_for_words(len(WORDS))
        cluster.wait_healthy()

        asked = tabs[1].run(f'const now = Date.now(); await client.stop("{TOPIC}"); return now;') / 1000
        assert result.result(60).stopped
        for tab in tabs:
            assert (tab.until("ending", 60), tab.evaluate("text")) == ("stopped", "".join(WORDS))
        return stopped.result() - asked
