"""Takes the screenshots of the examples for docs/images/examples: pictures.py [NAME…]"""

import html
import json
import os
import pathlib
import re
import signal
import sys
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))

from harness import javascript
from harness.browser import Browser
from harness.examples import Example, bundle_editor, start_chat, type_at
from harness.node import ROOT, until

PICTURES = ROOT / "docs" / "images" / "examples"
LARGEST = 150_000  # bytes
JSON = {"Content-Type": "application/json"}
COLOURS = {"31": "#f47067", "32": "#6bc46d", "33": "#daaa3f", "34": "#6cb6ff", "35": "#dcbdfb", "36": "#56d4dd"}


def set_color_scheme(page, which):
    page.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": which}])


def model_answer(browser, example):
    example.start(example.command_with("model.py"))
    page = browser.open(example.serve_page(), size=(1000, 560))
    set_color_scheme(page, "light")
    page.until('document.getElementById("link").className === "live"')
    page.run(
        'document.querySelector("input").value = "How can an answer survive a reload?"; document.querySelector("form button").click()'
    )
    page.until('document.querySelector(".text")?.textContent.length > 330', 30)
    return page


def database_chat(browser, example):
    address = start_chat(example)
    for row in [
        ("lobby", "bob", "Is order 42 on its way?"),
        ("lobby", "ann", "It left an hour ago."),
        ("lobby", "bob", "Thanks!"),
        ("support", "eve", "Hello?"),
        *[("orders", "shop", f"Order {number} is paid.") for number in range(43, 46)],
    ]:
        example.postgres.query("INSERT INTO messages (room, sender, text) VALUES (%s, %s, %s)", row)
    page = browser.open(address, size=(700, 390))
    page.until('document.querySelector("nav").textContent === "lobbyorders3support1"')
    return page


def progress_bar(browser, example):
    page = browser.open(example.serve_page(), size=(1000, 560))
    set_color_scheme(page, "light")
    headers = JSON | {"Tidings-Event": "progress"}
    for job, progress in {
        "photos": {"name": "photos-2026.zip", "step": "Done", "percent": 100},
        "holiday": {"name": "holiday.mp4", "step": "Encoding video", "percent": 20},
        "report": {"name": "Report for the third quarter", "step": "Drawing charts", "percent": 5},
    }.items():
        example.node.publish(f"jobs/{job}", json.dumps(progress), headers)
    page.until('document.querySelectorAll("article:not(.empty)").length === 3')
    page.run(
        "await new Promise((resolve) => setTimeout(resolve, 2600))"
    )  # Long enough for the page to estimate the remaining time.
    example.node.publish(
        "jobs/holiday", json.dumps({"name": "holiday.mp4", "step": "Encoding video", "percent": 62}), headers
    )
    example.node.publish(
        "jobs/report",
        json.dumps({"name": "Report for the third quarter", "step": "Drawing charts", "percent": 18}),
        headers,
    )
    page.until('document.title.startsWith("62 %")')
    page.run("await new Promise((resolve) => setTimeout(resolve, 600))")
    return page


def sensor_dashboard(browser, example):
    page = browser.open(example.serve_page(), size=(1200, 570))
    set_color_scheme(page, "dark")
    example.start(example.command_with("sensors.py"))
    page.until('document.querySelectorAll("article").length === 6', 30)
    page.until('document.querySelector(".curve").getAttribute("d").split("L").length >= 70', 60)
    return page


