"""The public names of this build, one per line, such as `tidings serve --http`. docs/reference/compatibility.md promises that they stay.

A name comes from the running program where that can list it, and otherwise from the file that defines it.
"""

import dataclasses
import datetime
import inspect
import re
import subprocess
import tempfile

import yaml

from .node import BINARY, ROOT, Node, free_port
from .python_client import tidings
from .websocket import WebSocket

NOTICE = datetime.timedelta(days=365)
FIRST_PUBLISHED = None  # A version, such as "1.2.3". docs/internals/releasing.md says when to set it.


def output(*words):
    return subprocess.run([BINARY, *words], capture_output=True, text=True, check=True).stdout


def text_of(pattern):
    return "\n".join(path.read_text() for path in ROOT.glob(pattern))


def command_line():
    """The options of `serve` are also its variables, and the keys of its file."""
    script = output("completion", "fish")
    for commands, rest in re.findall(r"'__tidings_command ([^']+)' (.*)", script):
        options = ["--" + name for name in re.findall(r"^-l (\S+)", rest)]
        actions = " ".join(re.findall(r"__fish_seen_subcommand_from ([^']+)", rest)).split()
        yield from (f"{command} {name}" for command in commands.split() for name in options + actions)


def client_variables():
    return re.findall(r"TIDINGS_\w+", output("pub", "--help"))


def http():
    """test_openapi.py compares the document with a node. Fields are named by their route, so that a schema can get another name."""
    document = yaml.load(text_of("docs/openapi.yaml"), yaml.CSafeLoader)

    def within(part, place):
        if isinstance(part, list):
            for each in part:
                yield from within(each, place)
        if not isinstance(part, dict):
            return
        if "$ref" in part:
            *_, kind, name = part["$ref"].split("/")
            yield from within(document["components"][kind][name], place)
        if part.get("in") in ("query", "header"):
            place += f" {part['in']} {part['name']}"
            yield place
        yield from (f"{place} = {value}" for value in part.get("enum", ()))
        yield from (f"{place} header {name}" for name in part.get("headers", ()))
        for name, field in part.get("properties", {}).items():
            yield f"{place} .{name}"
            yield from within(field, f"{place} .{name}")
        yield from within(
            [part.get(key) for key in ("schema", "items", "allOf", "anyOf", "oneOf")]
            + list(part.get("content", {}).values()),
            place,
        )

    yield from within(document["components"]["schemas"]["Problem"], "error")
    for path, methods in document["paths"].items():
        is_dashboard = path.endswith((".js", ".css")) and path != "/tidings.js"
        if is_dashboard or path in ("/v1/backup", "/v1/backup/log", "/v1/echo"):
            continue
        for method in methods.keys() - {"summary", "description", "parameters"}:
            route, operation = f"{method.upper()} {path}", methods[method]
            yield route
            yield from within(
                [methods.get("parameters"), operation.get("parameters"), operation.get("requestBody")], route
            )
            yield from within(
                [response for status, response in operation["responses"].items() if status < "400"], f"{route} ->"
            )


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


def reserved_words():
    """System topics, event types, headers and MQTT properties. The others that begin like them are not documented."""
    word = r"(\$tidings/[a-z-]+|tidings[.-][a-z0-9-]+)"
    return set(re.findall(f'"{word}"', text_of("Sources/**/*.swift").lower())) & set(
        re.findall(f"`{word}`", text_of("docs/**/*.md").lower())
    )


def metrics_page():
    """A cluster node with TLS and a database exports all metrics of a standalone node, and more."""
    with tempfile.TemporaryDirectory(prefix="tidings-certificates-") as folder:
        output("certificate", "--out", folder)
        tls = ["--https", "127.0.0.1:0", "--certificate", f"{folder}/node.pem", "--key", f"{folder}/node-key.pem"]
        # The lists of the releases were made with this many shards.
        with Node("--cluster", f"127.0.0.1:{free_port()}", *tls, "--postgres-file", "/dev/null", shards=16) as node:
            stream = WebSocket(node.port)
            stream.subscribe("metrics")
            node.publish("metrics", "creates a latency sample")
            stream.message("event")
            page = node.get("/metrics")[2].decode()
            stream.close()
            return page


def metrics():
    for name, kind, sample in re.findall(r"^# TYPE (\S+) (\w+)\n([^#\n]*)", metrics_page(), re.MULTILINE):
        yield f"{name} {kind}"
        yield from (f"{name} label {label}" for label in re.findall(r'(\w+)="', sample))


def alerts():
    return re.findall(r"- alert: (\w+)", text_of("docker/observability/alerts.yaml"))


def sql():
    for name, parts in re.findall(
        r"(?:FUNCTION|TABLE) (tidings\.(?:publish|cursor|take_over|reload_pages|failures)) ?\((.*?)\)(?:;|\sRETURNS)",
        output("postgres", "schema"),
        re.DOTALL,
    ):
        yield name
        yield from (f"{name} {part.split()[0]}" for part in parts.split(",") if part)


def chart_values():
    def keys(values):
        for key, value in values.items():
            yield key
            if isinstance(value, dict):
                yield from (f"{key} .{inner}" for inner in keys(value))

    return keys(yaml.safe_load(text_of("cluster/chart/values.yaml")))


def javascript():
    for path in ROOT.glob("Sources/Clients/JavaScript/*.d.ts"):
        # The parameters of a long signature have a line each, so the fields of its options are indented twice.
        declaration = r"^export \w+ (\w+)(?:.*\(\n((?:  .*\n)*))?(?:.*\{\n((?:  .*\n|\n)*))?"
        for name, parameters, body in re.findall(declaration, path.read_text(), re.MULTILINE):
            body += re.sub(r"^  ", "", parameters, flags=re.MULTILINE)
            place = f"{path.name.removesuffix('.d.ts')} {name}"
            yield place
            yield from (
                f"{place} .{member}" for member in re.findall(r"^  (?:readonly |static )*(\w+)", body, re.MULTILINE)
            )


