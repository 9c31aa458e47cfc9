"""Lets MkDocs build a site from pages that are written to be read in the repository."""

import html
import logging
import os
import pathlib
import re
import shlex
import textwrap

import pygments
from mkdocs.structure.files import Files
from mkdocs.utils import get_relative_url
from pygments.formatters import HtmlFormatter
from pygments.lexers import TextLexer, find_lexer_class_for_filename

DOCS = pathlib.Path(__file__).resolve().parents[1]
ROOT = DOCS.parent
# The site has these files as they are. It shows all others as source code.
PUBLISHED = (".md", ".png", ".svg", "openapi.yaml", "site/style.css")
AGENTS_PAGE = "agents.md"
TAB = r"^<details(?: open)?><summary>(.+?)</summary>\n(.*?)^</details>$"

# The search multiplies a page's score by the weight of the first prefix that matches its path. Other pages have 1.
SEARCH_BOOSTS = {
    "agents.md": 0.5,  # It has a line about everything, and the whole answer to nothing.
    "faq.md": 2,
    "guides/from-": 1,
    "guides/": 2,
    "operate/": 1.5,
    "reference/limits.md": 0.4,
    "internals/": 0.2,
    "site/": 0.2,
    "decisions.md": 0.2,
    "walkthrough.md": 0.2,
    "changelog.md": 0.1,
}
# ranking.js puts these pages below the general guides, unless a question has one of their words.
LANGUAGE_PAGES = {
    "guides/browser.md": ["JavaScript", "TypeScript", "tidings.js"],
    "guides/javascript-servers.md": ["Node.js", "Express", "Next.js"],
    "guides/react-native.md": ["React Native", "Expo"],
    "guides/python.md": ["Python"],
    "guides/java.md": ["Java", "Kotlin", "Android"],
    "guides/swift.md": ["Swift", "iOS"],
    "guides/dart.md": ["Dart", "Flutter"],
    "guides/go.md": ["Go", "Golang"],
    "guides/other-languages.md": ["PHP", "Laravel", "Ruby", "Rails"],
}

log = logging.getLogger("mkdocs.hooks")
linked_sources = set()


def on_config(config):
    linked_sources.clear()
    config["nav"] = navigation()


def navigation():
    """Returns the headings and lists of the front page as sections. The examples follow their own index page."""
    sections, places = [{"Home": "README.md"}], {}
    for heading, text in re.findall(r"^## (.+)\n((?:(?!## ).*\n)*)", (DOCS / "README.md").read_text(), re.MULTILINE):
        ungrouped, *groups = re.split(r"^### (.+)\n", text, flags=re.MULTILINE)
        entries = entries_of(ungrouped, places)
        entries += [{title: entries_of(items, places)} for title, items in zip(groups[::2], groups[1::2])]
        sections.append({heading: entries})
    examples = DOCS / "examples"
    for page in sorted(set(DOCS.rglob("*.md")) - set(places) - {DOCS / "README.md"}):
        name = page.relative_to(DOCS).as_posix()
        if examples in page.parents:
            places[examples / "README.md"].append(name)
        else:
            log.warning(f"docs/{name} is not in the navigation. Add it to a list in docs/README.md.")
    return sections


def entries_of(text, places):
    """Converts a list of links. `places` gets the list that each page is in, or that it is the index of."""
    entries = []
    for item in re.findall(r"^- .*\n(?: +- .*\n)*", text, re.MULTILINE):
        pages = re.findall(r"^ *- \[(.+?)\]\((.+?\.md)\)", item, re.MULTILINE)
        title, first = pages[0]
        is_chapter = len(pages) > 1 or first.endswith("README.md") and any((DOCS / first).parent.glob("*/*.md"))
        chapter = [{name: page} for name, page in pages]
        entries.append({title: chapter if is_chapter else first})
        for _, page in pages:
            places[DOCS / page] = chapter if is_chapter and (page != first or len(pages) == 1) else entries
    return entries


def on_files(files, config):
    return Files(
        [
            file
            for file in files
            if DOCS not in pathlib.Path(file.abs_src_path).parents or file.src_uri.endswith(PUBLISHED)
        ]
    )


def on_page_markdown(markdown, page, **_):
    """Converts what GitHub and Python-Markdown read differently, and marks the links to source files."""
    parts = re.split(r"(^```.*?^```$)", markdown, flags=re.MULTILINE | re.DOTALL)
    for index, part in enumerate(parts):
        if index % 2:
            parts[index] = re.sub(r"\A```(\S+) (.+)", name_code_block, part)
        else:
            # Python-Markdown needs four spaces for what belongs to an item of a list, and an empty line after an item's second paragraph.
            part = re.sub(r"^ {2,3}(?=\S)", "    ", part, flags=re.MULTILINE)
            part = re.sub(r"(\n\n(?: {4}.*\n)+)(?=- |\d+\. )", r"\1\n", part)
            parts[index] = re.sub(r"(?<=\]\()[^)\s:#]+(?=[)#])", lambda link: mark_source(link[0], page), part)
    return re.sub(TAB, convert_tab, "".join(parts), flags=re.MULTILINE | re.DOTALL)


