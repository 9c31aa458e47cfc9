"""Values for the fuzzer of requests. They fit a schema, so that they get past the parser, and then say something untrue.

Most are values that a node has given out, with one number or part changed: a real cursor with a shard that does not exist reaches much more
code than random bytes do.
"""

import base64
import collections
import contextlib
import datetime
import json
import re
import re._parser

from .access import create_grant, create_token
from .node import ROOT

SECRET = b"the secret of the cluster that the fuzzer attacks"
# No request may name this user, or the fuzzer would soon revoke its own access.
OPERATOR = "the-operator"
USERS = ["ann", "bob"]
# Few names, so that requests meet the consumers, groups and keys of earlier ones.
NAMES = ["a", "b", "c"]
TOPICS = [f"{prefix}/{name}" for prefix in ("news", "jobs", "rooms") for name in NAMES]
FILTERS = ["#", "news/#", "news/+", "jobs/+", "rooms/#", "+/a", "$tidings/#", "$SYS/#"]
LIMITS = [128, 256, 1000, 1024, 10_000, 2**15, 2**16, 2**31, 2**32, 2**53, 2**63, 10**19, 2**64]
# The fields whose values only the fuzzer can make. A webhook must never post to another machine.
SIGNED = {"access_token", "token", "grant", "grants", "password"}
NOWHERE = "http://127.0.0.1:1/"


def documented_cursor_parts():
    """The examples of cursors.md, for the parts and notes that the node has not given out yet."""
    examples = re.findall(r"`([\w.:~-]+)`", (ROOT / "docs/reference/cursors.md").read_text())
    return [part for text in examples for part in text.split("~") if re.match(r"[a-z]+[:-]\w|\d+[.-]\w", part)]


def shape_of(text):
    """Texts of one shape differ only in their words and numbers."""
    return re.sub(r"[0-9a-f]{12,}", "x", re.sub(r"\d+", "0", text)) if "~" in text else re.sub(r"\w+", "w", text)


def recent():
    return collections.deque(maxlen=40)


