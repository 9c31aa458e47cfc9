"""The copy of the repository that `coverage` and `mutants` share, so that one build serves both.

Its programs count the lines that they execute, and contain mutants: small mistakes that are off until the variable MUTANT names one.
Every line keeps its number.
"""

import dataclasses
import hashlib
import json
import os
import pathlib
import random
import re
import shutil
import subprocess
import sys

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[2]
WORK = ROOT / ".build" / "power"
COPY = WORK / "copy"
PROGRAMS = COPY / ".build" / "quick" / "release"
UNIT_TESTS = PROGRAMS / "tidingsPackageTests.xctest"
MODULES = re.findall(r'path: "(Sources/[\w/]+)", kind', (ROOT / "Package.swift").read_text())
PLANTED = 80

# The variables do not begin with TIDINGS_, because a node refuses those that it does not know.
SWITCH_IN_C = """
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static int active_mutant;
static const char *reached_path;
static atomic_bool is_reached[%d];

__attribute__((constructor)) static void read_switch(void) {
  active_mutant = getenv("MUTANT") ? atoi(getenv("MUTANT")) : 0;
  reached_path = getenv("MUTANTS_REACHED");
}

int tidings_is_mutant(int number) {
  if (reached_path && !is_reached[number]) {
    int file = open(reached_path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0666);
    if (file >= 0) {
      is_reached[number] = dprintf(file, "%%d\\n", number) > 0;
      close(file);
    }
  }
  return number == active_mutant;
}
""" % (PLANTED + 1)

# With relocation, the counters live in a mapped file, so a node that is killed loses none.
COUNTERS = """
let counters = ["-profile-generate", "-profile-coverage-mapping", "-Xllvm", "-runtime-counter-relocation"]
for target in package.targets where !cTargets.contains(where: { $0 === target }) {
  if target.path!.hasPrefix("Sources/") { target.swiftSettings! += [.unsafeFlags(counters)] }
  if target.type != .regular { target.linkerSettings = [.unsafeFlags(["-profile-generate"])] }
}
package.targets.append(.target(name: "CMutants", path: "Sources/System/C/CMutants", cSettings: [.define("_GNU_SOURCE")]))
package.targets.first { $0.name == "Core" }!.dependencies.append("CMutants")
// These tests read the sources, and would object to the mutants. They execute nothing of the product.
package.targets.removeAll { $0.name == "AboutTidy" }
"""

ADDITIONS = {
    "Package.swift": COUNTERS,
    "Sources/System/C/CMutants/switch.c": SWITCH_IN_C,
    "Sources/System/C/CMutants/include/CMutants.h": "int tidings_is_mutant(int number);\n",
    "Sources/Base/Core/Mutants.swift": "import CMutants\n"
    "@inline(never) public func isMutant(_ number: Int32) -> Bool { tidings_is_mutant(number) != 0 }\n",
}


@dataclasses.dataclass
class Mutant:
    """A mistake as Mistakes.swift prints it, with the number that turns it on."""

    number: int
    file: str
    line: int
    start: int
    end: int
    kind: str
    wrong: str

    def right(self):
        return (ROOT / self.file).read_bytes()[self.start : self.end].decode()

    def switched(self):
        if not self.wrong:
            return f"if !isMutant({self.number}) {{ {self.right()} }}"
        return f"(isMutant({self.number}) ? ({self.wrong}) : ({self.right()}))"

    def overlaps(self, other):
        return self.file == other.file and self.start < other.end and other.start < self.end

    def __str__(self):
        change = " ".join(self.right().split()) + (f"  →  {self.wrong}" if self.wrong else "")
        return f"{self.file}:{self.line}: {self.kind}: {change}"


def fail(message):
    sys.exit(f"{pathlib.Path(sys.argv[0]).name}: {message}")


def from_toolchain(path):
    """Returns a file of the Swift toolchain. A program of that name on the PATH can be from another LLVM, with other formats."""
    advice = "install a complete toolchain, Swift 6.3 or later, from swift.org/install"
    if not shutil.which("swiftc"):
        fail(f"'swiftc' is not on the PATH; {advice}")
    target = json.loads(subprocess.check_output(["swiftc", "-print-target-info"]))
    found = pathlib.Path(target["paths"]["runtimeResourcePath"]).parents[1] / path
    if not found.exists():
        fail(f"{found} is missing; {advice}")
    return found


def environment(**variables):
    """The variables for a build or a test in the copy. Without LLVM_PROFILE_FILE, each process would leave a file of counters."""
    inherited = {name: value for name, value in os.environ.items() if name not in ("TIDINGS_BINARY", "MUTANT")}
    return inherited | {"TIDINGS_BUILD": "quick", "LLVM_PROFILE_FILE": os.devnull} | variables


