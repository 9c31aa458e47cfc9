"""Rules that keep the system tests reliable on a busy machine. Tests/README.md explains them."""

import ast
import functools
import pathlib
import re

SYSTEM = pathlib.Path(__file__).resolve().parents[1]
FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


@functools.cache
def files():
    return {str(path.relative_to(SYSTEM)): ast.parse(path.read_text()) for path in sorted(SYSTEM.glob("*/test_*.py"))}


def upper_bounds(function):
    """Returns the expressions that the function asserts to be less than something other than a `time_limit`."""
    for node in ast.walk(function):
        method = getattr(getattr(node, "func", None), "attr", None)
        if method in ("assertLess", "assertLessEqual") and "time_limit(" not in ast.unparse(node):
            yield node.args[0]
        condition = node.test if isinstance(node, ast.Assert) else node.args[0] if method == "assertTrue" else None
        if isinstance(condition, ast.Compare) and isinstance(condition.ops[-1], (ast.Lt, ast.LtE)):
            if "time_limit(" not in ast.unparse(condition.comparators[-1]):
                yield [condition.left, *condition.comparators][-2]


def is_short_wait(node):
    """Whether this is a call of `until` that allows less than five seconds."""
    if not isinstance(node, ast.Call) or not ast.unparse(node.func).endswith("until"):
        return False
    limits = [*node.args[1:2], *(each.value for each in node.keywords if each.arg == "seconds")]
    return any(isinstance(getattr(limit, "value", None), (int, float)) and limit.value < 5 for limit in limits)


def bounds_wall_time(function):
    """Whether the function asserts that a time which it has measured is short, or waits only briefly."""
    if any(map(is_short_wait, ast.walk(function))):
        return True
    clock = ["monotonic", "perf_counter"]
    for node in ast.walk(function):
        if isinstance(node, (ast.Assign, ast.Expr)) and re.search(rf"\b({'|'.join(clock)})\b", ast.unparse(node)):
            clock += re.findall(r"^(\w+)(?: =|\.append)", ast.unparse(node))
    return any(re.search(rf"\b({'|'.join(clock)})\b", ast.unparse(each)) for each in upper_bounds(function))


def unmarked_timed_tests(tree):
    """Returns the tests without the mark `alone` that bound wall time, themselves or through a helper of their file."""
    scopes = [tree, *(node for node in tree.body if isinstance(node, ast.ClassDef))]
    functions = [node for scope in scopes for node in scope.body if isinstance(node, FUNCTIONS)]
    helpers = [each.name for each in functions if not each.name.startswith("test") and bounds_wall_time(each)]
    return [
        each
        for each in functions
        if each.name.startswith("test")
        and (bounds_wall_time(each) or any(re.search(rf"\b{name}\(", ast.unparse(each)) for name in helpers))
        and "pytest.mark.alone" not in map(ast.unparse, each.decorator_list)
    ]


def waits_for_log_text(tree):
    calls = (node for node in ast.walk(tree) if getattr(getattr(node, "func", None), "id", None) == "until")
    return [call for call in calls if re.search(r"\.(whole_)?log\(\)|log_path", ast.unparse(call))]


def test_timed_tests_run_alone():
    """A test that bounds wall time uses `time_limit`, or has the mark `alone`. Better still, it bounds a count or CPU time"""
    assert [f"{name}::{test.name}" for name, tree in files().items() for test in unmarked_timed_tests(tree)] == []


def test_no_test_waits_for_a_sentence():
    """A test waits for a field of the status, or with `wait_for_event`, and not for text in a log"""
    assert [f"{name}:{call.lineno}" for name, tree in files().items() for call in waits_for_log_text(tree)] == []


def test_no_test_draws_a_seed():
    """Only Tests/search brings fresh seeds. conftest.py seeds the functions of `random`, but cannot reach these"""
    unseeded = re.compile(r"SystemRandom|\bRandom\(\)|\brandom\.seed\(\)|Math\.random\(")
    files = [*SYSTEM.glob("*/test_*.py"), *SYSTEM.glob("*/*.test.js"), *SYSTEM.glob("harness/**/*.py")]
    assert [path.name for path in files if path != pathlib.Path(__file__) and unseeded.search(path.read_text())] == []


def test_the_rules_find_violations():
    tree = ast.parse("""
def check(self): took = time.monotonic() - began; self.assertTrue(1 < took < 2)
def test_direct(): assert time.monotonic() - began < 2
def test_through_helper(self): self.check()
def test_short_wait(): until(is_ready, 2)
def test_with_limit(): assert time.monotonic() - began < time_limit(2)
def test_long_wait(): until(is_ready, 20)
def test_lower_bound(): assert 2 < time.monotonic() - began; until(lambda: "up" in node.log())
@pytest.mark.alone
def test_marked(): assert time.monotonic() - began < 2
""")
    assert [test.name for test in unmarked_timed_tests(tree)] == [
        "test_direct",
        "test_through_helper",
        "test_short_wait",
    ]
    assert len(waits_for_log_text(tree)) == 1
