"""Reviewed projects on devices and their hub.

A device writes ledger entries itself, so the hub cannot turn its changes into proposals. The hub therefore holds back
every entry that touches a reviewed project. A device copies the hub's rules, and refuses to write such an entry.
"""

from collections.abc import Callable
from functools import cache, partial
from typing import Any, NamedTuple

import msgspec

from cortex.base.ids import to_hex
from cortex.db.connect import Tx, query_value
from cortex.errors import Forbidden
from cortex.ledger.chain import LogAppender
from cortex.ledger.encoding import FACT_KINDS
from cortex.ledger.mark_entries import ENDING_DIGITS, FOLLOWS_MOVES
from cortex.memory.facts import change_versions, marks
from cortex.memory.model import PROPOSAL_KEY
from cortex.memory.projects import projects
from cortex.memory.state_records import HUB_INFO, HubInfo, HubRule, IncludeRule
from cortex.memory.versions import moves
from cortex.settings.project_detection import USER
from cortex.sync.exchange import heads
from cortex.trust.admission import policy

_BY_ENDING = (
    "SELECT id FROM fact_by_tail WHERE tail >= ?1 AND tail < ?1 || '~' UNION"
    f" SELECT id FROM fact INDEXED BY fact_recent WHERE tail = '' AND substr(id, -{ENDING_DIGITS}) = ?2"
)
_PROJECT = "SELECT p.name FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?"
_RENAMES = "SELECT subject, project FROM transactions WHERE kind = 'rename' AND ts >= ? ORDER BY ts"
_FIRST_ENTRY = (
    "SELECT l.origin, t.idx FROM transactions AS t JOIN ledger_log AS l ON l.id = t.log"
    " WHERE t.subject = ? AND t.kind = 'fact'"
)


class DeviceEntry(NamedTuple):
    """The parts of a device's ledger entry that decide which projects it touches. `digest` is in hex."""

    kind: str
    subject: str
    project: str
    digest: str
    ts: str
    has_text: bool


class ReviewedProjects:
    """Finds the reviewed project that an entry touches. `is_on_hub` says whether the hub has a fact's text."""

    def __init__(self, tx: Tx, is_on_hub: Callable[[str], bool]) -> None:
        self._tx = tx
        self._is_on_hub = is_on_hub
        self._is_reviewed = cache(partial(policy.is_reviewed, tx))
        self._follow_renames = cache(partial(projects.follow_renames, tx))

    def find_touched(self, entry: DeviceEntry) -> str | None:
        """Return that project, or None. The entry's own `project` may be false, so its facts are looked up."""
        names = [later for name in self._list_named_projects(entry) for later in self._list_later_names(name, entry.ts)]
        return next(filter(self._is_reviewed, names), None) or self.find_among(self._list_named_facts(entry))

    def find_among(self, fact_ids: list[str]) -> str | None:
        """Return the reviewed project of one of these facts. An erasure or retraction also reaches a moved copy."""
        reached = [*fact_ids, *moves.collect_ids(self._tx, fact_ids, onward=True)]
        names = (str(query_value(self._tx, _PROJECT, (fact_id,))) for fact_id in reached if self._is_on_hub(fact_id))
        return next(filter(self._is_reviewed, names), None)

    def _list_named_projects(self, entry: DeviceEntry) -> list[str]:
        """List the projects that an entry changes itself. A device may always erase a fact that it has not sent."""
        if entry.kind == "rename":
            return [entry.subject, entry.project]
        if entry.kind in FACT_KINDS:
            # Even an erased fact would create a project, which would end the alias of that name.
            is_alias = self._follow_renames(entry.project) != entry.project
            return [entry.project] if entry.has_text or is_alias else []
        # Some marks concern a whole project. Those of `user` are never read by another machine.
        is_mark = marks.is_mark(entry.kind, entry.subject) and not entry.subject.startswith(FOLLOWS_MOVES)
        return [entry.project] if is_mark and entry.project != USER else []

    def _list_later_names(self, name: str, ts: str) -> list[str]:
        """List the names that a project has had since `ts`. An entry follows the renames that are dated after it."""
        names = [name, self._follow_renames(name)]
        renames: Any = self._tx.execute(_RENAMES, (ts,))
        for old, new in renames:
            if old in names:
                names.append(new)
        return names

    def _list_named_facts(self, entry: DeviceEntry) -> list[str]:
        if entry.kind in FACT_KINDS:
            return [entry.subject]
        if not marks.is_mark(entry.kind, entry.subject):
            return []
        # A mark is looked up by the end of a fact's id. Its subject and its digest each hold up to two of those.
        subject = to_hex(entry.subject)
        endings = {digits[-ENDING_DIGITS:] for digits in (subject[:20], subject, entry.digest[:32], entry.digest)}
        rows = (row for ending in endings if ending for row in self._tx.execute(_BY_ENDING, (ending[::-1], ending)))
        return [str(fact_id) for (fact_id,) in rows]


def is_proposal(meta: str | None) -> bool:
    try:
        return meta is not None and PROPOSAL_KEY in msgspec.json.decode(meta, type=dict[str, msgspec.Raw])
    except msgspec.DecodeError, RecursionError:
        return False  # The intake rejects it.


def check_entries(tx: Tx, hub: HubInfo, log: LogAppender) -> None:
    """Raise Forbidden if the hub would hold back the command that was just applied, and with it all later ones."""

    def is_on_hub(fact_id: str) -> bool:
        first: Any = tx.execute(_FIRST_ENTRY, (fact_id,)).fetchone()
        return first is not None and first[0] in hub.have and first[1] < heads.parse_size(hub.have[first[0]])

    hint = "use the hub as a server instead: run `cortex hub unset`, then `cortex connect URL`"
    reviewed = ReviewedProjects(tx, is_on_hub)
    for entry in log.list_command_entries():
        rev = entry.placed.rev
        names = (str(entry.subject), str(entry.project))
        written = DeviceEntry(entry.kind, *names, (entry.digest or b"").hex(), log.ts, has_text=rev is not None)
        if hub.policy and (project := reviewed.find_touched(written)):
            raise Forbidden(f"cannot change the project {project!r} on this device: it is reviewed on the hub", hint)
        meta: Any = query_value(tx, "SELECT meta FROM revision WHERE rev = ?", (rev,))
        if is_proposal(meta):
            raise Forbidden("cannot write a proposal on this device: only the hub records who proposed a fact", hint)


def save_hub_info(tx: Tx, hub: HubInfo) -> None:
    """Save a hub's report, and make this database's rules a copy of the hub's."""
    if hub.policy != read_copied_rules(tx):
        policy.delete_rules(tx)  # A later rule of this database would otherwise hide the hub's.
        for rule in hub.policy:
            policy.save_rule(tx, policy.AdmissionRule(**rule.to_dict(), set_by="hub"))
    if hub.includes != _read_hub_includes(tx):
        change_versions.mark_all_changed(tx)
    HUB_INFO.write(tx, hub)


def _read_hub_includes(tx: Tx) -> list[IncludeRule]:
    known = HUB_INFO.read(tx)
    return [] if known is None else known.includes


def read_copied_rules(tx: Tx) -> list[HubRule]:
    known = HUB_INFO.read(tx)
    return [] if known is None else known.policy


def drop_copied_rules(tx: Tx) -> None:
    if read_copied_rules(tx):
        policy.delete_rules(tx)
    if _read_hub_includes(tx):
        change_versions.mark_all_changed(tx)
