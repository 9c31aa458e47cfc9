"""An MQTT publisher with QoS 1 that resends each message with the same idempotency key until it is acknowledged."""

from .websocket import BINARY, WebSocket
from .workload import RESPONSE_TIMEOUT, Publisher
from . import mqtt_packets as wire


class WebSocketStream:
    """A WebSocket with the interface of the socket whose bytes it carries."""

    def __init__(self, port, timeout):
        self.stream = WebSocket(port, "/mqtt", "mqtt", timeout)

    def sendall(self, data):
        self.stream.frame(BINARY, data)

    def recv(self, _):
        return self.stream.receive()[1]

    def close(self):
        self.stream.close()


class MQTTOverWebSocket(wire.Client):
    """An MQTT connection over WebSocket, after a successful CONNECT."""

    def __init__(self, port, client="", timeout=5.0):
        self.socket = WebSocketStream(port, timeout)
        self.version, self.buffer, self.ended, self.mid, self.buffered = wire.V5, b"", False, 0, []
        self.send(wire.connect(client, wire.V5))
        self.connack = self.packet()
        if self.connack.kind != wire.CONNACK or self.connack.code != 0:
            raise ConnectionError(f"not accepted: {self.connack}")


class MQTTPublisher(Publisher):
    """The ports of `edges` are MQTT ports, or HTTP ports with `over_websocket`."""

    def __init__(self, edges, topic, rate, seed, over_websocket=False):
        super().__init__(edges, topic, rate, seed)
        self.client_type = MQTTOverWebSocket if over_websocket else wire.Client
        self.connections = 0

    def attempt(self, body, key):
        try:
            if self.connection is None:
                # All connections use one client identifier, so each takes over from the previous one.
                self.connection = self.client_type(self.edge.port, f"publisher-{self.topic}", timeout=RESPONSE_TIMEOUT)
                self.connections += 1
            if self.connection.mid == 0xFFFF:
                self.connection.mid = 0
            code = self.connection.publish(self.topic, body, 1, user_property=("tidings-key", key))
        except (OSError, wire.Malformed) as error:
            # An edge that shuts down sends DISCONNECT instead of an acknowledgement.
            self.errors[f"MQTT {type(error).__name__}"] += 1
            self.switch_to(self.edge)
            return False
        if code < 0x80:
            return True
        self.errors[f"MQTT 0x{code:02X}"] += 1
        return False
