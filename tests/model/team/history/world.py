"""Three clones of one project, the entries that each has seen, and the history that their server has now."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from enum import IntEnum
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from tests.model.actions.registry import Action, action
from tests.model.expected import find_markers
from tests.model.team.history.gateway import Gateway
from tests.model.team.history.hosts import list_entries, query_file, start_host
from tests.model.team.world import Person, Project, TeamWorld

from cortex.hooks import command

PROJECT = "acme/shopfront"
OTHER_PROJECT = "orbit/telescope"
ALARMS = frozenset({"rolled_back", "rewritten", "key_changed"})
FAILED = "failed_verification"

HISTORY_ACTIONS: dict[str, Action] = {}
history_action = partial(action, registry=HISTORY_ACTIONS)

_FACTS = """
SELECT r.content, r.fact_id, r.retired_at IS NULL AND r.valid_until IS NULL
FROM revision r JOIN project p ON p.id = r.project_id WHERE p.name = '{project}' ORDER BY r.id DESC
"""


class Level(IntEnum):
    """How much a clone says about its server. From `NEW_KEY` on, it also marks the server's facts."""

    QUIET = 0
    RESTORED = 1
    NEW_KEY = 2
    ALARM = 3


LEVELS = {
    "unchecked": Level.QUIET,
    "ok": Level.QUIET,
    "restored": Level.RESTORED,
    "key_rotated": Level.NEW_KEY,
    FAILED: Level.ALARM,
    **dict.fromkeys(ALARMS, Level.ALARM),
}


@dataclass(frozen=True)
class Restore:
    number: int
    # True if the replaced database was lost.
    is_blind: bool


@dataclass(frozen=True)
class History:
    """What the server's database knows. A return to a snapshot takes all of it back."""

    # The markers of the project's facts: current, recalled in any way, resolved as false, and erased.
    current: frozenset[str] = frozenset()
    recalled: frozenset[str] = frozenset()
    refuted: frozenset[str] = frozenset()
    erased: frozenset[str] = frozenset()
    restores: frozenset[Restore] = frozenset()


@dataclass(frozen=True)
class Saved:
    """A backup, or a snapshot of the server's folder."""

    path: Path
    history: History
    entries: frozenset[bytes]
    signing_key: str
    fact_ids: dict[str, str]


@dataclass(eq=False)
class Member:
    """A person with one clone."""

    person: Person
    key: str
    is_connected: bool = False
    # The entries that responses covered since the clone connected or accepted, with the server's restores at that time.
    seen: dict[bytes, frozenset[Restore]] = field(default_factory=dict)
    signing_key: str | None = None
    accepted_restores: frozenset[Restore] = frozenset()
    # The least that it must announce until it accepts, and whether it knows of the present forgery.
    found: Level = Level.QUIET
    has_found_forgery: bool = False
    # The states that are no false alarm.
    allowed: set[str] = field(default_factory=lambda: {"ok", "unchecked"})
    # The findings that no session has announced yet.
    unannounced: set[str] = field(default_factory=set)
    # The markers of its facts that the server acknowledged, that wait in its review, and that `connect` uploads.
    written: set[str] = field(default_factory=set)
    offers: set[str] = field(default_factory=set)
    uploads: set[str] = field(default_factory=set)

    @property
    def due(self) -> Level:
        return Level.ALARM if self.has_found_forgery else self.found


class HistoryWorld(TeamWorld):
    def __init__(self, kind: str, *, is_honest: bool) -> None:
        super().__init__()
        self.kind = kind
        self.is_honest = is_honest
        self.history = History()
        self.members: dict[str, Member] = {}
        # The newest comes first.
        self.backups: list[Saved] = []
        self.snapshots: list[Saved] = []
        # The marker whose text was edited in SQL, and the marker that it has instead.
        self.forgery: tuple[str, str] | None = None
        # The id under which the server last acknowledged each marker.
        self.fact_ids: dict[str, str] = {}
        # The markers that anyone ever recalled or erased. Nobody misses them, even if the server has lost that change.
        self.withdrawn: set[str] = set()
        # The markers that were shared from a review. A restore may bring one back under its first id.
        self.shared_offers: set[str] = set()
        # The markers that the current action asks a clone to send.
        self.asked: set[str] = set()
        # The names, ids and markers of other projects.
        self.foreign = set(OTHER_PROJECT.split("/"))
        self.figures: Counter[str] = Counter()
        self._launched: list[list[str]] = []

    def start_team(self) -> None:
        self._patch.setattr("cortex.client.client.RETRY_PAUSES_SECONDS", (0,))
        self.host = start_host(self.kind, self.root / "server", self._cleanup)
        self.gateway = Gateway(self.host.url)
        self._cleanup.callback(self.gateway.close)
        project = Project([PROJECT])
        limited = {"scopes": ["write"], "projects": [PROJECT]}
        for name, access in {"ana": {"scopes": ["admin"]}, "bo": limited, "cy": limited}.items():
            key = self.host.call("POST", "/v1/keys", {"name": name, **access})["secret"]
            self.members[name] = Member(self._add_person(name, "connected", {"shop": project}), key)

    def enter_clone(self, name: str) -> Member:
        self.enter(f"{name}/shop")
        self.member = self.members[name]
        return self.member

    def list_connected(self) -> list[Member]:
        return [member for member in self.members.values() if member.is_connected]

    @contextmanager
    def cut_off(self) -> Iterator[None]:
        was_down = self.gateway.is_down
        self.gateway.is_down = True
        yield
        self.gateway.is_down = was_down

    def end_forgery(self) -> None:
        """Expect the server to pass its verification again. Any request may tell a clone so."""
        self.forgery = None
        for member in self.members.values():
            member.has_found_forgery = False
            member.unannounced.discard(FAILED)

    def change_history(self, **fields: frozenset[Any]) -> None:
        self.history = replace(self.history, **fields)

    def read_entries(self) -> frozenset[bytes]:
        return list_entries(self.host.db)

    def read_signing_key(self) -> str:
        """Return the public key of the log of facts. The members of a cluster count as one key."""
        if self.kind == "cluster":
            return "the cluster's keys"
        rows = query_file(self.host.db, "SELECT vkey FROM ledger_log WHERE active")
        return rows[0][0].split("+", 2)[2]

    def read_facts(self, project: str = PROJECT, *, with_past: bool = False) -> dict[str, str]:
        """Return the id of each marker on the server, newest first. Facts that were resolved as false are current."""
        rows = query_file(self.host.db, _FACTS.format(project=project))
        ids = {find_markers(text)[0]: fact_id for text, fact_id, is_current in rows if is_current or with_past}
        if self.forgery and self.forgery[1] in ids:
            original, forged = self.forgery
            ids[original] = ids.pop(forged)
        return ids

    def save(self, path: Path) -> Saved:
        return Saved(path, self.history, self.read_entries(), self.read_signing_key(), dict(self.fact_ids))

    def _start_in_process(self, words: list[str], **_: Any) -> Any:
        """Hold back what a hook launches, so that its requests can be told from those of the hook itself."""
        self._launched.append(list(words[words.index("cortex") + 1 :]))
        return SimpleNamespace(poll=lambda: 0, returncode=0)

    def run_launched(self) -> None:
        while self._launched:
            words = self._launched.pop(0)
            if words[0] == "hook":
                command.answer(words[1:])
            else:
                self.run_command(*words, exit_codes=range(5))
