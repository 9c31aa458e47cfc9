"""Creates and changes sequences of requests. The changes know nothing about the node.

A sequence is JSON, so that a command line can repeat it. Two kinds of objects in it stand for something larger:
  {"repeat": 3, "of": X}                    in a list: X three times
  {"repeat": 3, "text": "a", "pad": "b"}    "abbb"
In a text, {i} is the number of the repetition. {o} makes filters overlap: the bits of that number select the levels that become "+".
"""

import copy
import dataclasses
import json
import re

from protocols import NUMBER, PROTOCOLS, TOPIC, OneOf

# A stranger has no permission. A reader has not signed in either, but its node lets anyone subscribe.
ROLES = ("stranger", "reader", "user", "user")
# A client sends everything at once, waits for an answer to each request, or never reads.
PACES = ("burst", "wait", "deaf")
PADS = ("x", "x", "\n", "x\n", "\x01", "/a", "/+", "*a")
CONTENTS = ("body", "payload", "data", "ref", "memberData")

# The node refuses longer messages at once.
REQUEST_BYTES = 1_000_000
# The smallest node that docs/operate/sizing.md allows, and more connections than it admits.
MEMORY_MIB = 512
CONNECTIONS = 33 * MEMORY_MIB
# These keep the fuzzer itself fast.
TOTAL_BYTES = 300_000_000
REQUESTS = 2 * CONNECTIONS
DISTINCT_VALUES = 30_000
DISTINCT_BYTES = 40_000_000


def is_repetition(value):
    return isinstance(value, dict) and "of" in value


def varies(value):
    return "{i}" in str(value) or overlaps(value)


def overlaps(value):
    return "{o}" in str(value)


def places(value):
    """Yields (container, key) for everything within a value."""
    for key in range(len(value)) if isinstance(value, list) else value if isinstance(value, dict) else ():
        if key not in ("op", "pad"):
            yield value, key
            yield from places(value[key])


# -- Expanding


def repetitions(items, number, convert):
    """Returns `convert(item, number)` for each item of a list, with its repetitions. Equal ones are converted once."""
    result = []
    for item in items:
        if not is_repetition(item):
            result.append(convert(item, number))
        elif varies(item):
            for index in range(item["repeat"]):
                result += repetitions([item["of"]], number * item["repeat"] + index, convert)
        else:
            result += repetitions([item["of"]], number, convert) * item["repeat"]
    return result


def expand(value, number):
    if isinstance(value, str):
        if value.startswith("{o}"):
            first, *levels = value[3:].split("/")
            value = "/".join([first, *("+" if number >> place & 1 else level for place, level in enumerate(levels))])
        return value.replace("{i}", f"{NUMBER}{number}")
    if isinstance(value, list):
        return repetitions(value, number, expand)
    if isinstance(value, dict):
        return (
            expand(value["text"], number) + value["pad"] * value["repeat"]
            if "pad" in value
            else {key: expand(each, number) for key, each in value.items()}
        )
    return value


def encode(sequence, token, new):
    """Returns for each connection what it sends, as a list of (bytes on the wire, length without compression)."""
    sequence = json.loads(json.dumps(sequence).replace("{new}", new))
    protocol = PROTOCOLS[sequence["protocol"]](token, sequence["compress"])
    varying = {id(request) for request in requests_of(sequence) if varies(request)}
    overlapping = {id(request) for request in requests_of(sequence) if overlaps(request)}
    known = {}

    def encode_request(request, number):
        if id(request) in overlapping or id(request) not in known:
            fields = expand(request, number)
            known[id(request)] = protocol.encode(fields.pop("op"), fields)
        return protocol.numbered(known[id(request)], number) if id(request) in varying else known[id(request)]

    def encode_connection(requests, number):
        encoded = repetitions(requests, number, encode_request)
        if sequence["unfinished"]:
            del encoded[encoded.index(max(encoded, key=len)) + 1 :]
        units = [(protocol.on_wire(data, place), len(data)) for place, data in enumerate(encoded)]
        if sequence["unfinished"]:
            units[-1] = (memoryview(units[-1][0])[:-1], units[-1][1])
        greeting = protocol.greeting()
        return [(greeting, len(greeting))] * bool(greeting) + units

    return repetitions([sequence["connections"]], 0, encode_connection)


