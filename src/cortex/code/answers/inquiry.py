"""The context of one query: its deadline, the caveats to report, and access to the tree's symbols and edges."""

import posixpath
import re
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import lru_cache, partial
from itertools import islice
from typing import Any

from cortex.code.answers.overloads import OVERLOADED_KINDS, format_overload, list_overloaded_names
from cortex.code.answers.results import CallReport, CodeAnswer, CodeRole, EdgeCounts, UnitLocation, UnparsedFile
from cortex.code.answers.unindexed import warn_of_nested_repositories, warn_of_unindexed_languages
from cortex.code.index import search_rows
from cortex.code.index.view import IndexedTree
from cortex.code.languages.registry import WITH_EDGES
from cortex.code.resolve.edges import CodeEdge, EdgeList
from cortex.code.syntax.decoding import decode_source, is_binary
from cortex.code.testing import is_test_case, is_test_code
from cortex.code.units import CALLABLE_KINDS, MODULE_UNIT, TYPE_KINDS, VARIABLE_KINDS, Unit, UnitId
from cortex.code.workspaces.access import OpenedTree
from cortex.errors import Invalid

UNPARSED_FILES_MAX = 20
# At most this many files with syntax errors are read. The rest are checked only against their indexed names.
_SEARCHED_FILES_MAX = 50
_CACHED_FILES_MAX = 8
_CACHED_TERMS_MAX = 64
_CACHED_TEXT_CHARS_MAX = 2_000_000
_CACHED_UNITS_MAX = 5_000

_CACHED_PATHS_MAX = 4_096
_TEST_SUPPORT = re.compile(
    r"(^|/)(e2e|cypress|__mocks__|__fixtures__|Tests|tests?[_-]\w+|\w+[_-]tests|[\w.]+\.\w*Tests?)/"
    r"|(^|/)src/(\w+Test|testFixtures)/"
)
_EXAMPLE_FOLDER = re.compile(r"(?i)(^|/)_?(examples?|samples?|demos?|benchmarks?|benches|playground)/|^docs?(_src)?/")
# Below these folders, `example` and `samples` are names of packages, as in `com.example.shop`, or of pages.
_PACKAGE_ROOT = re.compile(r"(?<![^/])(src|app|lib|com|org|templates)/")

_DESCENDANTS_MAX = 200