def chat(browser, example):
    address = example.serve_page()
    pages = {}
    for name in ("Ann", "Bob", "Cleo", "Mehmet"):
        page = pages[name] = browser.open(address, size=(1000, 640))
        set_color_scheme(page, "light")
        page.until('document.getElementById("door").open')
        page.run(
            f'document.querySelector("#door input").value = "{name}"; document.querySelector("#door button").click()'
        )
        page.until('document.getElementById("link").className === "live"')
    page = pages["Ann"]
    page.until('document.querySelectorAll("#members li").length === 4')
    for number, (name, text) in enumerate(
        [
            ("Bob", "Morning! Is the new release out?"),
            ("Mehmet", "Since nine. Rolled over all five nodes."),
            ("Mehmet", "Nobody noticed, which is the idea."),
            ("Ann", "I killed a broker while it ran, to be sure."),
            ("Ann", "Publishing went on after a second."),
            ("Cleo", "And the readers?"),
            ("Ann", "They did not see any of it."),
        ],
        1,
    ):
        pages[name].run(
            f'document.querySelector("#write input").value = {json.dumps(text)}; document.querySelector("#write button").click()'
        )
        page.until(f'document.querySelectorAll("#messages li:not(.pending)").length === {number}')
    pages["Bob"].run('document.querySelector("#write input").dispatchEvent(new InputEvent("input"))')
    page.until('document.getElementById("typing").textContent === "Bob is typing"')
    return page


def shared_text(browser, example):
    class Installation(unittest.TestCase):
        """Owns the folder of the packages."""

    bundle_editor(example, javascript.install_with_yjs(Installation))
    Installation.doClassCleanups()
    address = example.serve_page()
    pages = {name: browser.open(address, size=(1000, 440)) for name in ("Ann", "Bob", "Cleo")}
    written = ""
    for name, text in [
        ("Ann", "Plan for the launch\n\n"),
        ("Bob", "Monday: freeze the code, and write the release notes."),
        ("Ann", "\nTuesday: upgrade the brokers, one at a time.\n"),
        ("Cleo", "Wednesday: tea and ca"),
    ]:
        type_at(pages[name], name, len(written), text)
        written += text
        for page in pages.values():
            page.until(f'document.querySelector("textarea").value === {json.dumps(written)}')
    page = pages["Ann"]
    set_color_scheme(page, "light")
    page.until(
        'document.querySelector("[data-name=Cleo]")?.nextSibling.length === 0 && document.querySelector("[data-name=Bob]") !== null'
    )
    return page


def notification_bell(browser, example):
    def send(title, text):
        return example.node.publish("notifications/ann", json.dumps({"title": title, "text": text}), JSON)

    send("Welcome", "Good to have you here.")
    send("Cleo", "shared “Plans for spring” with you.")
    page = browser.open(example.serve_page(), size=(1000, 640))
    set_color_scheme(page, "light")
    page.until('document.getElementById("badge").textContent === "2"')
    for _ in range(2):
        page.run('document.getElementById("bell").click()')
    for title, text in [
        ("Deployment", "Version 2.4 is live on all nodes."),
        ("Bob", "Lunch at noon?"),
        ("Mehmet", "mentioned you in #lobby: “ask Ann, she broke it”"),
    ]:
        send(title, text)
    page.until('document.getElementById("badge").textContent === "3"')
    page.run('document.getElementById("bell").click()')
    page.run("await new Promise((resolve) => setTimeout(resolve, 800))")
    return page


def unseen_messages(browser, example):
    for text in ("Lunch at noon?", "I have booked the table by the window.", "Are you coming?"):
        example.node.publish("inbox/ann", text)
    page = browser.open(example.serve_page(), size=(760, 400))
    set_color_scheme(page, "light")
    page.until('document.querySelectorAll("li").length === 3')
    return page


def private_messages(browser, example):
    for part in ("openssl", "tidings serve", "add ann", "add bob"):
        example.run_command(example.command_with(part))
    example.run_command("printf secret | python3 app.py add cleo")
    page = browser.open(example.serve_page("app.py serve"), size=(1000, 560))
    set_color_scheme(page, "light")
    send = "curl -s -c {0} -d 'name={0}&password={1}' http://127.0.0.1:8000/login; curl -s -b {0} -d 'to=ann' --data-urlencode 'text={2}' http://127.0.0.1:8000/send"
    for sender, password, text in [
        ("cleo", "secret", "Can you look at my draft before Friday?"),
        ("bob", "battery staple", "Lunch at noon?"),
        ("cleo", "secret", "It is in the shared folder."),
        ("bob", "battery staple", "I have a table for two at the new place."),
    ]:
        example.run_command(send.format(sender, password, text))
    page.evaluate("""{
      const { elements } = document.getElementById("login");
      [elements.name.value, elements.password.value] = ["ann", "correct horse"];
      setTimeout(() => document.querySelector("#login button").click());
    }""")
    page.until('document.querySelectorAll("#messages li").length === 4')
    page.until('document.getElementById("link").className === "live"')
    return page


