"""What linters cannot hold: lengths, names, and that the documents speak of everything there is."""

import ast
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from datetime import datetime
from functools import cache
from pathlib import Path

import msgspec
import pytest

from cortex import errors, settings
from cortex.base import metrics
from cortex.ledger.findings import CODES
from cortex.ops.catalog import COMMANDS, OPERATIONS

ROOT = Path(__file__).parent.parent
SOURCES = sorted((ROOT / "src").rglob("*.py"))
DOCS = "\n".join(path.read_text() for path in [ROOT / "README.md", *sorted((ROOT / "docs").glob("*.md"))])

FILE_LINES_MAX = 800
# One file that an outsider copies and runs: it holds signatures, both logs, the rules and receipts and imports nothing.
FILE_LINES_MAX_OF = {
    "src/cortex/verify.py": 1_420,
    # Made by a script: nobody writes a line of it.
    "src/cortex/methods.py": 10_000,
    "src/cortex/requests.py": 10_000,
}
FUNCTION_LINES_MAX = 60
FORBIDDEN_MODULES = {"utils", "helpers", "common", "core", "engine", "manager", "misc"}
# Programs written for CORTEX 4 import `cortex.engine.CortexEngine`.
EARLIER_FACE = "src/cortex/engine.py"
EMPTY_NAMES = r"(?i)told|made|found|given|held|kept|taken|opened|of|again|apart|aside|here|there|near"
ONE_SENTENCE = r"[A-Z][^.]*(\.\w[^.]*)*\."

Function = ast.FunctionDef | ast.AsyncFunctionDef


# One process reads the sources once for all of them.
pytestmark = pytest.mark.xdist_group("tidy")


@cache
def modules() -> dict[str, ast.Module]:
    """Every module of the package, by its path."""
    return {str(path.relative_to(ROOT)): ast.parse(path.read_text()) for path in SOURCES}


def public_definitions(node: ast.Module | ast.ClassDef) -> Iterator[Function | ast.ClassDef]:
    """Functions, classes and the methods of classes that others may use; not what is inside of a function."""
    for child in node.body:
        if isinstance(child, Function | ast.ClassDef) and not child.name.startswith("_"):
            yield child
            if isinstance(child, ast.ClassDef):
                yield from public_definitions(child)


def test_a_module_is_short_and_has_a_name_that_says_something() -> None:
    lines = {path: (ROOT / path).read_text().count("\n") for path in modules()}

    assert [] == [f"{path}: {n}" for path, n in lines.items() if n > FILE_LINES_MAX_OF.get(path, FILE_LINES_MAX)]
    assert [] == [path for path in modules() if Path(path).stem in FORBIDDEN_MODULES and path != EARLIER_FACE]


def test_a_module_opens_with_a_sentence() -> None:
    opening = {path: (ast.get_docstring(module) or "").partition("\n\n")[0] for path, module in modules().items()}

    assert [] == [path for path, text in opening.items() if not text]
    assert [] == [
        path for path, text in opening.items() if path.endswith("__init__.py") and not re.fullmatch(ONE_SENTENCE, text)
    ]


def test_a_function_is_short() -> None:
    functions = [(path, f) for path, module in modules().items() for f in ast.walk(module) if isinstance(f, Function)]

    assert [] == [
        f"{path}: {f.name}" for path, f in functions if (f.end_lineno or 0) - f.lineno + 1 > FUNCTION_LINES_MAX
    ]


def test_a_public_name_says_more_than_that_something_was_done() -> None:
    assert [] == [
        f"{path}: {one.name}"
        for path, module in modules().items()
        for one in public_definitions(module)
        if re.fullmatch(EMPTY_NAMES, one.name)
    ]


def test_a_public_class_name_stands_for_one_thing() -> None:
    seen: dict[str, list[str]] = {}
    for path, module in modules().items():
        for node in module.body:
            if isinstance(node, ast.ClassDef) and not node.name.startswith("_"):
                seen.setdefault(node.name, []).append(path)

    assert {} == {name: places for name, places in seen.items() if len(places) > 1}


