"""The tutorials, the page for coding agents and the guide on live cursors work in a browser, with their own commands."""

import concurrent.futures
import json
import secrets
import urllib.request

import pytest

from harness import javascript
from harness.access import create_token
from harness.browser import BrowserTestCase
from harness.clients import website
from harness.documents import PAGE_PORT, Document, blocks
from harness.node import ROOT, Node, free_port, until

TUTORIALS = ROOT / "docs" / "tutorials"
PATIENCE = 60  # seconds
LINES = '[...document.querySelectorAll("li")].map((line) => line.textContent).join("|")'


def wait_for(url):
    def answers():
        try:
            urllib.request.urlopen(url, timeout=PATIENCE).close()
        except OSError as error:
            return isinstance(error, urllib.error.HTTPError)
        return True

    until(answers, PATIENCE, url)


def run(guide, command):
    process, output = guide.start(command)
    assert process.wait(PATIENCE) == 0, guide.text(output)


def start_node(guide, command):
    process, _ = guide.start(command.replace("tidings serve", "exec tidings serve"))
    wait_for(f"http://127.0.0.1:{guide.port}/readyz")
    return process


class TutorialTests(BrowserTestCase):
    def open_project(self, path):
        """Saves the files of a page beside the JavaScript package. Returns the page, and its `sh` blocks."""
        guide = self.enterContext(Document(path))
        guide.ports[PAGE_PORT] = str(free_port())
        guide.variables["TIDINGS_MQTT"] = "off"
        for block in guide.blocks:
            if block.words:
                guide.write(block)
        (guide.directory / "node_modules").symlink_to(javascript.install(type(self)) / "node_modules")
        return guide, ["\n".join(block.lines) for block in guide.blocks if block.kind == "sh"]

    def shows(self, page, script, text):
        page.until(f"{script} === {json.dumps(text)}", PATIENCE)

    def submit(self, page, action, **fields):
        """Submits a form, and waits for the next page."""
        page.run(f"""
          window.isOld = true;
          const form = document.querySelector("form[action='{action}']");
          for (const [name, value] of Object.entries({json.dumps(fields)})) form.elements[name].value = value;
          setTimeout(() => form.submit());
        """)

        def is_loaded():
            try:
                return page.evaluate("!window.isOld && document.readyState === 'complete'")
            except AssertionError as error:  # The navigation has interrupted the script.
                assert "Runtime.evaluate" in str(error), error

        until(is_loaded, PATIENCE, "the next page")

    def test_fastapi(self):
        """With the FastAPI application, users log in, see each other, chat through its restart, get only their rooms and log out"""

        def say(page, text):
            page.call("Page.bringToFront")
            page.run('document.querySelector("main input").focus()')
            page.call("Input.insertText", text=text)
            page.run('document.querySelector("main form").requestSubmit()')

        def open_room(page, name):
            page.run(
                f'[...document.querySelectorAll("nav button")].find((button) => button.textContent === "{name}").click()'
            )

        guide = self.enterContext(Document(TUTORIALS / "fastapi.md"))
        port = guide.ports[PAGE_PORT] = str(free_port())
        for block in [*blocks(TUTORIALS / "react.md"), *guide.blocks]:
            if block.words:
                guide.write(block)
        (guide.directory / "node_modules").symlink_to(javascript.install(type(self)) / "node_modules")
        prepare, node, application = ("\n".join(block.lines) for block in guide.blocks if block.kind == "sh")
        # Debian's packages of React are links, unlike those of npm.
        process, output = guide.start(f"{prepare} --preserve-symlinks")
        self.assertEqual(process.wait(PATIENCE), 0, guide.text(output))
        guide.variables["TIDINGS_MQTT"] = "off"
        guide.start(node)
        server, _ = guide.start(f"exec {application}")
        wait_for(f"http://127.0.0.1:{guide.port}/readyz")
        wait_for(f"http://127.0.0.1:{port}/")

        members = 'document.querySelector("h1")?.textContent'
        ann, bob = (self.browser.open(f"http://{host}:{port}/") for host in ("localhost", "127.0.0.1"))
        self.submit(bob, "/login", user="ann", password="guessed")
        self.assertEqual(bob.evaluate('fetch("/token").then(({ status }) => status)'), 401)
        bob.navigate(f"http://127.0.0.1:{port}/")
        self.submit(ann, "/login", user="ann", password="correct horse")
        self.submit(bob, "/login", user="bob", password="battery staple")
        for page in (ann, bob):
            self.shows(page, members, "ann, bob")

        server.kill()
        server.wait()
        say(ann, "hello")
        self.shows(bob, LINES, "ann: hello")
        guide.start(application)
        wait_for(f"http://127.0.0.1:{port}/")

        for page in (ann, bob):
            open_room(page, "staff")
        self.shows(ann, members, "ann")
        self.shows(
            bob, 'document.querySelector("[role=alert]")?.textContent', "You may not subscribe to 'rooms/staff/chat'."
        )
        for page in (ann, bob):
            open_room(page, "lobby")
        self.shows(ann, members, "ann, bob")
        self.submit(bob, "/logout")
        self.shows(ann, members, "ann")
        self.assertEqual((bob.evaluate('fetch("/token").then(({ status }) => status)'), ann.console), (401, []))

    @pytest.mark.slow
    def test_django(self):
        """The page of the Django tutorial shows a user's earlier and new notifications, and none of another user"""

        def manage(command):
            process, output = guide.start(f"python3 manage.py {command}")
            self.assertEqual(process.wait(PATIENCE), 0, guide.text(output))
            return guide.text(output).strip()

        guide = self.enterContext(Document(TUTORIALS / "django.md"))
        guide.variables["TIDINGS_MQTT"] = "off"
        for block in guide.blocks:
            if block.words:
                guide.write(block)
            elif block.kind == "console" and "manage.py test" not in block.lines[0]:
                guide.run_console(block)
        manage("migrate")
        imports = "from django.contrib.auth.models import User; from django.test import Client; from shop.notifications import notify"
        session = manage(f"""shell -c '{imports}; ann, bob = map(User.objects.create_user, ["ann", "bob"]); notify(ann, "earlier"); notify(bob, "other")
client = Client(); client.force_login(ann); print(client.session.session_key)'""")
        site = f"127.0.0.1:{free_port()}"
        guide.start(f"python3 manage.py runserver --noreload {site}")
        wait_for(f"http://{site}/")
        page = self.browser.open(f"http://{site}/inbox", before=f'document.cookie = "sessionid={session}; path=/"')
        page.navigate(f"http://{site}/inbox")
        self.shows(page, LINES, "earlier")
        manage(f"""shell -c '{imports}; notify(User.objects.get(username="ann"), "<b>new</b>")'""")
        self.shows(page, LINES, "<b>new</b>|earlier")

    def test_auction(self):
        """The auction shows bids and watchers, lets one of equal bids win, and is right again after the node was killed"""

        def bid(user):
            url = f"http://127.0.0.1:{port}/bid?user={user}&lot=lots/clock&price=200"
            with urllib.request.urlopen(url, b"", PATIENCE) as response:
                return response.read().decode()

        guide, (serve, list_lots, application, withdraw) = self.open_project(TUTORIALS / "auction.md")
        port = guide.ports[PAGE_PORT]
        node = start_node(guide, serve)
        run(guide, list_lots)
        guide.start(application)
        wait_for(f"http://127.0.0.1:{port}/")

        banner, hall, answer = (
            f'document.getElementById("{name}").textContent' for name in ("banner", "hall", "answer")
        )
        ann, bob = pages = [self.browser.open(f"http://127.0.0.1:{port}/?user={user}") for user in ("ann", "bob")]
        self.shows(ann, LINES, "Mantel clock: 100 (no bid) Bid 110|Blue vase: 40 (no bid) Bid 50")
        self.shows(ann, hall, "ann, bob")
        ann.run('document.querySelector("button").click()')
        self.shows(ann, answer, "You are the highest bidder.")
        self.shows(bob, LINES, "Mantel clock: 110 (ann) Bid 120|Blue vase: 40 (no bid) Bid 50")

        with concurrent.futures.ThreadPoolExecutor(6) as pool:
            answers = dict(zip("uvwxyz", pool.map(bid, "uvwxyz")))
        (winner,) = (user for user, text in answers.items() if text != "Too late: the price is 200.")

        node.kill()
        node.wait()
        self.shows(bob, banner, "Connecting… The prices may be old.")
        start_node(guide, serve.splitlines()[-1])
        run(guide, withdraw)
        for page in pages:
            self.shows(page, LINES, f"Mantel clock: 200 ({winner}) Bid 210")
            self.shows(page, banner, "")
            self.assertEqual(page.console, [])

    def test_agents(self):
        """The recipe for coding agents shows what the node has, after a removal, a killed node and deleted topics"""

        def as_backend(statements):
            run(
                guide,
                f"""SECRET=$(cat token.secret) node --input-type=module -e 'import {{ connect, createToken }} from "tidings/server";
                const token = await createToken(process.env.SECRET, "test", {{ manage: "team/#", subscribe: "team/#" }});
                const tidings = connect("http://127.0.0.1:8080", {{ token }});
                {statements}'""",
            )

        def shows(*lines):
            self.shows(page, 'document.getElementById("view").textContent', "\n".join(lines))

        guide, (serve, add_task) = self.open_project(ROOT / "docs/agents.md")
        site = f"http://127.0.0.1:{guide.ports[PAGE_PORT]}"
        node = start_node(guide, serve)
        guide.start("node backend.mjs")
        wait_for(site)
        run(guide, add_task)
        page = self.browser.open(f"{site}/?user=ann")
        shows("Live", "Online: ann", "Tasks: Ship", "bob added Ship")
        run(guide, add_task.replace("Ship", "Test"))
        shows("Live", "Online: ann", "Tasks: Ship,Test", "bob added Ship", "bob added Test")
        as_backend("""const [first] = await tidings.history("team/activity");
                      await tidings.removeMessage(first.topic, first.position);""")
        shows("Live", "Online: ann", "Tasks: Ship,Test", "bob added Test")

        node.kill()
        node.wait()
        shows("Connecting…", "Online: ann", "Tasks: Ship,Test", "bob added Test")
        restart = f"TIDINGS_HTTP=127.0.0.1:8080 {serve.splitlines()[-1]}"
        # The page cannot reach the node at another port, so it misses these changes.
        usual_port, guide.port = guide.port, free_port()
        node = start_node(guide, restart)
        as_backend("""const tasks = await tidings.state("team/tasks/+").whenComplete();
                      await tidings.deleteTopic([...tasks.values.values()].find(({ data }) => data.title === "Ship").topic);
                      await tidings.publish("team/activity", { text: "never seen" });
                      await tidings.deleteTopic("team/activity");
                      await tidings.publish("team/activity", { text: "a new start" });
                      tidings.close();""")
        node.kill()
        node.wait()
        guide.port = usual_port
        start_node(guide, restart)
        shows("Live", "Online: ann", "Tasks: Test", "a new start")
        as_backend("""await tidings.deleteTopic("team/activity");""")
        shows("Live", "Online: ann", "Tasks: Test")
        self.assertEqual(page.console, [])

    def test_cursors(self):
        """A pointer that moves 60 times a second under the guide's limits never jumps back, and ends at its last place"""
        guide = self.enterContext(Document(ROOT / "docs/guides/cursors.md"))
        secret = secrets.token_hex(32)
        (guide.directory / "secret").write_text(secret)
        for block in guide.blocks:
            guide.write(block)
        options = ("--jwt-secret-file", guide.directory / "secret", "--access", guide.directory / "rules")
        node = self.enterContext(Node(*map(str, options)))
        board = (guide.directory / "board.html").read_text().replace(f"127.0.0.1:{guide.port}", node.address)

        def open_board(user):
            def serve(request):
                if request.startswith("/token"):
                    return 200, {}, create_token(secret.encode(), user, 600)
                return 200, {"Content-Type": "text/html"}, board

            return self.browser.open(self.enterContext(website(serve)).url)

        # Only the page in front has exact timers.
        watcher, mover = open_board("bob"), open_board("ann")
        watcher.until('[...document.querySelectorAll("mark")].some((each) => each.textContent === "ann")')
        watcher.run("""
          const pointer = [...document.querySelectorAll("mark")].find((each) => each.textContent === "ann");
          window.places = [];
          new MutationObserver(() => places.push(parseInt(pointer.style.left))).observe(pointer, { attributes: true });""")
        mover.run("""
          for (let clientX = 1; clientX <= 90; clientX++) {
            dispatchEvent(new PointerEvent("pointermove", { clientX, clientY: 5 }));
            await new Promise((resolve) => setTimeout(resolve, 1000 / 60));
          }""")
        watcher.until("places.at(-1) === 90", PATIENCE)
        places = watcher.evaluate("places")
        self.assertEqual((places, mover.console), (sorted(places), []))