def repository_files():
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.check_output(command, cwd=ROOT, text=True).split("\0")
    return sorted(name for name in names if (ROOT / name).is_file())


def product_files():
    return [name for name in repository_files() if re.fullmatch(r"Sources/(?!Clients/).*\.swift", name)]


def module_of(file):
    """Returns the folder of the module that a file of the product belongs to."""
    return next(folder for folder in MODULES if file.startswith(f"{folder}/"))


def choose_mutants(seed):
    """Every possible mistake in the product has the same chance."""
    libraries = from_toolchain("lib/swift/host/libSwiftParser.so").parent
    finder = WORK / "mistakes"
    linking = ["-I", libraries, "-L", libraries, "-Xlinker", "-rpath", "-Xlinker", libraries]
    subprocess.run(["swiftc", HERE / "Mistakes.swift", *linking, "-o", finder], check=True)
    mistakes = subprocess.check_output([finder, *product_files()], cwd=ROOT).splitlines()
    random.Random(seed).shuffle(mistakes)
    chosen = []
    while len(chosen) < PLANTED:
        mutant = Mutant(len(chosen) + 1, **json.loads(mistakes.pop()))
        if not any(mutant.overlaps(other) for other in chosen):
            chosen.append(mutant)
    return chosen


def write_copy(mutants):
    """Files with the same content keep their times, so they are not compiled again."""
    files = {name: (ROOT / name).read_bytes() for name in repository_files()}
    for mutant in sorted(mutants, key=lambda mutant: -mutant.start):
        text = files[mutant.file]
        files[mutant.file] = text[: mutant.start] + mutant.switched().encode() + text[mutant.end :]
    for name in {mutant.file for mutant in mutants}:
        if not name.startswith("Sources/Base/Core/") and not re.search(rb"^public import Core$", files[name], re.M):
            files[name] += b"public import Core\n"
    for name, addition in ADDITIONS.items():
        files[name] = files.get(name, b"") + addition.encode()

    for name, content in files.items():
        path = COPY / name
        if not path.exists() or path.read_bytes() != content:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)
        if (ROOT / name).exists():
            shutil.copymode(ROOT / name, path)
    for path in list(COPY.glob("[!.]*/**/*")):
        if path.is_file() and str(path.relative_to(COPY)) not in files:
            path.unlink()


def culprits(log, mutants):
    """Returns the mutant that is nearest to each error in its file."""
    found = []
    for path, line in re.findall(r"^(/\S+):(\d+):\d+: error:", re.sub(r"\x1b\[[\d;]*m", "", log), re.M):
        suspects = [mutant for mutant in mutants if COPY / mutant.file == pathlib.Path(path)]
        if suspects:
            found.append(min(suspects, key=lambda mutant: abs(mutant.line - int(line))))
    return found


def build(seed=None):
    """Brings the copy and its build up to date, and returns its mutants in random order. Without a seed, it keeps the last one."""
    WORK.mkdir(parents=True, exist_ok=True)
    inputs = [*(ROOT / name for name in product_files()), HERE / "Mistakes.swift"]
    digest = hashlib.sha256(b"".join(bytes(path) + path.read_bytes() for path in inputs)).hexdigest()
    plan = WORK / "mutants.json"
    saved = json.loads(plan.read_text()) if plan.exists() else {"for": [1, None]}
    seed = saved["for"][0] if seed is None else seed
    is_current = saved["for"] == [seed, digest]
    mutants = [Mutant(**fields) for fields in saved["mutants"]] if is_current else choose_mutants(seed)

    log = WORK / "build.log"
    script = 'root=$PWD; source cluster/lib.sh; need_packages "${build_packages[@]}"; build_optimised --build-tests --disable-xctest'
    print(f"Building in {COPY.relative_to(ROOT)}; the output is in {log.relative_to(ROOT)}.", flush=True)
    while True:
        plan.write_text(json.dumps({"for": [seed, digest], "mutants": [vars(mutant) for mutant in mutants]}))
        write_copy(mutants)
        with open(log, "w") as output:
            done = subprocess.run(["bash", "-c", script], cwd=COPY, env=environment(), stdout=output, stderr=output)
        if done.returncode == 0:
            return mutants
        # The parser knows no types. The compiler rejects such a mutant before it optimises, and keeps the finished modules.
        rejected = culprits(log.read_text(), mutants)
        if not rejected:
            fail(f"the build failed:\n{log.read_text()[-4000:]}")
        for mutant in [mutant for mutant in mutants if mutant in rejected]:
            print(f"Does not compile, and is left out: {mutant}", flush=True)
            mutants.remove(mutant)
