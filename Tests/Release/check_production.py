#!/usr/bin/python3 -B
"""Runs docs/install/production.md on three fresh Debian systems with systemd, replaces the first one, and then all three.

usage: Tests/Release/check_production.py RELEASE

RELEASE is a folder that cluster/maintainers/release has written. The check needs root, debootstrap, MinIO and Docker, which gives each
system its own files and network namespace.
"""

import contextlib
import json
import os
import pathlib
import shutil
import sys
import tempfile
import urllib.parse

from check_install import BOOT, FOR_SYSTEMD, FRESH, create_debian
from release_checks import Page, log, object_store, run, succeeds

from harness.node import ROOT, until

PAGE = ROOT / "docs/install/production.md"
NETWORK = f"tidings-production-{os.getpid()}"
PREFIX = f"10.76.{os.getpid() % 256}."  # In place of 10.0.0., which the host may use.
GATEWAY = PREFIX + "254"
IMAGE = f"{FRESH}:production"
# What a rented machine has, and a client for MQTT. All machines trust one SSH key.
DOCKERFILE = f"""FROM {FRESH}
ENV DEBIAN_FRONTEND=noninteractive container=docker
RUN apt-get update && apt-get install -y --no-install-recommends systemd openssh-server mosquitto-clients \\
 && rm -r /var/lib/apt/lists/* && ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519 \\
 && cp ~/.ssh/id_ed25519.pub ~/.ssh/authorized_keys && echo 'StrictHostKeyChecking no' >~/.ssh/config
"""


class Machine(Page):
    """One of the three machines, with a shell of root that keeps its variables."""

    def __init__(self, number, package, store):
        self.number, self.address = number, f"{PREFIX}{number}"
        folder = pathlib.Path(tempfile.mkdtemp(dir=package.parent))
        shutil.copy(package, folder)
        replacements = {
            "10.0.0.": PREFIX,
            "https://s3.example.com": store["AWS_ENDPOINT_URL"],
            "YOUR-KEY-ID": store["AWS_ACCESS_KEY_ID"],
            "YOUR-SECRET-KEY": store["AWS_SECRET_ACCESS_KEY"],
        }
        super().__init__(PAGE, folder, replacements)
        self.container = run(
            *("docker", "run", "--detach", "--hostname", f"machine-{number}", "--volume", f"{folder}:{folder}"),
            *("--network", NETWORK, "--ip", self.address, "--network-alias", "events.example.com"),
            *(*FOR_SYSTEMD, IMAGE, "sh", "-c", BOOT),
        )
        until(lambda: succeeds("docker", "exec", self.container, "systemctl", "is-active", "ssh"), 120, "systemd")
        self.output_of(f"mv {folder}/*.deb .")

    def shell(self):
        return ["docker", "exec", "--workdir", "/root", self.container, "bash", "-c"]

    def follow(self, *places):
        """Runs the blocks that are marked with one of these words."""
        for block in self.blocks:
            self.follow_block(block, places)

    def follow_block(self, block, places):
        if block.kind == "console":
            if block.words[1] in places:
                self.run_console(block)
        elif "first" in places:
            self.write(block)
            self.output_of(f"mv {self.folder}/{block.words[1]} .")

    def write(self, block):
        (self.folder / block.words[1]).write_text(self.localize("\n".join(block.lines) + "\n"))

    def block_with(self, text):
        [block] = [block for block in self.blocks if any(text in line for line in block.lines)]
        return block

    def sign_in(self):
        self.output_of(
            "export TIDINGS_URL=https://events.example.com TIDINGS_CA=~/production/ca.pem TIDINGS_USER=admin"
            " TIDINGS_PASSWORD=$(cat ~/production/admin-password)"
        )

    def query(self, expression):
        url = f"http://127.0.0.1:9090/api/v1/query?query={urllib.parse.quote(expression)}"
        answer = self.output_of(f"curl -sf --retry 30 --retry-all-errors --retry-delay 1 '{url}'")
        return json.loads(answer)["data"]["result"]

    def await_query(self, expression):
        until(lambda: self.query(expression), 300, f"Prometheus to find {expression}")

    def destroy(self):
        run("docker", "rm", "--force", self.container)


@contextlib.contextmanager
def network():
    run("docker", "network", "create", "--subnet", PREFIX + "0/24", "--gateway", GATEWAY, NETWORK)
    try:
        yield
    except AssertionError:
        for container in run("docker", "ps", "--quiet", "--filter", f"network={NETWORK}").split():
            log(run("docker", "exec", container, "journalctl", "--lines", "40", "--no-pager"))
        raise
    finally:
        if containers := run("docker", "ps", "--all", "--quiet", "--filter", f"network={NETWORK}").split():
            run("docker", "rm", "--force", *containers)
        run("docker", "network", "rm", NETWORK)


def follow_page(machines):
    places = [("each", "spare", "first"), ("each", "spare"), ("each", "spare", "third")]
    for block in machines[0].blocks:
        if "third" in block.words:
            await_backup(machines[0])
        for machine, its_places in zip(machines, places):
            machine.follow_block(block, its_places)
    log("the commands of the page work")


