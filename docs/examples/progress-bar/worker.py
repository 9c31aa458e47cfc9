#!/usr/bin/env python3
"""Simulates a long job and publishes its progress: python3 worker.py [NAME] [SECONDS]"""

import random
import sys
import time
import uuid

import tidings

NODE = "http://127.0.0.1:8080"
STEPS = ["Unpacking", "Analysing", "Encoding video", "Encoding sound", "Packing"]

name = sys.argv[1] if len(sys.argv) > 1 else "holiday.mp4"
seconds = float(sys.argv[2]) if len(sys.argv) > 2 else 30

# A run has one writer and ends once, so each job needs a new topic. Its messages expire after an hour.
with tidings.Client(NODE) as client, client.write_run(f"jobs/{uuid.uuid4()}", ttl=3600) as run:
    for percent in range(101):
        step = STEPS[percent * len(STEPS) // 100] if percent < 100 else "Done"
        run.progress({"name": name, "step": step, "percent": percent})  # Returns at once, also while the node is down.
        print(f"{percent:3} %  {step}", flush=True)
        if percent < 100:
            time.sleep(seconds / 100 * random.uniform(0.3, 1.7))