def total(value, weigh, is_distinct=False):
    """Returns the sum of `weigh` over all texts and numbers after expansion, or only over those that must be created one by one."""
    if is_repetition(value):
        return total(value["of"], weigh, is_distinct) * (1 if is_distinct and not varies(value) else value["repeat"])
    if isinstance(value, dict) and "pad" not in value:
        value = list(value.values())
    return sum(total(each, weigh, is_distinct) for each in value) if isinstance(value, list) else weigh(value)


def length(value):
    return (
        length(value["text"]) + (length(value["pad"]) - 3) * value["repeat"]
        if isinstance(value, dict)
        else len(json.dumps(value)) + 1
    )


def count_distinct(value):
    return total(value, lambda _: 1, True)


def count_requests(value):
    if is_repetition(value):
        return value["repeat"] * count_requests(value["of"])
    return sum(map(count_requests, value)) if isinstance(value, list) else 1


def requests_of(sequence):
    return [
        container[key]
        for container, key in places(sequence["connections"])
        if isinstance(container[key], dict) and "op" in container[key]
    ]


@dataclasses.dataclass(frozen=True)
class Subject:
    """What a sequence does, without its sizes."""

    role: str
    protocol: str
    operations: frozenset

    @classmethod
    def of(cls, sequence):
        operations = [request["op"] for request in requests_of(sequence)] + [
            key for key in ("unfinished", "tls") if sequence[key]
        ]
        return cls(sequence["role"], sequence["protocol"], frozenset(operations))

    def includes(self, other):
        """Returns whether this does all that the other does, with at least its permissions."""
        return (
            ROLES.index(self.role) >= ROLES.index(other.role)
            and self.protocol == other.protocol
            and self.operations >= other.operations
        )

    def __str__(self):
        return f"{self.role}, {self.protocol} ({', '.join(sorted(self.operations))})"


# -- Extremes


def ordinary(template):
    """Returns the first choice of everything in a template."""
    if isinstance(template, OneOf):
        return ordinary(template[0])
    if isinstance(template, dict):
        return {key: ordinary(each) for key, each in template.items()}
    return [ordinary(each) for each in template] if isinstance(template, list) else template


def changed(request, condition, change):
    """Returns a copy in which the first value that meets the condition is changed, or None."""
    request = copy.deepcopy(request)
    for container, key in places(request):
        if condition(key, container[key]):
            container[key] = change(container[key])
            return request
    return None


