#!/usr/bin/python3 -B
"""Measures the first cluster/up in a fresh clone, until a message is stored. It takes minutes for each commit, and needs an idle machine.
usage: Tests/Long/measure_first_start.py [COMMIT]...

The default is HEAD. To compare two commits, let them take turns: OLD HEAD OLD HEAD. The ports from 8080 on must be free.
"""

import pathlib
import subprocess
import sys
import tempfile
import time
import urllib.request

ROOT = pathlib.Path(__file__).resolve().parents[2]


def measure(commit, clone):
    subprocess.run(["git", "clone", "--quiet", ROOT, clone], check=True)
    subprocess.run(["git", "-C", clone, "checkout", "--quiet", "--detach", commit], check=True)
    began = time.monotonic()
    with subprocess.Popen([f"{clone}/cluster/up"], stdout=subprocess.PIPE, text=True) as up:
        try:
            if not any("Ctrl-C stops" in line for line in up.stdout):
                sys.exit(f"{commit}: cluster/up failed; see its errors above")
            urllib.request.urlopen("http://127.0.0.1:8080/v1/topics/orders/42", b"two coffees", timeout=10).close()
            return time.monotonic() - began
        finally:
            up.terminate()
            up.communicate()


def main(commits):
    if any(commit.startswith("-") for commit in commits):
        sys.exit(__doc__)
    for commit in commits or ["HEAD"]:
        with tempfile.TemporaryDirectory(prefix="tidings-first-start-") as folder:
            print(f"{commit}: {measure(commit, f'{folder}/tidings'):.0f} s", flush=True)


if __name__ == "__main__":
    main(sys.argv[1:])
