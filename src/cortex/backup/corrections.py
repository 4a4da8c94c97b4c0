"""The restore step that keeps a team's corrections, so that no agent is briefed with a recalled fact again.

One user restores to undo their own edits, but a team's members never chose the rollback. So a fact that the backup has
gets its last revision from the replaced database, and the newer facts that took its place are copied.
"""

from collections.abc import Container, Iterator
from functools import cached_property, partial
from typing import Any

from msgspec import structs

from cortex.admin.restore_diff import RESTORE_REPORTED_MAX
from cortex.backup.later_changes import CHANGED, LaterChanges, Removal
from cortex.backup.restore_record import read_current_text, record_renumbered
from cortex.backup.sides import Version, list_revisions, read_version, select_ids
from cortex.backup.staged_writes import CarriedChange, find_admin_key, record_change, record_event
from cortex.base import ids, times
from cortex.base.plurals import format_count
from cortex.base.subscribed_projects import PREFIX as SUBSCRIBED
from cortex.base.user_projects import is_user_project
from cortex.db.connect import Tx, query_value
from cortex.documents.stored import file_parts, team
from cortex.errors import CortexError
from cortex.ledger import attribution
from cortex.ledger.mark_entries import ADMITTED
from cortex.memory.changes import bulk_insert, facts
from cortex.memory.facts import application_data, lookup, marks
from cortex.memory.gate import audience, unvouched
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.gate.tally_sql import NOT_FALSE
from cortex.memory.model import PROPOSAL_KEY, Fact
from cortex.memory.ops.facts import replacing
from cortex.memory.ops.facts.copying import copy_revision
from cortex.memory.state_records import DEVICES
from cortex.memory.versions import histories, replacements
from cortex.sessions.kept import captured, turns
from cortex.settings import Settings
from cortex.trust.admission.disputes import IS_DISPUTED
from cortex.trust.votes import events, vote_target
from cortex.trust.votes import log as logs
from cortex.trust.votes.keys.keyring import EventSigner

# Cortex or an application maintains these, so a new revision is no correction.
_MAINTAINED_TYPES = ("episode", "pattern", turns.TYPE, *application_data.TYPES)
# The backup's facts whose key has had a newer value since.
_WITH_NEWER_VALUE = (
    "SELECT fact_id FROM replaced.revision WHERE retired_at IS NULL AND fact_id IN (SELECT id FROM main.fact)"
    " AND (project_id, key) IN (SELECT project_id, key FROM replaced.revision"
    " WHERE key IS NOT NULL AND rev NOT IN (SELECT rev FROM main.revision))"
)
_VOTED_ON = (
    "SELECT DISTINCT ifnull(fact_id, event ->> '$.fact') FROM replaced.vote_ledger WHERE kind IN ('vote', 'resolve')"
    " AND event_id NOT IN (SELECT event_id FROM main.vote_ledger)"
)
# An earlier restore of an older backup dropped these, so the replaced database has only the record of their recall.
_RECALLED_BEFORE = (
    "SELECT fact_id FROM main.revision JOIN replaced.recalled_revision USING (fact_id, recorded_at)"
    " WHERE retired_at IS NULL AND rev NOT IN (SELECT rev FROM replaced.revision)"
)
_LAST_VALUE = (
    "SELECT fact_id FROM revision WHERE project_id = ? AND key = ? AND retired_at IS NULL AND valid_from <= ?"
    " ORDER BY valid_from DESC, rev DESC LIMIT 1"
)
_FALSE = "resolved as false"
_SUPERSEDED = "superseded by a newer value of its key"
_HELD_BACK = (
    f"SELECT CASE WHEN NOT {NOT_FALSE} THEN '{_FALSE}' WHEN {IS_DISPUTED} THEN 'disputed'"
    f" WHEN {unvouched.build_apart_sql(may_be_reviewed=True)} THEN 'set apart as unvouched' END"
    " FROM revision AS r WHERE r.fact_id = ? AND r.retired_at IS NULL"
)
_TEXT_ENTRY = (
    "SELECT r.actor, l.origin, r.idx FROM revision AS r JOIN ledger_log AS l ON l.id = r.log"
    " WHERE r.fact_id = ? AND r.content = ? ORDER BY r.number LIMIT 1"
)
_ADMISSION = "SELECT actor, digest FROM transactions WHERE subject = ? ORDER BY digest DESC LIMIT 1"


