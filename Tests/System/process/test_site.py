"""The documentation builds as a site, in which every page can be found and every link works."""

import functools
import html
import http.server
import json
import os
import re
import shutil
import subprocess
import urllib.parse

import pytest

from harness import adapters
from harness.browser import Browser
from harness.clients import running
from harness.documents import blocks
from harness.node import ROOT
from harness.tools import installed

DOCS = ROOT / "docs"


def build(docs, folder):
    python = installed("mkdocs", *(DOCS / "site" / "requirements.txt").read_text().split()) / "bin" / "python"
    command = [
        python,
        "-B",
        "-m",
        "mkdocs",
        "build",
        "--config-file",
        docs / "site" / "mkdocs.yml",
        "--site-dir",
        folder,
    ]
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("site")
    done = build(DOCS, folder)
    assert done.returncode == 0, done.stdout
    return folder


def pages():
    return [
        str(path.relative_to(DOCS).with_suffix(".html")).replace("README", "index")
        for path in sorted(DOCS.rglob("*.md"))
    ]


def test_navigation(site):
    """Every page is in the navigation"""
    listed = re.findall(r'<a href="([^"#]+)" class="md-nav__link', (site / "index.html").read_text())
    assert sorted(set(listed)) == sorted(pages())


def test_llms_txt(site):
    """llms.txt links to the Markdown of every page, and first to the page for coding agents"""
    linked = re.findall(r"^- \[.+\]\((.+)\)$", (site / "llms.txt").read_text(), re.MULTILINE)
    assert sorted(linked) == sorted(str(path.relative_to(DOCS)) for path in DOCS.rglob("*.md"))
    assert linked[0] == "agents.md"
    for path in linked:
        assert (site / path).read_text() == (DOCS / path).read_text()


def test_search_ranking(site):
    """The search weighs a guide above the reference, and the reference above the edge cases and the changelog"""
    entries = json.loads((site / "search" / "search_index.json").read_text())["docs"]
    boosts = {entry["location"].partition("#")[0]: entry.get("boost", 1) for entry in entries}
    assert (
        boosts["guides/publishing.html"]
        > boosts["reference/http.html"]
        > boosts["reference/limits.html"]
        > boosts["changelog.html"]
    )


@pytest.mark.parametrize(
    "term",
    [
        "at least once",
        "billing",
        "consumer group",
        "CORS",
        "dead-letter",
        "deduplication",
        "GDPR",
        "high availability",
        "quorum",
        "rate limit",
        "throughput",
    ],
)
def test_common_terms(site, term):
    """The search finds the terms that users of other brokers look for, also in brackets or before a comma"""
    index = json.loads((site / "search" / "search_index.json").read_text())

    def words(text):
        plain = re.sub(r"<.*?>", " ", text).lower()
        return f" {' '.join(filter(None, re.split(index['config']['separator'], plain)))} "

    pages_for_users = [entry for entry in index["docs"] if entry["boost"] >= 1]
    assert any(words(term) in words(f"{entry['title']} {entry['text']}") for entry in pages_for_users)


@pytest.fixture(scope="module")
def visit(site):
    """Opens a page of the site in a browser. Only with `searches` does it build the index, which takes seconds."""

    class Files(http.server.SimpleHTTPRequestHandler):
        def log_message(self, *_):
            pass

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), functools.partial(Files, directory=site))

    def open_page(page, size=None, before="", searches=False):
        no_worker = "" if searches else "window.Worker = class extends EventTarget { postMessage() {} };"
        return browser.open(f"{server.url}/{page}", size=size, before=no_worker + before)

    with running(server), Browser() as browser:
        yield open_page


SEARCH = """
  const [input, list] = ["input[name=query]", ".md-search-result__list"].map((each) => document.querySelector(each));
  list.replaceChildren();
  input.focus();
  input.value = %s;
  input.dispatchEvent(new KeyboardEvent("keyup"));
"""
# The best section of each of the first three pages. The first link of a result is the page itself.
RESULTS = """[...document.querySelectorAll(".md-search-result__item")].slice(0, 3)
  .map((item) => [...item.querySelectorAll(":scope > a")].at(-1).href.replace(/\\?h=[^#]*/, ""))"""
ANSWERS = {
    "not receiving messages": "faq.html#why-is-my-page-not-receiving",
    "validate message": "faq.html#how-do-i-validate",
    "push notification offline": "faq.html#how-do-i-send-a-push-notification",
    "expo": "guides/react-native.html",
    "how do I send a message to one user": "faq.html#how-do-i-send-a-message-to-one-user",
    "scheduled messages": "faq.html#what-tidings-does-not-do",
    "share connection between tabs": "faq.html#can-several-browser-tabs",
    "Auth0": "operate/access/openid.html",
    "Clerk": "operate/access/openid.html",
    "hosting Fly.io": "faq.html#where-can-i-host",
    "integration test": "guides/testing.html",
    "exclude sender": "faq.html#how-do-i-exclude-the-sender",
    "initial state": "guides/state.html#load-the-initial-state",
    "live cursors": "guides/cursors.html",
    "kick a user": "guides/rooms.html#remove-kick",
    "auth callback": "guides/tokens.html#auth-callback",
    "human approval": "guides/approvals.html",
    "token expired": "faq.html#what-happens-when-a-token",
}
# The theme matches prefixes, so it takes "and" for Android, and "java" for JavaScript.
FIRST_PAGES = {
    "state": "guides/state.html",
    "swift state": "guides/swift.html",
    "presence": "guides/presence.html",
    "flutter presence": "guides/dart.html",
    "compare and set": "guides/state.html",
    "java subscribe": "guides/java.html",
}


