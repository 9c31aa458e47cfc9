"""A Redis client that accepts only what RESP allows."""

from .wire import Malformed, Wire


def command(*words):
    words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


class RedisConnection(Wire):
    def __init__(self, port, timeout=20.0, **more):
        super().__init__(port, timeout, **more)

    def reply(self):
        """Returns the next value: bytes, a number, None, or a list, also for a map. Simple strings and errors keep their first byte."""
        line = self.read_until(b"\r\n")
        kind = line[:1]
        if kind in b"+-":
            return line
        if line in (b"_", b"$-1"):
            return None
        number = int(line[1:])
        if kind == b":":
            return number
        if kind in b"*>%":
            return [self.reply() for _ in range(number * (2 if kind == b"%" else 1))]
        text = self.read_exactly(number + 2)
        if kind not in b"$=" or text[-2:] != b"\r\n":
            raise Malformed(f"{line!r} is followed by {text[:100]!r}")
        return text[:-2]

    def replies(self, count):
        return [self.reply() for _ in range(count)]

    def call(self, *words):
        return self.send(command(*words)).reply()

    def rest(self):
        """Returns everything until the end of the connection."""
        while self.receive_more():
            pass
        return self.buffer
