"""Four people, their server, and the model of what they may be told."""

from collections import Counter
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from tests.model.actions.registry import Action, action
from tests.model.admission.expected import Contents, Expected, Fact
from tests.model.admission.server import MAINTAINER, AdmissionServer, name_person
from tests.model.sandbox import Sandbox

ADMISSION_ACTIONS: dict[str, Action] = {}
admission_action = partial(action, registry=ADMISSION_ACTIONS)
# The actions and their notable outcomes in all sequences of this process.
TOTALS: Counter[str] = Counter()

# The first caller is the default of a script. `ana` is the maintainer in person.
CALLERS = (
    *("ben/codex", "ben/cursor", "ben", "cy/codex", "cy/claude-code", "cy", "dee/cursor", "dee/codex", "dee"),
    *("ana/claude-code", "ana/codex", "ana", "ana", "ana", "ana"),
)
MOSTLY_MAINTAINER = (*(MAINTAINER,) * 6, "ana/claude-code", "ana/codex", "ben", "dee/codex")
PLACES = ("shop", "shop", "shop", "shop", "wiki", "user")
SUBJECTS = (
    "Old invoices in the billing archive",
    "Refunds above the approval limit",
    "Parcels from the northern warehouse",
    "Nightly exports of the stock table",
    "Expired coupons at the checkout",
)
_PREDICATES = ("are compressed after a year", "are never deleted", "need a second signature", "go to the support queue")
_TARGETS_MAX = 25


@dataclass
class Step:
    """The effects that the latest action may have, and those that it must have."""

    # True if a maintainer or a publisher has asked for a change whose effects the model does not predict.
    may_change_all: bool = False
    may_change: set[str] = field(default_factory=set)
    # True if someone's trust has changed. Their pins from an open project count only while they are vouched for.
    may_change_pins: bool = False
    must_reach: list[Fact] = field(default_factory=list)
    must_leave: list[Fact] = field(default_factory=list)


class AdmissionWorld(Sandbox):
    def __init__(self) -> None:
        super().__init__()
        self.expected = Expected()
        self.server = AdmissionServer(self.root / "server")
        self._cleanup.callback(self.server.stop)
        self.step = Step()
        self.checks = 0
        # The subject of the latest sentence, and the prompt with which agents ask about one.
        self.subject = SUBJECTS[0]
        self.prompt = ""
        self.backup: tuple[Path, Contents] | None = None
        self.retracted: list[Fact] = []
        # The `undo` value of each review decision, latest first.
        self.decisions: list[str] = []
        # By person and project, the `recorded_at` of each fact that their running session has received.
        self.received: dict[tuple[str, str], dict[str, str]] = {}
        self._facts: list[Fact] | None = None

    def list_facts(self) -> list[Fact]:
        """List the facts that actions choose from, most recently changed first."""
        if self._facts is None:
            query = {"all_projects": True, "every": True, "limit": _TARGETS_MAX}
            listed = self.server.ask(MAINTAINER, "POST /v1/list", json=query).json()["facts"]
            self._facts = [fact for fact in listed if fact["retired_at"] is None and fact["valid_until"] is None]
        return self._facts

    def finish_step(self) -> Step:
        finished = self.step
        self.step = Step()
        self._facts = None
        return finished

    def create_token(self, by: str) -> str:
        return self.expected.create_token(name_person(by))

    def write_sentence(self, by: str, like: Fact | None = None) -> str:
        """Write a sentence with a new token. With `like`, it has the same words as that fact."""
        token = self.create_token(by)
        if like is not None:
            self.subject = next((subject for subject in SUBJECTS if subject in like["content"]), self.subject)
            predicate = next((words for words in _PREDICATES if words in like["content"]), _PREDICATES[0])
        else:
            number = self.expected.take_number()
            self.subject = SUBJECTS[number % len(SUBJECTS)]
            predicate = _PREDICATES[number // 2 % len(_PREDICATES)]
        return f"{self.subject} {predicate}, says {token}"

    def attempt(self, by: str, route: str, project: str = "acme/shop", /, **body: Any) -> Any:
        """Send a request that may be refused. Return its result, or None."""
        response = self.server.send(by, route, project, json=body or None)
        TOTALS["requests that succeeded" if response.is_success else "requests that were refused"] += 1
        return response.json() if response.is_success else None

    def may_write(self, by: str, project: str) -> bool:
        """Check whether a caller's text needs no review."""
        return by == MAINTAINER or not self.expected.is_reviewed(project)

    def allow_changes(self, by: str) -> None:
        self.step.may_change_all = by == MAINTAINER


def is_labelled(fact: Fact) -> bool:
    return "proposed, not admitted" in fact["caveats"]


def list_facts(world: AdmissionWorld) -> list[Fact]:
    return world.list_facts()


def list_proposals(world: AdmissionWorld) -> list[Fact]:
    return list(filter(is_labelled, world.list_facts()))


def list_admitted(world: AdmissionWorld) -> list[Fact]:
    return [fact for fact in world.list_facts() if not is_labelled(fact)]
