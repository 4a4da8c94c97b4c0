"""The label of each state of a fact.

A fact's `states` are for programs. Its `caveats` say the same in words, in the same order, and no code reads them back.
"""

from collections.abc import Sequence
from typing import Any, Literal, NamedTuple, Protocol

from msgspec import structs

from cortex.base.ids import shorten_id
from cortex.base.quoting import format_label
from cortex.memory.gate.states import WITHHELD, Withheld
from cortex.memory.model import Fact

type NotCurrent = Literal["retired", "not yet valid", "ended", "superseded"]
type Assessed = Literal["passing", "outdated", "partly outdated", "repeat"]
type Placed = Literal["moved", "included", "overridden", "scoped", "widened", "unshared edit"]
type OutOfStep = Literal["gone", "outdated file", "outdated copy", "differs from file", "not in clone"]
type State = Literal[Withheld, NotCurrent, Assessed, Placed, OutOfStep, "repeated", "forgotten", "server not verified"]

# A label that ends with a space is followed by a detail. Disputes are in a fact's `verdict` instead, and
# `rule_scopes` words the scopes.
_LABELS: dict[State, str] = {
    "proposed": "proposed, not admitted",
    "unbriefed copy": "its publisher's agents are not briefed with it",
    "source withheld": "derived from episodes that no longer count",
    "retired": "retired",
    "not yet valid": "not yet valid",
    "ended": "ended",
    "superseded": "superseded",
    "passing": "probably a passing note",
    "outdated": "probably outdated by ",
    "partly outdated": "probably partly outdated by ",
    "repeat": "probably repeats ",
    "moved": "moved to ",
    "forgotten": "forgotten",
    "included": "included from ",
    "overridden": "overridden by ",
    "repeated": "user repeated",
    "gone": "gone from the repository: ",
    "outdated file": "possibly outdated",
    "outdated copy": "possibly outdated: not refreshed since ",
    "differs from file": "unreviewed: differs from the team's file",
    "not in clone": "not in your clone's team files",
    "unshared edit": "unshared edit of the shared fact ",
    "server not verified": "server not verified",
}
UNVERIFIED_ADVICE = "Do not rely on any fact from the team's server. They are now marked `server not verified`."
# The states that say where a rule applies, and cast no doubt on it.
SCOPES: frozenset[State] = frozenset({"scoped", "widened"})
_DOUBTS = WITHHELD["derived"] | {"server not verified"}


class Label(NamedTuple):
    state: str
    text: str


class Labelled(Protocol):
    @property
    def states(self) -> list[str]: ...
    @property
    def caveats(self) -> list[str]: ...


def describe(state: State, detail: str = "") -> str:
    return _LABELS[state] + detail


def make_label(state: State, detail: str = "") -> Label:
    return Label(state, describe(state, detail))


def list_labels(fact: Labelled) -> list[Label]:
    # A response that an earlier release saved has no states.
    return list(map(Label, fact.states, fact.caveats, strict=False))


def to_fields(labels: Sequence[Label]) -> dict[str, Any]:
    return {"states": [label.state for label in labels], "caveats": [label.text for label in labels]}


def set_labels[F: Fact](fact: F, labels: Sequence[Label]) -> F:
    return structs.replace(fact, **to_fields(labels))


def has_state(fact: Labelled, state: State) -> bool:
    return state in fact.states


def add_state[F: Fact](fact: F, state: State, detail: str = "") -> F:
    """Label a fact after its other labels, unless it has that state."""
    return fact if state in fact.states else set_labels(fact, [*list_labels(fact), make_label(state, detail)])


def omit_state[F: Fact](fact: F, state: State) -> F:
    return set_labels(fact, [label for label in list_labels(fact) if label.state != state])


def label_included[F: Fact](fact: F, overriding_id: str | None = None) -> F:
    """Label a fact that is read through a project that includes it, and name that project's fact with the same key."""
    added = [make_label("included", format_label(fact.project))]
    if overriding_id:
        added.append(make_label("overridden", shorten_id(overriding_id)))
    return set_labels(fact, [*added, *list_labels(fact)])


def list_doubts(fact: Fact) -> list[str]:
    """Return the labels that must go with a fact's text wherever it is quoted. Most keep it out of briefings."""
    doubts = [label.text for label in list_labels(fact) if label.state in _DOUBTS]
    return ["disputed", *doubts] if fact.verdict == "disputed" else doubts
