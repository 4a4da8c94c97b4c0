"""Result types for code queries. Clients import this module, so it must not import anything slow."""

from typing import Literal

from cortex.base.anchors import CodeFact
from cortex.base.result import Result
from cortex.code.trees.model import TreeInfo

# The certainty of an edge to a symbol in the tree, from most to least certain.
Sureness = Literal["certain", "argument", "possible"]
CallMode = Literal["callers", "callees", "references", "impact", "tests"]
CallList = Literal["callers", "callees", "references"]
CodeRole = Literal["production", "example", "test"]
ShowMode = Literal["source", "definition", "outline"]
GraphFormat = Literal["text", "dot", "json", "mermaid"]
RiskLevel = Literal["low", "medium", "high"]
UnusedCertainty = Literal["private", "exported", "possibly_used"]
ChangeKind = Literal["added", "removed", "signature", "body"]

# A `possible` edge of one of these kinds is based on more evidence than a matching name.
_REASONED_RELATIONS = ("dispatch", "callback", "override", "decorated", "overload", "instantiate")
_FRAMEWORK_RELATIONS = ("url", "route", "template", "command", "framework", "name")


def is_guess(certainty: str, relation: str) -> bool:
    """Check whether only a matching name connects the two ends of an edge."""
    return certainty == "possible" and relation not in _REASONED_RELATIONS and relation not in _FRAMEWORK_RELATIONS


class EdgeCounts(Result, frozen=True, kw_only=True):
    """The number of edges that a query found, including those omitted because of its limit."""

    certain: int = 0
    argument: int = 0
    possible: int = 0
    outside: int = 0

    @property
    def total(self) -> int:
        return self.certain + self.argument + self.possible + self.outside


class UnparsedFile(Result, frozen=True):
    """A file that is relevant to the query but could not be fully parsed."""

    path: str
    reason: str


class CodeAnswer(Result, frozen=True, kw_only=True):
    """The fields common to all results. `partial` means the deadline passed; `omitted` counts items over the limit."""

    tree: TreeInfo
    edges: EdgeCounts = EdgeCounts()
    partial: bool = False
    omitted: int = 0
    unparsed: list[UnparsedFile] = []
    notes: list[str] = []


class UnitLocation(Result, frozen=True, kw_only=True):
    """A symbol and its location. `qualified_name` is its name within the file, and is empty for the file itself."""

    name: str
    qualified_name: str
    kind: str
    path: str
    line: int
    end_line: int
    # The parameter types, such as `(String, int)`, if the file has other functions of the same qualified name.
    overload: str = ""

    @property
    def address(self) -> str:
        """A name for the symbol that every query accepts."""
        return f"{self.path}:{self.qualified_name}" if self.qualified_name else self.path


class UnitDetails(UnitLocation, frozen=True, kw_only=True):
    """A definition. `depth` is its nesting level in an outline. `source`, if requested, starts at `source_line`."""

    signature: str
    parameters: list[str]
    return_type: str
    docstring: str
    decorators: list[str]
    complexity: int
    lines: int
    depth: int = 0
    source: str | None = None
    source_line: int | None = None
    # The first line that was omitted to fit the token budget.
    next_line: int | None = None


class UnitListing(CodeAnswer, frozen=True, kw_only=True):
    """Definitions, with their source or as an outline. Its text takes at most `max_tokens`."""

    mode: ShowMode
    units: list[UnitDetails]
    facts: list[CodeFact] = []
    max_tokens: int | None = None


class RelatedUnit(UnitLocation, frozen=True, kw_only=True):
    """A symbol `depth` edges away from the queried one. `via` is the address at the other end of the edge.

    `at_lines` are the line numbers of the calls or uses in the calling file. `code` is the text of the first such line.
    All of them have the same certainty, so a list of calls can have several items for one symbol.
    """

    certainty: Sureness
    relation: str
    via: str
    via_overload: str = ""
    depth: int = 1
    at_lines: list[int] = []
    code: str = ""
    # Set in lists of callers, callees, references and affected symbols.
    role: CodeRole | None = None

    @property
    def is_guess(self) -> bool:
        return is_guess(self.certainty, self.relation)


class OutsideName(Result, frozen=True, kw_only=True):
    """A called, extended or imported name that is not in the tree. If `resolved` is false, its origin is unknown."""

    name: str
    via: str
    resolved: bool = True


class ChangedUnit(UnitLocation, frozen=True, kw_only=True):
    """A symbol that differs between two versions of a file. A removed symbol has its old line numbers."""

    change: ChangeKind


class ChangeRisk(Result, frozen=True):
    """The risk level of a change, with the reasons for it."""

    level: RiskLevel
    reasons: list[str]


class GuessSummary(Result, frozen=True, kw_only=True):
    """The number of items of a list that only a matching name connects to `via`, including those over the limit."""

    listed_in: CallList
    via: str
    via_overload: str = ""
    count: int
    files: int
    role: CodeRole = "production"


class TextMatch(Result, frozen=True, kw_only=True):
    """A line that has a symbol's name but no edge to it. In a configuration file, `code` is only the name."""

    path: str
    line: int
    role: CodeRole
    code: str


class FileCounts(Result, frozen=True, kw_only=True):
    """The number of items of one role, in total and for each file. A token budget may shorten `files`."""

    role: CodeRole
    count: int
    files_total: int
    files: dict[str, int]


