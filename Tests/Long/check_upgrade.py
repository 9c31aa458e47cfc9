#!/usr/bin/python3 -B
"""Upgrades a cluster from one build to another, node by node and under load, and then goes back.

usage: Tests/Long/check_upgrade.py OLD NEW

OLD and NEW are programs with different versions, for example bin/tidings from the tarballs of two releases.
"""

import sys

from release_checks import log, run

from harness.cluster import Cluster
from harness.workload import Workload


def versions(node):
    return {each["name"]: each["version"] for each in node.status()["nodes"] if each["state"] == "alive"}


def roll(cluster, workload, program):
    """Follows the steps of docs/operate/upgrading.md."""
    version = run(program, "--version").split()[1]
    for node in cluster.nodes:
        node.program = program
        run(program, "check-config", *node.command()[2:])
        assert node.terminate(60) == 0, f"{node.name} did not stop cleanly"
        node.start()
        run(program, "status", "--wait", "2m", "--url", node.url)
        workload.wait_for_publishes(60)
        assert versions(node)[node.name] == version
        log(f"{node.name} runs {version}")
    cluster.wait_healthy()
    assert list(versions(cluster.brokers[0]).values()) == [version] * len(cluster.nodes)


def main():
    if len(sys.argv) != 3:
        sys.exit(__doc__.strip())
    old, new = sys.argv[1:]
    if run(old, "--version") == run(new, "--version"):
        sys.exit("The programs have the same version, so the check could not see which one a node runs.")
    cluster = Cluster(shards=16, options=("--drain-window", "2s"))
    for node in cluster.nodes:
        node.program = old
    topics = [f"upgrade/{number}" for number in range(24)]
    with cluster:
        with Workload(cluster, topics, rate=5, subscribers=6, separate_process=True) as workload:
            workload.wait_for_publishes(60)
            roll(cluster, workload, new)
            roll(cluster, workload, old)
            report = workload.finish()
        print(report, flush=True)
        assert report.is_good and not report.unknown, report.problems[:10]
        assert len(cluster.read_all("upgrade/#")) == report.acknowledged, "the old build cannot read all that both have written"
    log("no message was lost or duplicated")


if __name__ == "__main__":
    main()
