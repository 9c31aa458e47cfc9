"""MQTT 3.1, 3.1.1 and 5.0 as bytes: encodes valid and invalid packets, and accepts only valid ones from the server."""

import struct

from .wire import ConnectionEnded, Malformed, Wire  # noqa: F401

V31, V311, V5 = 3, 4, 5
VERSIONS = (V31, V311, V5)

CONNECT, CONNACK, PUBLISH, PUBACK, PUBREC, PUBREL, PUBCOMP = 1, 2, 3, 4, 5, 6, 7
SUBSCRIBE, SUBACK, UNSUBSCRIBE, UNSUBACK, PINGREQ, PINGRESP, DISCONNECT, AUTH = 8, 9, 10, 11, 12, 13, 14, 15

PING = b"\xc0\x00"
PONG = b"\xd0\x00"

NO_LOCAL, RETAIN_AS_PUBLISHED, RETAIN_IF_NEW, RETAIN_NEVER = 0x04, 0x08, 0x10, 0x20

PROPERTIES = {
    0x01: ("payload_format", "byte"),
    0x02: ("message_expiry", "four"),
    0x03: ("content_type", "text"),
    0x08: ("response_topic", "text"),
    0x09: ("correlation_data", "data"),
    0x0B: ("subscription_identifier", "variable"),
    0x11: ("session_expiry", "four"),
    0x12: ("assigned_client_identifier", "text"),
    0x13: ("server_keep_alive", "two"),
    0x15: ("authentication_method", "text"),
    0x16: ("authentication_data", "data"),
    0x17: ("request_problem_information", "byte"),
    0x18: ("will_delay", "four"),
    0x19: ("request_response_information", "byte"),
    0x1A: ("response_information", "text"),
    0x1C: ("server_reference", "text"),
    0x1F: ("reason_string", "text"),
    0x21: ("receive_maximum", "two"),
    0x22: ("topic_alias_maximum", "two"),
    0x23: ("topic_alias", "two"),
    0x24: ("maximum_qos", "byte"),
    0x25: ("retain_available", "byte"),
    0x26: ("user_property", "pair"),
    0x27: ("maximum_packet_size", "four"),
    0x28: ("wildcard_available", "byte"),
    0x29: ("identifiers_available", "byte"),
    0x2A: ("shared_available", "byte"),
}
IDENTIFIERS = {name: (number, form) for number, (name, form) in PROPERTIES.items()}
REPEATED = {"user_property", "subscription_identifier"}


# -- Encoding


def variable(number):
    """Encodes a number in as few bytes as possible."""
    written = b""
    while True:
        number, low = divmod(number, 128)
        written += bytes([low | (0x80 if number else 0)])
        if not number:
            return written


def data(value):
    value = value.encode() if isinstance(value, str) else value
    return struct.pack("!H", len(value)) + value


def value_of(form, value):
    if form == "byte":
        return bytes([value])
    if form == "two":
        return struct.pack("!H", value)
    if form == "four":
        return struct.pack("!I", value)
    if form == "variable":
        return variable(value)
    if form == "pair":
        return data(value[0]) + data(value[1])
    return data(value)


def encode_properties(**values):
    """Encodes properties in the given order, without their length. A list repeats a property."""
    written = b""
    for name, value in values.items():
        number, form = IDENTIFIERS[name]
        for each in value if isinstance(value, list) else [value]:
            written += bytes([number]) + value_of(form, each)
    return written


def with_length(written):
    return variable(len(written)) + written


def properties(**values):
    return with_length(encode_properties(**values))


def version_properties(version, written):
    """Returns the properties for MQTT 5, and nothing for earlier versions."""
    return with_length(written) if version == V5 else b""


def packet(kind, flags, body):
    return bytes([kind << 4 | flags]) + variable(len(body)) + body


def connect(
    client="",
    version=V5,
    clean=True,
    keep_alive=60,
    will=None,
    user=None,
    password=None,
    flags=None,
    name=None,
    level=None,
    **values,
):
    """`will` is (topic, payload, qos, retain, properties)."""
    bits = 0x02 if clean else 0
    body = data(client)
    if will:
        topic, payload, qos, retain, more = (*will, *(b"", 0, False, {})[len(will) - 1 :])
        bits |= 0x04 | qos << 3 | (0x20 if retain else 0)
        body += version_properties(version, encode_properties(**more)) + data(topic) + data(payload)
    if user is not None:
        bits |= 0x80
        body += data(user)
    if password is not None:
        bits |= 0x40
        body += data(password)
    name = name if name is not None else "MQIsdp" if version == V31 else "MQTT"
    head = (
        data(name)
        + bytes([version if level is None else level, bits if flags is None else flags])
        + struct.pack("!H", keep_alive)
    )
    return packet(CONNECT, 0, head + version_properties(version, encode_properties(**values)) + body)