def convert_tab(section):
    """GitHub has no tabs, so the pages use folded sections. Those that follow each other become one row of tabs."""
    return f'=== "{section[1]}"\n{textwrap.indent(section[2], "    ")}'


def name_code_block(fence):
    """The words after a block's type are for the tests. A file name becomes its title."""
    return f"```{fence[1]}" if fence[1] == "console" else f'```{fence[1]} title="{fence[2]}"'


def mark_source(link, page):
    target = pathlib.Path(os.path.normpath((DOCS / page.file.src_uri).parent / link))
    if DOCS in target.parents and target.name.endswith(PUBLISHED):
        return link
    if ROOT not in target.parents or not target.exists():
        log.warning(f"{page.file.src_uri} links to {link}, which is not in the repository")
        return link
    linked_sources.add(target)
    # MkDocs checks relative links against its own files, but leaves those with a scheme alone.
    return f"source:{target.relative_to(ROOT)}"


def on_page_content(content, page, **_):
    boosts = (boost for prefix, boost in SEARCH_BOOSTS.items() if page.file.src_uri.startswith(prefix))
    page.meta["search"] = {"boost": next(boosts, 1)}
    if tags := LANGUAGE_PAGES.get(page.file.src_uri):
        page.meta["tags"] = tags
    # In a table, GitHub needs a backslash before a bar, also in code.
    content = re.sub(r"<td>.*?</td>", lambda cell: cell[0].replace("\\|", "|"), content)
    content = re.sub(r'(<div class="language-console highlight")(>.*?</div>)', copy_commands, content, flags=re.DOTALL)
    return re.sub(
        r'href="source:([^"#]+)[^"]*"',
        lambda link: f'href="{get_relative_url(source_page(link[1]), page.url)}"',
        content,
    )


def copy_commands(block):
    """Makes the copy button of a transcript take the commands, without their prompts and their output."""
    commands = []
    for line in html.unescape(re.sub(r"<.*?>", "", block[2][1:])).splitlines():
        if commands and is_unfinished(commands[-1]):
            commands[-1] += f"\n{line}"
        elif line.startswith("$ "):
            commands.append(line.removeprefix("$ "))
    text = html.escape("\n".join(commands))
    return f'{block[1]} data-copy="{text}"{block[2]}'


def is_unfinished(command):
    """Whether the command continues on the next line: inside quotes, or after a backslash."""
    try:
        shlex.split(command)
    except ValueError:
        return True
    return False


def source_page(path):
    # Web servers often hide names that begin with a dot.
    return f"source/{path}.html".replace("/.", "/_")


def on_post_build(config):
    write_source_pages(config)
    write_llms_txt(config)
    (worker,) = pathlib.Path(config["site_dir"]).glob("assets/javascripts/workers/search.*.js")
    worker.write_text((DOCS / "site/ranking.js").read_text() + worker.read_text())


def pages_in(entries):
    """Yields the paths of all pages in a part of the navigation."""
    for entry in entries:
        (target,) = entry.values() if isinstance(entry, dict) else [entry]
        yield from [target] if isinstance(target, str) else pages_in(target)


def write_llms_txt(config):
    """Writes an index for language models (https://llmstxt.org), and the Markdown pages that it links to."""
    site = pathlib.Path(config["site_dir"])
    lines = [f"# {config['site_name']}", "", f"> {config['site_description']}."]
    sections = {"Read this first": [AGENTS_PAGE]}
    for section in config["nav"]:
        sections[next(iter(section))] = [path for path in pages_in([section]) if path != AGENTS_PAGE]
    for title, paths in sections.items():
        lines += ["", f"## {title}", ""]
        for path in paths:
            text = (DOCS / path).read_text()
            (site / path).write_text(text)
            lines.append(f"- [{text.splitlines()[0].removeprefix('# ')}]({path})")
    (site / "llms.txt").write_text("\n".join(lines) + "\n")


def write_source_pages(config):
    """Writes a page for each linked file, and for each linked folder a list of its files."""
    formatter = HtmlFormatter(linenos="inline", nobackground=True)
    for source in linked_sources:
        name = str(source.relative_to(ROOT))
        text = "\n".join(sorted(file.name for file in source.iterdir())) if source.is_dir() else source.read_text()
        lexer = find_lexer_class_for_filename(source.name) or TextLexer
        output = pathlib.Path(config["site_dir"], source_page(name))
        output.parent.mkdir(parents=True, exist_ok=True)
        output.write_text(
            f'<!doctype html><meta charset="utf-8"><title>{html.escape(name)}</title>'
            f"<style>{formatter.get_style_defs()} span.linenos {{ color: gray; user-select: none; }}</style>"
            f"<h3>{html.escape(name)}</h3>{pygments.highlight(text, lexer(), formatter)}"
        )
