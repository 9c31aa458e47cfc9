"""A broker gives the links of its edges to several event loops. These tests use real TLS and real threads."""

import os
import pathlib

from harness.cluster import Cluster
from harness.node import until
from harness.splitting import split
from harness.workload import Workload


def test_links_on_several_loops_survive_breaks_and_a_split():
    """Subscribers miss nothing while edges are killed or paused, a shard splits and the broker restarts, and no link leaks"""
    loops = {"broker_options": ("--event-loops", "3"), "edge_options": ("--event-loops", "2")}
    with Cluster(brokers=1, edges=3, shards=2, **loops) as cluster:
        [broker] = cluster.brokers

        def wait_for_links(count):
            until(lambda: broker.metric("tidings_links") == count, 30, f"the broker to have {count} links")

        def link_sockets():
            rows = [line.split() for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()][1:]
            on_port = {f"socket:[{row[9]}]" for row in rows if row[1].endswith(f":{broker.cluster_port:04X}")}
            folder = f"/proc/{broker.process.pid}/fd"
            return sum(os.path.realpath(f"{folder}/{name}").endswith(tuple(on_port)) for name in os.listdir(folder))

        with Workload(cluster, [f"loops/{number}" for number in range(4)], rate=20, subscribers=6) as workload:
            for edge in cluster.edges:
                workload.wait_for_publishes()
                edge.kill()
                wait_for_links(2)
                edge.start(wait=False)
                cluster.wait_healthy()
            cluster.edges[1].pause()
            wait_for_links(2)
            cluster.edges[1].resume()
            wait_for_links(3)
            until(lambda: link_sockets() == 1 + 3, 30, "only the listener and three links to be open")
            split(cluster.edges[2], to=3)
            workload.wait_for_publishes()
            assert broker.terminate(60) == 0, broker.log()
            broker.start(wait=False)
            cluster.wait_healthy()
            workload.wait_for_publishes()
            report = workload.finish()
        assert report.is_good, f"{report}\n" + "\n".join(report.problems[:10])
