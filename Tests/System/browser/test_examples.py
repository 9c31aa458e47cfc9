"""The examples in docs/examples: each is started with the commands in its README, and survives the failures that the README mentions."""

import contextlib
import json
import os
import re
import signal

import pytest

from harness import tools
from harness.browser import Browser, BrowserTestCase
from harness.documents import Document
from harness.examples import Example
from harness.node import ROOT, until
from harness.web_push import PushService
from harness.websocket import WebSocket

LIVE = 'document.getElementById("link").textContent === "live"'
CARDS = """Object.fromEntries([...document.querySelectorAll("article[id]")].map((card) =>
  [card.id, { value: card.querySelector(".value span").textContent, status: card.querySelector(".status").textContent,
              points: card.querySelector(".curve").getAttribute("d").split("L").length }]))"""
JOBS = """Object.fromEntries([...document.querySelectorAll("article:not(.empty)")].map((card) =>
  [card.querySelector("h2").textContent, Number(card.querySelector(".number").textContent)]))"""
MESSAGES = '[...document.querySelectorAll("#messages li:not(.pending)")].map((line) => [line.dataset.from, line.querySelector(".text").textContent])'
MEMBERS = '[...document.querySelectorAll("#members .who")].map((each) => each.textContent).join()'
ANSWERS = """[...document.querySelectorAll(".answer")].map((card) =>
  ({ text: card.querySelector(".text").textContent, state: card.querySelector("span").textContent }))"""
BADGE = 'document.getElementById("badge").hidden ? "" : document.getElementById("badge").textContent'
TITLES = '[...document.querySelectorAll("#list li")].map((row) => (row.className === "unread" ? "*" : "") + row.querySelector("p").textContent).join("|")'

RECEIVED = '[...document.querySelectorAll("#messages li")].map((row) => [row.querySelector("b").textContent, row.querySelector("p").textContent])'


def kill(process):
    """Kills the whole process group: all commands of a pipe, or an interpreter that the shell started."""
    os.killpg(process.pid, signal.SIGKILL)
    process.wait()


