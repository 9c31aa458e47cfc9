"""Reads the current value of one topic."""

import contextlib
import dataclasses
import email.utils
import re
import urllib.parse

from ._http import Response
from ._drafts import topic_path
from ._errors import UnavailableError
from ._messages import Message, parse_json, parse_ttl
from ._transport import Transport

JSON_TYPE = re.compile(r"(?i)[^;]*[/+]json\s*(;|$)")


@dataclasses.dataclass(frozen=True, slots=True)
class Current:
    """The current value of a topic, and the version for a conditional write."""

    message: Message | None
    """`None` if the topic has no current value."""
    version: str
    """Pass this as `if_match`. It changes with every stored message of the topic, also with one that clears the value or does not set it."""


async def get_value(transport: Transport, topic: str) -> Current:
    def decode(response: Response) -> Current:
        if "Tidings-Behind" in response.headers:
            raise UnavailableError(f"The shard of '{topic}' has no leader, so its value may be out of date.")
        return Current(_message(topic, response) if response.is_success else None, response.headers["Tidings-Head"])

    return await transport.request("GET", topic_path(topic), decode, topics=[topic])


def _message(topic: str, response: Response) -> Message:
    def header(name: str) -> bytes | None:
        value = response.headers.get(name)
        return None if value is None else urllib.parse.unquote_to_bytes(value)

    def text(name: str) -> str | None:
        return None if (value := header(name)) is None else value.decode()

    headers = response.headers
    content_type = headers.get("Content-Type")
    data: object = response.content
    with contextlib.suppress(ValueError):  # As in an event, the data stays bytes, or text, if it is no more than that.
        data = response.content.decode()
        if JSON_TYPE.match(content_type or ""):
            data = parse_json(response.content)
    properties = urllib.parse.parse_qs(headers.get("Tidings-Properties", ""), keep_blank_values=True)
    return Message(
        topic=topic,
        data=data,
        type=headers.get("Tidings-Event"),
        content_type=content_type,
        time=email.utils.parsedate_to_datetime(headers["Last-Modified"]),
        position=headers["Tidings-Position"],
        retained=True,
        cursor=headers["Tidings-Cursor"],
        sender=text("Tidings-Sender"),
        properties={name: values[0] if len(values) == 1 else values for name, values in properties.items()},
        response_topic=text("Tidings-Response-Topic"),
        correlation_data=header("Tidings-Correlation-Data"),
        retain=True,
        ttl=parse_ttl(headers.get("Tidings-TTL")),
    )
