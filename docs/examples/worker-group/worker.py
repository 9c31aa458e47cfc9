#!/usr/bin/env python3
"""One worker of a group: worker.py NAME."""

import os
import random
import sys
import time

import tidings

name = sys.argv[1]
client = tidings.Client("http://127.0.0.1:8080")


def paint(job):
    if job.data == "crash":
        print("out of memory", flush=True)
        os._exit(1)
    if not str(job.data).startswith("picture"):
        raise tidings.DeadLetter("this is not a picture")
    time.sleep(random.uniform(0.1, 0.5))  # Your work.
    # A job can run twice. Thanks to the key, its result is stored only once.
    client.publish("results", f"{job.data}, by {name}", key=job.position)
    print(f"{name} did {job.data}", flush=True)


print(f"{name} waits for jobs", flush=True)
client.work("painters", "jobs", paint, attempts=3)
