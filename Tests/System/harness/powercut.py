"""Turns the data directory of a killed broker into what a power failure would have left.

Writes that went through the write-ahead log reach the shards' files without a sync. They survive a kill in the page cache, but may be lost in a
power failure. `cut_power` therefore reverts them.
"""

import pathlib
import struct

SECTOR, SECTOR_HEADER, FIRST_ROUND = 512, 24, 8192
SEGMENT = 1


class WriteAheadLog:
    def __init__(self, data, thread=0):
        self.path = pathlib.Path(data, f"group-{thread}.log")
        self.mark = self.path.with_suffix(".mark")

    def rounds(self):
        """Returns (start, number of sectors) of all rounds of the newest epoch, in order."""
        log = self.path.read_bytes()
        epoch = max(struct.unpack_from("<Q", log, head + 16)[0] for head in (0, 4096))
        found, position, number = [], FIRST_ROUND, 1
        while position < len(log):
            index, count, stamp = struct.unpack_from("<HHQ", log, position + 4)
            if index != 0 or count == 0 or stamp != epoch << 24 | number:
                break
            found.append((position, count))
            position += count * SECTOR
            number += 1
        return found

    def writes(self):
        """Returns (shard, kind, offset, position, bytes) of all writes, in order."""
        log = self.path.read_bytes()
        for start, count in self.rounds():
            body = b"".join(log[start + n * SECTOR + SECTOR_HEADER : start + (n + 1) * SECTOR] for n in range(count))
            at = 0
            while at + 24 <= len(body) and body[at + 2]:
                shard, kind, _, length, offset, position = struct.unpack_from("<HBBIQQ", body, at)
                yield shard, kind, offset, position, body[at + 24 : at + 24 + length]
                at += 24 + length

    def flip_bit_of_last_message(self):
        """Flips a bit in the payload of a message, in the last round that contains one."""
        log = bytearray(self.path.read_bytes())
        for start, count in reversed(self.rounds()):
            place = log.find(b"message", start, start + count * SECTOR)
            if place >= 0:
                log[place] ^= 1
                self.path.write_bytes(log)
                return place
        raise AssertionError("no round contains a message")


def durable_marks(data):
    """Returns the contents of the shards' `durable.mark` files. They are written through the write-ahead log too."""
    return {path: path.read_bytes() for path in pathlib.Path(data, "shards").glob("*/durable.mark")}


def cut_power(data, earlier):
    """Reverts everything in the shards' files that was written since `earlier` and not synced. Returns the number of changed files."""
    for path, mark in earlier.items():
        path.write_bytes(mark)
    log, first = WriteAheadLog(data), {}
    for shard, kind, offset, position, written in log.writes():
        if kind == SEGMENT:
            name = f"{offset:020}.log"
            begin, end = first.get((shard, name), (position, position))
            first[shard, name] = (begin, max(end, position + len(written)))
    for (shard, name), (begin, end) in first.items():
        with open(pathlib.Path(data, "shards", str(shard), name), "r+b") as segment:
            segment.seek(begin)
            segment.write(bytes(end - begin))
    return len(first)
