"""Checks that linters cannot make: lengths, names, up-to-date documents and working links."""

import ast
import gc
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from functools import cache
from itertools import count, pairwise
from pathlib import Path

import msgspec
import pytest
from markdown_it import MarkdownIt

from cortex import settings
from cortex.dispatch.catalog import COMMANDS, OPERATIONS

ROOT = Path(__file__).parent.parent
SOURCES = sorted((ROOT / "src").rglob("*.py"))
PAGES = sorted((ROOT / "docs").rglob("*.md"))

HELP_LINES_MAX = 40
FILE_LINES_MAX = 800
# One file that an outsider copies and runs: it holds signatures, both logs, the rules and receipts and imports nothing.
FILE_LINES_MAX_OF = {
    "src/cortex/verify.py": 1_650,
    # Made by a script: nobody writes a line of it.
    "src/cortex/methods.py": 10_000,
    "src/cortex/requests.py": 10_000,
}
FUNCTION_LINES_MAX = 80
FORBIDDEN_MODULES = {"utils", "helpers", "common", "core", "engine", "manager", "misc"}
# Programs written for CORTEX 4 import `cortex.engine.CortexEngine`.
EARLIER_FACE = "src/cortex/engine.py"
EMPTY_NAMES = r"(?i)told|made|found|given|held|kept|taken|opened|of|again|apart|aside|here|there|near"
PARTICIPLES = r"[a-z]{2,}(ed|ing)|said|seen|shown|written|heard|begun|built|chosen|grown|hidden|lost|sent|broken|undone"
# Verbs and nouns that end like a participle.
NOT_PARTICIPLES = r"[a-z]*(eed|thing)|embed|expected|shed|bring|string|finding|padding|heading|setting|warning"
ONE_SENTENCE = r"[A-Z][^.]*(\.\w[^.]*)*\."

Function = ast.FunctionDef | ast.AsyncFunctionDef


# One process reads the sources once for all of them.
pytestmark = pytest.mark.xdist_group("tidy")