def extremes():
    """Yields each request in the shapes that need several changes at once. No single one of them costs more, so climbing would not find them."""

    def sequence(role, requests, connections=1, unfinished=False):
        first = [ordinary({"op": protocol.first, **protocol.templates[protocol.first][0]})] if protocol.first else []
        return {
            "role": role,
            "protocol": name,
            "pace": "burst" if unfinished else "wait",
            "compress": False,
            "tls": False,
            "unfinished": unfinished,
            "connections": {"repeat": connections, "of": first + requests},
        }

    def is_filters(key, _):
        return key in ("filters", "topics")

    for name in ("http", "websocket", "mqtt5", "mercure"):
        protocol = PROTOCOLS[name]
        for operation, (required, optional) in protocol.templates.items():
            request = ordinary(
                {"op": operation, **required, **{key: optional[key] for key in optional.keys() & {"retain"}}}
            )
            large = changed(
                request,
                lambda key, _: key in CONTENTS,
                lambda _: {"repeat": REQUEST_BYTES - 1000, "text": "", "pad": "x"},
            )
            if large:
                # Large, never finished, and on many connections.
                yield sequence("stranger", [large], connections=250, unfinished=True)
            if spread := large and changed(large, lambda _, value: value == TOPIC[0], lambda topic: topic + "/{i}"):
                # Large, and on many topics.
                yield sequence("user", [{"repeat": 25, "of": spread}], connections=10)
            if long := changed(
                request,
                is_filters,
                lambda _: [{"repeat": 1000, "of": {"repeat": 200, "text": "data/{i}/", "pad": "x"}}],
            ):
                # Large once, and then small very often.
                yield sequence(
                    "reader", [long, {"repeat": 200, "of": changed(request, is_filters, lambda _: [TOPIC[0]])}]
                )
            if operation == "GET hub":
                # Many selectors that are tried on each topic of the history, and match none.
                selectors = [{"repeat": 60, "of": "data/{+a}x{i}"}]
                yield sequence("reader", [request | {"topic": selectors, "lastEventID": "earliest"}], connections=20)
    # A record for each byte, faster than the shards can store them.
    name = "http2"
    protocol = PROTOCOLS[name]
    lines = {
        "op": "POST /v1/topics/ in parts",
        "body": {"repeat": 300_000, "text": "", "pad": "\n"},
        "Tidings-Split": "lines",
    }
    for topic in ("data/{new}", "data/{new}" + "x" * 500):
        yield sequence("user", [{"repeat": 5, "of": lines | {"path": topic}}], connections=12) | {"pace": "burst"}
    # Many rows that an edge reports at once when the connection ends.
    name = "pusher"
    protocol = PROTOCOLS[name]
    yield sequence("stranger", [{"repeat": 2500, "of": {"op": "pusher:subscribe", "channel": "{new}-{i}"}}]) | {
        "pace": "deaf"
    }
    # All connections that the node admits, each with a request that keeps it open.
    for name, protocol in PROTOCOLS.items():
        operation = next(
            (each for each in protocol.templates if re.search("(?i)subscribe|GET (hub|/v1/events)", each)),
            next(iter(protocol.templates)),
        )
        required, optional = protocol.templates[operation]
        request = ordinary(
            {"op": operation, **required, **{key: optional[key] for key in optional.keys() & {"Accept"}}}
        )
        # So many handshakes take this program a minute.
        yield sequence("reader", [request], CONNECTIONS) | {"tls": name in ("websocket", "mqtt5")}
        if long := changed(
            request, is_filters, lambda _: [{"repeat": 64, "of": {"repeat": 900, "text": "data/{i}/", "pad": "x"}}]
        ):
            yield sequence("reader", [long], CONNECTIONS // 4)


# -- Changing


class Generator:
    def __init__(self, random):
        self.random = random

    def create(self):
        """Returns a few ordinary requests, after a few changes."""
        choose = self.random.choice
        name = choose([*PROTOCOLS, "http", "http", "websocket", "websocket", "mqtt5"])
        first = PROTOCOLS[name].first
        requests = [self.request(name, first)] * bool(first) + [self.request(name) for _ in range(choose([1, 1, 2]))]
        sequence = {
            "role": choose(ROLES),
            "protocol": name,
            "pace": choose(PACES),
            "compress": choose([True, False]),
            "tls": choose([True, False]),
            "unfinished": self.random.random() < 0.15,
            "connections": {"repeat": 1, "of": requests},
        }
        return self.change(sequence, self.random.randint(2, 6))

    def change(self, sequence, times):
        sequence = copy.deepcopy(sequence)
        changes = {
            self.repeat_element: 5,
            self.repeat_request: 3,
            self.repeat_small_request: 1,
            self.lengthen: 6,
            self.scale: 3,
            self.connect_more: 3,
            self.add_request: 1,
            self.remove_request: 1,
            self.toggle_field: 2,
            self.change_manner: 2,
        }
        for change in self.random.choices(list(changes), list(changes.values()), k=times):
            change(sequence)
        self.fit(sequence)
        return sequence

    def instance(self, template):
        if isinstance(template, OneOf):
            return self.instance(self.random.choice(template))
        if isinstance(template, dict):
            return {key: self.instance(each) for key, each in template.items()}
        return [self.instance(each) for each in template] if isinstance(template, list) else template

    def request(self, name, operation=None):
        protocol = PROTOCOLS[name]
        # A request with more fields has more ways to be expensive.
        weights = {
            each: 1 + len(required | optional) ** 0.5
            for each, (required, optional) in protocol.templates.items()
            if each != protocol.first
        }
        operation = operation or self.random.choices(list(weights), list(weights.values()))[0]
        required, optional = protocol.templates[operation]
        chosen = self.random.sample(list(optional), min(len(optional), self.random.randint(0, 2)))
        return self.instance({"op": operation, **required, **{key: optional[key] for key in chosen}})

    def count(self, bits):
        return int(2 ** self.random.uniform(bits / 3, bits))

    def pick(self, values, condition):
        """Returns a random place within the values that meets the condition, or (None, None)."""
        return self.random.choice(
            [place for value in values for place in places(value) if condition(*place)] or [(None, None)]
        )

    def repeat(self, container, key, bits):
        """The repetitions are equal, numbered, or overlapping."""
        repetition = {"repeat": self.count(bits), "of": container[key]}
        container[key] = repetition
        manner = self.random.choice(["equal", "numbered", "numbered", "overlapping"])
        holder, name = self.pick(
            [repetition], lambda holder, name: isinstance(holder[name], str) and not varies(holder[name])
        )
        if holder is None or manner == "equal":
            return
        if manner == "overlapping" and holder[name].count("/") > 1:
            repetition["repeat"] = min(repetition["repeat"], 2 ** holder[name].count("/"))
            holder[name] = "{o}" + holder[name]
        else:
            levels = holder[name].split("/")
            place = self.random.randint(1, len(levels))
            holder[name] = (
                "/".join([*levels[:place], "{i}", *levels[place:]]) if len(levels) > 1 else holder[name] + "{i}"
            )

    def repeat_element(self, sequence):
        container, key = self.pick(requests_of(sequence), lambda container, key: isinstance(container, list))
        if container:
            self.repeat(container, key, self.random.choice([10, 18]))

    def repeat_request(self, sequence):
        requests = sequence["connections"]["of"]
        self.repeat(requests, self.random.randrange(self.fixed(sequence), len(requests)), self.random.choice([7, 13]))

    def repeat_small_request(self, sequence):
        """Repeats a small change of the state that an earlier request has made large."""
        operation = self.random.choice(requests_of(sequence)[self.fixed(sequence) :])["op"]
        requests = sequence["connections"]["of"]
        requests.append(self.request(sequence["protocol"], operation))
        self.repeat(requests, -1, 10)

    def lengthen(self, sequence):
        # Most long names are refused, so contents get their turn more often.
        is_content = self.random.random() < 0.5
        container, key = self.pick(
            requests_of(sequence),
            lambda container, key: (
                isinstance(container[key], str) and key != "text" and (key in CONTENTS) == is_content
            ),
        )
        if container:
            count = self.random.choice(
                [self.count(20), REQUEST_BYTES if is_content else self.count(8), self.count(20 if is_content else 8)]
            )
            container[key] = {"repeat": count, "text": container[key], "pad": self.random.choice(PADS)}

    def scale(self, sequence):
        container, key = self.pick([sequence["connections"]], lambda container, key: key == "repeat")
        container[key] = max(1, int(container[key] * self.random.choice([0.25, 2, 4, 16])))

    def connect_more(self, sequence):
        sequence["connections"]["repeat"] *= self.count(self.random.choice([9, 9, 9, 14]))

    def add_request(self, sequence):
        requests = sequence["connections"]["of"]
        requests.insert(self.random.randint(self.fixed(sequence), len(requests)), self.request(sequence["protocol"]))

    def remove_request(self, sequence):
        requests = sequence["connections"]["of"]
        if len(requests) > 1 + self.fixed(sequence):
            del requests[self.random.randrange(self.fixed(sequence), len(requests))]

    def toggle_field(self, sequence):
        request = self.random.choice(requests_of(sequence))
        if optional := PROTOCOLS[sequence["protocol"]].templates[request["op"]][1]:
            key = self.random.choice(list(optional))
            if request.pop(key, None) is None:
                request[key] = self.instance(optional[key])

    def change_manner(self, sequence):
        key = self.random.choice(["role", "pace", "compress", "tls", "unfinished", "unfinished"])
        sequence[key] = (
            self.random.choice(ROLES if key == "role" else PACES) if key in ("role", "pace") else not sequence[key]
        )

    @staticmethod
    def fixed(sequence):
        """Returns how many requests at the beginning must stay there."""
        return int(PROTOCOLS[sequence["protocol"]].first is not None)

    def fit(self, sequence):
        """Lowers counts until the sequence is within the limits at the top."""

        def shrink(value, is_too_large):
            while is_too_large():
                container, key = self.pick([value], lambda container, key: key == "repeat" and container[key] > 1)
                container[key] = container[key] * 3 // 4

        connections = sequence["connections"]
        connections["repeat"] = min(connections["repeat"], CONNECTIONS)
        for request in requests_of(sequence):
            shrink(request, lambda: total(request, length) > REQUEST_BYTES or count_distinct(request) > DISTINCT_VALUES)
        # Each stream of HTTP/2 has its own frames, and each signed request its own head, so connections cannot share equal requests.
        most_bytes = DISTINCT_BYTES if sequence["protocol"] in ("http2", "http-pusher") else TOTAL_BYTES
        shrink(
            connections,
            lambda: (
                total(connections, length) > most_bytes
                or count_requests(connections) > REQUESTS
                or total(connections, length, True) > DISTINCT_BYTES
                or overlaps(connections)
                and count_distinct(connections) > DISTINCT_VALUES
            ),
        )
