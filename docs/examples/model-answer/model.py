#!/usr/bin/env python3
"""A small fake model: it answers each question word by word, until it has finished or somebody presses stop."""

import random
import threading
import time

import tidings

NODE = "http://127.0.0.1:8080"
PAUSE = 0.06  # seconds between two words
SENTENCES = [
    "That is a good question.",
    "Let us look at it step by step.",
    "A message is written to the log first, and only then sent to anybody.",
    "So every reader can start at the beginning, or continue where it was.",
    "If a connection breaks, the text waits in the log.",
    "A second tab, a phone and a colleague all see the same words.",
    "Nobody has to generate them again.",
    "Reload this page, and you will see.",
    "When the last word is written, the topic is closed, and all readers know that nothing follows.",
    "I hope that this helps.",
]


def words(question):
    for word in f"You ask: {question} {' '.join(random.sample(SENTENCES[1:-1], 6))} {SENTENCES[-1]}".split(" "):
        yield word + " "
        time.sleep(random.uniform(0, 2 * PAUSE))


def answer(topic, question):
    print(f"{topic}: {question}", flush=True)
    if client.relay(topic, words(question)).stopped:
        print(f"{topic}: stopped", flush=True)


with tidings.Client(NODE) as client:
    questions = client.subscribe("questions", consumer="model", since="earliest")
    print("waiting for questions", flush=True)
    for item in questions:
        if isinstance(item, tidings.Message):
            threading.Thread(target=answer, args=(f"answers/{item.data['id']}", item.data["text"]), daemon=True).start()
        questions.ack(item)