@pytest.fixture(scope="module")
def search(visit):
    """Returns the addresses of the first three results."""
    page = visit("index.html", size=(1280, 800), searches=True)

    def ask(question):
        page.call("Page.bringToFront")
        page.run(SEARCH % json.dumps(question))
        return page.until(f"{RESULTS}.join(' ')", 60).split()

    return ask


def test_first_questions(search):
    """The search shows the answer to a newcomer's question among its first three results"""
    found = {question: " ".join(search(question)) for question in ANSWERS}
    assert {question: found[question] for question, answer in ANSWERS.items() if answer not in found[question]} == {}


def test_languages_in_the_search(search):
    """A general guide comes before a language's page, unless the question names that language"""
    assert {question: urllib.parse.urlsplit(search(question)[0]).path[1:] for question in FIRST_PAGES} == FIRST_PAGES


@pytest.mark.parametrize("size", [(1280, 800), (375, 700)])
def test_first_screen(visit, size):
    """The first screen has a tab for each library, and code that is not cut off at the side"""
    page = visit("index.html", size=size)
    tabs = page.evaluate("""[...document.querySelectorAll(".tabbed-labels label")]
      .filter((tab) => tab.getBoundingClientRect().right <= innerWidth).map((tab) => tab.textContent.toLowerCase())""")
    assert sorted(tabs) == sorted(adapters.NAMES)
    code = "document.querySelector('.tabbed-block code')"
    assert page.evaluate(f"{code}.getBoundingClientRect().top") < size[1] - 200
    assert page.evaluate(f"{code}.scrollWidth <= {code}.clientWidth")


def test_phone(visit):
    """On a phone, no page is wider than the screen, and the diagram of a run is whole"""
    for name in ("index.html", "reference/configuration.html", "guides/models.html"):
        page = visit(name, size=(375, 700))
        assert page.evaluate("document.documentElement.scrollWidth") <= 375, name
    diagram = "document.querySelector('.language-text code')"
    assert page.evaluate(f"{diagram}.scrollWidth <= {diagram}.clientWidth")


def test_diagrams():
    """A text diagram for users fits the 80 columns that a code block shows on a laptop"""
    wide = [
        block.location
        for folder in ("guides", "install", "operate", "reference", "tutorials")
        for path in (DOCS / folder).rglob("*.md")
        for block in blocks(path)
        if "─" in "".join(block.lines) and max(map(len, block.lines)) > 80
    ]
    assert wide == []


def test_copy_button(visit):
    """The copy button of a transcript takes whole commands, without prompts and output"""
    listen = "addEventListener('copy', () => (window.copied = document.activeElement.value))"
    page = visit("guides/postgresql.html", before=listen)
    button = "document.querySelectorAll('.language-console [data-clipboard-target]')[1]"
    page.until(f"Boolean({button})")
    page.call("Runtime.evaluate", expression=f"{button}.click()", userGesture=True)
    assert [line.split()[0] for line in page.until("window.copied").splitlines()] == [
        "psql",
        "psql",
        "INSERT",
        "SELECT",
        "curl",
    ]


def test_colours():
    """The site has the dashboard's colours"""
    dashboard = (ROOT / "Sources/Protocols/Admin/Web/dashboard.css").read_text()
    colours = re.findall(r"--[\w-]+: #\w+;", (DOCS / "site/style.css").read_text())
    assert colours and [colour for colour in colours if colour not in dashboard] == []


def test_links(site):
    """Every link, image, script and style of a page is in the site, including the headings that links refer to"""
    texts = {str(site / page): (site / page).read_text() for page in pages()}
    broken = []
    for page, text in texts.items():
        for target in set(re.findall(r'<(?:a|img|link|script)\b[^>]*? (?:href|src)="([^"]+)"', text)):
            link = urllib.parse.urlsplit(html.unescape(target))
            if link.scheme in ("http", "https", "mailto"):
                continue
            file = os.path.normpath(os.path.join(os.path.dirname(page), link.path)) if link.path else page
            if (
                not os.path.exists(file)
                or link.fragment
                and f'id="{urllib.parse.unquote(link.fragment)}"' not in texts.get(file, "")
            ):
                broken.append(f"{os.path.relpath(page, site)}: {target}")
    assert broken == []


def test_sources(site):
    """A link to a source file shows that file"""
    link = re.search(r'href="([^"]+)">A test<', (site / "site" / "index.html").read_text())[1]
    assert test_sources.__doc__ in (site / "site" / link).read_text()


def test_code_blocks(site):
    """Code blocks are shown as code, also those with words for the tests after their type"""
    for page in pages():
        assert "<p>```" not in (site / page).read_text(), page
    assert '<span class="filename">orders.py</span>' in (site / "tutorials" / "start.html").read_text()


def test_unlisted_page(tmp_path):
    """A page that the front page does not list fails the build, which names the file"""
    docs = tmp_path / "docs"
    shutil.copytree(DOCS / "site", docs / "site", ignore=shutil.ignore_patterns("*.md"))
    (docs / "README.md").write_text("# Front page\n\n## Guides\n\n- [Listed](listed.md)\n")
    (docs / "listed.md").write_text("# Listed\n")
    (docs / "forgotten.md").write_text("# Forgotten\n")
    done = build(docs, tmp_path / "built")
    assert done.returncode != 0 and "docs/forgotten.md is not in the navigation" in done.stdout, done.stdout


def test_strict(tmp_path):
    """A link to a missing page or source file fails the build"""
    docs = tmp_path / "docs"
    shutil.copytree(DOCS / "site", docs / "site", ignore=shutil.ignore_patterns("*.md"))
    (docs / "README.md").write_text("# Front page\n\n[page](missing.md), [source](../Sources/Missing.swift)\n")
    done = build(docs, tmp_path / "built")
    assert done.returncode != 0 and "missing.md" in done.stdout and "Missing.swift" in done.stdout, done.stdout
