"""A streamed publish."""

import time

from .sse import SSEStream
from .wire import Wire


class Upload(Wire):
    """A request whose body is sent piece by piece."""

    def __init__(self, port, topic, split, headers=(), timeout=30):
        super().__init__(port, timeout)
        lines = [
            f"POST /v1/topics/{topic} HTTP/1.1",
            "Host: 127.0.0.1",
            "Transfer-Encoding: chunked",
            f"Tidings-Split: {split}",
        ]
        self.send("\r\n".join(lines + [f"{name}: {value}" for name, value in headers] + ["", ""]).encode())

    def piece(self, data):
        data = data.encode() if isinstance(data, str) else data
        self.send(b"%x\r\n%s\r\n" % (len(data), data))

    def end(self):
        self.send(b"0\r\n\r\n")
        return self.response()


def check_streamed_publish(proxy, node, topic, pause):
    """Publishes through the proxy after `pause` seconds, and reads from the node."""
    with Upload(proxy.port, topic, "chunks") as upload:
        time.sleep(pause)
        stream = SSEStream(node.port, f"topic={topic}&since=earliest")
        for word in ("Six ", "times ", "seven"):
            upload.piece(word)
            assert stream.message()[2] == word, f"{proxy.file} does not pass '{word}'"
        stream.close()
        upload.piece("x" * 1_100_000)
        response = upload.end()
    assert response.status == 200, f"{proxy.file}: {response}"