class ExampleTests(BrowserTestCase):
    def check(self, *pages):
        """Checks that the browser reported no errors, except for lost connections, which pages cannot hide."""
        for page in pages:
            page.evaluate("0")
            self.assertEqual([line for line in page.console if "ERR_" not in line], [])

    def test_model_answer(self):
        """Answer of a model: it is complete in every tab after reloads and a restart of the node, and stops when somebody presses the button"""
        with Example("model-answer") as example:
            _, output = example.start(example.command_with("model.py"))
            address = example.serve_page()
            pages = [self.browser.open(address) for _ in range(2)]
            for page in pages:
                page.until('document.getElementById("link").className === "live"')
            self.ask(pages[0], "How does it work?")
            for page in pages:
                page.until(f"({ANSWERS})[0]?.text.length > 60")
            pages[0].navigate(address)
            example.kill_node()
            pages[1].until('document.getElementById("link").className === "connecting"')
            until(lambda: "Retrying" in example.text(output), 20, "the model to report the lost connection")
            example.restart_node()
            for page in pages:
                page.until(f'({ANSWERS})[0]?.state === "Complete"', 40)
            topic = next(topic for topic, _ in example.published("answers/%23"))
            written = "".join(data for each, data in example.published("answers/%23") if each == topic and data)
            self.assertTrue(
                written.startswith("You ask: How does it work?") and written.endswith("I hope that this helps. "),
                written,
            )
            for page in pages:
                self.assertEqual(page.evaluate(f"({ANSWERS})[0].text"), written)

            self.ask(pages[0], "And now?")
            pages[1].until(f"({ANSWERS})[1]?.text.length > 20")
            pages[1].run('document.querySelector(".running button").click()')
            for page in pages:
                page.until(f'({ANSWERS})[1].state === "Stopped"')
            self.check(*pages)

    def ask(self, page, question):
        page.run(
            f'document.querySelector("input").value = {json.dumps(question)}; document.querySelector("form button").click()'
        )

    def test_progress_bar(self):
        """Progress bar: the page shows every job, also after a reload and a restart of the node, the worker continues without the node, and a failure is shown"""
        with Example("progress-bar") as example:
            page = self.browser.open(example.serve_page())
            page.until(LIVE)
            self.assertFalse(page.evaluate('document.querySelector(".empty").hidden'))
            # Like in the README, but faster, and with a second job at the same time.
            worker, output = example.start(example.command_with("worker.py") + " holiday.mp4 8")
            example.run_command(example.command_with("-X PUT"))
            page.until(f'({JOBS})["holiday.mp4"] >= 3')
            self.assertEqual(page.evaluate(JOBS)["Backup"], 40)
            page.navigate(page.evaluate("location.href"))
            page.until(f'({JOBS})["holiday.mp4"] >= 3 && ({JOBS}).Backup === 40')
            self.assertIn(
                "s left", page.until('[...document.querySelectorAll(".left")].map((each) => each.textContent).join("")')
            )

            example.kill_node()
            page.until(f"!({LIVE})")
            until(lambda: "Retrying" in example.text(output), 20, "the worker to report the lost connection")
            steps = example.text(output).count("%")
            until(lambda: example.text(output).count("%") > steps, 20, "the worker to continue")
            self.assertIsNone(worker.poll())
            example.restart_node()
            page.until(LIVE, 30)
            page.until(f'({JOBS})["holiday.mp4"] === 100', 30)
            self.assertEqual(worker.wait(20), 0)
            self.assertEqual(page.evaluate(JOBS)["Backup"], 40)
            example.run_command(example.command_with("-X DELETE"))
            page.until(f'!("Backup" in ({JOBS}))')
            # No step is stored twice, even if it was sent twice.
            published = [
                data["percent"] for topic, data in example.published("jobs/%2B") if data and topic != "jobs/backup"
            ]
            self.assertEqual((published, published[-1]), (sorted(set(published)), 100))
            report = {"Content-Type": "application/json", "Tidings-Event": "progress", "Tidings-Lease": "1s"}
            example.node.publish("jobs/dead", json.dumps({"name": "Dead", "percent": 7}), report)
            page.until(
                'document.querySelector(".failed .step")?.textContent === "Failed: The worker has disappeared."', 30
            )
            page.navigate(page.evaluate("location.href"))
            page.until(
                'document.querySelector(".failed .number")?.textContent === "7" && document.querySelector(".done")'
            )
            self.assertEqual(page.evaluate(JOBS), {"holiday.mp4": 100, "Dead": 7})
            self.check(page)

    def test_sensor_dashboard(self):
        """Sensor dashboard: the charts are complete after a reload and a restart of the node, and devices that fail are shown as offline"""
        with Example("sensor-dashboard") as example:
            page = self.browser.open(example.serve_page())
            page.until(LIVE)
            sensors, _ = example.start(example.command_with("sensors.py"))
            page.until(
                f"Object.keys({CARDS}).length === 6 && Object.values({CARDS}).every(({{ points, status }}) => points > 4 && status === 'online')",
                30,
            )
            example.run_command(example.command_with("mosquitto_pub"))
            page.until(f'({CARDS})["sensors/attic/temperature"]?.value === "31.5"')
            before = page.evaluate(CARDS)["sensors/roof/solar"]["points"]
            page.navigate(page.evaluate("location.href"))
            page.until(f'({CARDS})["sensors/roof/solar"]?.points >= {before}')

            example.kill_node()
            page.until(f"!({LIVE})")
            example.restart_node()
            page.until(LIVE, 30)
            after = page.evaluate(CARDS)["sensors/roof/solar"]["points"]
            page.until(f'({CARDS})["sensors/roof/solar"].points > {after + 3}', 30)
            kill(sensors)
            page.until(
                f"Object.entries({CARDS}).every(([topic, {{ status }}]) => topic.includes('attic') || status === 'offline')",
                20,
            )
            # The chart contains exactly the published values.
            wind = [data for topic, data in example.published("sensors/garden/wind")]
            page.until(f'({CARDS})["sensors/garden/wind"].points === {min(len(wind), 120)}')
            self.assertEqual(float(page.evaluate(CARDS)["sensors/garden/wind"]["value"]), float(wind[-1]))
            self.check(page)

    def enter(self, address, name):
        page = self.browser.open(address)
        page.until('document.getElementById("door").open')
        page.run(
            f'document.querySelector("#door input").value = {json.dumps(name)}; document.querySelector("#door button").click()'
        )
        page.until('document.getElementById("link").className === "live"')
        return page

    def send_message(self, page, text):
        page.run(
            f'document.querySelector("#write input").value = {json.dumps(text)}; document.querySelector("#write button").click()'
        )

    def test_chat(self):
        """Chat: two tabs see members, typing and messages. A message sent while the node is down is stored once"""
        with Example("chat") as example:
            address = example.serve_page()
            ann, bob = self.enter(address, "Ann"), self.enter(address, "Bob")
            for page in (ann, bob):
                page.until(f'({MEMBERS}) === "Ann,Bob"')
                self.assertTrue(
                    page.evaluate('document.activeElement === document.querySelector("#write input")'),
                    "the text field must have the focus",
                )
            bob.run('document.querySelector("#write input").dispatchEvent(new InputEvent("input"))')
            ann.until('document.getElementById("typing").textContent === "Bob is typing"')
            ann.until('document.getElementById("typing").textContent === ""')
            self.send_message(bob, "hello <b>Ann</b>")
            self.send_message(ann, "hello Bob")
            example.run_command(example.command_with("tidings pub"))
            talk = [["Bob", "hello <b>Ann</b>"], ["Ann", "hello Bob"], ["Clock", "It is time for tea."]]
            for page in (ann, bob):
                page.until(f"({MESSAGES}).length === 3")
                self.assertCountEqual(page.evaluate(MESSAGES), talk)

            example.kill_node()
            ann.until('document.getElementById("link").className === "connecting"')
            self.send_message(ann, "are you there?")
            ann.until('document.querySelectorAll(".pending").length === 1')
            example.restart_node()
            for page in (ann, bob):
                page.until(f'({MESSAGES}).at(-1)[1] === "are you there?"', 40)
                page.until(f'({MEMBERS}) === "Ann,Bob"', 40)
            self.assertEqual(ann.evaluate('document.querySelectorAll(".pending, .failed").length'), 0)
            self.assertEqual(sum(data["text"] == "are you there?" for _, data in example.published("chat/lobby")), 1)

            # After a reload, a user is still the same member and sees all messages. A user who leaves disappears.
            ann.navigate(address)
            ann.until(f"({MESSAGES}).length === 4")
            ann.until(f'({MEMBERS}) === "Ann,Bob"')
            bob.navigate(address + "chat.css")
            ann.until(f'({MEMBERS}) === "Ann"')
            self.check(ann)

    def test_hostile_chat(self):
        """Chat: malformed messages are not shown, cause no error and remove no other message"""
        with Example("chat") as example:
            page = self.enter(example.serve_page(), "Ann")
            first, last = {"id": "1", "from": "Bob", "text": "first"}, {"id": "1", "from": "Eve", "text": "last"}
            hostile = [
                None,
                7,
                {"text": {}},
                {"text": "a"},
                {"from": {}, "text": "a"},
                {"id": {"toString": 0}, "from": "E" * 99, "text": "e" * 9_999},
            ]
            for data in (first, *hostile, last):
                example.node.publish("chat/lobby", json.dumps(data), {"Content-Type": "application/json"})
            page.until(f'({MESSAGES}).at(-1)?.[1] === "last"')
            self.assertEqual(page.evaluate(MESSAGES), [["Bob", "first"], ["E" * 24, "e" * 2_000], ["Eve", "last"]])
            self.check(page)

    def test_notification_bell(self):
        """Notification bell: the count is correct without an open page, after a reload, sleep and a restart of the node, and in a second tab"""
        with Example("notification-bell") as example:
            example.run_command(example.command_with("tidings pub"))
            example.run_command(example.command_with("curl"))
            address = example.serve_page()

            def send(text):
                return example.node.publish(
                    "notifications/ann",
                    json.dumps({"title": "Test", "text": text}),
                    {"Content-Type": "application/json"},
                )

            page = self.browser.open(address)
            page.until(f'({BADGE}) === "2" && document.title === "(2) Inbox"')
            page.navigate(address)
            page.until(f'({BADGE}) === "2"')
            page.run('document.getElementById("bell").click()')
            self.assertEqual(page.evaluate(TITLES), "*Lunch at noon?|*Good to have you here.")
            page.run('document.getElementById("bell").click()')
            page.until(f'({BADGE}) === ""')

            # No page is open.
            page.navigate("about:blank#away")
            send("one")
            page.navigate(address)
            page.until(f'({BADGE}) === "1"')
            page.until(f'({TITLES}) === "*one|Lunch at noon?|Good to have you here."')
            # The page sleeps, and its connection dies in the meantime.
            page.call("Page.setWebLifecycleState", state="frozen")
            send("two")
            example.kill_node()
            example.restart_node()
            send("three")
            page.call("Page.setWebLifecycleState", state="active")
            page.until(f'({BADGE}) === "3"', 40)
            page.until('document.getElementById("link").textContent === ""', 40)

            # Reading in one tab marks the notifications as read in all tabs, permanently.
            other = self.browser.open(address)
            other.until(f'({BADGE}) === "3"')
            other.run('document.getElementById("bell").click()')
            other.until(f'({TITLES}) === "*three|*two|*one|Lunch at noon?|Good to have you here."')
            page.until(f'({BADGE}) === ""')
            page.run('document.getElementById("send").click()')
            other.until(
                f'({TITLES}).startsWith("*Sent from this page")'
            )  # The list is open in that tab, so the notification counts as read.
            page.until(f'document.querySelectorAll("#list li").length === 6 && ({BADGE}) === ""')
            page.navigate(address)
            page.until('document.querySelectorAll("#list li").length === 6')
            self.assertEqual(page.evaluate(BADGE), "")
            self.check(page, other)

    def log_in(self, browser, address, name, password):
        page = browser.open(address)
        page.until('document.activeElement?.name === "name"')
        self.send_form(page, "login", name=name, password=password)
        return page

    def send_form(self, page, form, **values):
        # The page can change before the script ends, so click later.
        page.evaluate(f"""{{
          const form = document.getElementById("{form}");
          for (const [name, value] of Object.entries({json.dumps(values)})) form.elements[name].value = value;
          setTimeout(() => form.querySelector("button").click());
        }}""")

    def test_private_messages(self):
        """Private messages: each of two users sees only their own messages, also after a restart of the node, and may not read those of the other"""
        # Each browser has its own cookies.
        with Example("private-messages") as example, Browser() as other_browser:
            for part in ("openssl", "tidings serve", "add ann", "add bob"):
                example.run_command(example.command_with(part))
            address = example.serve_page("app.py serve")
            wrong = self.log_in(self.browser, address, "ann", "battery staple")
            wrong.until('document.body?.innerText.includes("The name or the password is wrong.")')
            ann = self.log_in(self.browser, address, "ann", "correct horse")
            bob = self.log_in(other_browser, address, "bob", "battery staple")
            connected = 'document.getElementById("link")?.className === "live"'
            for page in (ann, bob):
                page.until(connected)
            self.send_form(ann, "write", to="bob", text="hello <b>Bob</b>")
            self.send_form(bob, "write", to="ann", text="hello Ann")
            ann.until(f"({RECEIVED}).length === 1")
            bob.until(f"({RECEIVED}).length === 1")

            # The node refuses the topic of the other user over HTTP and over WebSocket.
            for page, other in ((ann, "bob"), (bob, "ann")):
                page.run(f"""
                  const node = "http://127.0.0.1:{example.port}";
                  const token = () => fetch("/token").then((answer) => answer.text());
                  const headers = {{ Authorization: `Bearer ${{await token()}}` }};
                  const read = async (topic) => (await fetch(`${{node}}/v1/events?topic=${{topic}}&since=earliest`, {{ headers }})).status;
                  window.statuses = [await read("messages/{other}"), await read("messages/%2B"), await read(`messages/${{document.body.dataset.user}}`)];
                  const {{ connect }} = await import(`${{node}}/tidings.js`);
                  connect(node, {{ token, onError: (error) => (window.refused = error.message) }}).subscribe("messages/{other}", () => {{}}, {{ since: "earliest" }});
                """)
                self.assertEqual(page.evaluate("statuses"), [403, 403, 200])
                self.assertEqual(page.until("window.refused"), f"You may not subscribe to 'messages/{other}'.")

            example.run_command(example.command_with("kill"))
            for page in (ann, bob):
                page.until(f"!({connected})")
            # The node first tells its clients to reconnect.
            example.run_command("while kill -0 $(cat node.pid) 2>/dev/null; do sleep 0.1; done")
            example.run_command(example.command_with("tidings serve"))
            for page in (ann, bob):
                page.until(connected, 30)
            self.send_form(bob, "write", to="ann", text="still there?")
            ann.until(f"({RECEIVED}).length === 2")
            self.assertEqual(ann.evaluate(RECEIVED), [["bob", "still there?"], ["bob", "hello Ann"]])
            self.assertEqual(bob.evaluate(RECEIVED), [["ann", "hello <b>Bob</b>"]])

            # After the logout, the browser has no access: tidings.js has left no cookie.
            self.send_form(bob, "logout")
            bob.until('document.activeElement?.name === "name"')
            self.assertEqual(
                bob.evaluate(
                    f'fetch("http://127.0.0.1:{example.port}/v1/events?topic=messages/bob", {{ credentials: "include" }}).then((answer) => answer.status)'
                ),
                401,
            )
            self.check(ann, bob)

    def test_log_tail(self):
        """Log tailing: no line is lost, duplicated or reordered when the node is killed and restarted"""
        with Example("log-tail") as example:
            pipe = example.command_with("pub logs/web-1").replace("./service.sh", "./service.sh 60 0.05")
            writer, _ = example.start(pipe)
            _, seen = example.start(example.command_with("colour.py").replace("--json", "--json --since earliest"))

            def numbers():
                return [int(number) for number in re.findall(r"web-1.* #(\d+) ", example.text(seen))]

            until(lambda: len(numbers()) > 10, 20, "lines")
            example.kill_node()
            count = len(numbers())
            example.restart_node()
            until(lambda: len(numbers()) > count, 30, "more lines")
            self.assertEqual(writer.wait(30), 0)
            until(lambda: numbers()[-1:] == [60], 30, "the last line")
            self.assertEqual(numbers(), list(range(1, 61)))
            # The commands with a cursor file continue where they stopped.
            kept = [command for block in self.steps(example) for command, _ in block if "--cursor-file" in command]
            self.assertEqual(len(kept), 2)
            self.assertEqual(
                re.findall(r"#(\d+) ", "".join(example.run_command(command) for command in kept)), ["1", "2", "3", "4"]
            )

    def steps(self, example):
        return [block.steps() for block in example.blocks if block.kind == "console"]

    def test_worker_group(self):
        """Worker group: the others do a killed worker's jobs, a new worker gets its share, and each result is stored once"""
        with Example("worker-group") as example:
            workers = {name: example.start(example.command_with(f"worker.py {name}")) for name in ("ann", "bob", "cid")}

            def text(name):
                return example.text(workers[name][1])

            until(lambda: all("waits" in text(name) for name in workers), 20, "the workers to join")

            example.run_command(example.command_with("seq -f"))
            until(lambda: "bob did" in text("bob"), 20, "bob's first job")
            kill(workers["bob"][0])

            def results():
                return [data.split(",")[0] for _, data in example.published("results")]

            until(lambda: len(results()) == 40, 25, "all results")
            self.assertEqual(
                sorted(results(), key=lambda text: int(text.split()[1])),
                [f"picture {number}" for number in range(1, 41)],
            )

            # The node is killed during the next forty jobs, and bob is started again.
            example.run_command(example.command_with("seq -f"))
            until(lambda: len(results()) > 44, 20, "results of the second forty")
            example.kill_node()
            example.restart_node()
            workers["bob"] = example.start(example.command_with("worker.py bob"))
            until(lambda: len(results()) == 80, 60, "all results of the second forty")
            self.assertIn("bob did", text("bob"))
            self.assertEqual(sorted(results()), sorted(f"picture {number}" for number in [*range(1, 41)] * 2))

    def test_worker_group_with_bad_jobs(self):
        """Worker group: a worker gives up a bad job and goes on, and a job that crashes its workers is given up after the third"""

        def failures(count):
            path = "/v1/events?topic=$tidings/failures&since=earliest"
            until(lambda: len(example.node.json(path)["events"]) >= count, 60, f"{count} failures")
            return [(event["data"], event["properties"]) for event in example.node.json(path)["events"]]

        with Example("worker-group") as example:
            command = example.command_with("worker.py ann")
            _, output = example.start(command)
            until(lambda: "waits" in example.text(output), 20, "the worker to join")
            example.run_command("printf '%s\\n' 'a song' 'picture 1' crash | tidings pub jobs -")
            until(lambda: "out of memory" in example.text(output), 25, "the crash")
            self.assertIn("ann did picture 1", example.text(output))
            [(job, properties)] = failures(1)
            self.assertEqual((job, properties["failed-reason"]), ("a song", "this is not a picture"))

            for _ in range(3):
                example.start(command)
            job, properties = failures(2)[1]
            self.assertEqual((job, properties["failed-attempts"]), ("crash", "3"))
            example.run_command("tidings pub jobs 'picture 2'")
            until(lambda: len(example.published("results")) == 2, 25, "the last worker to do the next job")

    @pytest.mark.slow
    def test_unseen_messages(self):
        """Unseen messages: a reader gets no push, and a silent phone and an absent user each get one that only they can decrypt"""
        python = tools.installed("pywebpush", "pywebpush==2.5.0", "aiohttp==3.14.5") / "bin" / "python"
        with Example("unseen-messages") as example, PushService(python) as service:
            program = example.directory / "notify.py"
            program.write_text(re.sub(r'r"https://.*"', f'"{service.url}/"', program.read_text()))
            for user in ("ann", "bob", "cid", "gone"):
                example.node.publish(f"devices/{user}", json.dumps(service.subscribe(user)), method="PUT")
            _, output = example.start(f"{python} notify.py key.pem 3")
            until(lambda: "waiting" in example.text(output), 30, "the worker to start")
            reader = self.browser.open(f"{example.serve_page()}?user=ann")
            with contextlib.closing(WebSocket(example.node.port)) as phone:
                phone.send({"op": "presence", "topic": "inbox/bob", "member": {"id": "bob"}})
                until(lambda: example.node.json("/v1/presence?topic=inbox/bob")["count"] == 1, 10, "bob to be present")
                for user in ("ann", "bob", "cid", "gone"):
                    example.node.publish(f"inbox/{user}", f"Hello, {user}")
                reader.until('document.querySelector("li")?.textContent === "Hello, ann"')
                until(lambda: len(example.text(output).splitlines()) >= 5, 30, "the worker to decide")
                self.assertEqual(example.node.json("/v1/presence?topic=inbox/bob")["count"], 1)
            self.assertCountEqual(
                example.text(output).splitlines()[1:],
                ["no push for ann", "pushed to bob", "pushed to cid", "gone wants no more pushes"],
            )
            self.assertEqual(
                service.decrypted(), {user: [{"text": f"Hello, {user}", "unseen": 1}] for user in ("bob", "cid")}
            )
            self.assertEqual(service.senders, {example.node.get("/v1/topics/push-key")[2].decode()})
            self.assertEqual(example.node.get("/v1/topics/devices/gone")[0], 404)
            self.check(reader)

    def test_readme(self):
        """The page in the README shows what its program publishes"""
        with Document(ROOT / "README.md") as readme:
            for block in readme.blocks:
                if block.words and block.kind != "console":
                    (readme.directory / block.words[0]).write_text(readme.localize("\n".join(block.lines)))
            page = self.browser.open(readme.serve_page())
            page.until('document.getElementById("chat").textContent.trim() === "Ann: Good morning"')
            page.until('document.getElementById("prices").textContent === "prices/tea: 4"')

    def test_start(self):
        """The page from docs/tutorials/start.md shows earlier and new messages"""
        with Document(ROOT / "docs" / "tutorials" / "start.md") as start:
            (file,) = [block for block in start.blocks if block.words == ["index.html"]]
            (start.directory / "index.html").write_text(start.localize("\n".join(file.lines)))
            commands = [command for block in start.blocks if block.kind == "console" for command, _ in block.steps()]
            for part in ("tidings serve >node.log", "status --wait", "orders/42", "orders/43"):
                process, output = start.start(next(command for command in commands if part in command))
                self.assertEqual(process.wait(30), 0, start.text(output))
            page = self.browser.open(start.serve_page())
            page.until(
                'document.body.innerText.includes("orders/42 two coffees") && document.body.innerText.includes("orders/43 one tea")'
            )
            process, _ = start.start(start.command_with("pub orders/44"))
            page.until('document.body.innerText.includes("orders/44 three cakes")')
            self.assertEqual(process.wait(30), 0)
            self.check(page)
