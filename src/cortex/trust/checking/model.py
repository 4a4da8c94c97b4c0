"""The results of `cortex check`."""

from msgspec import structs

from cortex.base.result import Result
from cortex.memory.model import Fact
from cortex.trust.checking.session_errors import SessionErrors
from cortex.trust.votes.check_results import CheckVerdict, Evidence


class GoneName(Result, frozen=True, kw_only=True):
    """A path or script that left the default branch, with the facts that name it and the files that they are from."""

    name: str
    removed_at: str
    facts: list[str]
    files: list[str]
    is_new: bool


class Contradiction(Evidence, frozen=True, kw_only=True):
    """A false statement of a fact. It is new if this run has found it, and the caller's last check had not."""

    fact: str
    content: str
    is_new: bool


def make_contradiction(fact: Fact, evidence: Evidence, *, is_new: bool) -> Contradiction:
    return Contradiction(**structs.asdict(evidence), fact=fact.id, content=fact.content, is_new=is_new)


class CheckedFact(Result, frozen=True, kw_only=True):
    """A verdict that this run has recorded."""

    id: str
    verdict: CheckVerdict
    evidence: list[Evidence]
    is_proposal: bool


class CheckReport(Result, frozen=False, kw_only=True):  # type: ignore[misc]
    """The findings of a run. `new` counts those that are new, and `tokens` estimates what was sent to a model.

    `facts_left` counts the facts that still wait for a model, and is null if that was not determined. `problems` lists
    everything that failed or was rejected. `notes` are not failures. `may_admit` is true for a project's checker.
    """

    project: str
    branch: str
    commit: str
    new: int = 0
    gone: list[GoneName] = []
    sessions: SessionErrors | None = None
    contradictions: list[Contradiction] = []
    checked: list[CheckedFact] = []
    may_admit: bool = False
    admitted: list[str] = []
    facts_left: int | None = None
    tokens: int = 0
    problems: list[str] = []
    notes: list[str] = []

    def count_new(self) -> int:
        return sum(name.is_new for name in self.gone) + sum(each.is_new for each in self.contradictions)
