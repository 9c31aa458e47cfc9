"""Compares the formats that the sources declare with those in a new sample, so that a new one cannot be forgotten.

This reads only what the present program writes, and changes with it. Kept samples are checked from outside.
"""

import re
import struct

from .node import ROOT

# The tags of features that have only requests.
WITHOUT_TABLE = {0, 5, 22, 25, 30, 251, 252, 254, 255}

# `UpkeepProgress` follows the mark in its file.
AFTER_MARK = 80

# What a sample need not have, and why.
EXCUSED = {
    "flag unstored": "such messages are in no log",
    "command of feature 7 (StreamFeature)": "streams change by messages",
    **dict.fromkeys(
        ["command split", "command recount", "command eraseDeleted"],
        "snapshots follow at once; the samples of coded types have its bytes",
    ),
    **dict.fromkeys(["file TIDEDIVG", "file TIDEDOUB"], "only a broken replica has it"),
    **dict.fromkeys(
        ["command doubtTime", "command trustTime"],
        "it needs a clock that jumps; the samples of coded types have its bytes",
    ),
    "snapshot item incomplete": "it needs a crash in the middle of one write",
    "snapshot item gapMarks": "it needs a database that loses rows; the samples of snapshots have its bytes",
    "snapshot item forgotten": "it needs an edge that has published for ten minutes",
}


def declared():
    """Returns the name of each format, by its place and the number or text that marks it there."""
    sources = {
        path: path.read_text()
        for path in (ROOT / "Sources").rglob("*.swift")
        if path.relative_to(ROOT).parts[1] != "Clients"
    }

    def find(pattern, within=""):
        """`within` is the beginning of a declaration at the top level."""
        found = [
            (match, path.stem)
            for path, text in sources.items()
            if within in text
            for match in re.findall(pattern, text.partition(within)[2].partition("\n}")[0] if within else text)
        ]
        assert found, f"the sources no longer have {pattern} {within}"
        return found

    names = {("file", magic.encode()): magic for magic, _ in find(r'"(TIDE[A-Z]{4})"')}
    for place, pattern, within in [
        ("entry", r"case (\w+) = (\d+)", "enum EntryKind"),
        ("flag", r"static \w+ (\w+).*RecordFlags\(rawValue: (\d+)\)", "struct RecordFlags"),
        ("snapshot item", r"case (\w+) = (\d+)", "enum SnapshotFormat"),
    ]:
        names |= {(place, int(number)): name for (name, number), _ in find(pattern, within)}
    # The blanks of a coded enumeration are in the order of their numbers.
    [(blanks, _)] = find(r"(?s)blanks: \[Self\] = \[(.*?)\n  \]", "extension ShardCommand: Coded")
    names |= {("command", number): name for number, name in enumerate(re.findall(r"\.(\w+)(?:\(.*?\))?,", blanks))}
    for tag, file in find(r"FeatureTag\((\d+)\)"):
        if int(tag) not in WITHOUT_TABLE:
            names |= {
                (place, int(tag)): f"{tag} ({file})" for place in ("command of feature", "snapshot item of feature")
            }
    return {key: f"{key[0]} {name}" for key, name in names.items()}


def in_snapshot(data):
    """See `SnapshotFile`, `ReplicaSnapshot` and `SnapshotFormat`."""
    position = 36 + struct.unpack_from("<I", data, 32)[0]
    while position < len(data) - 4:
        tag, length, first = struct.unpack_from("<BIB", data, position)
        yield "snapshot item", tag
        if tag == 4:
            yield "snapshot item of feature", first
        position += 5 + length


def in_segment(data, snapshot):
    """See `RecordLayout` and `CommandEntry`. Only the first command of an entry is seen, and only after the snapshot, where a start applies it."""
    position = 0
    while data[position : position + 4] not in (b"", bytes(4), b"DONE"):
        length, kind, flags, offset = struct.unpack_from("<I4xBB6xQ", data, position)
        yield "entry", kind
        if kind == 1:
            yield from (("flag", flags & 1 << bit) for bit in range(8))
        if kind == 3 and offset > snapshot:
            yield "command", data[position + 51]
            if data[position + 51] == 3:
                yield "command of feature", data[position + 52]
        position += length


def missing(folder):
    """Returns the formats that nothing in the folder has."""
    found = set()
    for path in folder.rglob("*"):
        if path.is_file():
            with path.open("rb") as file:
                found.add(("file", file.read(8)))
    for mark in folder.rglob("durable.mark"):
        found.add(("file", mark.read_bytes()[AFTER_MARK : AFTER_MARK + 8]))
    for shard in {path.parent for path in folder.glob("*/shards/*/*.snapshot")}:
        newest = max(shard.glob("*.snapshot"))
        found.update(in_snapshot(newest.read_bytes()))
        for segment in shard.glob("*.log"):
            found.update(in_segment(segment.read_bytes(), int(newest.stem)))
    return sorted(name for key, name in declared().items() if key not in found and name not in EXCUSED)
