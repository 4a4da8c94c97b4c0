"""Types and functions that all runners share: selected tests, their commands, and the project's files."""

import posixpath
import re
import stat
import tomllib
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from functools import cache, partial
from typing import NamedTuple

from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code.index.view import IndexedTree
from cortex.code.languages.javascript.configuration import JsonObject, as_object, parse_configuration
from cortex.code.syntax.decoding import decode_source
from cortex.code.units import TYPE_KINDS, Unit
from cortex.git import paths

# With more tests than this, a command lists files instead. With too many files, it runs the whole suite.
NAMED_TESTS_MAX = 6
NAMED_FILES_MAX = 40

_JVM_PACKAGE = re.compile(r"^[ \t]*package\s+([\w.`]+)[ \t]*(?:;|\r?$|//)", re.MULTILINE)
_STRING_OR_COMMENT = re.compile(r"""("(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*')|//[^\n]*|/\*.*?(?:\*/|\Z)""", re.DOTALL)


class SelectedTest(NamedTuple):
    """A test to run. `unit` is a test case, a class or the whole file."""

    path: str
    unit: Unit


class RunnerCommand(NamedTuple):
    """A program and its arguments, to be run in `folder` with the `NAME=value` settings of `environment`."""

    folder: str
    words: Sequence[str]
    environment: Sequence[str] = ()
    note: str = ""


class NoCommand(NamedTuple):
    """Tests for which no command can be built."""

    tests: Sequence[SelectedTest]
    reason: str


Plan = RunnerCommand | NoCommand


class ProjectFiles:
    """Cached access to manifests. They may be mid-edit, so a missing or malformed file reads as empty."""

    def __init__(self, view: IndexedTree) -> None:
        self.view = view
        self.read_text = cache(partial(_read_text, view))
        self.read_code = cache(partial(_read_code, view))
        self.read_json = cache(partial(_read_json, view))
        self.read_toml = cache(partial(_read_toml, view))

    def cache_until_change[K: Hashable, V](self, name: str, compute: Callable[[K], V]) -> Callable[[K], V]:
        """Keep a function's small results for later queries, until the tree changes."""
        results: dict[K, V] = self.view.memo.setdefault(("test runners", name), {})
        return lambda key: results[key] if key in results else results.setdefault(key, compute(key))

    def find_in(self, folder: str, *names: str) -> str | None:
        return next(filter(self.view.has_file, (paths.join(folder, name) for name in names)), None)

    def find_folder(self, path: str, *names: str) -> str | None:
        """Find the nearest folder above a path that has a file with one of these names."""
        return next((folder for folder in paths.ancestors(path) if self.find_in(folder, *names)), None)

    def list_enclosing(self, test: SelectedTest) -> list[Unit]:
        """List a test's symbol and those around it, from the outermost to itself. The file is not included."""
        units = self.view.units(test.path)
        unit = test.unit
        chain = []
        while unit.parent is not None:
            chain.append(unit)
            unit = units[unit.parent]
        return chain[::-1]

    def list_class_names(self, test: SelectedTest) -> list[str]:
        """List the names of the classes around a test, outermost first. Without one, use the file's name."""
        names = [unit.name for unit in self.list_enclosing(test) if unit.kind in TYPE_KINDS]
        return names or [posixpath.basename(test.path).partition(".")[0]]

    def find_wrapper(self, folder: str, name: str) -> list[str]:
        """Return the words that start the nearest script of this name from a folder, or [] if there is none."""
        home = self.find_folder(paths.join(folder, name), name)
        if home is None:
            return []
        path = paths.join(home, name)
        script = f"./{name}" if home == folder else make_relative(path, folder)
        return [script] if self.view.files[path].mode & stat.S_IXUSR else ["sh", script]

    def format_jvm_class(self, test: SelectedTest) -> str:
        """Format the name of a test's class as the JVM spells it: `shop.CartTest$Empty`."""
        package = _JVM_PACKAGE.search(self.read_text(test.path))
        return (f"{package[1].replace('`', '')}." if package else "") + "$".join(self.list_class_names(test))


def group_tests[K: Hashable](
    tests: Iterable[SelectedTest], find_key: Callable[[str], K]
) -> dict[K, list[SelectedTest]]:
    """Group tests by a key that depends only on their file."""
    groups: dict[K, list[SelectedTest]] = defaultdict(list)
    find_cached_key = cache(find_key)
    for test in tests:
        groups[find_cached_key(test.path)].append(test)
    return groups


def make_relative(path: str, folder: str) -> str:
    """Return the path from one place in the tree to another, which is "." if they are the same."""
    return posixpath.relpath(f"/{path}", f"/{folder}")


def protect_path(path: str) -> str:
    """Prefix a path with `./` if a program could mistake it for an option or a negated pattern."""
    return f"./{path}" if path.startswith(("-", "@", "+", "!", "=")) else path


def list_files(tests: Iterable[SelectedTest], folder: str) -> list[str]:
    """List the tests' files as arguments for a program that runs in `folder`."""
    return [protect_path(make_relative(path, folder)) for path in sorted({test.path for test in tests})]


def limit_names(names: Iterable[str], limit: int = NAMED_FILES_MAX) -> list[str]:
    """Sort the distinct names. If there are too many, return none, so that the command selects everything."""
    distinct = sorted(set(names))
    return distinct if len(distinct) <= limit else []


def get_table(table: JsonObject, *keys: str) -> JsonObject:
    for key in keys:
        table = as_object(table.get(key))
    return table


def _read_bytes(view: IndexedTree, path: str) -> bytes:
    """Read a file unless it is a secrets file or a link to one, because commands quote parts of it."""
    content = view.read_file(path) if view.has_file(path) else None
    return content if content and not is_secret_file(view.locate(path)) else b""


def _read_text(view: IndexedTree, path: str) -> str:
    return decode_source(_read_bytes(view, path))


def _read_code(view: IndexedTree, path: str) -> str:
    """Read a file without its `//` and `/* */` comments."""
    return _STRING_OR_COMMENT.sub(r"\1", _read_text(view, path))


def _read_json(view: IndexedTree, path: str) -> JsonObject:
    return parse_configuration(_read_bytes(view, path)) if view.has_file(path) else {}


def _read_toml(view: IndexedTree, path: str) -> JsonObject:
    try:
        return tomllib.loads(_read_text(view, path))
    except ValueError, RecursionError:
        return {}