def publish(topic, payload=b"", qos=0, mid=0, retain=False, dup=False, version=V5, raw=None, **values):
    flags = (0x08 if dup else 0) | qos << 1 | retain
    payload = payload.encode() if isinstance(payload, str) else payload
    identifier = struct.pack("!H", mid) if qos else b""
    return packet(
        PUBLISH,
        flags,
        data(topic)
        + identifier
        + version_properties(version, encode_properties(**values) if raw is None else raw)
        + payload,
    )


def ack(kind, mid, code=None, **values):
    """PUBACK, PUBREC, PUBREL or PUBCOMP. Only MQTT 5 has a reason code."""
    rest = b"" if code is None else bytes([code]) + (properties(**values) if values else b"")
    return packet(kind, 2 if kind == PUBREL else 0, struct.pack("!H", mid) + rest)


def subscribe(mid, *subscriptions, version=V5, **values):
    """Each subscription is (filter, options)."""
    return packet(
        SUBSCRIBE,
        2,
        struct.pack("!H", mid)
        + version_properties(version, encode_properties(**values))
        + b"".join(data(name) + bytes([options]) for name, options in subscriptions),
    )


def unsubscribe(mid, *names, version=V5, **values):
    return packet(
        UNSUBSCRIBE,
        2,
        struct.pack("!H", mid) + version_properties(version, encode_properties(**values)) + b"".join(map(data, names)),
    )


def suback(mid, *codes, version=V5):
    return packet(SUBACK, 0, struct.pack("!H", mid) + version_properties(version, b"") + bytes(codes))


def unsuback(mid, *codes, version=V5):
    return packet(UNSUBACK, 0, struct.pack("!H", mid) + (b"\0" + bytes(codes) if version == V5 else b""))


def connack(code=0, present=False, version=V5, **values):
    return packet(CONNACK, 0, bytes([present, code]) + version_properties(version, encode_properties(**values)))


def disconnect(code=None, **values):
    return packet(DISCONNECT, 0, b"" if code is None else bytes([code]) + (properties(**values) if values else b""))


# -- Decoding


class Reader:
    def __init__(self, body):
        self.body = body

    def read_exactly(self, count):
        if count > len(self.body):
            raise Malformed("a field is longer than its packet")
        taken, self.body = self.body[:count], self.body[count:]
        return taken

    def number(self, size):
        return int.from_bytes(self.read_exactly(size), "big")

    def variable(self):
        number, shift = 0, 0
        while True:
            byte = self.number(1)
            number |= (byte & 0x7F) << shift
            if byte < 0x80:
                if shift and not byte:
                    raise Malformed("a number with unnecessary bytes")
                return number
            shift += 7
            if shift > 21:
                raise Malformed("a number of more than four bytes")

    def data(self):
        return self.read_exactly(self.number(2))

    def text(self):
        text = self.data().decode()
        if "\0" in text:
            raise Malformed("a string with a null character")
        return text

    def properties(self):
        reader = Reader(self.read_exactly(self.variable()))
        found = {}
        while reader.body:
            number = reader.number(1)
            if number not in PROPERTIES:
                raise Malformed(f"property {number}")
            name, form = PROPERTIES[number]
            read = {
                "byte": lambda: reader.number(1),
                "two": lambda: reader.number(2),
                "four": lambda: reader.number(4),
                "variable": reader.variable,
                "text": reader.text,
                "data": reader.data,
                "pair": lambda: (reader.text(), reader.text()),
            }[form]()
            if name in REPEATED:
                found.setdefault(name, []).append(read)
            elif name in found:
                raise Malformed(f"duplicate property {name}")
            else:
                found[name] = read
        return found


class Packet:
    """A packet from the server, decoded."""

    def __init__(self, first, body, version):
        self.kind, self.flags, self.bytes = first >> 4, first & 0x0F, bytes([first]) + variable(len(body)) + body
        self.properties, self.code, self.mid = {}, None, 0
        self.topic = self.payload = self.codes = None
        reader, has_properties = Reader(body), version == V5
        if self.kind == PUBLISH:
            self.qos, self.retain, self.dup = self.flags >> 1 & 3, bool(self.flags & 1), bool(self.flags & 8)
            if self.qos == 3 or (self.dup and not self.qos):
                raise Malformed(f"flags {self.flags} of PUBLISH")
            self.topic = reader.text()
            if "+" in self.topic or "#" in self.topic:
                raise Malformed(f"topic {self.topic}")
            if self.qos:
                self.mid = reader.number(2)
                if not self.mid:
                    raise Malformed("packet identifier 0")
            if has_properties:
                self.properties = reader.properties()
            self.payload, reader.body = reader.body, b""
        elif self.flags != (2 if self.kind == PUBREL else 0):
            raise Malformed(f"flags {self.flags} of a packet of type {self.kind}")
        elif self.kind == CONNACK:
            self.present = reader.number(1)
            if self.present > 1:
                raise Malformed("reserved flags of CONNACK")
            self.code = reader.number(1)
            if has_properties:
                self.properties = reader.properties()
        elif self.kind in (PUBACK, PUBREC, PUBREL, PUBCOMP):
            self.mid, self.code = reader.number(2), 0
            if reader.body and has_properties:
                self.code = reader.number(1)
                if reader.body:
                    self.properties = reader.properties()
        elif self.kind in (SUBACK, UNSUBACK):
            self.mid = reader.number(2)
            if has_properties:
                self.properties = reader.properties()
            self.codes, reader.body = list(reader.body), b""
        elif self.kind == DISCONNECT and has_properties:
            self.code = reader.number(1) if reader.body else 0
            if reader.body:
                self.properties = reader.properties()
        elif self.kind != PINGRESP:
            raise Malformed(f"a server may not send packets of type {self.kind}")
        if reader.body:
            raise Malformed(f"{len(reader.body)} extra bytes in a packet of type {self.kind}")

    def __repr__(self):
        return f"<{self.kind} {self.bytes[:200].hex(' ')} {self.properties}>"


