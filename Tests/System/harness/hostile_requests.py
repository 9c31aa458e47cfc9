"""The operations that the fuzzer of requests knows, and their bytes. They come from openapi.yaml and the manual, so a new route, parameter or
operation of the WebSocket is tried as soon as it is documented.
"""

import dataclasses
import json
import re
import urllib.parse

import h2.config
import h2.connection

from . import frames, mqtt_packets
from .access import create_token
from .hostile_values import SECRET
from .node import ROOT

TEXT, FLAG = {"type": "string"}, {"type": "boolean"}


@dataclasses.dataclass(frozen=True)
class Field:
    place: str  # path, query, header, member (of a JSON object), body; for MQTT also property and userProperty
    name: str
    schema: object = dataclasses.field(compare=False, repr=False)
    is_required: bool = dataclasses.field(default=False, compare=False, repr=False)


@dataclasses.dataclass(eq=False)
class Operation:
    protocol: str
    name: str
    fields: list
    examples: list = dataclasses.field(default_factory=list)

    @property
    def subject(self):
        return "/".join(self.name.split()[-1].split("/")[:3])


@dataclasses.dataclass
class Request:
    operation: Operation
    values: dict  # by Field
    user: str | None = None

    def at(self, place):
        return {field.name: value for field, value in self.values.items() if field.place == place}

    def by_name(self):
        """Of a list, it returns the first element."""
        return {field.name: each[0] if isinstance(each, list) and each else each for field, each in self.values.items()}

    def __str__(self):
        values = json.dumps({f"{field.place} {field.name}": value for field, value in self.values.items()})
        return f"{self.operation.protocol} {self.operation.name} {values}"


def reference(name):
    return {"$ref": f"#/components/schemas/{name}"}


def members(schema, resolve):
    """Returns the fields of a JSON object, or none if the schema describes something else."""
    parts = [resolve(each)[0] for each in (resolve(schema)[0], *(schema is not True and schema.get("allOf") or ()))]
    parts = [part for part in parts if isinstance(part, dict)]
    required = {name for part in parts for name in part.get("required", ())}
    return [
        Field("member", name, each, name in required)
        for part in parts
        for name, each in part.get("properties", {}).items()
    ]


def http_operations(document, resolve):
    for path, item in document["paths"].items():
        for method, described in item.items():
            if method in ("parameters", "summary", "description"):
                continue
            fields = []
            for each, _ in map(resolve, item.get("parameters", []) + described.get("parameters", [])):
                schema = each.get("schema", {})
                if isinstance(each.get("example"), str) and "$ref" not in schema:
                    schema = schema | {"example": each["example"]}
                is_required = each.get("required", False)
                # Splits and upgrades cannot be undone, and no real node may leave: the cluster must stay usable.
                if each["name"] == "dryRun" and path.startswith("/v1/cluster"):
                    schema, is_required = {"const": True}, True
                if each["name"] == "node" and each["in"] == "path":
                    schema = {"const": "nobody"}
                fields.append(Field(each["in"], each["name"], schema, is_required))
            if content := resolve(described.get("requestBody", {}))[0].get("content"):
                body = {"anyOf": [each["schema"] for each in content.values()]}
                fields += members(body["anyOf"][0], resolve) or [Field("body", "data", body, True)]
                fields.append(Field("header", "Content-Type", {"enum": [*[next(iter(content))] * 4, *content]}, True))
            success = resolve(described["responses"].get("200", {}))[0]
            if len(types := list(success.get("content", ()))) > 1:
                fields.append(Field("header", "Accept", {"enum": types}))
            yield Operation("http", f"{method.upper()} {path}", fields)


