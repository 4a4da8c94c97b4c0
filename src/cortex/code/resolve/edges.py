"""The resolver's result types."""

from typing import Literal

from msgspec import Struct

from cortex.code.units import UnitId

# certain:  follows from names, imports and types.
# argument: follows from what some caller passes to a parameter.
# possible: the name matches but the receiver is unknown, the target overrides the called method, or the target is
#           passed to unanalyzed code.
# outside:  the target is not in the tree.
Certainty = Literal["certain", "argument", "possible", "outside"]
CERTAINTIES: tuple[Certainty, ...] = ("certain", "argument", "possible", "outside")

EdgeKind = Literal[
    "call",
    "instantiate",  # the target is a class, or a method that may run implicitly on the new instance
    "property",  # a read or an assignment that runs the target
    "decorated",  # a call that reaches the target through its decorator's wrapper
    "callback",  # the target is passed on as a value
    "dispatch",  # a call of a method that the target overrides
    "overload",  # a call whose arguments fit another overload just as well
    "read",
    "write",
    "import",
    "type_import",  # an import that only a type checker uses
    "inherit",
    "override",
]


class CodeEdge(Struct, frozen=True, gc=False):
    """An edge from `line` of the symbol `source`.

    `target` is None if it is external or unknown, and `name` is then the name used in the code. An edge between files
    ends at a module symbol.
    """

    source: UnitId
    target: UnitId | None
    line: int
    certainty: Certainty
    kind: EdgeKind = "call"
    name: str = ""


class EdgeList(Struct, frozen=True):
    """Edges sorted by path and line. `partial` means that the deadline passed before all were found."""

    edges: tuple[CodeEdge, ...]
    partial: bool = False


class CallGraph(Struct, frozen=True):
    """Every caller with its callees, by qualified name. `counts` includes possible edges that were omitted."""

    calls: dict[str, list[str]]
    counts: dict[Certainty, int]
    partial: bool = False