class RawConnection(Wire):
    """A connection before CONNECT."""

    def __init__(self, port, version=V5, timeout=5.0, **more):
        super().__init__(port, timeout, **more)
        self.version = version

    def packet(self):
        first = self.read_exactly(1)[0]
        length, shift = 0, 0
        while True:
            byte = self.read_exactly(1)[0]
            length |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                break
            if shift > 21:
                raise Malformed("a length of more than four bytes")
        return Packet(first, self.read_exactly(length), self.version)

    def read_to_end(self):
        """Returns all packets until the server closes the connection. Fails if it stays open, or closes within a packet."""
        packets = []
        while True:
            while not self.buffer:
                if not self.receive_more():
                    return packets
            packets.append(self.packet())


class Client(RawConnection):
    """A connection after a successful CONNECT."""

    def __init__(self, port, client="", version=V5, timeout=5.0, receive_buffer=None, **more):
        super().__init__(port, version, timeout, receive_buffer=receive_buffer)
        self.mid = 0
        self.buffered = []
        self.send(connect(client, version, **more))
        self.connack = self.packet()
        if self.connack.kind != CONNACK or self.connack.code != 0:
            raise ConnectionError(f"not accepted: {self.connack}")

    def next_mid(self):
        self.mid += 1
        return self.mid

    def publish(self, topic, payload=b"", qos=0, **more):
        """Publishes and waits for the acknowledgement. Returns its reason code."""
        mid = self.next_mid() if qos else 0
        self.send(publish(topic, payload, qos, mid, version=self.version, **more))
        if not qos:
            return 0
        response = self.packet()
        if (response.kind, response.mid) != (PUBACK if qos == 1 else PUBREC, mid):
            raise Malformed(f"{response} instead of an acknowledgement")
        if qos == 2 and response.code < 0x80:
            self.send(ack(PUBREL, mid))
            done = self.packet()
            if (done.kind, done.mid, done.code) != (PUBCOMP, mid, 0):
                raise Malformed(f"{done} instead of PUBCOMP")
        return response.code

    def subscribe(self, *subscriptions, **values):
        """Subscribes. Returns the reason codes, and the messages that arrived before SUBACK."""
        mid, before = self.next_mid(), []
        self.send(subscribe(mid, *subscriptions, version=self.version, **values))
        while (response := self.packet()).kind == PUBLISH:
            before.append(response)
        if (response.kind, response.mid) != (SUBACK, mid):
            raise Malformed(f"{response} instead of SUBACK")
        return response.codes, before

    def unsubscribe(self, *names):
        mid = self.next_mid()
        self.send(unsubscribe(mid, *names, version=self.version))
        response = self.packet()
        if (response.kind, response.mid) != (UNSUBACK, mid):
            raise Malformed(f"{response} instead of UNSUBACK")
        return response.codes

    def message(self, is_restored=False):
        """Returns the next message, without acknowledging it. In a restored session, a PUBREL can precede it."""
        if self.buffered:
            return self.buffered.pop(0)
        response = self.packet()
        if is_restored and response.kind == PUBREL:
            self.send(ack(PUBCOMP, response.mid))
            response = self.packet()
        if response.kind != PUBLISH:
            raise Malformed(f"{response} instead of a message")
        return response

    def receive(self):
        """Returns the next message after its complete handshake."""
        message = self.message()
        if message.qos == 1:
            self.send(ack(PUBACK, message.mid))
        elif message.qos == 2:
            self.send(ack(PUBREC, message.mid))
            while (release := self.packet()).kind == PUBLISH:
                self.buffered.append(release)
            if (release.kind, release.mid, release.code) != (PUBREL, message.mid, 0):
                raise Malformed(f"{release} instead of PUBREL")
            self.send(ack(PUBCOMP, message.mid))
        return message

    def expect_nothing(self):
        """Checks that no packet arrives before the response to PINGREQ. The server has then processed everything sent before."""
        if self.buffered:
            raise Malformed(f"unexpected {self.buffered}")
        self.send(PING)
        response = self.packet()
        if response.bytes != PONG:
            raise Malformed(f"unexpected {response}")
