"""A device and the receiver of a webhook, with opentelemetry-sdk, cloudevents and paho-mqtt. Prints what they have sent and received, as JSON."""

import http.server
import json
import queue
import sys
import threading
import urllib.request

import paho.mqtt.client as paho
from cloudevents.core.bindings.http import HTTPMessage, from_structured_event, to_binary_event, to_structured_event
from cloudevents.core.v1.event import CloudEvent
from opentelemetry import baggage, context, propagate
from opentelemetry.sdk.trace import TracerProvider
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties

url, mqtt_port = sys.argv[1], int(sys.argv[2])
tracer = TracerProvider().get_tracer("test")
received, posted = queue.Queue(), queue.Queue()


def post(path, body, headers):
    urllib.request.urlopen(urllib.request.Request(url + path, body, headers)).close()


def describe(span):
    return {
        "trace": f"{span.context.trace_id:032x}",
        "span": f"{span.context.span_id:016x}",
        "parent": span.parent and f"{span.parent.span_id:016x}",
    }


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        parent = propagate.extract(self.headers)
        with tracer.start_as_current_span("receive", parent) as span:
            posted.put((describe(span) | {"baggage": dict(baggage.get_all(parent))}, event))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


server = http.server.HTTPServer(("127.0.0.1", 0), Receiver)
threading.Thread(target=server.serve_forever, daemon=True).start()
post(
    "/v1/webhooks/traced",
    json.dumps({"url": f"http://127.0.0.1:{server.server_port}", "topics": ["requests/#", "orders/#"]}).encode(),
    {},
)

device = paho.Client(paho.CallbackAPIVersion.VERSION2, protocol=paho.MQTTv5)
device.on_subscribe = lambda *_: received.put(None)
device.on_message = lambda client, data, message: received.put(message)
device.connect("127.0.0.1", mqtt_port)
device.loop_start()
device.subscribe([("answers/#", 1), ("orders/#", 1)])
received.get(timeout=30)

report = {}
context.attach(baggage.set_baggage("site", "north hall"))
with tracer.start_as_current_span("ask") as span:
    carrier = {}
    propagate.inject(carrier)
    properties = Properties(PacketTypes.PUBLISH)
    properties.UserProperty = list(carrier.items())
    properties.ResponseTopic = "answers/door"
    properties.CorrelationData = b"\0\xff\7"
    device.publish("requests/door", "may I open?", 1, properties=properties)
    report["device"] = describe(span)
report["webhook"] = posted.get(timeout=30)[0]
answer = received.get(timeout=30)
with tracer.start_as_current_span("open", propagate.extract(dict(answer.properties.UserProperty))) as span:
    report["answer"] = describe(span) | {
        "topic": answer.topic,
        "text": answer.payload.decode(),
        "correlation": answer.properties.CorrelationData.hex(),
    }

# Each event must be the same at the webhook and at the device, whichever mode has published it.
attributes = {
    "type": "com.example.ordered",
    "source": "/shop?a=1",
    "subject": 'grüner "Tee" 100%',
    "datacontenttype": "application/json",
    "topic": "orders/1",
}
sent = CloudEvent(attributes, {"cups": 2})
binary, structured = to_binary_event(sent), to_structured_event(sent)
report["events"] = []
for mode in ("binary", "structured", "mqtt"):
    if mode == "mqtt":
        properties = Properties(PacketTypes.PUBLISH)
        properties.ContentType = "application/json"
        properties.UserProperty = [
            pair for pair in json.loads(structured.body).items() if pair[0] not in ("data", "datacontenttype")
        ]
        device.publish("orders/1", binary.body, 1, properties=properties)
    else:
        post(
            *(
                ("/v1/topics/orders/1", binary.body, binary.headers)
                if mode == "binary"
                else ("/v1/publish", structured.body, structured.headers)
            )
        )
    event, message = posted.get(timeout=30)[1], received.get(timeout=30)
    at_webhook = event["properties"] | {name: event[name] for name in ("topic", "datacontenttype", "data")}
    at_device = {name: value for name, value in message.properties.UserProperty if name != "tidings-event"}
    at_device |= {
        "topic": message.topic,
        "datacontenttype": message.properties.ContentType,
        "data": json.loads(message.payload),
    }
    for fields in (at_webhook, at_device):
        found = from_structured_event(HTTPMessage(structured.headers, json.dumps(fields).encode()))
        assert (found.get_attributes(), found.get_data()) == (sent.get_attributes(), sent.get_data()), (mode, fields)
    report["events"].append(event["type"])
print(json.dumps(report))