@contextmanager
def without_garbage_collection() -> Iterator[None]:
    """Keep the collector away from syntax trees. They have no cycles, and scanning them triples the time to parse."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


@cache
@without_garbage_collection()
def modules() -> dict[str, ast.Module]:
    """Every module of the package, by its path."""
    return {str(path.relative_to(ROOT)): ast.parse(path.read_text()) for path in SOURCES}


@pytest.fixture(scope="module", autouse=True)
def _parsed_source() -> None:
    """Parse in a fixture, so that the recorded durations divide its time among these tests."""
    modules()


def walk_statements(node: ast.AST) -> Iterator[ast.AST]:
    """Yield the statements below `node`, at any depth. Unlike `ast.walk`, skip the far more numerous expressions."""
    for field in ("body", "orelse", "handlers", "finalbody", "cases"):
        for child in getattr(node, field, ()):
            yield child
            yield from walk_statements(child)


def public_definitions(node: ast.Module | ast.ClassDef) -> Iterator[Function | ast.ClassDef]:
    """Functions, classes and the methods of classes that others may use; not what is inside of a function."""
    for child in node.body:
        if isinstance(child, Function | ast.ClassDef) and not child.name.startswith("_"):
            yield child
            if isinstance(child, ast.ClassDef):
                yield from public_definitions(child)


def test_modules_are_short_and_have_descriptive_names() -> None:
    lines = {path: (ROOT / path).read_text().count("\n") for path in modules()}

    assert [f"{path}: {n}" for path, n in lines.items() if n > FILE_LINES_MAX_OF.get(path, FILE_LINES_MAX)] == []
    assert [path for path in modules() if Path(path).stem in FORBIDDEN_MODULES and path != EARLIER_FACE] == []


def test_a_module_opens_with_a_sentence() -> None:
    opening = {path: (ast.get_docstring(module) or "").partition("\n\n")[0] for path, module in modules().items()}

    assert [path for path, text in opening.items() if not text] == []
    assert [
        path for path, text in opening.items() if path.endswith("__init__.py") and not re.fullmatch(ONE_SENTENCE, text)
    ] == []


def test_a_function_is_short() -> None:
    functions = [
        (path, f) for path, module in modules().items() for f in walk_statements(module) if isinstance(f, Function)
    ]

    assert [
        f"{path}: {f.name}" for path, f in functions if (f.end_lineno or 0) - f.lineno + 1 > FUNCTION_LINES_MAX
    ] == []


def test_public_names_are_not_bare_participles() -> None:
    assert [
        f"{path}: {one.name}"
        for path, module in modules().items()
        for one in public_definitions(module)
        if re.fullmatch(EMPTY_NAMES, one.name)
    ] == []


def is_vague_name(name: str) -> bool:
    word = name[:1].lower() + name[1:]
    if re.fullmatch(NOT_PARTICIPLES, word):
        return False
    return bool(re.fullmatch(EMPTY_NAMES, word) or re.fullmatch(PARTICIPLES, word))


@without_garbage_collection()
def test_helpers_of_tests_are_not_bare_participles() -> None:
    """Name a function by a verb and its object, and a fixture or a class by a noun."""
    assert [
        f"{path.relative_to(ROOT)}: {node.name}"
        for path in sorted((ROOT / "tests").rglob("*.py"))
        for node in walk_statements(ast.parse(path.read_bytes()))
        if isinstance(node, Function | ast.ClassDef) and is_vague_name(node.name.lstrip("_"))
    ] == []


def test_public_class_names_are_unique() -> None:
    seen: dict[str, list[str]] = {}
    for path, module in modules().items():
        for node in module.body:
            if isinstance(node, ast.ClassDef) and not node.name.startswith("_"):
                seen.setdefault(node.name, []).append(path)

    assert {name: places for name, places in seen.items() if len(places) > 1} == {}


def test_no_class_is_an_engine_a_manager_or_a_mixin() -> None:
    statements = (node for module in modules().values() for node in walk_statements(module))
    names = [node.name for node in statements if isinstance(node, ast.ClassDef)]

    assert [name for name in names if re.search(r"(Engine|Manager|Mixin|V\d+)$", name) and name != "CortexEngine"] == []


def test_a_possessive_group_ends_with_a_failing_branch() -> None:
    """Before Python 3.11.5, `(?:a+b)*+` goes on from where its last, failed round stopped. `|(?!)` resets the position."""
    unguarded = re.compile(r"(?<!\|\(\?!\))(?<![^\\]\\)\)(?:[*+?]|\{\{?[\d,]*\}?\})\+")

    assert [path for path in modules() if unguarded.search((ROOT / path).read_text())] == []


def test_only_the_registry_runs_sql_on_the_table_of_records() -> None:
    in_sql = re.compile(r"(?i)\b(FROM|INTO|UPDATE|JOIN|TABLE)\s+(\w+\.)?hub_state\b|[\"']hub_state\b|\{RECORD_TABLE\}")

    users = [path for path in modules() if in_sql.search((ROOT / path).read_text())]

    assert users == ["src/cortex/memory/state_records.py"]


def list_tested_values(node: ast.AST) -> list[ast.expr | None]:
    """List the expressions that a node compares, matches, collects, or uses as a key."""
    match node:
        case ast.Compare():
            return [node.left, *node.comparators]
        case ast.Set() | ast.List() | ast.Tuple():
            return [*node.elts]
        case ast.Dict():
            return node.keys
        case ast.Subscript():
            return [node.slice]
        case ast.MatchValue():
            return [node.value]
    return []


def test_no_code_lists_or_tests_the_names_of_operations() -> None:
    """Declare a property in `@operation`, or use the request's type."""
    names = {operation.name for operation in OPERATIONS} | {operation.tool_name for operation in OPERATIONS}
    # Benchmarks call tools as a client does, and the table of old paths has modules with such names.
    exempt = re.compile(r"/bench/|/base/aliases\.py$")
    inspects_name = re.compile(r"operation\.(name|tool_name|method)\.(startswith|endswith|r?partition|r?split)\(")
    written = {
        path: module
        for path, module in modules().items()
        if not exempt.search(path) and "Generated by scripts/" not in (ast.get_docstring(module) or "")
    }

    assert [
        f"{path}:{value.lineno}: {value.value}"
        for path, module in written.items()
        for node in ast.walk(module)
        for value in list_tested_values(node)
        if isinstance(value, ast.Constant) and value.value in names
    ] == []
    assert [path for path in written if inspects_name.search((ROOT / path).read_text())] == []


def test_no_request_takes_a_bare_datetime() -> None:
    for operation in OPERATIONS:
        for field in msgspec.structs.fields(operation.request):
            assert datetime is not field.type, f"{operation.name}.{field.name}: use Instant"


def test_responses_are_structs_and_request_fields_are_described() -> None:
    for operation in OPERATIONS:
        assert issubclass(operation.response, msgspec.Struct)
        assert operation.about, operation.name
        for field in msgspec.structs.fields(operation.request):
            assert "description" in repr(field.type), f"{operation.name}.{field.name}"


def test_every_command_defines_its_order_and_apply() -> None:
    for command in COMMANDS:
        assert command.order in {"local", "gossip", "consensus", "home"}
        assert "apply" in vars(command)


