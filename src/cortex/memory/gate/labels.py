"""The label of each state of a fact.

In JSON, a fact's states are the texts in its `caveats`. Only this module writes them and reads them back, so other code
asks for a state and never compares a text. Clients and servers of different releases exchange these texts.
"""

from collections.abc import Iterable
from functools import lru_cache
from typing import Literal, Protocol

from msgspec import structs

from cortex.base import rule_scopes
from cortex.base.ids import shorten_id
from cortex.base.quoting import format_label
from cortex.memory.gate.states import WITHHELD, Withheld
from cortex.memory.model import Fact

type NotCurrent = Literal["retired", "not yet valid", "ended", "superseded"]
type Assessed = Literal["passing", "outdated", "partly outdated", "repeat"]
type Placed = Literal["moved", "included", "overridden", "scoped", "widened", "unshared edit"]
type OutOfStep = Literal["gone", "outdated file", "outdated copy", "differs from file", "not in clone"]
type State = Literal[Withheld, NotCurrent, Assessed, Placed, OutOfStep, "repeated", "forgotten", "server not verified"]

# A label that ends with a space is followed by a detail. Disputes are in a fact's `verdict` instead.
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
    "scoped": rule_scopes.ONLY,
    "widened": rule_scopes.WIDENED,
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
SCOPES: frozenset[State | None] = frozenset({"scoped", "widened"})


class Labelled(Protocol):
    @property
    def caveats(self) -> list[str]: ...


def describe(state: State, detail: str = "") -> str:
    return _LABELS[state] + detail


@lru_cache(maxsize=1024)
def _find_state(caveat: str) -> State | None:
    """Return the state that a label stands for, or None for a label of a later release."""
    for state, label in _LABELS.items():
        if caveat == label or (label.endswith(" ") and caveat.startswith(label)):
            return state
    return None


def read_states(fact: Labelled) -> set[State | None]:
    return set(map(_find_state, fact.caveats))


def has_state(fact: Labelled, state: State) -> bool:
    return state in map(_find_state, fact.caveats)


def find_scope(fact: Labelled) -> str:
    return next((caveat for caveat in fact.caveats if _find_state(caveat) in SCOPES), "")


def add_state[F: Fact](fact: F, state: State, detail: str = "") -> F:
    """Label a fact after its other labels, unless it has that label."""
    label = describe(state, detail)
    return fact if label in fact.caveats else structs.replace(fact, caveats=[*fact.caveats, label])


def omit_state(caveats: Iterable[str], state: State) -> list[str]:
    return [caveat for caveat in caveats if _find_state(caveat) != state]


def label_included[F: Fact](fact: F, overriding_id: str | None = None) -> F:
    """Label a fact that is read through a project that includes it, and name that project's fact with the same key."""
    overridden = [describe("overridden", shorten_id(overriding_id))] if overriding_id else []
    return structs.replace(fact, caveats=[describe("included", format_label(fact.project)), *overridden, *fact.caveats])


def list_doubts(fact: Fact) -> list[str]:
    """Return the labels that must go with a fact's text wherever it is quoted. Most keep it out of briefings."""
    doubts = [caveat for caveat in fact.caveats if _find_state(caveat) in (*WITHHELD["derived"], "server not verified")]
    return ["disputed", *doubts] if fact.verdict == "disputed" else doubts
