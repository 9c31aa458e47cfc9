"""The JavaScript package, installed like an application installs it, and a Node.js process that runs scripts with it."""

import json
import pathlib
import select
import shutil
import subprocess
import tempfile

from .node import ROOT, until

DEBIAN_MODULES = pathlib.Path("/usr/share/nodejs")
PACKAGE = ROOT / "Sources/Clients/JavaScript"
TIMEOUT = 30  # seconds for one script

# Runs each line of its input as the body of an async function. The exports of the package are global, and `connect` is that for servers.
SHELL = """
import { createInterface } from "node:readline";
import * as tidings from "tidings";
import * as server from "tidings/server";
import Socket from "ws";

Object.assign(globalThis, tidings, server, { Socket });
for await (const line of createInterface({ input: process.stdin })) {
  const result = await (0, eval)(`(async () => { ${JSON.parse(line)} })()`).then((value) => ({ value }), (error) => ({ error: error.stack }));
  console.log(JSON.stringify(result));
}
// Debian's Node.js 18 can keep the socket of an aborted request until the response arrives.
if (process.version.startsWith("v18.")) for (const handle of process._getActiveHandles()) handle.unref?.();
"""


def run(*command, cwd=None):
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True)
    assert done.returncode == 0, f"{command[0]} exited with code {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout


def transports():
    """Returns the names of all transports of the library, so that no test leaves out a new one."""
    script = 'import { transports } from "./src/transports.js"; console.log(...Object.keys(transports))'
    return run("node", "--input-type=module", "--eval", script, cwd=PACKAGE).split()


def install(test_class):
    """Returns the folder of a new project that has the package, React and ws. It exists until the tests of the class have ended."""
    return install_into(pathlib.Path(test_class.enterClassContext(tempfile.TemporaryDirectory())))


def install_into(folder):
    modules = folder / "node_modules"
    (modules / "tidings").mkdir(parents=True)
    (modules / "@types").mkdir()
    tarball = run(PACKAGE / "pack", folder).strip()
    run("tar", "-xzf", tarball, "--strip-components=1", "-C", modules / "tidings")
    for name in ("react", "react-dom", "scheduler", "ws", "@types/react", "@types/react-dom"):
        (modules / name).symlink_to(DEBIAN_MODULES / name)
    (folder / "package.json").write_text('{"type": "module"}')
    (folder / "shell.js").write_text(SHELL)
    return folder


def install_with_yjs(test_class):
    """Like `install`. These packages are copies, because an ES module looks for its imports beside its real path."""
    folder = install(test_class)
    for name in ("yjs", "y-protocols", "lib0", "isomorphic.js"):
        shutil.copytree(
            DEBIAN_MODULES / name, folder / "node_modules" / name, ignore=shutil.ignore_patterns("*.map", "*.cjs")
        )
    return folder


class NodeJS:
    """Has the methods of a browser's `Page`. At the end, the process must exit by itself and must not have printed a warning."""

    def __init__(self, project):
        self.errors = tempfile.TemporaryFile("w+")
        self.process = subprocess.Popen(
            ["node", "shell.js"],
            cwd=project,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self.errors,
            text=True,
        )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        with self.process, self.errors:
            try:
                self.process.stdin.close()
                self.process.wait(10)
            finally:
                self.process.kill()
            assert (self.process.returncode, self.error_output()) == (0, ""), self.error_output()

    def error_output(self):
        self.errors.seek(0)
        return self.errors.read()

    def run(self, body):
        print(json.dumps(body), file=self.process.stdin, flush=True)
        assert select.select([self.process.stdout], [], [], TIMEOUT)[0], f"timed out after {TIMEOUT} s: {body}"
        result = json.loads(self.process.stdout.readline() or json.dumps({"error": self.error_output()}))
        assert "error" not in result, result["error"]
        return result.get("value")

    def evaluate(self, script):
        return self.run(f"return {script}")

    def until(self, script, seconds=15.0):
        return until(lambda: self.evaluate(script), seconds, script)