def test_no_class_is_an_engine_a_manager_or_a_mixin() -> None:
    names = [node.name for module in modules().values() for node in ast.walk(module) if isinstance(node, ast.ClassDef)]

    assert [] == [name for name in names if re.search(r"(Engine|Manager|Mixin|V\d+)$", name) and name != "CortexEngine"]


def test_a_possessive_group_ends_with_a_failing_branch() -> None:
    """Before Python 3.11.5, `(?:a+b)*+` goes on from where its last, failed round stopped. `|(?!)` resets the position."""
    unguarded = re.compile(r"(?<!\|\(\?!\))(?<![^\\]\\)\)(?:[*+?]|\{\{?[\d,]*\}?\})\+")

    assert [] == [path for path in modules() if unguarded.search((ROOT / path).read_text())]


def test_no_request_takes_a_bare_datetime() -> None:
    for operation in OPERATIONS:
        for field in msgspec.structs.fields(operation.request):
            assert datetime is not field.type, f"{operation.name}.{field.name}: use Instant"


def test_every_response_is_one_struct_and_every_field_of_a_request_is_described() -> None:
    for operation in OPERATIONS:
        assert issubclass(operation.response, msgspec.Struct)
        assert operation.about, operation.name
        for field in msgspec.structs.fields(operation.request):
            assert "description" in repr(field.type), f"{operation.name}.{field.name}"


def test_every_command_says_its_order_and_applies() -> None:
    for command in COMMANDS:
        assert command.order in {"local", "gossip", "consensus", "home"}
        assert "apply" in vars(command)


def test_the_documents_name_every_operation() -> None:
    for operation in OPERATIONS:
        for line in operation.cli:
            words = " ".join(word for word in line.usage.split() if word.islower())
            assert f"cortex {words}" in DOCS, f"the docs do not mention `cortex {words}`"


def test_the_documents_list_every_route() -> None:
    for operation in OPERATIONS:
        about = operation.about.partition("\n")[0]
        for route in operation.http:
            assert DOCS.count(f"| `{route}` | {about} |") == 1, f"{route}: run scripts/list_routes.py"


def test_the_documents_name_every_setting_error_kind_and_finding() -> None:
    for setting in settings.SETTINGS:
        assert setting.environment in DOCS, setting.environment
    for kind in errors.BY_KIND:
        assert f"`{kind}`" in DOCS, kind
    for code in CODES:
        assert f"`{code}`" in DOCS, code


def test_the_documents_name_every_metric() -> None:
    assert [] == [name for name in metrics.METRICS if f"`{name}`" not in DOCS]


def test_the_readme_begins_with_the_two_commands() -> None:
    blocks = re.findall(r"```sh\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)

    assert ["pip install . && cortex quickstart\n", "make test\n"] == blocks[:2]


def test_links_inside_the_documents_lead_somewhere() -> None:
    for path in [*ROOT.glob("*.md"), *(ROOT / "docs").glob("*.md")]:
        for target in re.findall(r"\]\(([^)#:]+)(?:#[^)]*)?\)", path.read_text()):
            assert (path.parent / target).exists(), f"{path.name}: {target}"


def test_the_python_examples_of_the_documents_run(tmp_path: Path) -> None:
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / "docs" / "python.md").read_text(), re.DOTALL)
    environment = {**os.environ, "HOME": str(tmp_path), "CORTEX_HOME": str(tmp_path)}

    for block in blocks:
        done = subprocess.run(
            [sys.executable, "-c", block], cwd=tmp_path, env=environment, capture_output=True, check=False
        )
        assert b"" == done.stderr, block

    assert len(blocks) >= 3


def test_no_document_has_an_unfilled_place() -> None:
    assert "@@" not in re.sub(r"@@ -[\d,]+ \+[\d,]+ @@", "", DOCS), "other than the hunk header of a diff"


def test_no_test_uses_the_home_of_whoever_runs_it() -> None:
    pwd = pytest.importorskip("pwd")
    person = Path(pwd.getpwuid(os.getuid()).pw_dir)

    chosen = settings.load()

    assert not chosen.home.is_relative_to(person / ".cortex")
    assert not chosen.embedder_folder.is_relative_to(person / ".cache")