def websocket_operations(document, resolve, over_http):
    """An operation has the fields of its examples in the manual, and those of the HTTP routes that do the same."""
    reference_page = (ROOT / "docs/reference/websocket.md").read_text()
    table = reference_page.partition("| client sends |")[2].partition("\n\n")[0]
    manual = "\n".join(path.read_text() for path in sorted((ROOT / "docs").rglob("*.md")))
    examples = [json.loads(text) for text in re.findall(r'(?m)(?:^> |`)({"op":[^`…\n]*})(?:$|`)', manual)]
    for row in re.findall(r"(?m)^\| ([^|]*`[^|]*)\|(.*)", table):
        for name in re.findall(r"`([a-z]+)`", row[0]):
            route = {"subscribe": "POST /v1/events"}.get(name, f"/{name}")
            found = [field for each in over_http if each.name.endswith(route) for field in each.fields]
            fields = members(reference("Draft"), resolve) if name == "publish" else found
            fields = {field.name: field for field in fields if field.place == "member"}
            fields["id"] = Field("member", "id", {"type": "integer"}, name not in ("publish", "presence"))
            for word in {"ref", *re.findall(r"`(token|position)`", row[1])}:
                fields.setdefault(word, Field("member", word, TEXT))
            operation = Operation("websocket", name, [])
            for example in (each for each in examples if each["op"] == name):
                for key, value in example.items():
                    if key != "op":
                        fields.setdefault(key, Field("member", key, schema_like(key, value)))
                operation.examples.append({fields[key]: example[key] for key in example if key != "op"})
            operation.fields = list(fields.values())
            yield operation


def schema_like(name, value):
    if isinstance(value, dict):
        return {"type": "object", "properties": {key: schema_like(key, each) for key, each in value.items()}}
    if isinstance(value, str):
        return reference("Position") if name == "position" else TEXT | {"example": value}
    return {"type": {bool: "boolean", int: "integer", float: "number", list: "array"}[type(value)]}


def mqtt_operations():
    def number(most, least=0):
        return {"type": "integer", "minimum": least, "maximum": most}

    def operation(name, properties="", has_user_properties=False, **arguments):
        forms = {"byte": number(1), "two": number(65_535), "four": number(2**32 - 1), "variable": number(2**28 - 1)}
        fields = [Field("member", key, schema, True) for key, schema in arguments.items()]
        for key in properties.split():
            fields.append(Field("property", key, forms.get(mqtt_packets.IDENTIFIERS[key][1], TEXT)))
        for key in own if has_user_properties else ():
            kind = key.removeprefix("tidings-").capitalize()
            schema = reference(kind) if kind in ("Cursor", "Position") else {"anyOf": [TEXT, {"const": "true"}]}
            fields.append(Field("userProperty", key, schema))
        return Operation("mqtt", name, fields)

    own = sorted(set(re.findall(r"`(tidings-[a-z-]+)`", (ROOT / "docs/reference/mqtt.md").read_text())))
    topic, filter_, packet_id = reference("Topic"), reference("Filter"), number(8, 1)
    message = "payload_format message_expiry content_type response_topic correlation_data topic_alias"
    session = "session_expiry receive_maximum topic_alias_maximum maximum_packet_size"
    will = {"anyOf": [topic, {"const": None}]}
    return [
        operation("connect", session, True, client=TEXT, clean=FLAG, version={"enum": [5, 5, 5, 4]}, will=will),
        operation("publish", message, True, topic=topic, data=TEXT, qos=number(2), mid=packet_id, retain=FLAG),
        operation("subscribe", "subscription_identifier", True, topic=filter_, options=number(2), shared=FLAG),
        operation("unsubscribe", topic=filter_, shared=FLAG),
        operation("ack", kind=number(mqtt_packets.PUBCOMP, mqtt_packets.PUBACK), mid=packet_id),
        operation("disconnect", "session_expiry"),
    ]


def all_operations(document, resolve):
    over_http = list(http_operations(document, resolve))
    return [*over_http, *websocket_operations(document, resolve, over_http), *mqtt_operations()]


# -- Bytes


def as_text(value):
    return value if isinstance(value, str) else json.dumps(value)


