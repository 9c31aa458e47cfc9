"""Runs whole clusters in simulated time: new seeds, and seeds that once failed.

To see what happened in a failed seed, run it again with `tidings-lab sim --seed N --duration 60s`. This gives exactly the same run.
"""

import os
import random
import subprocess
import unittest

from harness.node import LAB

# Each of these seeds found a bug when it was run for the first time.
FAILED_ONCE = [6, 7, 9, 10, 11, 12, 13, 14, 15, 26, 29, 42, 60, 62, 71, 197, 238, 346, 360, 366, 371, 470, 679, 1073, 1146, 1394]
FAILED_ONCE += [424584383095, 424584383124, 424584383126, 424584383129, 424584383170, 424584383194, 424584383243, 424584383245, 424584383257]
FAILED_ONCE += [200304, 200673, 201152, 201363, 300044, 300109, 500424, 800033, 800162, 800407]
FAILED_ONCE += [37, 264, 1092, 1415, 1441, 1920, 217139289589, 820008, 820098, 830110, 475026166344, 880074, 881965, 890068, 199, 1246, 1930]
FAILED_ONCE += [1482, 1584]
# These seeds found a bug in a run of 30 simulated minutes.
FAILED_LONG = [251, 1390]

# The number of new seeds in each run of the tests.
FRESH = 200


def sim(*words, timeout=300):
    return subprocess.run([LAB, "sim", *words], capture_output=True, text=True, timeout=timeout)


class SimulationTests(unittest.TestCase):
    def test_fresh_seeds(self):
        """New seeds violate no guarantee"""
        first = random.randrange(1, 2**40)
        print(f"seeds {first}..{first + FRESH - 1}", flush=True)
        run = sim("--seeds", f"{first}..{first + FRESH - 1}", "--duration", "60s", "--jobs", str(os.cpu_count() or 1))
        self.assertEqual(run.returncode, 0, run.stdout + run.stderr)
        self.assertIn("violations        0", run.stdout)

    def test_seeds_that_failed(self):
        """Seeds that once found a bug violate no guarantee"""
        for seed in FAILED_ONCE:
            run = sim("--seed", str(seed), "--duration", "60s")
            self.assertEqual(run.returncode, 0, f"seed {seed}\n{run.stdout}{run.stderr}")
        for seed in FAILED_LONG:
            run = sim("--seed", str(seed), "--duration", "30m")
            self.assertEqual(run.returncode, 0, f"seed {seed}\n{run.stdout[-10000:]}{run.stderr}")

    def test_same_seed_same_trace(self):
        """The same seed gives the same run in every process"""
        for seed in random.sample(range(1, 2**40), 5):
            traces = {sim("--seed", str(seed), "--duration", "30s").stdout.splitlines()[-1] for _ in range(2)}
            self.assertEqual(len(traces), 1, f"seed {seed}: {traces}")
            self.assertRegex(traces.pop(), r"^trace [0-9a-f]{16}$")

    def test_usage(self):
        """Invalid options are rejected with exit code 2"""
        for words in [[], ["--seed", "x"], ["--seeds", "5..1"], ["--seeds", "5"], ["--seed", "1", "--seeds", "1..2"]]:
            run = sim(*words)
            self.assertEqual(run.returncode, 2, f"{words}: {run.stderr}")


if __name__ == "__main__":
    unittest.main()
