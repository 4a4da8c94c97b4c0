"""Classification of code as production code, an example or a test. It decides the order of a result."""

import re
from functools import lru_cache

from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.results import CodeRole
from cortex.code.testing import is_test_case, is_test_code
from cortex.code.units import UnitId

_CACHED_PATHS_MAX = 4_096
_TEST_SUPPORT = re.compile(
    r"(^|/)(e2e|cypress|__mocks__|__fixtures__|Tests|tests?[_-]\w+|\w+[_-]tests|[\w.]+\.\w*Tests?)/"
    r"|(^|/)src/(\w+Test|testFixtures)/"
)
_EXAMPLE_FOLDER = re.compile(r"(?i)(^|/)_?(examples?|samples?|demos?|benchmarks?|benches|playground)/|^docs?(_src)?/")
# Below these folders, `example` and `samples` are names of packages, as in `com.example.shop`, or of pages.
_PACKAGE_ROOT = re.compile(r"(?<![^/])(src|app|lib|com|org|templates)/")


@lru_cache(_CACHED_PATHS_MAX)
def classify_file(path: str) -> CodeRole:
    if is_test_code(path) or _TEST_SUPPORT.search(path):
        return "test"
    if _EXAMPLE_FOLDER.search(_PACKAGE_ROOT.split(path)[0]) or ".stories." in path:
        return "example"
    return "production"


def classify_unit(inquiry: Inquiry, unit: UnitId) -> CodeRole:
    """Classify a symbol by its file, except in Rust, whose tests are in the file that they test."""
    if unit.path.endswith(".rs"):
        symbol = inquiry.get_unit(unit)
        modules = re.split(r"\.|::", symbol.qualified_name)[:-1]
        if is_test_case(unit.path, symbol) or "tests" in modules or "test" in modules:
            return "test"
    return classify_file(unit.path)
