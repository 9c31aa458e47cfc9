"""PostgreSQL and PgBouncer, and an application whose transactions publish."""

import contextlib
import functools
import json
import os
import pathlib
import random
import shutil
import subprocess
import tempfile
import threading

import psycopg

from .certificates import write_self_signed
from .node import BINARY, free_port, until

PROGRAMS = max(pathlib.Path("/usr/lib/postgresql").glob("*/bin"), default=None)
# Neither program runs as root.
USER = "postgres" if os.getuid() == 0 else None
PASSWORD = "very-secret"


def new_data_directory():
    """Returns a tar archive with the folder `data` of a new server."""
    options = "--no-sync --auth-local=trust --auth-host=scram-sha-256 --username=postgres --no-locale --encoding=UTF8"
    with tempfile.TemporaryDirectory(prefix="tidings-postgres-") as folder:
        os.chmod(folder, 0o777)
        subprocess.check_output([PROGRAMS / "initdb", "--pgdata", "data", *options.split()], user=USER, cwd=folder)
        return subprocess.check_output(["tar", "--create", "data"], cwd=folder)


# initdb costs more than most tests. The copies have the same system identifier, so a node takes them for the same server.
shared_data_directory = functools.cache(new_data_directory)


class Postgres:
    """A server in a temporary folder. The role `shop` owns the database `shop`, and has no special right but to create others."""

    program = BINARY  # That of the node that reads it.

    def __init__(self, *settings, standby_of=None, starts=True, has_own_identifier=False):
        self.settings, self.primary, self.port = settings, standby_of, free_port()
        self.starts = starts  # Only a standby can do without.
        self.has_own_identifier = has_own_identifier

    def __enter__(self):
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="tidings-postgres-"))
        self.folder.chmod(0o777)
        if self.primary:
            self.run(
                "pg_basebackup",
                "--host",
                self.primary.folder,
                "--port",
                str(self.primary.port),
                "--username=postgres",
                "--write-recovery-conf",
                "--checkpoint=fast",
                "--no-sync",
            )
            if self.starts:
                self.start()
            return self
        archive = new_data_directory() if self.has_own_identifier else shared_data_directory()
        subprocess.run(["tar", "--extract"], input=archive, user=USER, cwd=self.folder, check=True)
        self.start()
        with psycopg.connect(host=str(self.folder), port=self.port, user="postgres", autocommit=True) as connection:
            connection.execute(f"CREATE ROLE shop LOGIN CREATEDB PASSWORD '{PASSWORD}'")
            connection.execute("CREATE DATABASE shop OWNER shop")
        return self

    def __exit__(self, *_):
        if self.is_running:
            self.crash()
        shutil.rmtree(self.folder)

    @property
    def is_running(self):
        return (self.folder / "data/postmaster.pid").exists()

    @property
    def url(self):
        return f"postgresql://shop:{PASSWORD}@127.0.0.1:{self.port}/shop"

    def configure(self, line):
        with (self.folder / "data/postgresql.auto.conf").open("a") as file:
            print(line, file=file)

    def wait_for_standby(self):
        """From now on, each commit waits for the standby."""
        self.configure("synchronous_standby_names = '*'")
        self.run("pg_ctl", "reload")
        with self.connect(user="postgres", autocommit=True) as root:
            synchronous = "SELECT FROM pg_stat_replication WHERE sync_state = 'sync'"
            until(lambda: root.execute(synchronous).rowcount, 60, "the standby to become synchronous")

    def dump(self):
        return subprocess.run([PROGRAMS / "pg_dump"], env=self.variables, check=True, capture_output=True).stdout

    def restore(self, dump):
        command = [PROGRAMS / "psql", "--single-transaction", "--set", "ON_ERROR_STOP=1"]
        subprocess.run(command, env=self.variables, input=dump, check=True, capture_output=True)

    def run(self, program, *arguments):
        subprocess.run(
            [PROGRAMS / program, "--pgdata", self.folder / "data", *arguments],
            user=USER,
            cwd=self.folder,
            check=True,
            stdout=subprocess.DEVNULL,
        )

    def start(self):
        settings = " ".join(f"-c {each}" for each in ("listen_addresses=127.0.0.1", *self.settings))
        self.run(
            "pg_ctl", "start", "--log", self.folder / "log", "--options", f"-k {self.folder} -p {self.port} {settings}"
        )

    def crash(self):
        self.run("pg_ctl", "stop", "--mode", "immediate")

    @property
    def variables(self):
        return {"PGHOST": str(self.folder), "PGPORT": str(self.port), "PGUSER": "shop", "PGDATABASE": "shop"}

    def connect(self, **options):
        return psycopg.connect(
            **{"host": str(self.folder), "port": self.port, "user": "shop", "dbname": "shop"} | options
        )

    def query(self, text, values=None):
        with self.connect() as connection:
            result = connection.execute(text, values)
            return result.fetchall() if result.description else None

    def publish(self, topic, data):
        self.query("SELECT tidings.publish(%s, %s)", (topic, json.dumps(data)))

    def pages_read(self, statement):
        with self.connect() as connection:
            connection.execute(statement)  # The first call also reads the catalog.
            plan = connection.execute(f"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {statement}").fetchone()[0][0]["Plan"]
            return plan["Shared Hit Blocks"] + plan["Shared Read Blocks"]

    def install(self, first=""):
        schema = subprocess.check_output([self.program, "postgres", "schema"], text=True)
        self.query(first + schema)

    def options(self, topics="#", url=None):
        """Returns the options of a node that reads this database."""
        (self.folder / "url").write_text((url or self.url) + "\n")
        return "--postgres-file", str(self.folder / "url"), "--postgres-topics", topics

    def wait_for_nodes(self, seconds=60):
        """Waits until a node has stored a cursor, and no row and no gap waits."""
        done = """SELECT cursor LIKE 'v1~%' AND NOT EXISTS (SELECT FROM tidings.outbox) AND NOT EXISTS (SELECT FROM tidings.gaps)
          AND EXISTS (SELECT FROM tidings.checked WHERE run = tidings.run()) FROM tidings.position"""
        until(lambda: self.query(done)[0][0], seconds, "the nodes to publish all rows")