def python():
    def within(value, place):
        yield place
        if inspect.isfunction(value):
            yield from (f"{place} {name}=" for name in inspect.signature(value).parameters if name != "self")
        elif inspect.isclass(value):
            members = {name for base in value.__mro__ if base.__module__.startswith("tidings") for name in vars(base)}
            members |= {field.name for field in dataclasses.fields(value)} if dataclasses.is_dataclass(value) else set()
            for name in members:
                # Applications construct only the clients.
                if not name.startswith("_") or (name == "__init__" and place.endswith("Client")):
                    yield from within(getattr(value, name, None), f"{place} .{name}")

    for name in tidings.__all__:
        yield from within(getattr(tidings, name), name)
    yield from re.findall(r"^def ([a-z]\w+)", text_of("Sources/Clients/Python/tidings/[a-z]*.py"), re.MULTILINE)


def swift():
    source = text_of("Sources/Clients/Swift/Sources/**/*.swift")
    for name, body in re.findall(r"^(?:public \w+|extension) (\w+).*\{\n((?:  .*\n|\n)*)", source, re.MULTILINE):
        members = re.findall(
            r"^  (?:public .*?\b(?:let|var|func|enum|struct|typealias)|case) (\w+)", body, re.MULTILINE
        )
        yield from (f"{name} .{member}" for member in members)


def java():
    """The methods of an interface and the constants of an enum are public without saying so."""
    for path in ROOT.glob("Sources/Clients/Java/src/main/java/tidings/*.java"):
        source = path.read_text()
        if declaration := re.search(r"^public (?:final )?(class|interface)", source, re.MULTILINE):
            visibility = " +public " if declaration[1] == "class" else r"  (?=[\w@])"
            members = re.findall(rf"^{visibility}[^(=]*?(\w+)(?:\(| \{{)", source, re.MULTILINE)
            members += re.findall(r"^    ([A-Z_]+)[,;]?$", source, re.MULTILINE)
            yield path.stem
            yield from (f"{path.stem} .{member}" for member in members)


def dart():
    exports = " ".join(re.findall(r" show ([^;]+);", text_of("Sources/Clients/Dart/lib/tidings.dart")))
    source = re.sub(r"^ *//.*\n", "", text_of("Sources/Clients/Dart/lib/src/*.dart"), flags=re.MULTILINE)
    for name in re.findall(r"\w+", exports):
        yield name
        for body in re.findall(rf"^[a-z ]*(?:class|enum) {name}\b.*\{{\n((?:  .*\n|\n)*)", source, re.MULTILINE):
            members = re.findall(r"^  (?=\w)[^(=;\n]*?\b(?!Function)(\w+)(?:\(|;|,$| =| \{)", body, re.MULTILINE)
            yield from (f"{name} .{member}" for member in members if not member.startswith("_"))


def go():
    files = [path for path in ROOT.glob("Sources/Clients/Go/*.go") if not path.stem.endswith("_test")]
    source = "\n".join(path.read_text() for path in files)
    yield from re.findall(r"^(?:func|type|var|const) ([A-Z]\w*)", source, re.MULTILINE)
    for name, method in re.findall(r"^func \((?:\w+ )?\*?([A-Z]\w*)\) ([A-Z]\w*)", source, re.MULTILINE):
        yield f"{name} .{method}"
    blocks = r"^(?:type ([A-Z]\w*) struct \{|var \(|const \()\n((?:\t.*\n|\n)*)"
    for name, body in re.findall(blocks, source, re.MULTILINE):
        members = re.findall(r"^\t([A-Z]\w*)", body, re.MULTILINE)
        yield from (f"{name} .{member}" if name else member for member in members)


KINDS = {
    "tidings": command_line,
    "variable": client_variables,
    "http": http,
    "operation": websocket_operations,
    "code": websocket_errors,
    "word": reserved_words,
    "metric": metrics,
    "alert": alerts,
    "sql": sql,
    "chart": chart_values,
    "javascript": javascript,
    "python": python,
    "swift": swift,
    "java": java,
    "dart": dart,
    "go": go,
}


def current():
    return {f"{kind} {name}" for kind, find in KINDS.items() for name in find()}


def write(file):
    file.write_text("".join(f"{name}\n" for name in sorted(current())))


def is_published(version):
    def numbers(text):
        return [int(number) for number in text.split(".")]

    return FIRST_PUBLISHED is not None and numbers(version) >= numbers(FIRST_PUBLISHED)


def gone_too_early(version, kept, present, changelog, today):
    """The names of a release that are not present, unless the changelog has deprecated them, or what they belong to, for long enough.

    For a release that was never published, it is enough that the changelog lists them as removed or renamed.
    """
    changes = (
        []
        if is_published(version)
        else re.findall(r"^- (?:Removed|Renamed): ((?:`[^`]+`|[^`:.])*)", changelog, re.MULTILINE)
    )
    changed = tuple(f"{' '.join(name.split())} " for name in re.findall("`([^`]+)`", "".join(changes)))
    withdrawn = changed + tuple(
        f"{name} "
        for date, entry in re.findall(r"^## \S+, (\d{4}-\d\d-\d\d)\n((?:(?!## ).*\n)*)", changelog, re.MULTILINE)
        if datetime.date.fromisoformat(date) + NOTICE <= today
        for name in re.findall(r"^- Deprecated: `([^`]+)`", entry, re.MULTILINE)
    )
    return sorted(name for name in kept - present if not f"{name} ".startswith(withdrawn))
