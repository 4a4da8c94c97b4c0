"""Job types for code queries. Clients import this module, so it must not import anything slow."""

from typing import Annotated, ClassVar

from msgspec import Meta, Struct

from cortex.base import limits
from cortex.code.answers import results
from cortex.code.jobs import TreeJob
from cortex.errors import Invalid

ITEMS_DEFAULT = 100
ITEMS_MAX = 100_000
DEPTH_MAX = 50
IMPACT_DEPTH = 5
TESTS_DEPTH = 10
IMPACT_TOKENS = 1_500
# A test command of this length is shown even within the smallest token budget of MCP.
SHORT_COMMAND_CHARS = 100
SOURCE_TOKENS = 4_000
MAP_TOKENS = 600
DEADLINE_MS_MAX = 3_600_000
EDITED_FILES_MAX = 1_000

_Text = Annotated[str, Meta(min_length=1, max_length=4_000)]
UnitName = Annotated[_Text, Meta(description="A name (Invoice.charge), path:name, path:line, file or folder.")]
TreePath = Annotated[_Text, Meta(description="A file or folder.")]
Depth = Annotated[int, Meta(description="How many edges to follow.", ge=1, le=DEPTH_MAX)]
Limit = Annotated[int, Meta(description="Maximum items per list.", ge=1, le=ITEMS_MAX)]
Offset = Annotated[int, Meta(description="Skip this many items, to get the next page.", ge=0, le=2**31)]
ResultPath = Annotated[_Text, Meta(description="Only results in this file, folder or glob.")]
BaseRevision = Annotated[_Text, Meta(description="Analyze all changes since this branch or commit.")]
Deadline = Annotated[
    int, Meta(description="Return a partial result after this many milliseconds.", ge=0, le=DEADLINE_MS_MAX)
]
TokenBudget = Annotated[
    int,
    Meta(description="Maximum tokens in the result.", ge=limits.RECALL_TOKENS_MIN, le=limits.RECALL_TOKENS_MAX),
]


class CodeQuestion[R: Struct](TreeJob[R], frozen=True, kw_only=True):
    """A query about the code of one tree."""

    # The default deadline, as a multiple of `code.deadline_ms`. It is larger for queries that read the whole tree.
    deadline_factor: ClassVar[int] = 1

    deadline_ms: Deadline | None = None

    def get_deadline_factor(self) -> int:
        return self.deadline_factor


class ShowCode(CodeQuestion[results.UnitListing], frozen=True, kw_only=True):
    """Show a function, class or file: its source, its definition or its outline.

    Every match is shown. Output is cut at the token budget, and the result says which line to continue from.
    """

    name: UnitName
    mode: Annotated[results.ShowMode, Meta(description="Use 'definition' for only the signature and docstring.")] = (
        "source"
    )
    from_line: Annotated[int, Meta(description="Start at this line of the file.", ge=1, le=2**31)] | None = None
    max_tokens: TokenBudget = SOURCE_TOKENS


class OutlineCode(CodeQuestion[results.UnitListing], frozen=True, kw_only=True):
    """Outline a file, folder or class: signatures, lines and complexity."""

    name: UnitName = "."
    limit: Limit = 1_000


class ListUnits(CodeQuestion[results.UnitListing], frozen=True, kw_only=True):
    """List the functions, classes and variables of a file or folder."""

    path: TreePath
    limit: Limit = 1_000


class FindCallers(CodeQuestion[results.CallReport], frozen=True, kw_only=True):
    """List the callers of a function, class or file, and its uses as a value.

    Other modes list its callees or references, or the impact of changing it, with the tests to run. Without a name, the
    impact and tests modes analyze the uncommitted changes, or else the branch.
    """

    name: UnitName | None = None
    mode: Annotated[results.CallMode, Meta(description="What to list.")] = "callers"
    depth: Depth | None = None
    limit: Limit = ITEMS_DEFAULT
    path: ResultPath | None = None
    offset: Offset = 0
    since: BaseRevision | None = None

    def get_deadline_factor(self) -> int:
        # A later page may have to search the files that the first one skipped.
        is_slow = self.mode in ("impact", "tests") or self.offset > 0
        return FindTests.deadline_factor if is_slow else self.deadline_factor

    def check(self) -> None:
        if self.since and self.mode not in ("impact", "tests"):
            raise Invalid(f"the {self.mode} mode does not accept since", "use the mode tests or impact, without a name")
        if self.name is None and self.mode not in ("impact", "tests"):
            raise Invalid("name is missing", f"name the function, class or file whose {self.mode} you want")
        if self.mode == "tests" and self.offset:
            raise Invalid("the tests mode does not accept an offset", "filter by path, or raise the limit")
        _check_since(self.name, self.since)


class FindCallees(CodeQuestion[results.CallReport], frozen=True, kw_only=True):
    """List what a function, class or file calls."""

    name: UnitName
    depth: Depth = 1
    limit: Limit = ITEMS_DEFAULT
    path: ResultPath | None = None
    offset: Offset = 0


