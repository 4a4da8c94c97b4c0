"""Detection of test files, test cases and fixtures."""

import re
from functools import lru_cache

from cortex.code.units import CALLABLE_KINDS, Unit

_TEST_FILE = re.compile(r"(^|/)(test_[^/]*|tests?|[^/]*([._-](test|spec)s?|Tests?|[a-z]IT))\.\w+$|(^|/)tests_\w+\.py$")
# A script such as `scripts/rebuild_specs.js` maintains tests. A runner would execute it when loading it.
_MAINTENANCE_SCRIPT = re.compile(r"(^|/)(scripts?|tools|bin)/(?!test_)[^/]*[_-](test|spec)s\.\w+$")
_TEST_FOLDER = re.compile(r"(^|/)(tests?|spec|__tests__|testdata|[\w.]*\.Tests)/|(^|/)conftest\.py$")
_TEST_NAME = re.compile(r"test|Test|TEST|Benchmark|Example|Fuzz")
_TEST_MARKER = re.compile(r"[@#\[]*([\w.]+(::|\.))?(test|rstest|\w*Test|TestMethod|TestCase|Fact|Theory)\b(?!\.)")
_CACHED_PATHS_MAX = 1_024
_SCRIPT_ENDINGS = (".js", ".jsx", ".mjs", ".cjs", ".ts", ".tsx", ".mts", ".cts")


def is_script(path: str) -> bool:
    """Check whether a file is JavaScript or TypeScript."""
    return path.endswith(_SCRIPT_ENDINGS)


@lru_cache(_CACHED_PATHS_MAX)
def is_test_file(path: str) -> bool:
    if _MAINTENANCE_SCRIPT.search(path):
        return False
    return _TEST_FILE.search(path) is not None and not ("src/main/" in path and path.endswith((".java", ".kt")))


def is_test_code(path: str) -> bool:
    return is_test_file(path) or _TEST_FOLDER.search(path) is not None


def is_fixture(unit: Unit) -> bool:
    return any("fixture" in name and "usefixtures" not in name for name in unit.decorators)


def is_test_case(path: str, unit: Unit) -> bool:
    if unit.kind not in CALLABLE_KINDS or is_fixture(unit) or (path.endswith(".go") and unit.name[:1].islower()):
        return False
    is_named = _TEST_NAME.match(unit.name) is not None and unit.kind != "constructor" and _has_named_tests(path)
    return is_named or unit.kind == "test" or any(map(_TEST_MARKER.match, unit.decorators))


def _has_named_tests(path: str) -> bool:
    """Check whether a name makes a function in this file a test. In JavaScript and Rust, `test_setup` is a helper."""
    if path.endswith(".go"):
        return path.endswith("_test.go")
    return is_test_code(path) and not is_script(path) and not path.endswith(".rs")