def test_help_fits_on_one_screen() -> None:
    lines = (ROOT / "src" / "cortex" / "cli" / "help.txt").read_text(encoding="utf-8").splitlines()

    assert len(lines) <= HELP_LINES_MAX
    assert max(map(len, lines)) <= 80


def test_the_readme_begins_with_the_two_commands() -> None:
    blocks = re.findall(r"```sh\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)

    assert blocks[:2] == ["pip install . && cortex quickstart\n", "make test\n"]


@cache
def parse_page(path: Path) -> tuple[set[str], list[str]]:
    """Return the heading anchors of a Markdown page, as GitHub derives them, and the targets of its links and images."""
    anchors: set[str] = set()
    targets: list[str] = []
    tokens = MarkdownIt("commonmark").enable("table").parse(path.read_text(encoding="utf-8"))
    for previous, token in pairwise(tokens):
        parts = token.children or []
        targets += [str(part.attrs[name]) for part in parts for name in ("href", "src") if name in part.attrs]
        if previous.type == "heading_open":
            slug = re.sub(r"[^\w -]", "", "".join(part.content for part in parts).lower()).replace(" ", "-")
            anchors.add(next(name for n in count() if (name := f"{slug}-{n}" if n else slug) not in anchors))
    return anchors, targets


def is_broken_link(folder: Path, target: str) -> bool:
    name, _, anchor = target.partition("#")
    path = (folder / name).resolve()
    return not path.exists() or (bool(anchor) and path.suffix == ".md" and anchor not in parse_page(path)[0])


def test_links_in_the_docs_work() -> None:
    assert [
        f"{path.relative_to(ROOT)}: {target}"
        for path in [*ROOT.glob("*.md"), *PAGES]
        for target in parse_page(path)[1]
        if ":" not in target and is_broken_link(path.parent, path.name + target if target[0] == "#" else target)
    ] == []


def test_docs_mentioned_in_the_source_exist() -> None:
    folders = ["src", "scripts", "deploy", "make", ".github", "docs/monitoring"]
    files = [
        *ROOT.glob("[!.]*"),
        *ROOT.glob("docs/*"),
        *(path for name in folders for path in (ROOT / name).rglob("*")),
    ]
    # Benchmarks and demonstrations mention the docs of invented projects.
    # An existing checkout may hold the file list of an older build.
    skipped = re.compile(r"\.(pyc|onnx|jsonl?)$|/bench/data/|\.egg-info/")
    mention = re.compile(r"(?<![\w/])docs/[\w/-]+\.[a-z]+(?:#[\w-]+)?")

    assert [
        f"{path.relative_to(ROOT)}: {target}"
        for path in files
        if path.is_file() and not skipped.search(path.relative_to(ROOT).as_posix())
        for target in mention.findall(path.read_text(encoding="utf-8", errors="replace"))
        if is_broken_link(ROOT, target)
    ] == []


def test_the_index_of_scripts_is_complete() -> None:
    listed = re.findall(r"`(\w+\.(?:py|sh))`", (ROOT / "scripts" / "README.md").read_text())
    scripts = {path.name for path in (ROOT / "scripts").rglob("*") if path.suffix in {".py", ".sh"}}

    assert set(listed) == scripts


def test_scripts_that_make_and_ci_run_exist() -> None:
    callers = [ROOT / "Makefile", *ROOT.glob("make/*.mk"), *ROOT.glob(".github/workflows/*.yml")]
    scripts = re.findall(r"scripts/[\w/]+\.\w+", "\n".join(path.read_text() for path in callers))

    assert [script for script in scripts if not (ROOT / script).is_file()] == []


def test_the_python_examples_of_the_documents_run(tmp_path: Path) -> None:
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / "docs" / "reference" / "python.md").read_text(), re.DOTALL)
    environment = {**os.environ, "HOME": str(tmp_path), "CORTEX_HOME": str(tmp_path), "CORTEX_EMBEDDER_KIND": "none"}

    for block in blocks:
        done = subprocess.run(
            [sys.executable, "-c", block], cwd=tmp_path, env=environment, capture_output=True, check=False
        )
        assert done.stderr == b"", block

    assert len(blocks) >= 3


def test_documents_have_no_unfilled_placeholders() -> None:
    text = "\n".join(path.read_text() for path in [ROOT / "README.md", *PAGES])

    assert "@@" not in re.sub(r"@@ -[\d,]+ \+[\d,]+ @@", "", text), "other than the hunk header of a diff"


def test_tests_do_not_use_the_real_home_folder() -> None:
    pwd = pytest.importorskip("pwd")
    person = Path(pwd.getpwuid(os.getuid()).pw_dir)

    chosen = settings.load()

    assert not chosen.home.is_relative_to(person / ".cortex")
    assert not chosen.embedder_folder.is_relative_to(person / ".cache")