class Inquiry:
    """The state of a running query. `deadline` is a `time.monotonic` value."""

    def __init__(self, opened: OpenedTree, deadline: float, check_cancelled: Callable[[], None]) -> None:
        self.workspace = opened.workspace
        self.view = opened.view
        self.folder = opened.folder
        self.resolver = opened.view.resolver
        self.deadline = deadline
        self.partial = False
        self.omitted = 0
        self.edges: Counter[str] = Counter()
        self.unparsed: dict[str, str] = {}
        self.notes: list[str] = []
        self._texts: dict[str, str] = {}
        self.read_lines = lru_cache(_CACHED_FILES_MAX)(partial(_read_lines, opened.view, self._texts))
        self.find_blobs_with_term = lru_cache(_CACHED_TERMS_MAX)(partial(search_rows.find_blobs, opened.view.db))
        self.check_cancelled = check_cancelled
        self._text_chars = 0
        # A graph walk visits more files than the view caches, and keeps returning to a few symbols in each.
        self._units: dict[UnitId, Unit] = {}
        self._list_overloaded = lru_cache(_CACHED_UNITS_MAX)(partial(list_overloaded_names, opened.view))

    def answer[A: CodeAnswer](self, kind: type[A], **fields: Any) -> A:
        """Build a result from these fields and the notes, counts and caveats recorded during the query."""
        tree = self.view.info
        unparsed = [UnparsedFile(*file) for file in sorted(self.unparsed.items())]
        if len(unparsed) > UNPARSED_FILES_MAX:
            self.notes.append(f"In total, {len(unparsed):,} relevant files are not fully parsed.")
        if tree.root and not self.view.has_folder(self.folder):
            self.notes.append(f"The tree has no file in the current folder, {self.folder}. Ignored files are left out.")
        if kind is CallReport and fields["mode"] != "callees" and not self.edges.total():
            self.notes += warn_of_nested_repositories(self.view)
        return kind(
            tree=tree,
            edges=EdgeCounts(**self.edges),
            partial=self.partial or tree.pending > 0,
            omitted=self.omitted,
            unparsed=unparsed[:UNPARSED_FILES_MAX],
            notes=list(dict.fromkeys([*self.notes, *warn_of_unindexed_languages(self.view)])),
            **fields,
        )

    def cut[T](self, items: Sequence[T], limit: int) -> list[T]:
        self.omitted += max(0, len(items) - limit)
        return list(items[:limit])

    def is_overdue(self) -> bool:
        """Check whether work must stop. If the deadline has passed, mark the result as partial."""
        self.check_cancelled()
        self.partial |= time.monotonic() >= self.deadline
        return self.partial

    def iterate_until_deadline[T](self, items: Iterable[T]) -> Iterator[T]:
        for item in items:
            if self.is_overdue():
                return
            yield item

    def ask(self, query: Callable[..., EdgeList], subject: UnitId | str, **options: int) -> Sequence[CodeEdge]:
        """Call a resolver method with the query's deadline, and return the edges that it finds."""
        if not self.has_edges(subject if isinstance(subject, str) else subject.path) or self.is_overdue():
            return ()
        edge_list = query(subject, deadline=self.deadline, **options)
        self.partial |= edge_list.partial
        return edge_list.edges

    def read_text(self, path: str) -> str:
        """Return a file's text, or "" if it cannot be read."""
        if path not in self._texts:
            if self._text_chars > _CACHED_TEXT_CHARS_MAX:
                self._texts.clear()
                self._text_chars = 0
            self._texts[path] = decode_source(self.view.read_file(path) or b"")
            self._text_chars += len(self._texts[path])
        return self._texts[path]

    def has_edges(self, path: str) -> bool:
        return self.view.language(path) in WITH_EDGES

    def list_units(self, path: str) -> list[Unit]:
        if units := self.view.units(path):
            return units
        lines = self.read_lines(path) if path in self.view.files else ()  # a removed template still has users
        return [Unit("module", "", "", 1, len(lines) or 1, 0, 0)]

    def get_unit(self, unit: UnitId) -> Unit:
        cached = self._units.get(unit)
        if cached is None:
            if len(self._units) >= _CACHED_UNITS_MAX:
                self._units.clear()
            cached = self._units[unit] = self.list_units(unit.path)[unit.ordinal]
        return cached

    def locate(self, unit: UnitId) -> UnitLocation:
        symbol = self.get_unit(unit)
        is_overloaded = symbol.kind in OVERLOADED_KINDS and symbol.qualified_name in self._list_overloaded(unit.path)
        return locate_unit(unit.path, symbol, format_overload(symbol) if is_overloaded else "")

    def find_named(self, name: str, limit: int | None = None) -> list[UnitId]:
        files = ((path, self.view.units(path)) for path in self.view.find_files_defining(name))
        named = (
            UnitId(path, ordinal) for path, units in files for ordinal, unit in enumerate(units) if unit.name == name
        )
        return list(islice(named, limit))

    def find_owner(self, source: UnitId, line: int) -> UnitId:
        """Find the named symbol that contains a line of `source`. It may be a variable, but never a lambda."""
        if (own := self.get_unit(source)).kind in CALLABLE_KINDS and not is_anonymous(own):
            return source
        units = self.list_units(source.path)
        ordinal = source.ordinal
        while is_anonymous(units[ordinal]):
            ordinal = units[ordinal].parent or MODULE_UNIT
        if ordinal == MODULE_UNIT or units[ordinal].kind in TYPE_KINDS:
            for number, unit in enumerate(units):
                if unit.line <= line <= unit.end_line and unit.parent == ordinal and unit.kind in VARIABLE_KINDS:
                    return UnitId(source.path, number)
        return UnitId(source.path, ordinal)

    def list_members(self, root: UnitId) -> list[UnitId]:
        """List a symbol and all its members. For a type, include methods defined outside it, as in Go and Rust."""
        units = self.list_units(root.path)
        inside = {root.ordinal}
        prefix = f"{units[root.ordinal].qualified_name}." if units[root.ordinal].kind in TYPE_KINDS else None
        for ordinal, unit in enumerate(units):
            if unit.parent in inside or (prefix and unit.qualified_name.startswith(prefix)):
                inside.add(ordinal)
        return [UnitId(root.path, ordinal) for ordinal in sorted(inside)]

    def list_broken(self) -> dict[str, str]:
        """Return the files that are not fully indexed, each with the reason."""
        broken = {file.path: file.reason.replace("_", " ") for file in self.view.skipped()}
        return broken | {path: f"syntax error at line {line}" for path, line in self.view.syntax_errors.items()}

    def check_files(self, paths: Iterable[str]) -> None:
        broken = self.list_broken()
        self.unparsed |= {path: broken[path] for path in paths if path in broken}

    def check_words(self, words: Collection[str]) -> None:
        """Record the source files that are not fully parsed and may contain one of the words."""
        broken = sorted(filter(self.has_edges, self.list_broken()))
        indexed = [path for path in broken if path in self.view.sources]
        searched = [path for path in broken if path not in self.view.sources] + indexed[:_SEARCHED_FILES_MAX]
        patterns = [word.encode(errors="replace") for word in words if word]
        contents = ((path, self.view.read_file(path)) for path in self.iterate_until_deadline(searched))
        self.check_files(path for path, data in contents if data is None or any(word in data for word in patterns))
        if len(indexed) > _SEARCHED_FILES_MAX:
            self.check_files(path for word in words for path in self.view.files_mentioning(word))

    def check_users(self, units: Collection[UnitId]) -> None:
        """Record the files in which a use of these symbols could be missed."""
        self.check_files(unit.path for unit in units)
        self.check_words({self.get_unit(unit).name if unit.ordinal else _get_stem(unit.path) for unit in units})
        for unit in units:
            if not self.has_edges(unit.path):
                self.unparsed[unit.path] = f"calls are not followed in {self.view.language(unit.path) or 'this format'}"


