"""What is specific to the Dart library: its timers, its package, and its guide. test_clients.py has the shared cases."""

import json
import pathlib
import re
import secrets

import pytest

from harness.access import create_grant, create_token
from harness.adapters import dart as adapter
from harness.adapters.dart import create_project, dart
from harness.documents import ADDRESS, blocks
from harness.node import ROOT, Node

CHECKS = pathlib.Path(adapter.__file__).with_name("checks.dart")
APP = """
import 'dart:convert';
import 'dart:io';

import 'package:tidings/tidings.dart';

import 'lib/chat.dart';
import 'lib/counter.dart';
import 'lib/rooms.dart';

Future<void> main(List<String> arguments) async {
  final [address, token, grants] = arguments;
  for (final count in [1, 2]) {
    final chat = Chat(() async => token, File('chat.json'));
    await chat.client.publish('rooms/7', 'line $count');
    print(await chat.lines().firstWhere((lines) => lines.length == count));
    chat.client.close();
  }
  await visitRooms(() => token, (_) => Map.from(jsonDecode(grants)));

  final invalid = {for (var n = 0; n < 20; n++) 'rooms/$n': 'not.valid.$n'};
  final client = TidingsClient(address, token: () => token, grants: (_) => invalid);
  final refused = <String>{};
  final rooms = client.subscribe(invalid.keys, onRefused: (room, _) => refused.add(room));
  await rooms.ready;
  print('${refused.length} invalid grants leave ${rooms.filters}');
  print((await [increment(client, 'rooms/7'), increment(client, 'rooms/7')].wait)..sort());
  client.close();
}
"""


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    folder = tmp_path_factory.mktemp("dart")
    create_project(folder, CHECKS)
    dart("compile", "kernel", CHECKS.name, cwd=folder)
    return folder


@pytest.fixture(scope="module")
def node():
    with Node() as started:
        yield started


@pytest.mark.parametrize("name", re.findall(r"(?m)^  '(.+)':\s+\(\) async \{$", CHECKS.read_text()))
def test_check(name, project, node):
    assert dart("--enable-asserts", "checks.dill", node.url, name, cwd=project) == "passed\n"


def test_package(project):
    """The analyser finds nothing, and every public name has a comment"""
    dart("pub", "get", "--offline", cwd=project / "tidings")
    dart("analyze", "--fatal-infos", cwd=project / "tidings")


@pytest.mark.slow
def test_reference(project):
    """The links in the comments work"""
    dart("pub", "get", "--offline", cwd=project / "tidings")
    assert "Found 0 warnings and 0 errors" in dart("doc", "--output", project / "reference", cwd=project / "tidings")


def test_app_of_the_guide(project):
    """The chat signs in and continues at its stored cursor. The user joins a room with a grant, and is online there.
    A subscription finds all refused rooms, although a node checks only 16 invalid grants at once. No increment is lost"""
    secret = secrets.token_hex(32).encode()
    (project / "secret").write_bytes(secret)
    token = create_token(secret, "ann", 600, tidings={"publish": ["rooms/7"], "subscribe": ["rooms/7"]})
    grants = json.dumps({"rooms/1": create_grant(secret, "ann", "rooms/1", 600)})
    (project / "lib").mkdir()
    (project / "app.dart").write_text(APP)
    with Node("--jwt-secret-file", f"{project}/secret") as node:
        for block in blocks(ROOT / "docs/guides/dart.md"):
            if block.words and block.words[0].startswith("lib/"):
                (project / block.words[0]).write_text("\n".join(block.lines).replace(ADDRESS, node.address))
        assert dart("app.dart", node.url, token, grants, cwd=project).splitlines() == [
            "[line 1]",
            "[line 1, line 2]",
            "Not a member of rooms/2",
            "rooms/7: line 1",
            "rooms/7: line 2",
            "Online: ann",
            "19 invalid grants leave {rooms/7}",
            "[1, 2]",
        ]
