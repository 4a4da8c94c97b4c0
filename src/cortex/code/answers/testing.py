"""Test detection, and building the commands that run selected tests. The commands are shown but never run."""

import posixpath
import re
import shlex
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence

from msgspec.structs import replace

from cortex.code.answers.results import UnitLocation
from cortex.code.index.view import IndexedTree
from cortex.code.trees import paths
from cortex.code.units import CALLABLE_KINDS, Unit

# With more tests than this, a command lists files instead. With too many files, it runs the whole suite.
NAMED_TESTS_MAX = 6
NAMED_FILES_MAX = 40

_TEST_FILE = re.compile(r"(^|/)(test_[^/]*|tests?|[^/]*([._-](test|spec)s?|Tests?|[a-z]IT))\.\w+$")
_TEST_FOLDER = re.compile(r"(^|/)(tests?|spec|__tests__|testdata|[\w.]*\.Tests)/|(^|/)conftest\.py$")
_TEST_NAME = re.compile(r"test|Test|TEST|Benchmark|Example|Fuzz")
_TEST_MARKER = re.compile(r"[@#\[]*([\w.]+(::|\.))?(test|rstest|\w*Test|TestMethod|TestCase|Fact|Theory)\b(?!\.)")
_SCRIPT_RUNNERS = {
    b'"vitest': "npx vitest run",
    b'"jest': "npx jest",
    b'"mocha': "npx mocha",
    b"bun test": "bun test",
    b"node --test": "node --test",
    b'"test"': "npm test --",
}

# Builds a test command from the tests and the manifest's name and content. Test paths are relative to the project.
_Runner = Callable[[Sequence[UnitLocation], str, bytes], list[str]]


def is_test_file(path: str) -> bool:
    return _TEST_FILE.search(path) is not None and not ("src/main/" in path and path.endswith((".java", ".kt")))


def is_test_code(path: str) -> bool:
    return is_test_file(path) or _TEST_FOLDER.search(path) is not None


def is_fixture(unit: Unit) -> bool:
    return any("fixture" in name and "usefixtures" not in name for name in unit.decorators)


def is_test_case(path: str, unit: Unit) -> bool:
    if unit.kind not in CALLABLE_KINDS or is_fixture(unit):
        return False
    is_named = _TEST_NAME.match(unit.name) is not None and is_test_code(path)
    return is_named or unit.kind == "test" or any(map(_TEST_MARKER.match, unit.decorators))


def build_commands(view: IndexedTree, tests: Iterable[UnitLocation]) -> list[str]:
    """Build one test command per project, to be run from the root of the tree."""
    projects: dict[tuple[_Runner, str], list[UnitLocation]] = defaultdict(list)
    for test in tests:
        if known := _RUNNERS.get(view.language(test.path) or ""):
            runner, names = known
            manifests = (paths.join(folder, name) for folder in paths.ancestors(test.path) for name in names)
            manifest = next(filter(view.has_file, manifests), "")
            path = test.path.removeprefix(f"{paths.parent(manifest)}/")
            projects[runner, manifest].append(replace(test, path=_protect_path(path)))
    commands = []
    for (runner, manifest), members in projects.items():
        folder, name = posixpath.split(manifest)
        if command := shlex.join(runner(members, name, view.read_file(manifest) or b"")):
            commands.append(f"(cd {shlex.quote(_protect_path(folder))} && {command})" if folder else command)
    return sorted(commands)


def _protect_path(path: str) -> str:
    """Prefix a path with `./` if a program could mistake it for an option."""
    return f"./{path}" if path.startswith(("-", "@")) else path


def _list_files(tests: Sequence[UnitLocation]) -> list[str]:
    files = sorted({test.path for test in tests})
    return files if len(files) <= NAMED_FILES_MAX else []


def _list_names(tests: Sequence[UnitLocation]) -> list[str]:
    are_few = len(tests) <= NAMED_TESTS_MAX and all(test.qualified_name for test in tests)
    return sorted({test.name for test in tests}) if are_few else []


