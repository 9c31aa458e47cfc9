"""Starts a node that serves MQTT, for all tests of a class."""

from .node import free_port
from .mqtt_packets import Client, DISCONNECT, RawConnection, V5
from .node_test import NodeTest

MALFORMED, PROTOCOL_ERROR = 0x81, 0x82
LARGEST = (1 << 20) + (64 << 10)
# The limits that a node without options announces in CONNACK of MQTT 5.
ANNOUNCED_LIMITS = {"receive_maximum": 1024, "maximum_packet_size": LARGEST, "topic_alias_maximum": 64}


class MQTTTest(NodeTest):
    extra_options = ()

    @classmethod
    def setUpClass(cls):
        cls.mqtt = free_port()
        cls.options = ("--mqtt", f"127.0.0.1:{cls.mqtt}", *cls.extra_options)
        super().setUpClass()

    def client(self, name="", version=V5, **more):
        client = Client(self.mqtt, name, version, **more)
        self.addCleanup(client.close)
        return client

    def raw_connection(self, version=V5, **more):
        connection = RawConnection(self.mqtt, version, **more)
        self.addCleanup(connection.close)
        return connection

    def assert_ends(self, connection, code=None, version=V5):
        """Checks that the server closes the connection, in MQTT 5 after a DISCONNECT with this reason code, and sends nothing else."""
        packets = connection.read_to_end()
        if version == V5 and code is not None:
            self.assertEqual([(each.kind, each.code) for each in packets], [(DISCONNECT, code)], packets)
        else:
            self.assertEqual(packets, [])

    def assert_message(self, message, **expected):
        """Checks fields and properties of a message, and returns it."""
        for name, value in expected.items():
            found = (
                getattr(message, name)
                if name in ("topic", "payload", "qos", "retain", "dup", "mid")
                else message.properties.get(name)
            )
            self.assertEqual(found, value, f"{name} of {message}")
        return message

    def retained_value(self, topic):
        response = self.fetch("GET", f"/v1/topics/{topic}")
        return response.body if response.status == 200 else None