def token_of(user):
    """Ann's token expires within a minute, so her streams are asked to renew it."""
    return create_token(SECRET, user, 55 if user == "ann" else None)


def authorization(user):
    return {"Authorization": f"Bearer {token_of(user)}"} if user else {}


def http_bytes(request, user, is_http2):
    method, target = request.operation.name.split()
    for name, value in request.at("path").items():
        target = target.replace(f"{{{name}}}", urllib.parse.quote(as_text(value)))
    lists = {name: value if isinstance(value, list) else [value] for name, value in request.at("query").items()}
    if query := [(name, as_text(each)) for name, values in lists.items() for each in values]:
        target += "?" + urllib.parse.urlencode(query)
    headers = authorization(user) | {name: as_text(value).strip() for name, value in request.at("header").items()}
    data = request.at("body").get("data", request.at("member") if "Content-Type" in headers else "")
    is_lines = isinstance(data, list) and re.search("ndjson|jsonl", headers.get("Content-Type", ""))
    body = ("\n".join(map(json.dumps, data)) if is_lines else as_text(data)).encode()
    if is_http2 and "Upgrade" not in headers:
        state = h2.connection.H2Connection(h2.config.H2Configuration(validate_outbound_headers=False))
        state.initiate_connection()
        head = {":method": method, ":scheme": "http", ":authority": "localhost", ":path": target} | headers
        state.send_headers(1, list(head.items()))
        state.send_data(1, body, end_stream=True)
        return state.data_to_send()
    headers = {"Host": "localhost", "Connection": "close", "Content-Length": len(body)} | headers
    lines = [f"{method} {target} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
    return "\r\n".join([*lines, "", ""]).encode() + body


def websocket_handshake(user):
    return frames.handshake("/v1/ws", frames.key(), headers=[": ".join(pair) for pair in authorization(user).items()])


def websocket_bytes(request):
    """A ping follows, because some operations have no reply."""
    message = {"op": request.operation.name} | request.at("member")
    if "data_base64" in message and message["op"] == "publish" and len(message) % 2:
        payload = message.pop("data_base64")
        first = frames.frame(frames.BINARY, f"{json.dumps(message)}\n{payload}".encode())
    else:
        first = frames.frame(frames.TEXT, json.dumps(message).encode())
    return first + frames.frame(frames.TEXT, b'{"op":"ping"}')


def mqtt_bytes(request, user, version):
    given = {name: within_mqtt(value) for name, value in request.at("member").items()}
    properties = {name: within_mqtt(value, name) for name, value in request.at("property").items()}
    properties["user_property"] = list(request.at("userProperty").items())
    topic = "$share/a/" * given.get("shared", False) + given.get("topic", "")
    match request.operation.name:
        case "connect":
            login = {"user": user, "password": token_of(user)} if user else {}
            will = given["will"] and (given["will"], b"gone", 1, True, {"will_delay": 1})
            packet = mqtt_packets.connect(given["client"], version, given["clean"], will=will, **login, **properties)
        case "publish":
            packet = mqtt_packets.publish(
                topic, given["data"], given["qos"] % 4, given["mid"], given["retain"], version=version, **properties
            )
        case "subscribe":
            packet = mqtt_packets.subscribe(1, (topic, given["options"] % 256), version=version, **properties)
        case "unsubscribe":
            packet = mqtt_packets.unsubscribe(2, topic, version=version)
        case "ack":
            packet = mqtt_packets.ack(given["kind"] % 16, given["mid"])
        case _:
            packet = mqtt_packets.disconnect(4, **properties) if version == 5 else mqtt_packets.disconnect()
    return packet + mqtt_packets.PING


def within_mqtt(value, name=None):
    """A number beyond its schema must still fit into its bytes."""
    if type(value) is not int:
        return value
    return (
        value
        % {"byte": 2**8, "two": 2**16, "four": 2**32, "variable": 2**28}[
            mqtt_packets.IDENTIFIERS[name][1] if name else "two"
        ]
    )
