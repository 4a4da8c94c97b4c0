"""What the resolver answers with."""

from typing import Literal

from msgspec import Struct

from cortex.code.units import UnitId

# certain:  follows from names, imports and types.
# argument: follows from what some caller passes to a parameter.
# possible: the name fits but the receiver is unknown, the target overrides the method that is called, or it is handed
#           to code that cannot be followed.
# outside:  the target is not in the tree.
Certainty = Literal["certain", "argument", "possible", "outside"]
CERTAINTIES: tuple[Certainty, ...] = ("certain", "argument", "possible", "outside")

EdgeKind = Literal[
    "call",
    "instantiate",  # the target is a class
    "property",  # a read or an assignment that runs the target
    "decorated",  # a call that reaches the target through its decorator's wrapper
    "callback",  # the target is passed on as a value
    "dispatch",  # a call of a method that the target overrides
    "overload",  # a call whose arguments fit another overload just as well
    "read",
    "write",
    "import",
    "type_import",  # an import that only a type checker runs
    "inherit",
    "override",
]


class CodeEdge(Struct, frozen=True, gc=False):
    """An edge from `line` of the unit `source`.

    `target` is None where it is outside the tree or unknown; `name` then says what the code calls it. An edge between
    files ends at a module unit.
    """

    source: UnitId
    target: UnitId | None
    line: int
    certainty: Certainty
    kind: EdgeKind = "call"
    name: str = ""


class EdgeList(Struct, frozen=True):
    """Edges in the order of path and line. `partial` says that the deadline passed before all were found."""

    edges: tuple[CodeEdge, ...]
    partial: bool = False


class CallGraph(Struct, frozen=True):
    """Every caller with its callees, by qualified name. `counts` includes the possible edges that were left out."""

    calls: dict[str, list[str]]
    counts: dict[Certainty, int]
    partial: bool = False
