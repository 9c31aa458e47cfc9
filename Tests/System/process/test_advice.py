"""The commands and options that the program's messages advise exist, and a test runs each command."""

import ast
import functools
import re
import subprocess

from harness.node import BINARY, ROOT

# A test of this folder, or a document whose commands test_docs.py runs.
FOLLOWED_BY = {
    "access convert": "guides/from-mosquitto.md",
    "access explain": "operate/access.md",
    "access open": "test_remedies.test_a_node_opens_only_after_the_command",
    "backup": "operate/backup.md",
    "certificate": "operate/security.md",
    "clients": "test_management_commands.test_clients",
    "context": "test_command_line.test_context",
    "dead-letters": "test_failures.test_one_bad_device_among_200",
    "devices rotate": "test_management_commands.test_credentials",
    "drain": "test_remedies.test_a_broker_that_was_lost_before_all_others_restarted",
    "export": "test_divergence.test_rescue",
    "init": "test_creation.test_brokers_without_their_volumes_wait",
    "leave": "test_remedies.test_a_broker_that_was_lost_before_all_others_restarted",
    "passwd": "operate/access.md",
    "postgres schema": "guides/postgresql.md",
    "pub": "test_divergence.test_rescue",
    "rebuild": "test_divergence.test_rescue",
    "refusals": "test_management_commands.test_refusals",
    "restore": "test_remedies.test_a_directory_that_belongs_elsewhere",
    "revoke": "test_management_commands.test_credentials",
    "serve": "tutorials/start.md",
    "settings": "operate/settings.md",
    "settings apply": "operate/settings.md",
    "settings set": "operate/settings.md",
    "shards": "operate/splitting.md",
    "shards split": "operate/splitting.md",
    "status": "test_remedies.test_a_broker_that_was_lost_before_all_others_restarted",
    "sub": "test_command_line.test_publish_and_subscribe",
    "topics": "test_management_commands.test_topics",
    "upgrade": "operate/upgrading.md",
    "upgrade finish": "operate/upgrading.md",
    "webhooks release": "test_first_start.test_held_webhooks_post_nothing_until_they_are_released",
    "webhooks show": "test_management_commands.test_webhooks",
}
# Of curl, psql and Docker.
FOREIGN_OPTIONS = {"--cacert", "--cert", "--single-transaction", "--ulimit"}
OPTION = r"(?<![\w-])--[a-z][a-z0-9-]*"


@functools.cache
def sources():
    """The code of `tidings` without comments, and with the pieces of each long text joined."""
    return {
        path: re.sub(r'"\s*\+\s*"', "", re.sub(r"(?m)^\s*//.*", "", path.read_text()))
        for path in (ROOT / "Sources").rglob("*.swift")
    }


@functools.cache
def accepted():
    """The actions and options of each command. The completions come from the tables that the parser uses."""
    script = subprocess.check_output([BINARY, "completion", "fish"], text=True)
    words = {}
    for name, option, actions in re.findall(r"_command ([\w-]+)[^']*' (?:-l (\S+)|-n '[^']*' -a '([^']*)')", script):
        words.setdefault(name, set()).update([f"--{option}"] if option else actions.split())
    return words


def advised():
    """Yields the file, the command with its action, and the options. Operands are in capitals, or are inserted."""
    for path, code in sources().items():
        for command, rest in re.findall(r"(?:'|: )tidings ([a-z][a-z-]*(?: [a-z][a-z-]*)?)([^'\"|\n]*)", code):
            yield path, command, re.findall(OPTION, rest)


def test_advised_commands_exist():
    for path, command, options in advised():
        name, *action = command.split()
        assert name in accepted() and {*action, *options} <= accepted()[name], (path, command, options)


def test_mentioned_options_exist():
    known = FOREIGN_OPTIONS.union({"--version"}, *accepted().values())
    mentioned = {option: path for path, code in sources().items() for option in re.findall(OPTION, code)}
    assert FOREIGN_OPTIONS < set(mentioned)
    assert {option: path for option, path in mentioned.items() if option not in known} == {}


def test_a_test_runs_each_advised_command():
    assert {command for _, command, _ in advised()} == set(FOLLOWED_BY)
    for command, place in FOLLOWED_BY.items():
        if place.endswith(".md"):
            assert re.search(rf"(?m)^\$ .*tidings {command}\b", (ROOT / "docs" / place).read_text()), (command, place)
        else:
            module, name = place.split(".")
            tree = ast.parse((ROOT / "Tests/System/process" / f"{module}.py").read_text())
            code = "".join(ast.unparse(node) for node in ast.walk(tree) if getattr(node, "name", None) == name)
            assert ", ".join(map(repr, command.split())) in code, (command, place)


def printed_commands():
    """Yields the commands in quotes, with 1 for what is inserted. The help is left out, because it only names commands."""
    for path, code in sources().items():
        if path.name not in ("ServeOption.swift", "CommandTable.swift"):
            code = re.sub(r'(?s)notes: \[.*?"\s*,?\s*\]|OptionDescription\(.*?"\)', "", code)
            for command in re.findall(r"'tidings ((?:\\\(.*?\)+|[^'\n])*)'", code):
                yield re.sub(r"\\\(.*?\)+", "1", command)


def test_advised_commands_are_complete(tmp_path):
    """Without a node or data they can fail, but not for lack of an operand or an option"""
    variables = {"TIDINGS_URL": "http://127.0.0.1:1", "HOME": str(tmp_path)}
    # These wait for a node or a signal.
    waiting = {"serve", "backup PLACE", "status --wait 10m", "sub FILTER --since earliest"}
    for command in sorted(set(printed_commands()) - waiting):
        (tmp_path / "FILE").write_text("{}" if "settings" in command else "")
        words = command.replace("NAME VALUE", "retention 1d").split()
        done = subprocess.run(
            [BINARY, *words],
            cwd=tmp_path,
            env=variables,
            input="a password\n",
            capture_output=True,
            text=True,
            timeout=30,
        )
        assert done.returncode in (0, 1), (command, done.stderr)


def test_advised_sections_exist():
    advised = {found for code in sources().values() for found in re.findall(r"'([^'\n]+)' in (docs/\S+?\.md)", code)}
    assert advised
    for heading, path in advised:
        assert f"# {heading}\n" in (ROOT / path).read_text(), (heading, path)
