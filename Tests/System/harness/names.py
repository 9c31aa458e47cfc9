"""Names that this build uses and the manual must document. They come from the running program where that can list them,
and otherwise from the file that defines them.
"""

import re
import subprocess
import tempfile

from .node import BINARY, ROOT, Node, free_port
from .websocket import WebSocket


def output(*words):
    return subprocess.run([BINARY, *words], capture_output=True, text=True, check=True).stdout


def text_of(pattern):
    return "\n".join(path.read_text() for path in ROOT.glob(pattern))


def websocket_operations():
    source = text_of("Sources/Protocols/WebSocketAPI/*.swift")
    return {
        *re.findall(r'(?:\\"op\\":\\|send\(|operation: )"([a-z]+)', source),
        *re.findall(r'^    case "([a-z]+)":', source, re.MULTILINE),
    }


def websocket_errors():
    source = text_of("Sources/Protocols/WebSocketAPI/*.swift")
    return {
        *re.findall(r'(?:code: |code = |refuse\(\s*)"([a-z-]+)"', source),
        *re.findall(r'"([a-z]+(?:-[a-z]+)+)"', source),
        *re.findall(r'^    case \.\w+: "([a-z-]+)"', source, re.MULTILINE),
    }


def error_codes():
    """The codes with which each protocol reports an error, by their heading in errors.md. HTTP's are in openapi.yaml."""

    def used(definition, users):
        """A codec defines all codes of its standard. Only those that other files name can reach a client."""
        [file] = ROOT.glob(f"Sources/**/{definition}")
        source = "\n".join(path.read_text() for path in ROOT.glob(users) if path != file)
        codes = re.findall(r"(?:case|let) (\w+) = (?:\w+\(rawValue: )?(0x\w+|\d+)", file.read_text())
        return {int(code, 0) for name, code in codes if re.search(rf"\.{name}\b", source)}

    close_codes = used("WebSocketCloseCode.swift", "Sources/Protocols/**/*.swift")
    mqtt_codes = used("MQTTReasonCode.swift", "Sources/Protocols/**/MQTT*.swift")
    redis, pusher = (text_of(f"Sources/Protocols/{name}/**/*.swift") for name in ("Redis", "Pusher"))
    return {
        "WebSocket error codes": websocket_errors(),
        "WebSocket close codes": {str(code) for code in close_codes if code != 1000},
        "MQTT reason codes": {f"0x{code:X}" for code in mqtt_codes if code >= 0x80},
        "Redis errors": set(re.findall(r'code:(?: String =)? "([A-Z]+)"', redis)),
        "Pusher error codes": set(re.findall(r"case \w+ = (4\d{3})\b", pusher)),
    }


def metrics_page():
    """A cluster node with TLS and a database exports all metrics of a standalone node, and more."""
    with tempfile.TemporaryDirectory(prefix="tidings-certificates-") as folder:
        output("certificate", "--out", folder)
        tls = ["--https", "127.0.0.1:0", "--certificate", f"{folder}/node.pem", "--key", f"{folder}/node-key.pem"]
        with Node("--cluster", f"127.0.0.1:{free_port()}", *tls, "--postgres-file", "/dev/null", shards=16) as node:
            stream = WebSocket(node.port)
            stream.subscribe("metrics")
            node.publish("metrics", "creates a latency sample")
            stream.message("event")
            page = node.get("/metrics")[2].decode()
            stream.close()
            return page
