"""The results of questions about code. Clients import this module, so it imports nothing heavy."""

from typing import Literal, TypeAlias

from msgspec import Struct

from cortex.base.anchors import CodeFact
from cortex.code.trees.model import TreeInfo

# How an edge to a unit of the tree is known, the surest first.
Sureness: TypeAlias = Literal["certain", "argument", "possible"]
CallMode: TypeAlias = Literal["callers", "callees", "references", "impact", "tests"]
ShowMode: TypeAlias = Literal["source", "definition", "outline"]
GraphFormat: TypeAlias = Literal["text", "dot", "json", "mermaid"]
RiskLevel: TypeAlias = Literal["low", "medium", "high"]
ChangeKind: TypeAlias = Literal["added", "removed", "signature", "body"]


class EdgeCounts(Struct, frozen=True, kw_only=True):
    """The edges that an answer found, including those that its limit leaves out."""

    certain: int = 0
    argument: int = 0
    possible: int = 0
    outside: int = 0

    @property
    def total(self) -> int:
        return self.certain + self.argument + self.possible + self.outside


class UnparsedFile(Struct, frozen=True):
    """A file that concerns the question and could not be parsed, wholly or in part."""

    path: str
    reason: str


class CodeAnswer(Struct, frozen=True, kw_only=True):
    """What every answer has. It is `partial` if its deadline passed; `omitted` counts the items beyond its limit."""

    tree: TreeInfo
    edges: EdgeCounts = EdgeCounts()
    partial: bool = False
    omitted: int = 0
    unparsed: list[UnparsedFile] = []
    notes: list[str] = []


class UnitLocation(Struct, frozen=True, kw_only=True):
    """A unit and where it is. `qualified_name` is the name within its file, and empty for the file itself."""

    name: str
    qualified_name: str
    kind: str
    path: str
    line: int
    end_line: int

    @property
    def address(self) -> str:
        """A name for it that every question accepts."""
        return f"{self.path}:{self.qualified_name}" if self.qualified_name else self.path


class UnitDetails(UnitLocation, frozen=True, kw_only=True):
    """A definition. `depth` is its nesting in an outline; `source`, if asked for, starts at `source_line`."""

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
    # The first line that the token budget left out.
    next_line: int | None = None


class UnitListing(CodeAnswer, frozen=True, kw_only=True):
    """Definitions, with their source or as an outline. Its text takes at most `max_tokens`."""

    mode: ShowMode
    units: list[UnitDetails]
    facts: list[CodeFact] = []
    max_tokens: int | None = None


class RelatedUnit(UnitLocation, frozen=True, kw_only=True):
    """A unit `depth` edges from the one asked about. `via` is the address of the unit at the edge's other end.

    `at_lines` are the lines of the calls or uses, in the calling file, and `code` is the text of the first.
    """

    certainty: Sureness
    relation: str
    via: str
    depth: int = 1
    at_lines: list[int] = []
    code: str = ""


class OutsideName(Struct, frozen=True, kw_only=True):
    """Something that is called, extended or imported, and is not in the tree. Unless `resolved`, it is unknown."""

    name: str
    via: str
    resolved: bool = True


class ChangedUnit(UnitLocation, frozen=True, kw_only=True):
    """A unit that differs between two versions of a file. A removed unit has its former lines."""

    change: ChangeKind


class ChangeRisk(Struct, frozen=True):
    """How much a change may break, and why."""

    level: RiskLevel
    reasons: list[str]


class CallReport(CodeAnswer, frozen=True, kw_only=True):
    """What is connected to `units` by calls and uses. The parts that `mode` does not ask for are None."""

    mode: CallMode
    units: list[UnitLocation]
    callers: list[RelatedUnit] | None = None
    callees: list[RelatedUnit] | None = None
    outside: list[OutsideName] | None = None
    references: list[RelatedUnit] | None = None
    changes: list[ChangedUnit] | None = None
    affected: list[RelatedUnit] | None = None
    depth: int | None = None
    risk: ChangeRisk | None = None
    tests: list[RelatedUnit] | None = None
    # Shell commands that run the tests from the root of the tree.
    commands: list[str] | None = None


class TypeHierarchy(CodeAnswer, frozen=True, kw_only=True):
    """The bases and subtypes of classes. For methods: those that they override, and those that override them."""

    units: list[UnitLocation]
    bases: list[RelatedUnit]
    subtypes: list[RelatedUnit]
    outside: list[OutsideName]


class FileDependency(Struct, frozen=True, kw_only=True):
    """`path` imports or calls into `target`, first at `line`."""

    path: str
    target: str
    line: int
    depth: int = 1


class DependencyReport(CodeAnswer, frozen=True, kw_only=True):
    """What a file or folder depends on, and what depends on it."""

    path: str
    dependencies: list[FileDependency]
    dependents: list[FileDependency]
    outside: list[OutsideName]


class DependencyCycle(Struct, frozen=True, kw_only=True):
    """Files or units that all reach each other, and a shortest loop among them.

    It is `deferred` if every loop includes an import inside a function or for types only.
    """

    members: list[str]
    loop: list[str]
    deferred: bool = False


class CycleReport(CodeAnswer, frozen=True, kw_only=True):
    """Cycles of imports or calls."""

    relation: Literal["imports", "calls"]
    cycles: list[DependencyCycle]
    total: int


class UnusedReport(CodeAnswer, frozen=True, kw_only=True):
    """Units that nothing in the tree uses. `exempt` counts, by reason, those that may be used from outside."""

    units: list[UnitLocation]
    # Unused here, but other projects can import them.
    exported: list[UnitLocation]
    total: int
    checked: int
    exempt: dict[str, int]


class CallPath(Struct, frozen=True, kw_only=True):
    """A chain of calls, as sure as its least sure step."""

    start: UnitLocation
    steps: list[RelatedUnit]
    certainty: Sureness


class PathReport(CodeAnswer, frozen=True, kw_only=True):
    """Chains of at most `depth` calls, the shortest first."""

    paths: list[CallPath]
    depth: int


class CodeNode(Struct, frozen=True, kw_only=True):
    """A unit or file in a graph. What lies outside the tree has the kind `outside` and no path."""

    id: str
    kind: str
    path: str | None = None
    line: int | None = None


class CodeLink(Struct, frozen=True, gc=False):
    """An edge between the nodes with these ids."""

    source: str
    target: str
    certainty: Literal["certain", "argument", "possible", "outside"]


class CodeGraph(CodeAnswer, frozen=True, kw_only=True):
    """A graph. `text` is its DOT or Mermaid source, and `calls` lists each caller's callees, where asked for."""

    format: GraphFormat
    nodes: list[CodeNode]
    links: list[CodeLink]
    text: str | None = None
    calls: dict[str, list[str]] | None = None

    @property
    def exit_code(self) -> int:
        """Bare calls have no field that says they are partial, so the command ends as one whose time ran out."""
        return 3 if self.partial and self.calls is not None else 0


class CodeMap(CodeAnswer, frozen=True, kw_only=True):
    """An overview within a token budget, which names its tree itself. `text` is empty if the tree has no code."""

    text: str


class EditNotes(CodeAnswer, frozen=True, kw_only=True):
    """At most two lines about an edit: what it touches elsewhere, and who else changes that code."""

    lines: list[str]