class Corrections:
    """The corrections in the replaced shared database. Create this before either copy changes.

    `kept` has the facts whose last revision is copied, and `retractions` the backup's facts that those continue.
    """

    def __init__(self, settings: Settings, later: LaterChanges, removed: set[str]) -> None:
        """`removed` has the facts that the restore ends or retracts in any case."""
        side = later.shared
        assert side.backup is not None, "a restored database is in the backup"
        assert side.current is not None, "corrections come from the replaced database"
        self._settings = settings
        self._later = later
        self._tx = side.backup
        self._current = side.current
        self.retractions: list[Removal] = []
        self.kept: dict[str, Version] = {}
        # The newer facts that a device returns with its next sync. A copy would double them.
        self._awaited: list[str] = []
        # The corrections that someone has tampered with. A copy would sign them.
        self._forged: list[str] = []
        # These facts may have left the briefings without a new revision.
        self._watched = select_ids(self._tx, _WITH_NEWER_VALUE) + select_ids(self._tx, _VOTED_ON)
        wanted = [fact_id for fact_id in self._watched if side.survives(fact_id)]
        wanted += self._list_shared_replacements()
        self._changed = select_ids(self._tx, CHANGED)
        self._newer = {version.id for version in side.list_newer()}
        for fact_id in self._changed:
            now = read_version(self._current, fact_id)
            if now is None or (now.retired_at and (fact_id in removed or not self._was_corrected_later(fact_id))):
                continue
            if now.retired_at:
                self.retractions.append(Removal(fact_id))
            wanted.append(fact_id)
        self._collect(wanted, {*removed, *(removal.fact_id for removal in self.retractions)})

    def _list_shared_replacements(self) -> list[str]:
        """List the facts that were shared since, and had already ended a shared fact while they were private."""
        later = self._later
        originals = filter(None, (read_version(later.private.backup, private_id) for private_id in later.unshared))
        return [later.shares[private.id] for private in originals if private.read_meta(replacements.REPLACES_SHARED)]

    def _was_corrected_later(self, fact_id: str) -> bool:
        """Check a retracted fact that would return. An undo or a move that changed nothing is simply undone."""
        old = read_version(self._tx, fact_id)
        last = read_version(self._current, self._later.follow_history(self._later.shared, fact_id)[1])
        if old is None or last is None or _is_from_file(old) or not self._is_written_by_hand(last):
            return False
        if last.retired_at:
            return bool(self._later.merges.get(last.id))
        return (
            _describe_statement(last) != _describe_statement(old) or _explain_absence(self._current, last) is not None
        )

    def _collect(self, wanted: list[str], removed: set[str]) -> None:
        """Select the facts to copy: those of `wanted` that have changed, and those that took their places."""
        later = self._later
        seen = set()
        for fact_id in wanted:  # The list grows while a chain of replacements is followed.
            now = read_version(self._current, fact_id)
            if now is None or fact_id in seen:
                continue
            seen.add(fact_id)
            if now.retired_at:
                old = read_version(self._tx, fact_id)
                if old is None or old.retired_at or fact_id in removed:  # Otherwise it returns itself.
                    wanted += [*histories.list_later(self._current, fact_id), *later.merges.get(fact_id, ())]
                continue
            link = now.read_meta(replacements.REPLACED_BY)
            if link == replacements.PRIVATE:
                continue  # `later_changes` knows whether the private fact survives.
            if isinstance(link, str):
                wanted.append(link)
            if now.is_shadowed(self._current):
                wanted.append(str(query_value(self._current, _LAST_VALUE, (now.project_id, now.key, times.now()))))
            if self._is_correction(now):
                self._keep_correction(now)

    def _keep_correction(self, now: Version) -> None:
        side = self._later.shared
        if side.is_forged(now.id):
            self._forged.append(now.id)
        elif not side.survives(now.id) and self._is_on_device(now):
            self._awaited.append(now.id)
        else:
            self.kept[now.id] = now

    def _is_correction(self, now: Version) -> bool:
        if not self._is_written_by_hand(now):
            return False
        old = read_version(self._tx, now.id)
        if old is None:
            is_erased = query_value(self._tx, "SELECT 1 FROM main.fact WHERE id = ?", (now.id,))
            return not (is_erased or _is_from_file(now))
        if now.recorded_at <= old.recorded_at:
            return False  # The backup may be the newer copy.
        if old.retired_at:
            return True  # Its retraction was undone.
        if any(now.read_meta(name) != old.read_meta(name) for name in (team.META_KEY, captured.ORIGIN_KEY)):
            return False  # Its file has changed, and will be imported again.
        return _describe_statement(now) != _describe_statement(old) or _explain_absence(self._current, now) is not None

    def _is_written_by_hand(self, version: Version) -> bool:
        project = version.read_project(self._current)
        if is_user_project(project) or project.startswith(SUBSCRIBED):
            return False
        if _is_from_file(version) and file_parts.is_import_entry(self._current, version.log, version.idx):
            return False
        return lookup.get_current(self._current, version.id).type not in _MAINTAINED_TYPES

    def _is_on_device(self, version: Version) -> bool:
        origin = str(query_value(self._current, "SELECT origin FROM ledger_log WHERE id = ?", (version.log,)))
        return any(version.idx < device.sizes.get(origin, 0) for device in DEVICES.read_all(self._current).values())

    def apply(self, skipped: Container[str]) -> Iterator[CarriedChange]:
        """Change the backup's copy, after its revocations. `skipped` has the facts already copied or erased."""
        side = self._later.shared
        # Of two values of a key with the same start, the one that was recorded last wins.
        versions = sorted((now for now in self.kept.values() if now.id not in skipped), key=lambda now: now.recorded_at)
        # A device may have an earlier revision of a newer fact, and one id cannot begin in two logs.
        new_ids = {now.id: _create_id() for now in versions if side.has_peers and not side.survives(now.id)}
        for now in versions:
            yield self._copy_revision(now.id, new_ids)
        record_renumbered(self._tx, new_ids)
        for fact_id in self._awaited:
            yield CarriedChange("keep", fact_id, f"fact {fact_id}, a correction, returns when a device syncs")
        for fact_id in dict.fromkeys([*self._watched, *self.kept]):
            if change := self._keep_out(fact_id, new_ids.get(fact_id, fact_id)):
                yield change
        for fact_id in self._forged:
            yield from self._end_if_current(fact_id, "corrected, but the correction does not match the ledger")
        for fact_id in select_ids(self._tx, _RECALLED_BEFORE):
            yield from self._end_if_current(fact_id, "recalled before an earlier restore")

    def _copy_revision(self, fact_id: str, new_ids: dict[str, str]) -> CarriedChange:
        """Copy a fact's last revision. Its `meta` keeps a proposal unadmitted, and its salt keeps its votes valid."""
        tx = self._tx
        fact = lookup.get_current(self._current, fact_id)
        salt = replacing.read_salt(self._current, fact)
        if (link := replacements.read_link(fact)) in new_ids:
            fact = structs.replace(fact, meta={**(fact.meta or {}), replacements.REPLACED_BY: new_ids[link]})
        old = read_version(tx, fact_id)
        if old is None:
            project = self._later.former_projects.get(fact.project, fact.project)
            fact = structs.replace(audience.record_author(self._current, fact), id=new_ids.get(fact_id, fact_id))
            write: Any = bulk_insert.insert_unchecked
            change = CarriedChange("keep", fact.id, f"fact {fact.id} is kept, because it corrects a fact of the backup")
        else:
            project = old.read_project(tx)
            write = partial(facts.add_revision, if_revision=None, may_restore=True)
            change = CarriedChange("revise", fact.id, f"fact {fact.id} keeps its latest revision")
            if self.kept[fact_id].has_ended():
                change = CarriedChange("end", fact.id, f"fact {fact.id} stays ended")
        actor = None
        api_key = None
        if old is None or old.content != fact.content:
            # The author decides who is briefed with a text, and who may erase it.
            entry: Any = self._current.execute(_TEXT_ENTRY, (fact_id, fact.content)).fetchone()
            actor, origin, idx = entry or (fact.actor, "", 0)
            api_key = attribution.find_key(self._current, origin, idx)
        fact = structs.replace(fact, project=project)
        record_change(self._settings, tx, partial(write, new=copy_revision(fact, salt)), actor, api_key)
        self._copy_marks(fact_id, fact)
        return change

    def _copy_marks(self, fact_id: str, copy: Fact) -> None:
        """Give a copy the pin, the admission and the earlier versions of its original."""
        record = partial(record_change, self._settings, self._tx)
        if copy.pinned:
            record(partial(marks.add_pin, fact_id=copy.id, project=copy.project))
        subject = (ADMITTED + fact_id[8:],)
        admission: Any = self._current.execute(_ADMISSION, subject).fetchone()
        if admission is not None and admission != self._tx.execute(_ADMISSION, subject).fetchone():
            admitter, digest = admission
            mark = partial(marks.write_mark, mark=ADMITTED, fact_id=copy.id, project=copy.project)
            record(partial(mark, state=int.from_bytes(digest[24:])), admitter)
        versions = histories.list_versions(self._current, fact_id)
        saved = list(filter(self._later.shared.survives, versions[: versions.index(fact_id)]))
        for earlier_id in (*saved[-1:], fact_id):
            record(partial(histories.join, earlier_id=earlier_id, later_id=copy.id, project=copy.project))

    def _keep_out(self, fact_id: str, copy_id: str) -> CarriedChange | None:
        """Keep a fact out of briefings if the votes or the newer value that hid it are dropped."""
        now = read_version(self._current, fact_id)
        restored = read_version(self._tx, copy_id)
        if now is None or restored is None or now.retired_at or restored.retired_at or restored.content != now.content:
            return None
        reason = _explain_absence(self._current, now)
        if reason == _SUPERSEDED and not self._is_written_by_hand(now):
            return None
        if reason is None or restored.has_ended() or _explain_absence(self._tx, restored) in (reason, _FALSE):
            return None
        if reason == _FALSE and self._admin is not None:
            self._resolve_as_false(copy_id, self._admin)
            return CarriedChange("resolve", copy_id, f"fact {copy_id} stays resolved as false")
        return self._end_fact(copy_id, reason)

    def _end_if_current(self, fact_id: str, reason: str) -> Iterator[CarriedChange]:
        restored = read_version(self._tx, fact_id)
        if restored and not _is_from_file(restored) and read_current_text(self._tx, fact_id) is not None:
            yield self._end_fact(fact_id, reason)

    def _end_fact(self, fact_id: str, reason: str) -> CarriedChange:
        fact = lookup.get_current(self._tx, fact_id)
        ended = structs.replace(fact, valid_until=replacing.choose_end(fact, times.now(), times.now()))
        record_change(self._settings, self._tx, partial(replacing.record_again, fact=ended))
        what = f"fact {fact_id} is ended, because it was {reason}; to reopen it: {replacing.describe_undo(fact_id)}"
        return CarriedChange("end", fact_id, what)

    def describe_undone(self) -> Iterator[str]:
        """Name the corrections that `apply` has not kept. A file's entries follow the file, and not the restore."""
        if returned := [ids.shorten_id(fact_id) for fact_id in self._changed if self._has_returned(fact_id)]:
            yield (
                f"the backup's text is current again for {format_count(len(returned), 'fact')} that had been changed or"
                f" ended ({_join_names(returned)}); import the edited files again, and check the others"
            )
        entries = filter(None, (read_version(self._current, fact_id) for fact_id in self._newer))
        if sources := sorted({entry.source or entry.id for entry in entries if self._is_corrected_entry(entry)}):
            yield (
                f"the corrections of entries that were imported since the backup are lost ({_join_names(sources)});"
                " repeat them after the next import"
            )

    def _has_returned(self, fact_id: str) -> bool:
        if not self._later.shared.survives(fact_id) or read_version(self._current, fact_id) is None:
            return False
        if lookup.get_current(self._tx, fact_id).type in _MAINTAINED_TYPES:
            return False
        return read_current_text(self._tx, fact_id) not in (None, read_current_text(self._current, fact_id))

    def _is_corrected_entry(self, now: Version) -> bool:
        if now.retired_at or not _is_from_file(now):
            return False  # `carry_over` keeps the retractions.
        if _explain_absence(self._current, now) not in (None, _SUPERSEDED):
            return True
        first = list_revisions(self._current, now.id)[0]
        return self._is_written_by_hand(now) and _describe_statement(now) != _describe_statement(first)

    @cached_property
    def _admin(self) -> EventSigner | None:
        try:
            return find_admin_key(self._settings, self._tx)
        except CortexError:  # such as a wrong passphrase, which the step for revoked agents has reported
            return None

    def _resolve_as_false(self, fact_id: str, admin: EventSigner) -> None:
        event = events.FactResolved(
            at=times.now(),
            fact=fact_id,
            fact_digest=vote_target.find_target(self._tx, fact_id, EVERYWHERE).digest.hex(),
            id=_create_id(),
            key=admin.public,
            log=logs.require_log(self._tx).origin,
            reason_digest=None,
            truth=-1,
            v=events.VERSION,
        )
        record_event(self._tx, admin, event)


def _describe_statement(version: Version) -> tuple[object, ...]:
    """Return the fields that decide what a fact says, and whether it is in force."""
    is_proposal = version.read_meta(PROPOSAL_KEY) is not None
    return version.content, version.key, version.valid_from, version.valid_until, is_proposal


def _explain_absence(tx: Tx, version: Version) -> str | None:
    """Say why briefings leave out a fact, if the cause is not in its own revision."""
    if version.is_shadowed(tx):
        return _SUPERSEDED
    reason = query_value(tx, _HELD_BACK, (version.id,))
    return None if reason is None else str(reason)


def _is_from_file(version: Version) -> bool:
    return bool(version.list_documents() or version.read_meta(team.META_KEY) or version.read_meta(captured.ORIGIN_KEY))


def _join_names(names: list[str]) -> str:
    more = ["…"] if len(names) > RESTORE_REPORTED_MAX else []
    return ", ".join([*names[:RESTORE_REPORTED_MAX], *more])


def _create_id() -> str:
    return ids.uuid7(times.to_micros(times.now()))