def notice(node):
    """Returns what the status says about the node's database."""
    return next(each for each in node.json("/v1/cluster")["cluster"]["notices"] if "PostgreSQL" in each)


@contextlib.contextmanager
def pooled(postgres):
    """Runs PgBouncer in transaction mode, with TLS. Yields the URL."""
    folder, port = postgres.folder, free_port()
    write_self_signed(folder / "certificate", folder / "key", user=USER)
    (folder / "users").write_text(f'"shop" "{PASSWORD}"\n')
    (folder / "pgbouncer.ini").write_text(f"""[databases]
shop = host={folder} port={postgres.port}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
pool_mode = transaction
server_login_retry = 1
auth_type = scram-sha-256
auth_file = users
client_tls_sslmode = require
client_tls_key_file = key
client_tls_cert_file = certificate
""")
    with subprocess.Popen(["/usr/sbin/pgbouncer", "--quiet", "pgbouncer.ini"], user=USER, cwd=folder) as process:
        try:
            yield f"postgresql://shop:{PASSWORD}@localhost:{port}/shop?sslmode=verify-full&sslrootcert={folder}/certificate"
        finally:
            process.kill()


class Writers(contextlib.AbstractContextManager):
    """Threads that call `write(connection, generator)` in transactions. Some of these are long, and some are rolled back."""

    def __init__(self, postgres, count, write, pause=0.1):
        self.commits, self.stopped, self.errors = 0, threading.Event(), []
        self.threads = [
            threading.Thread(target=self.run, args=(postgres, write, pause, random.Random(seed)))
            for seed in range(count)
        ]
        for thread in self.threads:
            thread.start()

    def run(self, postgres, write, pause, generator):
        while not self.stopped.wait(0.1):
            try:
                with postgres.connect() as connection:
                    while not self.stopped.wait(generator.random() * pause):
                        write(connection, generator)
                        self.stopped.wait(generator.random() * (1 if generator.random() < 0.02 else 0.01))
                        if generator.random() < 0.1:
                            connection.rollback()
                        else:
                            connection.commit()
                            self.commits += 1
            except psycopg.OperationalError:
                continue  # The test has killed the database.
            except Exception as error:
                self.errors.append(error)
                return

    def wait_for(self, commits):
        goal = self.commits + commits
        until(lambda: self.commits >= goal or self.errors, 60, "commits")

    def __exit__(self, *_):
        self.stopped.set()
        for thread in self.threads:
            thread.join()
        assert not self.errors