def make_file_unit_id(path: str) -> UnitId:
    return UnitId(path, MODULE_UNIT)


def is_anonymous(unit: Unit) -> bool:
    """Check whether a symbol has only a generated name, such as `<lambda1>`."""
    return unit.name.startswith("<") and unit.name[1:2].isalpha() and unit.name.endswith(">")


def locate_unit(path: str, unit: Unit, overload: str = "") -> UnitLocation:
    return UnitLocation(
        name=unit.name or posixpath.basename(path),
        qualified_name=unit.qualified_name,
        kind=unit.kind,
        path=path,
        line=unit.line,
        end_line=unit.end_line,
        overload=overload,
    )


def _get_stem(path: str) -> str:
    return posixpath.basename(path).partition(".")[0]


def _read_lines(view: IndexedTree, texts: dict[str, str], path: str) -> list[str]:
    if path in view.sources and texts.get(path):
        return texts[path].removesuffix("\n").split("\n")
    content = view.read(path)
    if is_binary(content):
        raise Invalid(f"{path} is a binary file", "name a source file")
    return decode_source(content).removesuffix("\n").split("\n") if content else []


# Classification of code as production code, an example or a test. It decides the order of a result.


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


def find_owning_types(inquiry: Inquiry, member: UnitId) -> list[UnitId]:
    """Find the type that declares a member, with all its parts if it is a partial class."""
    owner = inquiry.get_unit(member).qualified_name.rpartition(".")[0]
    if not owner:
        return []
    units = enumerate(inquiry.view.units(member.path))
    owners = [UnitId(member.path, ordinal) for ordinal, unit in units if unit.qualified_name == owner]
    if not owners:
        owners = inquiry.find_named(owner.rpartition(".")[2])
    elif "partial " in inquiry.get_unit(owners[0]).signature:
        named = inquiry.find_named(owner.rpartition(".")[2])
        owners = [part for part in named if inquiry.get_unit(part).qualified_name == owner]
    return [unit for unit in owners if inquiry.get_unit(unit).kind in TYPE_KINDS]


def list_descendants(inquiry: Inquiry, types: list[UnitId]) -> list[UnitId]:
    """List the types and their subtypes."""
    family = list(types)
    for unit in family:
        if len(family) < _DESCENDANTS_MAX:
            subtypes = {edge.source: None for edge in inquiry.ask(inquiry.resolver.subclasses, unit)}
            family += [subtype for subtype in subtypes if subtype not in family]
    return family


def list_bases(inquiry: Inquiry, types: list[UnitId]) -> list[CodeEdge]:
    """List an edge to each ancestor of the types and of their subtypes."""
    key = list_bases, *types
    bases: list[CodeEdge] | None = inquiry.view.memo.get(key)
    if bases is not None:
        return bases
    waiting = list_descendants(inquiry, types)
    seen = set(waiting)
    bases = []
    while waiting:
        for edge in inquiry.ask(inquiry.resolver.bases, waiting.pop()):
            if edge.target not in seen:
                bases.append(edge)
                if edge.target is not None:
                    seen.add(edge.target)
                    waiting.append(edge.target)
    if not inquiry.partial:
        inquiry.view.memo[key] = bases
    return bases
