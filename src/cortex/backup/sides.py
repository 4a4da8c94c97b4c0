"""Compares one database of a backup with the database that it replaces. Nothing here writes."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple

import msgspec

from cortex.base import times
from cortex.db.backup import read_memory_id
from cortex.db.connect import Tx, query_value
from cortex.documents.stored import file_parts, team
from cortex.ledger.mark_entries import UNDO_STEP, is_of_kind_sql
from cortex.memory.changes.facts import IS_UNDONE
from cortex.memory.facts import marks
from cortex.memory.gate.audience import FIRST_KEY, IS_COPY
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.state_records import CARRIED_DISMISSALS, DROPPED_RETRACTIONS, HUB_INFO
from cortex.memory.versions import histories, moves, slots
from cortex.sessions.kept import captured, kept_sessions, turns
from cortex.sync.exchange.heads import parse_size
from cortex.sync.state import hub_state
from cortex.trust.access.api_key_records import VALID
from cortex.trust.texts import fact_texts

_VERSIONS = (
    "SELECT r.fact_id, r.project_id, r.content, r.key, r.source, r.meta, r.valid_from, r.valid_until, r.recorded_at,"
    " r.retired_at, coalesce(r.retired_log, r.log), coalesce(r.retired_idx, r.idx) FROM revision AS r"
)
_RENAMES = (
    "SELECT t.subject, t.project, l.origin, t.idx FROM main.transactions AS t"
    " JOIN main.ledger_log AS l ON l.id = t.log WHERE t.kind = 'rename' ORDER BY t.ts, t.log, t.idx"
)
_MOVED_PROJECTS = (
    "SELECT DISTINCT old.name, new.name FROM main.fact AS b JOIN replaced.fact AS c USING (id)"
    " JOIN main.project AS old ON old.id = b.project_id JOIN replaced.project AS new ON new.id = c.project_id"
    " WHERE old.name <> new.name"
)
_OTHER_USERS = f"SELECT 1 FROM main.api_key WHERE name <> ? AND {VALID} UNION ALL SELECT 1 FROM main.person"
_RETRACTIONS = f"SELECT t.subject, t.ts, t.log, t.idx FROM transactions AS t WHERE kind = 'retract' AND NOT {IS_UNDONE}"
# Either table may be damaged.
_RETRACTION_TIMES = (
    f"SELECT subject, ts FROM ({_RETRACTIONS}) UNION ALL SELECT fact_id, max(retired_at) FROM revision"
    " GROUP BY fact_id HAVING count(retired_at) = count(*) ORDER BY 2"
)
_UNDOS_ONLY_IN_BACKUP = (
    "SELECT subject, ts FROM main.transactions AS u WHERE kind = 'restore'"
    " AND NOT EXISTS (SELECT 1 FROM replaced.transactions WHERE subject = u.subject AND rev = u.rev)"
)
_RETRACTED_BY_PERSON = (
    f"SELECT 1 FROM ({_RETRACTIONS}) AS r WHERE r.subject = ?"
    f" AND NOT coalesce(({file_parts.build_is_import_sql('r.log', 'r.idx')}), 0)"
)


class Version(NamedTuple):
    """A revision of a fact. `log` and `idx` locate the ledger entry that last changed it."""

    id: str
    project_id: int
    content: str
    key: str | None
    source: str | None
    meta: str | None
    valid_from: str
    valid_until: str | None
    recorded_at: str
    retired_at: str | None
    log: int
    idx: int

    def has_ended(self) -> bool:
        return self.valid_until is not None and self.valid_until <= times.now()

    def is_shadowed(self, tx: Tx | None) -> bool:
        """Check whether the fact has started and not ended, but is hidden by a newer value of its key."""
        if tx is None or self.key is None or self.has_ended():
            return False
        now = compute_effective_now(tx, times.now())
        return self.valid_from <= now and slots.find_current_id(tx, self.read_project(tx), self.key, now) != self.id

    def read_project(self, tx: Tx) -> str:
        return str(query_value(tx, "SELECT name FROM project WHERE id = ?", (self.project_id,)))

    def read_meta(self, name: str) -> Any:
        return msgspec.json.decode(self.meta or "{}").get(name)

    def list_documents(self) -> list[str]:
        if file_parts.FilePart(self.content, self.key, self.source, self.meta, None, None).is_section:
            return [str(self.source).rpartition("#")[0]]
        return file_parts.list_files(self.meta)

    def list_identities(self, project: str) -> list[tuple[str, str]]:
        """List the values that only this fact and a shared copy of it have in common."""
        places = []
        if not self.valid_from.endswith(".000000Z"):  # two facts can have the same given date
            places.append(self.valid_from)
        # An entry starts again when its file comes back. Rows with a given date keep it, and may differ only in it.
        date = "" if places else self.valid_from
        places += [repr((project, name, self.key, self.source, date)) for name in self.list_documents()]
        return [(place, file_parts.hash_text(self.content)) for place in places]


@dataclass(eq=False)
class Side:
    """The shared or the private database, in the backup and as it is now. Either may be missing.

    `current` is also attached to `backup` as `replaced`. `lost` names its tables that could not be read in full.
    """

    backup: Tx | None
    current: Tx | None
    is_restored: bool
    lost: frozenset[str] = frozenset()
    starts: frozenset[str] = frozenset()  # see `Salvaged`
    # True if the backup's hashes of forgotten lines need a signing key that this machine does not have.
    has_foreign_hashes: bool = False

    def survives(self, fact_id: str) -> bool:
        return read_version(self.backup if self.is_restored else self.current, fact_id) is not None

    def is_forged(self, fact_id: str) -> bool:
        """Check whether a fact of the replaced database contradicts its ledger. Damage is no evidence of that."""
        return self.current is not None and not self.lost and not fact_texts.is_recorded(self.current, fact_id)

    @property
    def is_unreadable(self) -> bool:
        """True if both records of the erasures are lost."""
        return {"fact", "transactions"} <= self.lost

    @cached_property
    def is_other_memory(self) -> bool:
        """True if the current database does not descend from the same one as the backup."""
        if self.backup is None or self.current is None or "answer_lock" in self.lost:
            return False
        return read_memory_id(self.backup) != read_memory_id(self.current)

    @property
    def is_gone(self) -> bool:
        """True if the database that the backup was made from is not on this machine."""
        return self.current is None or self.is_other_memory

    @cached_property
    def has_returning_facts(self) -> bool:
        """True if the backup has facts that an earlier restore or rollback dropped. They may have had new ids since."""
        if self.backup is None or self.current is None or self.is_gone or self.lost:
            return False
        query = "SELECT 1 FROM main.fact WHERE erased_at IS NULL AND id NOT IN (SELECT id FROM replaced.fact)"
        return query_value(self.backup, query) is not None

    @property
    def is_blind(self) -> bool:
        """True if the erasures and recalls since the backup are unknown, in whole or in part."""
        return self.is_gone or bool(self.lost & {"fact", "revision", "project", "transactions", "vote_tally"})

    @cached_property
    def is_for_team(self) -> bool:
        """True if others use the database, with API keys or by signing in. The first API key is the owner's."""
        copies = filter(None, (self.backup, self.current))
        return any(query_value(tx, _OTHER_USERS, (FIRST_KEY, times.now())) for tx in copies)

    def map_former_projects(self, *, only_unsent: bool = False) -> dict[str, str]:
        """Map the projects that were renamed since the backup to their earlier names. A merged one has none."""
        former: dict[str, str] = {}
        for old, new in self.list_later_renames(only_unsent=only_unsent):
            former[new] = former.pop(old, old)
        names = select_ids(self.backup, "SELECT name FROM project")
        return {new: old for new, old in former.items() if new not in names}

    def list_later_renames(self, *, only_unsent: bool = False) -> list[tuple[str, str]]:
        """List the old and the new name of each rename since the backup, oldest first."""
        if not self.is_restored or self.backup is None or self.current is None or self.is_other_memory:
            return []
        if self.lost & {"transactions", "ledger_log"}:
            return [(str(old), str(new)) for old, new in self.backup.execute(_MOVED_PROJECTS)]
        saved = set(self.backup.execute(_RENAMES))
        rows: Any = (row for row in self.current.execute(_RENAMES).fetchall() if row not in saved)
        sent = self.hub_sizes if only_unsent else {}
        return [(old, new) for old, new, origin, idx in rows if idx >= sent.get(origin, 0)]

    @cached_property
    def hub_sizes(self) -> dict[str, int]:
        """The number of each log's entries that this device's hub has."""
        info = None if self.current is None else HUB_INFO.read(self.current)
        if info is None:
            return {}
        return {origin: parse_size(head) for origin, head in info.have.items()}

    @cached_property
    def has_peers(self) -> bool:
        return any(map(hub_state.has_peers, filter(None, (self.backup, self.current))))

    def is_on_hub(self, fact_id: str) -> bool:
        """Check whether the next sync brings a fact back."""
        query = "SELECT l.origin, r.idx FROM revision AS r JOIN ledger_log AS l ON l.id = r.log WHERE r.fact_id = ?"
        rows: Any = () if self.current is None else self.current.execute(query, (fact_id,)).fetchall()
        return any(idx < self.hub_sizes.get(origin, 0) for origin, idx in rows)

    def may_have_synced(self, fact_id: str) -> bool:
        """Check whether another node may have a fact's last change, so that a restore cannot undo it."""
        version = read_version(self.current, fact_id)
        if self.current is None or version is None:
            return False
        if not self.hub_sizes:
            return self.has_peers
        origin = query_value(self.current, "SELECT origin FROM ledger_log WHERE id = ?", (version.log,))
        return version.idx < self.hub_sizes.get(str(origin), 0)

    def is_dismissed(self, fact_id: str) -> bool:
        """Check whether a person retracted a fact and did not undo that. A file's next edit does not undo it."""
        version = read_version(self.current, fact_id)
        if self.current is None or version is None or version.retired_at is None:
            return False
        if file_parts.is_import_entry(self.current, version.log, version.idx):
            return False
        later = self.find_later(fact_id)
        if later is None or 1 in self.list_imported_numbers(later):  # an import may also have ended the undo's copy
            return True
        first_text = "SELECT content FROM revision WHERE fact_id = ? ORDER BY number LIMIT 1"
        return query_value(self.current, first_text, (later,)) not in (version.content, None)

    def list_imported_numbers(self, fact_id: str) -> list[int]:
        """List the numbers of a fact's revisions that an import wrote."""
        is_imported = file_parts.build_is_import_sql("r.log", "r.idx")
        query = f"SELECT r.number FROM revision AS r WHERE r.fact_id = ? AND ({is_imported}) ORDER BY 1"
        rows: Any = () if self.current is None else self.current.execute(query, (fact_id,))
        return [number for (number,) in rows]

    def list_dismissed_entries(self) -> list[str]:
        """List the newer entries of files that a person retracted. Without them, the next import would revive them."""
        if self.is_other_memory:
            return []
        newer = dict.fromkeys(
            one.id for one in self.list_newer() if one.list_documents() or one.read_meta(team.META_KEY)
        )
        # A subscription's copy follows its publisher, and stops if it has a fact from anywhere else.
        copied = set(select_ids(self.current, f"SELECT r.fact_id FROM revision AS r WHERE {IS_COPY}"))
        entries = (fact_id for fact_id in (*newer, *self._list_changed_notes()) if fact_id not in copied)
        return [fact_id for fact_id in entries if self.is_dismissed(fact_id) and fact_id not in self.undone_in_backup]

    @cached_property
    def rewritten_episodes(self) -> dict[str, Version]:
        """The backup's episodes that quoted a forgotten lesson, by the ids of the copies that took their place."""
        erased = filter(None, (read_version(self.backup, one) for one in self.erased))
        saved = {(one.key, one.valid_from): one for one in erased if str(one.key).startswith(kept_sessions.KEY_PREFIX)}
        if not saved:
            return {}
        return {one.id: old for one in self.list_newer() if (old := saved.get((one.key, one.valid_from)))}

    def list_rewritten_turns(self) -> list[str]:
        """List the copies that took the place of the backup's kept turns, for example without a forgotten sentence."""
        first_ids = {new.id: new.read_meta(turns.ORIGIN_KEY) for new in self.list_newer()}
        known = "SELECT 1 FROM fact WHERE id = ?"
        return [
            new
            for new, first in first_ids.items()
            if first and self.backup and query_value(self.backup, known, (str(first),))
        ]

    def list_spared_copies(self) -> list[str]:
        """List the facts that were moved since the backup, and whose originals were then erased."""
        if self.current is None:
            return []
        spared = []
        for fact_id in moves.map_spared(self.current, filter(self.survives, sorted(self.erased))):
            versions = set(histories.list_versions(self.current, fact_id))
            versions.update(moves.collect_ids(self.current, [fact_id], onward=False))
            if not any(map(self.survives, versions - self.erased)):
                spared.append(fact_id)
        return spared

    def _list_changed_notes(self) -> Iterator[str]:
        """Yield the memory notes that are new, or were edited or moved. A note keeps its fact's id through both."""
        if self.backup is None:
            return
        query = f"SELECT DISTINCT fact_id FROM revision WHERE instr(meta, '{captured.ORIGIN_KEY}')"
        for fact_id in select_ids(self.current, query):
            versions = (read_version(tx, fact_id) for tx in (self.backup, self.current))
            before, now = (version and version.read_meta(captured.ORIGIN_KEY) for version in versions)
            if now and now != before:
                yield fact_id

    @cached_property
    def erased(self) -> set[str]:
        erased = select_ids(self.current, "SELECT id FROM fact WHERE erased_at IS NOT NULL")
        if "fact" in self.lost:
            erased += select_ids(self.current, "SELECT subject FROM transactions WHERE kind = 'erase'")
        return set(erased)

    @cached_property
    def retraction_times(self) -> dict[str, str]:
        """When each fact that is retracted in either copy was last retracted. Read this before the backup changes."""
        saved = map_retraction_times(self.backup)
        current = map_retraction_times(self.current)
        return saved | {fact_id: max(at, saved.get(fact_id, at)) for fact_id, at in current.items()}

    @cached_property
    def undone_in_backup(self) -> set[str]:
        """The facts whose last retraction the backup has undone. It is then the newer copy."""
        if not self.is_restored or self.backup is None or self.current is None:
            return set()
        undos: Any = self.backup.execute(_UNDOS_ONLY_IN_BACKUP).fetchall()
        return {fact_id for fact_id, at in undos if self.retraction_times.get(fact_id, at) < at}

    @cached_property
    def retracted_in_ledger(self) -> set[str]:
        """The facts with a retraction that was neither undone nor part of a move."""
        if self.current is None:
            return set()
        rows: Any = self.current.execute(f"SELECT subject, ts FROM ({_RETRACTIONS})")
        retracted = dict(rows)
        rows = self.current.execute(
            f"SELECT digest, ts FROM transactions AS m WHERE {is_of_kind_sql(UNDO_STEP)}"
            " AND substr(digest, 25) = zeroblob(8)"
        )
        undone = [(marks.read_fact_id(digest), at) for digest, at in rows]
        remaining = set(retracted).difference(one for one, at in undone if at >= retracted.get(one, at))
        return {one for one in remaining - self.undone_in_backup if not _was_continued_by_person(self.current, one)}

    def was_retracted_since(self, fact_id: str) -> bool:
        """Check whether a person retracted a fact after the backup. It may have been erased since."""
        if self.backup is None or self.current is None or query_value(self.backup, _RETRACTED_BY_PERSON, (fact_id,)):
            return False
        if DROPPED_RETRACTIONS.read(self.current, fact_id) is not None:
            return True
        return fact_id in self.retracted_in_ledger and bool(query_value(self.current, _RETRACTED_BY_PERSON, (fact_id,)))

    def list_newer(self) -> Iterator[Version]:
        """Yield every revision of the facts that the backup lacks."""
        if self.backup is None or self.current is None:
            return
        query = "SELECT fact_id FROM replaced.revision EXCEPT SELECT id FROM main.fact"
        for fact_id in select_ids(self.backup, query):
            yield from list_revisions(self.current, fact_id)

    @cached_property
    def newer_labels(self) -> dict[tuple[int, str, str], str]:
        """The newer facts by their project and their text, key or document."""
        labels = {}
        for version in self.list_newer():
            labels[version.project_id, "text", file_parts.hash_text(version.content)] = version.id
            if version.key is not None and version.retired_at is None:
                labels[version.project_id, "key", version.key] = version.id
            for name in version.list_documents():
                labels[version.project_id, "document", name] = version.id
        return labels

    def find_returning(self, fact_id: str) -> str | None:
        """Return the backup's version that is current again in place of a newer fact that the restore drops."""
        if self.current is None or self.is_on_hub(fact_id):
            return None
        for version_id in reversed(histories.list_versions(self.current, fact_id)):
            if saved := read_version(self.backup, version_id):
                return None if saved.retired_at or saved.has_ended() else saved.id
        return None

    def find_later(self, fact_id: str) -> str | None:
        """Return the fact that continues this one. Earlier versions recorded no link, so a copy of its text counts."""
        if self.current is not None and (later := histories.list_later(self.current, fact_id)):
            return later[-1]
        version = read_version(self.current, fact_id)
        if version is None or not (version.retired_at or version.has_ended()):
            return None
        copy_id = self.newer_labels.get((version.project_id, "text", file_parts.hash_text(version.content)))
        return None if copy_id == fact_id else copy_id


