"""Pages that load their data from PostgreSQL stay equal to it."""

import json

from harness.browser import BrowserTestCase
from harness.examples import Example, start_chat
from harness.node import Node
from harness.postgres import Writers
from harness.stored import JSON

COUNTS = '[...document.querySelectorAll("nav b")].map((count) => Number(count.textContent)).slice(1).join()'
LINES = '[...document.querySelectorAll("li")].map((line) => line.textContent).join()'


class DatabaseTests(BrowserTestCase):
    def test_pages_end_equal_to_the_database(self):
        """The pages of the chat load again and again while 32 writers commit and roll back, and the database crashes"""

        def say(connection, generator):
            room = generator.choice(["lobby", "orders", "support"])
            connection.execute(
                "INSERT INTO messages (room, sender, text) VALUES (%s, 'bot', %s)", (room, str(generator.random()))
            )

        def are_equal():
            counts = ",".join(
                str(total) for (total,) in postgres.query("SELECT total FROM rooms WHERE name <> 'lobby' ORDER BY name")
            )
            lines = postgres.query(
                "SELECT sender || text FROM messages WHERE room = 'lobby' ORDER BY number DESC LIMIT 50"
            )
            for page in pages:
                page.until(
                    f"{COUNTS} === '{counts}' && {LINES} === {json.dumps(','.join(line for (line,) in reversed(lines)))}",
                    60,
                )

        example = self.enterContext(Example("database-chat"))
        address, postgres = start_chat(example), example.postgres
        pages = [
            self.browser.open(f"{address}?user=user-{number}", before=before)
            for number, before in enumerate([None, None, "window.WebSocket = undefined"])
        ]
        for round in range(4):
            with Writers(postgres, 32, say) as writers:
                for page in pages:
                    writers.wait_for(15)
                    page.navigate(page.evaluate("location.href"))
                if round == 2:
                    postgres.crash()
                    postgres.start()
                writers.wait_for(30)
            are_equal()
        pages[0].call("Page.bringToFront")
        pages[0].run('document.querySelectorAll("nav button")[1].click()')
        pages[0].until(f"{COUNTS}.startsWith('0,')", 30)

    def test_load_is_repeated_after_a_failure_and_after_a_gap(self):
        node = self.enterContext(Node())
        for transport in ("websocket", "sse", "longpoll"):
            with self.subTest(transport):
                page = self.browser.open(node.url + "/healthz")
                page.run(f"""
                  const {{ connect }} = await import("/tidings.js");
                  window.log = [];
                  const client = connect(location.origin, {{ transports: ["{transport}"] }});
                  client.subscribe("other", ({{ data }}) => log.push(data));
                  const cursors = [() => {{ throw new Error("down"); }}, () => "v1~000000000000"];
                  client.subscribe("{transport}", ({{ data }}) => log.push(data), {{
                    load: async ({{ now }}) => {{
                      const cursor = await (cursors.shift() ?? now)();
                      log.push("load");
                      return cursor;
                    }},
                    onError: ({{ cause }}) => log.push(cause.message),
                  }});
                """)
                page.until('log.join() === "down,load,load"', 30)
                node.publish(transport, "a")
                page.until('log.at(-1) === "a"', 30)
                node.request(
                    "POST", "/v1/publish", json.dumps([{"topic": transport, "type": "tidings.reverted"}]), JSON
                )
                page.until('log.at(-1) === "load"', 30)
                node.publish(transport, "b")
                page.until('log.at(-1) === "b"', 30)
                node.publish("other", "c")
                page.until('log.join() === "down,load,load,a,load,b,c"', 30)