class CallReport(CodeAnswer, frozen=True, kw_only=True):
    """The calls and uses related to `units`. Fields that do not apply to `mode` are None."""

    mode: CallMode
    units: list[UnitLocation]
    callers: list[RelatedUnit] | None = None
    callees: list[RelatedUnit] | None = None
    outside: list[OutsideName] | None = None
    references: list[RelatedUnit] | None = None
    # Where a list has many guesses. The text shows their number and a few examples.
    guesses: list[GuessSummary] = []
    # Possible uses in templates, configuration files, strings and unresolved code.
    text_matches: list[TextMatch] | None = None
    # The lines that have the name, but do not look like a use.
    other_matches: list[FileCounts] = []
    # Callers, callees, references and text matches are paged together, and so are affected symbols.
    # `remaining` counts those after this page.
    total: int | None = None
    offset: int = 0
    next_offset: int | None = None
    remaining: list[FileCounts] = []
    # True on the first pages of callers of a very common name. Later pages search more files, so counts are minimums.
    has_unsearched_files: bool = False
    # The number of matching symbols, if a token budget shortened `units`.
    units_total: int | None = None
    changes: list[ChangedUnit] | None = None
    # The revision that `changes` are relative to. None if they are the uncommitted changes.
    since: str | None = None
    affected: list[RelatedUnit] | None = None
    depth: int | None = None
    risk: ChangeRisk | None = None
    tests: list[RelatedUnit] | None = None
    # Shell commands that run the tests from the root of the tree.
    commands: list[str] | None = None
    # The commands for the whole suite, if any test may reach the code. A note names the reason.
    wider_commands: list[str] = []
    # Replacements for long `commands`, for small token budgets. Each is shorter and runs more tests than the last.
    shorter_commands: list[list[str]] = []
    # How many tests and affected symbols were found, including those that the lists omit.
    tests_total: int | None = None
    affected_total: int | None = None
    # The token budget of the report's text. It does not shorten the lists.
    max_tokens: int | None = None
    # True if the text names only the nearest tests.
    is_brief: bool = False


class TypeHierarchy(CodeAnswer, frozen=True, kw_only=True):
    """The bases and subtypes of classes, or the overridden and overriding versions of methods."""

    units: list[UnitLocation]
    bases: list[RelatedUnit]
    subtypes: list[RelatedUnit]
    outside: list[OutsideName]


class FileDependency(Result, frozen=True, kw_only=True):
    """An import or call from the file `path` into `target`. `line` is its first occurrence."""

    path: str
    target: str
    line: int
    depth: int = 1


class DependencyReport(CodeAnswer, frozen=True, kw_only=True):
    """The dependencies and dependents of a file or folder."""

    path: str
    dependencies: list[FileDependency]
    dependents: list[FileDependency]
    outside: list[OutsideName]


class DependencyCycle(Result, frozen=True, kw_only=True):
    """A group of files or symbols that all depend on each other, and a shortest loop among them.

    The cycle is `deferred` if every loop includes an import that is type-only or inside a function.
    """

    members: list[str]
    loop: list[str]
    deferred: bool = False


class CycleReport(CodeAnswer, frozen=True, kw_only=True):
    """Cycles of imports or calls."""

    relation: Literal["imports", "calls"]
    cycles: list[DependencyCycle]
    total: int


class UnusedUnit(UnitLocation, frozen=True, kw_only=True):
    """A symbol without a known use. Only a `private` one is safe to delete without a further check."""

    certainty: UnusedCertainty
    reason: str


class UnusedReport(CodeAnswer, frozen=True, kw_only=True):
    """Symbols that nothing in the tree uses. `exempt` counts, by reason, symbols that external code may use."""

    units: list[UnusedUnit]
    # Unused here, but other projects can import them.
    exported: list[UnusedUnit]
    total: int
    checked: int
    exempt: dict[str, int]
    # Examples of the symbols that have no known use but may have one. They count in `exempt`, and not in `total`.
    possibly_used: list[UnusedUnit] = []
    possibly_used_total: int = 0


class CallPath(Result, frozen=True, kw_only=True):
    """A chain of calls. Its certainty is that of its least certain step."""

    start: UnitLocation
    steps: list[RelatedUnit]
    certainty: Sureness


class PathReport(CodeAnswer, frozen=True, kw_only=True):
    """Chains of at most `depth` calls, the shortest first."""

    paths: list[CallPath]
    depth: int


class CodeNode(Result, frozen=True, kw_only=True):
    """A symbol or file in a graph. A node outside the tree has the kind `outside` and no path."""

    id: str
    kind: str
    path: str | None = None
    line: int | None = None


class CodeLink(Result, frozen=True, gc=False):
    """An edge between the nodes with these ids."""

    source: str
    target: str
    certainty: Literal["certain", "argument", "possible", "outside"]


class CodeGraph(CodeAnswer, frozen=True, kw_only=True):
    """A graph. If requested, `text` is its DOT or Mermaid source, and `calls` lists each caller's callees."""

    format: GraphFormat
    nodes: list[CodeNode]
    links: list[CodeLink]
    text: str | None = None
    calls: dict[str, list[str]] | None = None

    @property
    def exit_code(self) -> int:
        """The exit code. It is 3 (timed out) if `calls` is incomplete, because that format has no `partial` field."""
        return 3 if self.partial and self.calls is not None else 0


class CodeMap(CodeAnswer, frozen=True, kw_only=True):
    """An overview within a token budget. `text` includes the tree's name, or is empty if the tree has no code."""

    text: str


class EditNotes(CodeAnswer, frozen=True, kw_only=True):
    """At most two lines about an edit: the code that it affects, and other worktrees that change the same code."""

    lines: list[str]
