#!/usr/bin/python3 -B
"""Runs empty jobs with the Python library's worker, beside a work queue of JetStream with nats-py.
usage: Tests/Benchmarks/measure_workers.py [JOBS [ROUNDS]]

Both servers sync each write, and both workers wait until their acknowledgements are confirmed. The last column of JetStream has
its usual worker, which does not wait for that. Each figure is the median of the rounds. This is not a test.
"""

import json
import os
import pathlib
import socket
import statistics
import subprocess
import sys
import tempfile

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "System"))

from comparison import print_table
from harness import tools
from harness.documents import PYTHON_CLIENT
from harness.node import Node, free_port, until
from measure_libraries import NATS, processor_time

CONCURRENCIES = (1, 32)
SINGLES = 0.1  # jobs that run one at a time, for each job of the other load

# For each line of its input, the client publishes the jobs and prints an empty line. After the next line, it runs the jobs, and
# prints the seconds and its own CPU seconds.
CLIENT = """
import asyncio, contextlib, json, sys, time

DATA = "x" * 100

async def with_tidings(url, _):
    import tidings

    client = tidings.AsyncClient(url)

    async def fill(name, count):
        await asyncio.gather(*(client.enqueue(name, DATA) for _ in range(count)))

    async def work(name, count, concurrency):
        async def handle(job):
            nonlocal count
            count -= 1
            if count == 0:
                worker.cancel()

        worker = asyncio.create_task(client.work(name, name, handle, concurrency=concurrency))
        with contextlib.suppress(asyncio.CancelledError):
            await worker

    return fill, work

async def with_nats(url, confirms):
    import nats

    connection = await nats.connect(url)
    stream = connection.jetstream(timeout=600)

    async def fill(name, count):
        await stream.add_stream(name=name, subjects=[name])
        for start in range(0, count, 500):
            await asyncio.gather(*(stream.publish(name, DATA.encode()) for _ in range(min(500, count - start))))

    async def work(name, count, concurrency):
        jobs = await stream.pull_subscribe(name, durable=name)
        while count > 0:
            batch = await jobs.fetch(min(count, concurrency), timeout=60)
            await asyncio.gather(*(job.ack_sync(60) if confirms else job.ack() for job in batch))
            count -= len(batch)
        await connection.flush()

    return fill, work

async def main(url, confirms):
    fill, work = await (with_nats if url.startswith("nats") else with_tidings)(url, confirms == "True")
    while line := await asyncio.to_thread(sys.stdin.readline):
        name, count, concurrency = json.loads(line)
        await fill(name, count)
        print(flush=True)
        await asyncio.to_thread(sys.stdin.readline)
        began, used = time.perf_counter(), time.process_time()
        await work(name, count, concurrency)
        print(json.dumps([time.perf_counter() - began, time.process_time() - used]), flush=True)

asyncio.run(main(*sys.argv[1:]))
"""


def measure(python, url, server, jobs, rounds, confirms=True, **options):
    """Returns three columns: the time, the worker's CPU time and the server's CPU time, in µs per job."""
    columns = [{}, {}, {}]
    command = [python, "-B", "-c", CLIENT, url, str(confirms)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, **options) as client:

        def ask(line):
            print(line, file=client.stdin, flush=True)
            return client.stdout.readline()

        def run(number, count, concurrency):
            ask(json.dumps([f"jobs-{confirms}-{concurrency}-{number}", count, concurrency]))
            before = processor_time(server)
            seconds = json.loads(ask(""))
            return [each / count * 1e6 for each in (*seconds, processor_time(server) - before)]

        for concurrency in CONCURRENCIES:
            count = max(1, int(jobs * SINGLES)) if concurrency == 1 else jobs
            for column, values in zip(columns, zip(*(run(number, count, concurrency) for number in range(rounds)))):
                column[f"{concurrency} at a time"] = statistics.median(values)
    return columns


def measure_nats(jobs, rounds, confirms):
    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    programs, port = tools.installed("nats", *NATS) / "bin", free_port()
    with tempfile.TemporaryDirectory() as folder:
        settings = pathlib.Path(folder, "nats.conf")
        settings.write_text(
            f'listen: "127.0.0.1:{port}"\njetstream {{ store_dir: "{folder}", sync_interval: always }}\n'
        )
        with subprocess.Popen([programs / "nats-server", "-c", settings], stderr=subprocess.DEVNULL) as server:
            try:
                until(is_listening, 30, "nats-server to listen")
                return measure(programs / "python", f"nats://127.0.0.1:{port}", server, jobs, rounds, confirms)
            finally:
                server.terminate()


def main(jobs=10_000, rounds=3):
    results = {"JetStream": measure_nats(jobs, rounds, confirms=True)}
    with Node() as node:
        node.wait_for_write_ahead_log()
        environment = os.environ | {"PYTHONPATH": str(PYTHON_CLIENT)}
        results["Tidings"] = measure(sys.executable, node.url, node.process, jobs, rounds, env=environment)
    results["JetStream, unconfirmed"] = measure_nats(jobs, rounds, confirms=False)
    titles = ("µs per job", "the worker's CPU µs per job", "the server's CPU µs per job")
    for title, columns in zip(titles, zip(*results.values())):
        print_table(title, results, columns)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
