"""Publishers for many topics in a separate process, for rates at which publishing threads would slow down the subscribers.

Each topic has one message in flight. It is resent with the same idempotency key until it is acknowledged, as by `Publisher`. The process
writes one line per result. Both processes use the machine's monotonic clock, so their times can be compared.
"""

import collections
import heapq
import json
import random
import select
import signal
import socket
import subprocess
import sys
import threading
import time

RESPONSE_TIMEOUT = 10.0
GIVE_UP_AFTER = 60.0
RETRY_DELAY = 0.02


class PooledPublisher:
    """The results for one topic, with the interface of `Publisher`."""

    def __init__(self, topic):
        self.topic = topic
        self.acknowledged = []
        self.sent_at = []
        self.acknowledged_at = []
        self.unknown = set()
        self.errors = collections.Counter()
        self.failure = None
        self.stopped = threading.Event()


class PublisherPool:
    def __init__(self, edges, topics, rate, seed):
        self.publishers = [PooledPublisher(topic) for topic in topics]
        self.plan = json.dumps(
            {"edges": [(edge.host, edge.port) for edge in edges], "topics": topics, "rate": rate, "seed": seed}
        )
        self.process = None
        self.thread = threading.Thread(target=self.read_results, daemon=True)
        for publisher in self.publishers:
            publisher.join = self.join
            publisher.is_alive = self.thread.is_alive

    def start(self):
        self.process = subprocess.Popen([sys.executable, "-B", __file__, self.plan], stdout=subprocess.PIPE, text=True)
        self.thread.start()

    def read_results(self):
        for line in self.process.stdout:
            index, number, sent, acknowledged, *error = line.rstrip("\n").split(" ", 4)
            publisher = self.publishers[int(index)]
            if not error:
                publisher.sent_at.append(float(sent))
                publisher.acknowledged_at.append(float(acknowledged))
                publisher.acknowledged.append(int(number))
                continue
            publisher.errors[error[0]] += 1
            if error[0] == "given up":
                publisher.unknown.add(int(number))
            elif error[0].startswith("unexpected"):
                publisher.failure = error[0]
        if self.process.wait() != 0:
            self.publishers[0].failure = f"the publishing process exited with code {self.process.returncode}"

    def stop(self):
        """Stops publishing new messages. Messages in flight are still resent until they are acknowledged."""
        if self.process and self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)

    def join(self, timeout=None):
        self.thread.join(timeout)

    def kill(self):
        if self.process and self.process.poll() is None:
            self.process.kill()
        self.thread.join(5)


class TopicState:
    """A topic in the publishing process."""

    def __init__(self, index, topic):
        self.index = index
        self.topic = topic
        self.number = 0
        self.began = None  # time of the first attempt for the current message
        self.due = 0.0
        self.socket = None
        self.sent = None  # time of the request that has no response yet
        self.edge = None
        self.response = b""


class PoolProcess:
    def __init__(self, plan):
        self.edges = [tuple(edge) for edge in plan["edges"]]
        self.pause = 1 / plan["rate"]
        self.random = random.Random(plan["seed"])
        self.poll = select.epoll()
        self.states = [TopicState(index, topic) for index, topic in enumerate(plan["topics"])]
        self.by_descriptor = {}
        self.results = []
        self.stopping = False
        self.due_topics = []

    def run(self):
        signal.signal(signal.SIGTERM, self.stop)
        now = time.monotonic()
        for state in self.states:
            state.edge = self.random.choice(self.edges)
            state.due = now + self.random.random() * self.pause
            heapq.heappush(self.due_topics, (state.due, state.index))
        checked_at = now
        while not self.stopping or any(state.began for state in self.states):
            now = time.monotonic()
            while self.due_topics and self.due_topics[0][0] <= now:
                state = self.states[heapq.heappop(self.due_topics)[1]]
                if state.began or not self.stopping:
                    self.send(state)
            wait = min(0.05, self.due_topics[0][0] - now) if self.due_topics else 0.05
            for descriptor, _ in self.poll.poll(max(0.0, wait)):
                self.receive(self.by_descriptor[descriptor])
            if now > checked_at + 0.5:
                checked_at = now
                for state in self.states:
                    if state.sent and now > state.sent + RESPONSE_TIMEOUT:
                        self.handle_failure(state, "no response", disconnects=True)
            if self.results:
                sys.stdout.write("".join(self.results))
                sys.stdout.flush()
                self.results.clear()

    def stop(self, *_):
        self.stopping = True

    def send(self, state):
        assert state.sent is None, f"{state.topic} has a request in flight"
        now = time.monotonic()
        state.began = state.began or now
        if now > state.began + GIVE_UP_AFTER:
            self.write_result(state, "given up")
            return self.schedule_next(state)
        state.sent = now
        body = f"{state.index}:{state.number}"
        request = (
            f"POST /v1/topics/{state.topic} HTTP/1.1\r\nHost: {state.edge[0]}:{state.edge[1]}\r\nContent-Length: {len(body)}\r\n"
            f"Idempotency-Key: {state.topic}-{state.number}\r\n\r\n{body}"
        )
        try:
            if state.socket is None:
                state.socket = socket.create_connection(state.edge, timeout=2)
                self.by_descriptor[state.socket.fileno()] = state
                self.poll.register(state.socket, select.EPOLLIN)
            state.socket.sendall(request.encode())
        except OSError as error:
            self.handle_failure(state, type(error).__name__, disconnects=True)

    def receive(self, state):
        try:
            chunk = state.socket.recv(65536)
        except OSError as error:
            return self.handle_failure(state, type(error).__name__, disconnects=True)
        if not chunk:
            return self.handle_failure(state, "RemoteDisconnected", disconnects=True)
        state.response += chunk
        head, separator, body = state.response.partition(b"\r\n\r\n")
        if not separator or len(body) < int(head.lower().split(b"content-length:")[1].split(b"\r\n")[0]):
            return None
        state.response = b""
        status = int(head[9:12])
        if status == 200:
            self.results.append(f"{state.index} {state.number} {state.sent} {time.monotonic()}\n")
            return self.schedule_next(state)
        kind = f"{status} {json.loads(body).get('title', '')}" if body.startswith(b"{") else str(status)
        # 502 and 504 come from a load balancer whose edge has died.
        if status not in (429, 502, 503, 504, 507) or (status == 503 and b"retry-after" not in head.lower()):
            kind = f"unexpected {kind}"
        return self.handle_failure(state, kind, disconnects=b"connection: close" in head.lower())

    def schedule_next(self, state):
        state.number += 1
        state.sent = state.began = None
        state.due = max(state.due + self.pause, time.monotonic() - 1)
        heapq.heappush(self.due_topics, (state.due, state.index))

    def handle_failure(self, state, kind, disconnects):
        self.write_result(state, kind)
        state.response = b""
        # A connection can also end between two attempts. The next one is scheduled then, and must not be sent twice.
        if state.sent:
            heapq.heappush(self.due_topics, (time.monotonic() + RETRY_DELAY, state.index))
        state.sent = None
        if disconnects or len(self.edges) > 1:
            if state.socket:
                del self.by_descriptor[state.socket.fileno()]
                state.socket.close()
                state.socket = None
            state.edge = self.random.choice(self.edges)

    def write_result(self, state, what):
        self.results.append(f"{state.index} {state.number} 0 0 {what}\n")


if __name__ == "__main__":
    PoolProcess(json.loads(sys.argv[1])).run()