def log_tail(browser, example):
    for host in ("web-1", "web-2", "db-1"):
        example.start(example.command_with("pub logs/web-1").replace("web-1", host))
    _, output = example.start(example.command_with("colour.py"))
    until(lambda: example.text(output).count("\n") >= 24, 30, "lines")
    return draw_terminals(
        browser, [("tidings sub 'logs/#' --json | ./colour.py", example.text(output), 23)], (1000, 560)
    )


def worker_group(browser, example):
    workers = {name: example.start(example.command_with(f"worker.py {name}")) for name in ("ann", "bob", "cid")}

    def text(name):
        return example.text(workers[name][1])

    until(lambda: all("waits" in text(name) for name in workers), 20, "the workers to join")
    example.run_command(example.command_with("seq -f"))
    until(lambda: text("bob").count("did") >= 3, 20, "bob's third job")
    os.killpg(workers["bob"][0].pid, signal.SIGKILL)
    until(lambda: len(example.published("results")) == 40, 40, "all results")
    panes = [(f"./worker.py {name}", text(name) + ("Killed\n" if name == "bob" else ""), 24) for name in workers]
    return draw_terminals(browser, panes, (1200, 560))


def draw_terminals(browser, panes, size):
    """Shows the output of commands like in terminals."""
    shown = []
    for command, text, most in panes:
        lines = html.escape("\n".join(text.rstrip("\n").splitlines()[:most]))
        lines = re.sub(
            r"\x1b\[(\d\d)(;1)?m",
            lambda found: f'<span style="color:{COLOURS[found[1]]}{";font-weight:700" if found[2] else ""}">',
            lines,
        )
        lines = lines.replace("\x1b[0m", "</span>")
        shown.append(
            f"<section><header><i></i><i></i><i></i></header><pre><b>$</b> {html.escape(command)}\n{lines}</pre></section>"
        )
    page = browser.open("about:blank#terminals", size=size)
    page.run(f"""document.body.innerHTML = {json.dumps("".join(shown))};
      document.head.innerHTML = `<style>body {{ margin: 0; padding: 20px; background: #dfe5ec; height: 100vh; box-sizing: border-box; display: grid; gap: 16px;
        grid-template-columns: repeat({len(panes)}, 1fr); }} section {{ background: #1c2128; border-radius: 10px; overflow: hidden; box-shadow: 0 8px 24px #0004; }}
        header {{ background: #2d333b; padding: 9px 12px; display: flex; gap: 7px; }} i {{ width: 11px; height: 11px; border-radius: 50%; background: #545d68; }}
        pre {{ margin: 0; padding: 12px 16px; color: #adbac7; font: 13.5px/1.45 "DejaVu Sans Mono", monospace; white-space: pre-wrap; }}
        b {{ color: #6bc46d; }}</style>`""")
    return page


def main(wanted):
    with Browser() as browser:
        for draw in (
            model_answer,
            progress_bar,
            sensor_dashboard,
            chat,
            database_chat,
            shared_text,
            notification_bell,
            unseen_messages,
            private_messages,
            log_tail,
            worker_group,
        ):
            name = draw.__name__.replace("_", "-")
            if wanted and name not in wanted:
                continue
            with Example(name) as example:
                page = draw(browser, example)
                page.call("Page.bringToFront")
                file = PICTURES / f"{name}.png"
                page.screenshot(file)
                print(f"{file.relative_to(ROOT)}: {file.stat().st_size // 1000} kB")
                assert file.stat().st_size < LARGEST, "the screenshot is too large"


if __name__ == "__main__":
    main(sys.argv[1:])