class FindReferences(CodeQuestion[results.CallReport], frozen=True, kw_only=True):
    """List every use of a symbol: calls, reads, writes, imports and subclasses.

    Production code comes first. Templates, configuration files and strings that have the name are listed too.
    """

    name: UnitName
    limit: Limit = ITEMS_DEFAULT
    path: ResultPath | None = None
    offset: Offset = 0


class AssessImpact(CodeQuestion[results.CallReport], frozen=True, kw_only=True):
    """Show what a change may break, its risk, and the tests to run.

    Without a name, it assesses the tree's uncommitted changes, or else the branch. The text is cut to 1,500 tokens
    unless you raise the limit.
    """

    deadline_factor: ClassVar[int] = 3

    name: UnitName | None = None
    depth: Depth = IMPACT_DEPTH
    limit: Limit = ITEMS_DEFAULT
    path: ResultPath | None = None
    offset: Offset = 0
    since: BaseRevision | None = None

    def check(self) -> None:
        _check_since(self.name, self.since)


class FindTests(CodeQuestion[results.CallReport], frozen=True, kw_only=True):
    """List the tests that reach a symbol or file, with a command that runs them.

    Without a name, it lists the tests for the uncommitted changes, or else for the branch. The text names only the
    nearest tests unless you set a limit or a path.
    """

    deadline_factor: ClassVar[int] = 3

    name: UnitName | None = None
    depth: Depth = TESTS_DEPTH
    limit: Limit = ITEMS_DEFAULT
    path: ResultPath | None = None
    since: BaseRevision | None = None

    def check(self) -> None:
        _check_since(self.name, self.since)


def _check_since(name: str | None, since: str | None) -> None:
    if name and since:
        raise Invalid("name and since cannot be used together", "choose one")


class ShowHierarchy(CodeQuestion[results.TypeHierarchy], frozen=True, kw_only=True):
    """Show the bases and subtypes of a class, or the overrides of a method."""

    name: UnitName
    depth: Depth = DEPTH_MAX
    limit: Limit = ITEMS_DEFAULT


class ListDependencies(CodeQuestion[results.DependencyReport], frozen=True, kw_only=True):
    """List what a file or folder imports, and what imports it."""

    path: TreePath = "."
    depth: Depth = 1
    limit: Limit = ITEMS_DEFAULT


class FindCycles(CodeQuestion[results.CycleReport], frozen=True, kw_only=True):
    """Find files that import each other, or functions that call each other."""

    deadline_factor: ClassVar[int] = 10

    path: TreePath | None = None
    calls: Annotated[bool, Meta(description="Find call cycles instead of import cycles.")] = False
    limit: Limit = ITEMS_DEFAULT


class FindUnused(CodeQuestion[results.UnusedReport], frozen=True, kw_only=True):
    """Find functions and classes with no known or possible use.

    Entry points, tests, overrides and decorated symbols are not reported. Exported symbols are listed separately.
    """

    deadline_factor: ClassVar[int] = 10

    path: TreePath | None = None
    limit: Limit = ITEMS_DEFAULT


class FindCallPaths(CodeQuestion[results.PathReport], frozen=True, kw_only=True):
    """Find the call chains from one symbol to another, shortest first."""

    source: UnitName
    target: UnitName
    depth: Depth = 10
    limit: Annotated[int, Meta(description="Maximum number of chains.", ge=1, le=100)] = 5


class DrawCodeGraph(CodeQuestion[results.CodeGraph], frozen=True, kw_only=True):
    """Export the graph of calls or imports as text, DOT, JSON or Mermaid.

    With a name, it shows the graph around that symbol, file or folder. The default is the whole tree.
    """

    deadline_factor: ClassVar[int] = 60

    name: UnitName | None = None
    format: Annotated[results.GraphFormat, Meta(description="Output format.")] = "text"
    calls: Annotated[
        bool, Meta(description="Output only {caller: [callee, ...]} as JSON, including external callees.")
    ] = False
    imports: Annotated[bool, Meta(description="Show imports between files instead of calls.")] = False
    possible: Annotated[bool, Meta(description="Include possible edges.")] = False
    outside: Annotated[bool, Meta(description="Include symbols outside the tree.")] = False
    depth: Depth = 2
    limit: Annotated[int, Meta(description="Maximum number of edges (default: all).", ge=1, le=ITEMS_MAX)] | None = None

    def check(self) -> None:
        if self.calls and self.imports:
            raise Invalid("calls and imports cannot be used together", "choose one")


class DrawCodeMap(CodeQuestion[results.CodeMap], frozen=True, kw_only=True):
    """Show a short map of the code: its folders and its most used definitions."""

    path: TreePath | None = None
    max_tokens: TokenBudget = MAP_TOKENS


class DescribeEdit(CodeQuestion[results.EditNotes], frozen=True, kw_only=True):
    """Report which code the latest edit of some files affects, and which other worktrees change the same code."""

    paths: Annotated[
        list[_Text],
        Meta(description="The edited files (default: those changed most recently).", max_length=EDITED_FILES_MAX),
    ]