def _list_classes(tests: Sequence[UnitLocation]) -> list[str]:
    classes = {test.qualified_name.rpartition(".")[0] or posixpath.basename(test.path).split(".")[0] for test in tests}
    return sorted(classes) if len(classes) <= NAMED_FILES_MAX else []


def _build_python_command(tests: Sequence[UnitLocation], manifest: str, content: bytes) -> list[str]:
    # pytest rejects the id of a nested function or of a mixin's method.
    have_ids = all(re.fullmatch(r"(Test\w*\.)*test\w*", test.qualified_name) for test in tests)
    ids = sorted({f"{test.path}::{test.qualified_name.replace('.', '::')}" for test in tests})
    return ["python", "-m", "pytest", *(ids if have_ids and _list_names(tests) else _list_files(tests))]


def _build_javascript_command(tests: Sequence[UnitLocation], manifest: str, content: bytes) -> list[str]:
    runner = next((command for sign, command in _SCRIPT_RUNNERS.items() if sign in content), "node --test")
    return [*runner.split(), *_list_files(tests)]


def _build_go_command(tests: Sequence[UnitLocation], manifest: str, content: bytes) -> list[str]:
    packages, names = sorted({f"./{paths.parent(path)}" for path in _list_files(tests)}), _list_names(tests)
    return ["go", "test", *(packages or ["./..."]), *(["-run", f"^({'|'.join(names)})$"] if names else [])]


def _build_rust_command(tests: Sequence[UnitLocation], manifest: str, content: bytes) -> list[str]:
    names = _list_names(tests)
    return ["cargo", "test", *(["--", *names] if names else [])]


def _build_jvm_command(tests: Sequence[UnitLocation], manifest: str, content: bytes) -> list[str]:
    classes = [name.replace(".", "$") for name in _list_classes(tests)]
    if "gradle" in manifest:
        return ["gradle", "test", *(word for name in classes for word in ("--tests", name))]
    return ["mvn", "test", *([f"-Dtest={','.join(classes)}"] if classes else [])]


def _build_dotnet_command(tests: Sequence[UnitLocation], manifest: str, content: bytes) -> list[str]:
    chosen = "|".join(f"FullyQualifiedName~{name.rpartition('.')[2]}" for name in _list_classes(tests))
    return ["dotnet", "test", *(["--filter", chosen] if chosen else [])]


def _build_ruby_command(tests: Sequence[UnitLocation], manifest: str, content: bytes) -> list[str]:
    bundler, files = ["bundle", "exec"] if manifest else [], _list_files(tests)
    if any(test.path.endswith("_spec.rb") for test in tests):
        return [*bundler, "rspec", *files]
    return [*bundler, *(["ruby", "-Ilib", "-Itest", *files] if len(files) == 1 else ["rake", "test"])]


def _build_php_command(tests: Sequence[UnitLocation], manifest: str, content: bytes) -> list[str]:
    chosen = "|".join(name.rpartition(".")[2] for name in _list_classes(tests))
    return ["vendor/bin/phpunit", *(["--filter", chosen] if chosen else [])]


# For each language: its command builder, and the manifest files that mark a project's folder.
_RUNNERS: dict[str, tuple[_Runner, tuple[str, ...]]] = {
    "python": (_build_python_command, ("pyproject.toml", "setup.py", "pytest.ini")),
    **dict.fromkeys(("javascript", "typescript", "tsx"), (_build_javascript_command, ("package.json",))),
    "go": (_build_go_command, ("go.mod",)),
    "rust": (_build_rust_command, ("Cargo.toml",)),
    **dict.fromkeys(("java", "kotlin"), (_build_jvm_command, ("pom.xml", "build.gradle", "build.gradle.kts"))),
    "csharp": (_build_dotnet_command, ()),
    "ruby": (_build_ruby_command, ("Gemfile",)),
    "php": (_build_php_command, ("composer.json",)),
}