def await_backup(machine):
    """A reader needs longer than the backup to get from one step to the next."""
    moment = machine.output_of("date -u +%Y-%m-%dT%H:%M:%S.%3NZ").strip()
    machine.output_of("tidings pub unrelated 'An idle backup writes only every other minute.' --ttl 1s")
    show = "(set -a; . /etc/tidings/backup.env; tidings restore --show --json $BACKUP_PLACE)"
    until(lambda: json.loads(machine.output_of(show))["time"] > moment, 300, "the backup to reach the present")


def check_clients(machine):
    mqtt = "--cafile ca.pem -h events.example.com -p 8883 -u admin -P $TIDINGS_PASSWORD"
    machine.output_of(f"mosquitto_pub {mqtt} -q 1 -t orders/43 -m 'one tea'")
    assert machine.output_of("tidings sub orders/43 --since earliest -n 1") == "one tea\n"
    exposed = machine.output_of(r"""awk '$4 == "0A" && $2 ~ /^0+:/ { sub(/.*:/, "", $2); print $2 }' /proc/net/tcp*""")
    assert {int(port, 16) for port in exposed.split()} == {22, 443, 8883}, exposed
    log("MQTT works over TLS, and only SSH and the two TLS ports listen on public addresses")


def check_monitoring(machines):
    for machine in machines:
        machine.await_query('count(up{job="tidings"} == 1) == 3')
        machine.await_query('count(tidings_backup_state{state="current"} == 1) == 3')
        machine.output_of("systemctl is-active tidings-backup tidings-verify.timer && systemctl start tidings-verify")
    log("each Prometheus scrapes three brokers, and the backup is current and intact after the rehearsal")


def replace_first(machines, create):
    """Does what the page says for a failed machine."""
    first, second, _ = machines
    first.destroy()
    second.sign_in()
    second.output_of("tidings pub orders/44 'while one is lost'")
    second.await_query('ALERTS{alertname="TidingsNodeDown"}')
    await_backup(second)
    assert not second.query('ALERTS{alertname="TidingsBackupBehind"}')
    assert second.output_of("tidings status | grep backup") == "  backup: current, in s3://backups/production\n"
    log("without the first machine, publishing works, Prometheus notices the loss, and a spare continues the backup")

    new = create(1)
    second.output_of(f"scp -qpr ~/production {new.address}:")
    new.follow("each", "spare")
    second.output_of("tidings status --wait 5m")
    new.sign_in()
    read = f"tidings sub 'orders/#' --since earliest -n 3 --url http://{new.address}:8080"
    assert new.output_of(read).splitlines() == ["two coffees", "one tea", "while one is lost"]
    log("a new machine takes its place")
    machines[0] = new


def renew_certificate(machines):
    def served(machine):
        connect = f"openssl s_client -connect {machine.address}:443 </dev/null 2>/dev/null"
        return machine.output_of(f"for each in 1 2 3; do {connect} | openssl x509 -noout -serial; done | sort -u")

    first = machines[0]
    old = served(first)
    first.follow("renew")
    new = first.output_of("openssl x509 -noout -serial -in authority/node.pem")
    assert new != old
    for machine in machines:
        machine.follow("renewed")
    until(lambda: all(served(machine) == new for machine in machines), 120, "the brokers to load the certificate")
    first.output_of("tidings status")
    log("all brokers serve the renewed certificate")


def restore_all(machines, create):
    await_backup(machines[0])
    machines[0].output_of(f"tar -cf {machines[0].folder}/saved.tar -C ~ production")
    saved = machines[0].folder / "saved.tar"
    for machine in machines:
        machine.destroy()
    machines = [create(number) for number in (1, 2, 3)]
    for machine in machines:
        machine.output_of(f"tar -xf {shutil.copy(saved, machine.folder)} -C ~")
        machine.follow("each")

    first = machines[0]
    look, init = [command for command, _ in first.block_with("tidings init").steps()[:2]]
    assert "the cluster 'production'" in first.output_of(look)
    first.output_of(f"! {{ {init}; }} && test ! -e /var/lib/tidings/init")
    first.follow("restore")
    first.run_console(first.block_with("backup(: current"))
    for machine in machines:
        machine.follow("spare")
    orders = first.output_of("tidings sub 'orders/#' --since earliest -n 3 2>/dev/null")
    assert orders.splitlines() == ["two coffees", "one tea", "while one is lost"]
    log("after the loss of all machines, the page creates no empty cluster, and restores the backup")


def main():
    if len(sys.argv) != 2 or not pathlib.Path(sys.argv[1], "SHA256SUMS").exists():
        sys.exit(__doc__.strip())
    create_debian()
    run("docker", "build", "--tag", IMAGE, "-", input=DOCKERFILE)
    with tempfile.TemporaryDirectory(prefix="tidings-production-") as name, network():
        folder = pathlib.Path(name)
        package = pathlib.Path(shutil.copy(next(pathlib.Path(sys.argv[1]).glob("tidings_*.deb")), folder))
        with object_store(folder, GATEWAY) as store:
            machines = [Machine(number, package, store) for number in (1, 2, 3)]
            follow_page(machines)
            check_clients(machines[0])
            check_monitoring(machines)
            replace_first(machines, lambda number: Machine(number, package, store))
            renew_certificate(machines)
            restore_all(machines, lambda number: Machine(number, package, store))


if __name__ == "__main__":
    main()