class Values:
    def __init__(self, choices, document):
        self.choices, self.document = choices, document
        self.by_name = collections.defaultdict(recent)
        self.by_shape = collections.defaultdict(recent)
        self.cursor_parts = collections.defaultdict(recent)
        # Values that belong together, such as the group, the topic, the position and the attempt of a job.
        self.records = collections.deque(maxlen=200)
        self.jobs = recent()
        self.record = {}
        self.is_honest = True
        # The start of the route, such as /v1/traces. An `id` from there means something else than one from /v1/clients.
        self.subject = None
        for part in documented_cursor_parts():
            self.learn_cursor_part(part)

    def chance(self, probability):
        return self.choices.random() < probability

    def any_of(self, options):
        return self.choices.choice(list(options))

    # -- Learning

    def learn_from(self, received, asked, subject=None):
        """Takes the values out of whatever a node has sent: headers, and JSON in any framing. `asked` are those of the request."""
        self.subject = subject
        text = received[:5000].decode(errors="replace")
        for name, value in re.findall(r"(?m)^([\w-]+): ([^\r\n{]+)", text):
            self.learn(name, value)
        for cursor in re.findall(r'(v1~[\w.:~-]+)["\r\n]', text):
            self.learn("Cursor", cursor)
            for part in cursor.split("~")[2:]:
                self.learn_cursor_part(part)
        end = 0
        while (start := text.find('{"', end)) >= 0:
            end = start + 1
            with contextlib.suppress(ValueError):  # A frame or a chunk can end anywhere.
                found, end = json.JSONDecoder().raw_decode(text, start)
                self.learn_members(found, asked)

    def learn_cursor_part(self, part):
        """Each kind has a list of its own, so that a rare note is not crowded out."""
        self.cursor_parts[re.match(r"\d*([a-z]*.?)", part)[1]].append(part)

    def learn_members(self, value, asked):
        if isinstance(value, list):
            for each in value[-5:]:
                self.learn_members(each, asked)
        elif isinstance(value, dict) and OPERATOR not in value.values():
            if "position" in value:
                self.records.append(asked | value)
                if "group" in asked and "attempt" in value:
                    self.jobs.append(self.records[-1])
            for name, each in value.items():
                self.learn(name, each)
                if name != "data":
                    self.learn_members(each, asked)

    def learn(self, name, value):
        if isinstance(value, (str, int)) and len(text := str(value)) < 500 and OPERATOR not in text:
            self.by_name[name].append(value)
            self.by_name[self.subject, name].append(value)
            if isinstance(value, str) and " " not in value and len(self.by_shape) < 300:
                self.by_shape[shape_of(value)].append(value)

    def begin_request(self, subject, record=None):
        jobs = self.jobs if self.chance(0.8 if "groups" in subject else 0.1) else []
        self.subject, self.record = subject, record or self.any_of(jobs or self.records or [{}])

    # -- Making

    def resolve(self, schema):
        """Returns the schema without references, and the name of the last one."""
        name = None
        while isinstance(schema, dict) and "$ref" in schema:
            *_, section, name = schema["$ref"].split("/")
            schema = self.document["components"][section][name]
        return schema, name

    def make(self, name, schema):
        schema, kind = self.resolve(schema)
        if not isinstance(schema, dict) or not schema.keys() - {"description"}:
            return self.any_of([1, "x", None, {"n": [1]}, [1, 2], "x" * min(self.number(), 70_000)])
        if "allOf" in schema:
            return self.make(name, schema["allOf"][0])
        if "properties" not in schema and (options := schema.get("anyOf") or schema.get("oneOf")):
            return self.make(name, self.any_of(options))
        if "const" in schema or "enum" in schema:
            return self.any_of(schema.get("enum") or [schema["const"]])
        type_ = schema.get("type", "string")
        match self.any_of(type_) if isinstance(type_, list) else type_:
            case "boolean":
                return self.chance(0.75)
            case "integer" | "number":
                return self.integer(name, schema)
            case "array":
                count = (
                    self.any_of([1, 1, 1, 2, 3]) if self.is_honest or self.chance(0.9) else schema.get("maxItems", 300)
                )
                return [self.make(name, schema.get("items", {})) for _ in range(min(count, 1024))]
            case "object":
                required, members = schema.get("required", ()), schema.get("properties", {"a": {"type": "string"}})
                chosen = [each for each in members if each in required or self.chance(1.5 / (len(members) + 1))]
                return {each: self.make(each, members[each]) for each in chosen}
        if name == "url":
            return NOWHERE
        text = self.text(name, kind, schema)
        return text if self.is_honest or self.chance(0.4) else self.altered(text)

    def number(self):
        return (
            self.choices.randrange(12)
            if self.chance(0.9 if self.is_honest else 0.6)
            else self.any_of(LIMITS) + self.any_of([-2, -1, 0, 1])
        )

    def integer(self, name, schema):
        if isinstance(known := self.record.get(name), int) and self.chance(0.7):
            return known
        least, most = schema.get("minimum", 0), schema.get("maximum", float("inf"))
        if not self.is_honest and self.chance(0.2):
            return self.any_of([least - 1, self.number()])
        return min(most, max(least, self.number()))

    def text(self, name, kind, schema):
        if name in SIGNED:
            return self.credential(name)
        is_related = "group" in self.record or kind == "Filter"
        for key in (kind, name):
            if isinstance(known := self.record.get(key), str) and self.chance(0.85 if is_related else 0.5):
                return known
        if kind in ("Topic", "Filter") or name in ("topic", "topics"):
            if self.chance(0.1):
                return f"{self.any_of(TOPICS)}/{self.choices.randrange(1000)}"
            return self.any_of(FILTERS if kind == "Filter" and self.chance(0.5) else TOPICS)
        if schema.get("format") == "date-time":
            seconds = self.any_of([-1, 1]) * min(self.number(), 2**32)
            return (datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=seconds)).isoformat()
        if schema.get("contentEncoding") == "base64":
            return base64.b64encode(self.choices.randbytes(self.choices.randrange(9))).decode()
        if name == "holding" and "position" in self.record:
            return "{position}:{attempt}:{topic}".format_map({"attempt": 1, "topic": "jobs/a"} | self.record)
        if kind == "Cursor":
            return self.any_of(self.by_name[kind])
        pattern = schema.get("pattern", "")
        nearest = self.by_name[self.subject, name] if self.chance(0.7) else ()
        named = [
            each for each in nearest or (*self.by_name[kind], *self.by_name[name]) if re.search(pattern, str(each))
        ]
        if named and self.chance(0.6):
            return str(self.any_of([named[-1], self.any_of(named)]))
        if "example" in schema and self.chance(0.5):
            return str(schema["example"])
        if re.search(pattern, NAMES[0]) and self.chance(0.85):
            return self.any_of(NAMES + USERS)
        shapes = [texts for texts in self.by_shape.values() if re.search(pattern, texts[0])]
        if shapes and self.chance(0.85):
            return self.any_of(self.any_of(shapes))
        return self.matching(re._parser.parse(pattern or ".+"))

    def credential(self, name):
        user = self.record.get("sender") if self.record.get("sender") in USERS else self.any_of(USERS)
        lifetime = self.any_of([600, 30] if self.is_honest else [1, -1, self.number()])
        if name.startswith("grant") or self.subject == "grant" or self.chance(0.1):
            return create_grant(SECRET, user, self.any_of(TOPICS), lifetime, publish=self.chance(0.5))
        allowed = {self.any_of(["subscribe", "publish", "manage", "stamp"]): [self.any_of(FILTERS + TOPICS)]}
        return create_token(SECRET, user, lifetime, jti=str(self.number()), tidings=allowed)

    def matching(self, pattern):
        """Makes a text from a parsed regular expression."""
        text = ""
        for operation, operand in pattern:
            match str(operation):
                case "LITERAL":
                    text += chr(operand)
                case "ANY" | "NOT_LITERAL":
                    text += self.any_of("a1/é +#%")
                case "IN" if str(operand[0][0]) == "NEGATE":
                    text += self.any_of("a1é")
                case "IN":
                    text += self.matching([self.any_of(operand)])
                case "RANGE":
                    text += chr(self.choices.randint(*operand))
                case "CATEGORY":
                    text += self.any_of("0123456789")
                case "BRANCH":
                    text += self.matching(self.any_of(operand[1]))
                case "SUBPATTERN":
                    text += self.matching(operand[-1])
                case "MAX_REPEAT":
                    least, most, repeated = operand
                    count = min(most, least + self.any_of([0, 1, 2, 20]))
                    text += "".join(self.matching(repeated) for _ in range(count))
        return text

    # -- Altering

    def altered(self, text):
        if text.startswith("v1~"):
            return self.altered_cursor(text)
        if re.search(r"\d", text) and self.chance(0.9):
            return self.with_other_number(text)
        return self.any_of(["", text + "/", "$" + text, text + "é", text.ljust(min(self.number(), 2000), "x")])

    def with_other_number(self, text):
        if not (numbers := list(re.finditer(r"\d+", text))):
            return text
        found = self.any_of(numbers)
        other = self.number() if self.chance(0.7) else max(0, int(found[0][:30]) + self.any_of([-1, 1]))
        return text[: found.start()] + str(other).zfill(len(found[0]) * found[0].startswith("00")) + text[found.end() :]

    def false_cursor(self, cursor):
        """The newest cursor usually answers the same request, so its notes fit that request."""
        return self.altered_cursor(self.any_of([cursor, self.by_name["Cursor"][-1]]))

    def altered_cursor(self, cursor):
        version, cluster, *parts = cursor.split("~")
        self.is_honest = self.chance(0.8)  # One number that is too large spoils the whole cursor.
        if self.chance(0.5):
            cluster = self.any_of([self.by_name["formerCluster"][-1], "0" * 12, "f" * 12])
        parts = [part for part in parts if self.chance(0.9)]
        parts += [self.any_of(examples) for examples in self.cursor_parts.values() if self.chance(0.25)]
        parts = [self.with_other_number(part) if self.chance(0.15) else part for part in parts]
        if self.chance(0.5):
            parts.append(f"{self.number()}.{self.number()}")
        # Packed positions come first, then the others by shard, the snapshot, and the notes.
        by_subject = {re.match(r"\d+-|\d*[a-z]*", part)[0]: part for part in parts}
        order = sorted(by_subject, key=lambda key: (key[-1:] != "-", not key.isdigit(), key != "db", key.zfill(30)))
        return "~".join([version, cluster, *([by_subject[key] for key in order] if self.chance(0.9) else parts)])