def _was_continued_by_person(tx: Tx, fact_id: str) -> bool:
    query = "SELECT log, idx FROM transactions WHERE subject = ? AND kind = 'fact'"
    entries: list[Any] = [row for later in histories.list_later(tx, fact_id) for row in tx.execute(query, (later,))]
    return any(not file_parts.is_import_entry(tx, *entry) for entry in entries)


def map_retraction_times(tx: Tx | None) -> dict[str, str]:
    """Map the retracted facts to the time of that decision. A restore may have repeated it later, or dropped it."""
    if tx is None:
        return {}
    rows: Any = tx.execute(_RETRACTION_TIMES)
    retracted = dict(rows)
    for fact_id, carried in CARRIED_DISMISSALS.read_all(tx).items():
        if fact_id in retracted and retracted[fact_id] <= carried.restored_at:
            retracted[fact_id] = carried.at
    return retracted


def read_version(tx: Tx | None, fact_id: str) -> Version | None:
    """Return a fact's last revision, or None if the database does not have it."""
    if tx is None:
        return None
    row = tx.execute(f"{_VERSIONS} WHERE r.fact_id = ? ORDER BY r.number DESC LIMIT 1", (fact_id,)).fetchone()
    return None if row is None else Version._make(row)


def select_ids(tx: Tx | None, query: str) -> list[str]:
    return [] if tx is None else [str(fact_id) for (fact_id,) in tx.execute(query)]


def list_revisions(tx: Tx, fact_id: str) -> list[Version]:
    return list(map(Version._make, tx.execute(f"{_VERSIONS} WHERE r.fact_id = ? ORDER BY r.number", (fact_id,))))


def list_unretracted(tx: Tx) -> Iterator[Version]:
    return map(Version._make, tx.execute(f"{_VERSIONS} WHERE r.retired_at IS NULL"))
