"""Decides which removals since a backup still apply after its restore. Nothing here writes.

Many changes remove one fact and add another: a replacement, an edited or moved file, an undone retraction, a merge of
repeats, `private share`. A restore drops the newer fact, so repeating only the removal would lose the statement. A
removal therefore applies only if it stands alone, or if its other half survives the restore.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise
from typing import Any, NamedTuple

import msgspec

from cortex.base import times
from cortex.db.backup import read_memory_id
from cortex.db.connect import Tx, query_value
from cortex.ledger.exchange.heads import parse_size
from cortex.ledger.mark_entries import CONTINUED_BY, UNDO_STEP, is_of_kind_sql
from cortex.memory import (
    captured,
    change_order,
    histories,
    import_marks,
    kept_sessions,
    marks,
    private_record,
    projects,
    replacements,
    slots,
    team,
)
from cortex.memory.project_access import EVERYWHERE
from cortex.memory.review import undo_log
from cortex.settings.project_detection import USER

_SHARE_SECONDS_MAX = 60
_VERSIONS = (
    "SELECT r.fact_id, r.project_id, r.content, r.key, r.source, r.meta, r.valid_from, r.valid_until, r.recorded_at,"
    " r.retired_at, coalesce(r.retired_log, r.log), coalesce(r.retired_idx, r.idx) FROM revision AS r"
)
# The backup's facts that were revised, retracted, erased or continued since.
_CHANGED = (
    "SELECT n.fact_id FROM main.revision AS n WHERE n.retired_at IS NULL AND ("
    " NOT EXISTS (SELECT 1 FROM replaced.revision AS o WHERE o.rev = n.rev AND o.retired_at IS NULL)"
    f" OR EXISTS (SELECT 1 FROM replaced.transactions WHERE subject = '{CONTINUED_BY}' || substr(n.fact_id, 9)))"
)
# The facts that each switch of the private database moves there.
_MOVED_BY = {
    "keeps_user": f"SELECT fact_id FROM revision WHERE project_id = (SELECT id FROM project WHERE name = '{USER}')",
    "keeps_episodes": "SELECT fact_id FROM revision WHERE type = 'episode'",
}
_ERASED_AT = (
    "SELECT erased_at FROM fact WHERE id = ?1"
    " UNION ALL SELECT ts FROM transactions WHERE subject = ?1 AND kind = 'erase'"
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
_RETRACTED_BY_PERSON = (
    "SELECT 1 FROM transactions AS r WHERE r.subject = ? AND r.kind = 'retract'"
    f" AND NOT coalesce(({import_marks.build_is_import_sql('r.log', 'r.idx')}), 0)"
)
_RECORDED = "SELECT 1 FROM fact WHERE id = ?1 UNION ALL SELECT 1 FROM transactions WHERE subject = ?1"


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

    def read_meta(self, name: str) -> Any:
        return msgspec.json.decode(self.meta or "{}").get(name)

    def list_documents(self) -> list[str]:
        if import_marks.FilePart(self.content, self.key, self.source, self.meta, None, None).is_section:
            return [str(self.source).rpartition("#")[0]]
        return import_marks.list_files(self.meta)


class Removal(NamedTuple):
    """A fact of the backup to end at `until`, or to retract if that is None. `link` names its replacement."""

    fact_id: str
    until: str | None = None
    link: str | None = None
    is_imported: bool = False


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
    # True if the backup's marks of forgotten lines need a signing key that this machine does not have.
    has_foreign_marks: bool = False

    def survives(self, fact_id: str) -> bool:
        return read_version(self.backup if self.is_restored else self.current, fact_id) is not None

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
        query = "SELECT j.key, j.value FROM hub_state AS s, json_each(s.value, '$.have') AS j WHERE s.name = 'info'"
        heads: Any = () if self.current is None else self.current.execute(query)
        return {origin: parse_size(head) for origin, head in heads}

    @cached_property
    def has_peers(self) -> bool:
        """True if other nodes have synced with this database. A device that has only read has merged nothing."""
        devices = "SELECT 1 FROM hub_state WHERE name GLOB 'device *'"
        databases = filter(None, (self.backup, self.current))
        return any(change_order.is_merged(tx) or query_value(tx, devices) for tx in databases)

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
        if import_marks.is_import_entry(self.current, version.log, version.idx):
            return False
        later = self.find_later(fact_id)
        if later is None or self.list_imported_numbers(later):
            return True
        first_text = "SELECT content FROM revision WHERE fact_id = ? ORDER BY number LIMIT 1"
        return query_value(self.current, first_text, (later,)) not in (version.content, None)

    def list_imported_numbers(self, fact_id: str) -> list[int]:
        """List the numbers of a fact's revisions that an import wrote."""
        is_imported = import_marks.build_is_import_sql("r.log", "r.idx")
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
        return [fact_id for fact_id in (*newer, *self._list_changed_notes()) if self.is_dismissed(fact_id)]

    def list_rewritten_episodes(self) -> list[str]:
        """List the newer episodes that took the place of erased ones, which quoted a forgotten lesson."""
        erased = filter(None, (read_version(self.backup, one) for one in self.erased))
        sessions = {(one.key, one.valid_from) for one in erased if str(one.key).startswith(kept_sessions.KEY_PREFIX)}
        if not sessions:
            return []
        return [one.id for one in self.list_newer() if (one.key, one.valid_from) in sessions]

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
    def retracted_in_ledger(self) -> set[str]:
        """The facts with a retraction that no review has undone."""
        if self.current is None:
            return set()
        rows: Any = self.current.execute("SELECT subject, ts FROM transactions WHERE kind = 'retract'")
        retracted = dict(rows)
        rows = self.current.execute(
            f"SELECT digest, ts FROM transactions AS m WHERE {is_of_kind_sql(UNDO_STEP)}"
            " AND substr(digest, 25) = zeroblob(8)"
        )
        undone = [(marks.read_fact_id(digest), at) for digest, at in rows]
        return set(retracted).difference(one for one, at in undone if at >= retracted.get(one, at))

    def list_newer(self) -> Iterator[Version]:
        """Yield every revision of the facts that the backup lacks."""
        if self.backup is None or self.current is None:
            return
        query = "SELECT fact_id FROM replaced.revision EXCEPT SELECT id FROM main.fact"
        for fact_id in select_ids(self.backup, query):
            yield from map(Version._make, self.current.execute(f"{_VERSIONS} WHERE r.fact_id = ?", (fact_id,)))

    @cached_property
    def newer_labels(self) -> dict[tuple[int, str, str], str]:
        """The newer facts by their project and their text, key or document."""
        labels = {}
        for version in self.list_newer():
            labels[version.project_id, "text", import_marks.hash_text(version.content)] = version.id
            if version.key is not None and version.retired_at is None:
                labels[version.project_id, "key", version.key] = version.id
            for name in version.list_documents():
                labels[version.project_id, "document", name] = version.id
        return labels

    def find_later(self, fact_id: str) -> str | None:
        """Return the fact that continues this one. Earlier versions recorded no link, so a copy of its text counts."""
        if self.current is not None and (later := histories.list_later(self.current, fact_id)):
            return later[-1]
        version = read_version(self.current, fact_id)
        if version is None or not (version.retired_at or version.has_ended()):
            return None
        copy_id = self.newer_labels.get((version.project_id, "text", import_marks.hash_text(version.content)))
        return None if copy_id == fact_id else copy_id


class LaterChanges:
    """The changes to both databases since the backup. With `is_remote`, the shared facts are on a server."""

    def __init__(self, shared: Side, private: Side, *, is_remote: bool, has_hub: bool, switches: set[str]) -> None:
        """`switches` are those of `private_record` that may be on."""
        self.shared = shared
        self.private = private
        self._is_remote = is_remote
        # A hub or server goes on using a project's new name, so the facts on this machine must keep it too.
        self._keeps_renames = (is_remote or has_hub) and not self.may_lack_renames
        self._has_hub = has_hub
        # Facts that were either made private or forgotten. Only the lost private database could tell.
        self.doubtful = self._list_doubtful(switches)

    @property
    def has_foreign_marks(self) -> bool:
        return self.shared.has_foreign_marks or self.private.has_foreign_marks

    @cached_property
    def former_projects(self) -> dict[str, str]:
        """The projects whose renaming the restore undoes, with their old names. One may have only private facts."""
        if self._keeps_renames:
            return self.shared.map_former_projects(only_unsent=True)
        names = self.private.map_former_projects()
        kept = self.shared.current
        if kept is not None and not self.shared.is_restored:
            names = {new: old for new, old in names.items() if projects.follow_renames(kept, old) == old}
        # A rename skips a database that has no facts of the project, so each may know only a part of a series.
        sides = (self.shared, self.private)
        saved = {name for side in sides for name in select_ids(side.backup, "SELECT name FROM project")}
        earlier = {new: old for side in sides for old, new in side.list_later_renames()}
        former = {}
        for new, old in (names | self.shared.map_former_projects()).items():
            name = old
            steps = dict(earlier)
            while name not in saved and name in steps:
                name = steps.pop(name)
            if name in saved:
                former[new] = name
        return former

    @property
    def may_lack_renames(self) -> bool:
        """True if the restore may undo a rename that was recorded in a deleted database."""
        is_deleted = any(side.is_restored and side.current is None for side in (self.shared, self.private))
        return self.shared.is_restored and is_deleted

    @cached_property
    def kept_private_renames(self) -> list[tuple[str, str]]:
        """The renames to repeat in the private database. No sync would, if the project had no shared facts yet."""
        if not self._keeps_renames:
            return []
        undone = {old for old, _ in self.shared.list_later_renames(only_unsent=True)}
        renames = self.private.list_later_renames()
        return [(old, self.former_projects.get(new, new)) for old, new in renames if old not in undone]

    def list_moved(self) -> list[str]:
        """List the backup's shared facts that have since moved to the private database."""
        private = select_ids(self.private.current, "SELECT id FROM fact UNION SELECT fact_id FROM revision")
        moved = [one for one in sorted(self.doubtful.union(private)) if read_version(self.shared.backup, one)]
        return [one for one in moved if not _is_recorded(self.private.backup, one)]

    def is_private(self, fact_id: str) -> bool:
        """Check whether a fact left the shared database because it became private, and was not forgotten since."""
        return self.private.survives(fact_id) and fact_id not in self.private.erased

    def _list_doubtful(self, switches: set[str]) -> set[str]:
        private = self.private
        if private.current is not None and not private.is_unreadable:
            return set()
        if private.backup is not None:
            switches = switches - private_record.read_switches(private.backup)
        return self.shared.erased & {
            one for name in switches for one in select_ids(self.shared.backup, _MOVED_BY[name])
        }

    @cached_property
    def shares(self) -> dict[str, str]:
        """The shared id of each private fact that was erased because it was shared."""
        current = self.private.current
        shares = self._infer_shares() if self.private.is_gone or self.private.is_unreadable else {}
        if current is None:
            return shares
        for fact_id in self.private.erased:
            shared_id = histories.find_shared_id(current, fact_id)
            if shared_id is None and (version := read_version(self.private.backup, fact_id)):
                shared_id = self._find_unlinked_share(current, version)
            if shared_id is not None and shared_id not in self.shared.erased:
                shares[fact_id] = shared_id
        return shares

    def list_doubtful_shares(self, before: str | None) -> list[str]:
        """List the private facts erased before a time, if only the lost shared database could say they were shared."""
        current = self.private.current
        if current is None or not (self.shared.is_restored and (self.shared.is_gone or self.shared.is_unreadable)):
            return []
        unlinked = (
            one for one in self.private.erased.difference(self.shares) if read_version(self.private.backup, one)
        )
        return [one for one in unlinked if before is None or str(query_value(current, _ERASED_AT, (one,))) < before]

    def map_undone_replacements(self) -> dict[str, str]:
        """Map the restored private facts to the shared facts that had replaced them, and that the restore drops."""
        undone = {}
        for fact_id in select_ids(self.private.current, "SELECT fact_id FROM revision WHERE valid_until IS NOT NULL"):
            version = read_version(self.private.current, fact_id)
            link = version and version.read_meta(replacements.REPLACED_BY)
            if not (isinstance(link, str) and self.private.is_restored and self.private.survives(fact_id)):
                continue
            if not (_is_recorded(self.private.current, link) or _is_recorded(self.shared.backup, link)):
                undone[fact_id] = link
        return undone

    def _infer_shares(self) -> dict[str, str]:
        """Find shares without the private database, by their text and the microsecond at which they start."""
        if self.private.backup is None or not self.private.is_restored:
            return {}
        rows: Any = self.private.backup.execute(
            "SELECT fact_id, valid_from, content FROM revision AS r WHERE retired_at IS NULL"
            " AND valid_from IN (SELECT recorded_at FROM revision WHERE fact_id = r.fact_id)"
        )
        stored = {one: self._newer_shared.get((start, import_marks.hash_text(text))) for one, start, text in rows}
        return {one: shared[0] for one, shared in stored.items() if shared is not None}

    def _find_unlinked_share(self, private: Tx, old: Version) -> str | None:
        """Find a share by an earlier version, which recorded no link.

        The shared fact has the private one's start and text, and was stored just before the erasure.
        """
        if self.shared.current is None:
            return None
        erased_at = str(query_value(private, _ERASED_AT, (old.id,)))
        stored: Any = self._newer_shared.get((old.valid_from, import_marks.hash_text(old.content)))
        if stored is None and old.valid_from in self.shared.starts and old.valid_from == old.recorded_at:
            # The texts are lost, but no other fact starts at the microsecond at which this one was recorded.
            query = "SELECT subject, ts FROM transactions WHERE kind = 'fact' AND ts <= ? ORDER BY ts DESC LIMIT 1"
            stored = self.shared.current.execute(query, (erased_at,)).fetchone()
        if stored is None:
            return None
        fact_id, at = stored
        return str(fact_id) if at <= erased_at <= times.add_seconds(at, seconds=_SHARE_SECONDS_MAX) else None

    @cached_property
    def _newer_shared(self) -> dict[tuple[str, str], tuple[str, str]]:
        """The id and recorded time of the newer shared facts, by their start and text."""
        found: dict[tuple[str, str], tuple[str, str]] = {}
        for one in self.shared.list_newer():
            found.setdefault((one.valid_from, import_marks.hash_text(one.content)), (one.id, one.recorded_at))
        return found

    @cached_property
    def unshared(self) -> set[str]:
        """The private facts whose sharing the restore undoes."""
        return {one for one, shared_id in self._dropped_shares.items() if shared_id not in self.dismissed_shares}

    @cached_property
    def _dropped_shares(self) -> dict[str, str]:
        return {
            one: shared_id
            for one, shared_id in self.shares.items()
            if not (self._survives(self.shared, shared_id) or shared_id in self._kept_shares)
        }

    @cached_property
    def _kept_shares(self) -> set[str]:
        """The newer shared facts that cannot become private again.

        Either a team file has the text, or the share erased a retracted version, whose sentences would come back.
        """
        current = self.shared.current
        if current is None:
            return set()
        kept = set()
        for private_id, shared_id in self.shares.items():
            last = read_version(*self._find_current(self.shared, shared_id))
            if last is None or last.retired_at or last.has_ended():
                continue
            is_in_git = self.private.survives(private_id) and team.is_team_fact(current, last.id)
            if is_in_git or self._was_retracted_since(private_id):
                kept.add(shared_id)
        return kept

    def _was_retracted_since(self, private_id: str) -> bool:
        """Check whether a person retracted a private fact after the backup. It may have been erased since."""
        private = self.private
        if private.backup is None or private.current is None or private_id not in private.retracted_in_ledger:
            return False
        before = query_value(private.backup, _RETRACTED_BY_PERSON, (private_id,))
        return not before and bool(query_value(private.current, _RETRACTED_BY_PERSON, (private_id,)))

    @cached_property
    def dismissed_shares(self) -> set[str]:
        """The retracted shared facts whose private version the backup lacks. Only the share keeps its entry out."""
        newer = {shared_id for one, shared_id in self._dropped_shares.items() if self._is_newer_text(one, shared_id)}
        return {one for one in newer if self.shared.is_dismissed(self._find_current(self.shared, one)[1])}

    def _is_newer_text(self, private_id: str, shared_id: str) -> bool:
        if not self.private.survives(private_id):
            return True
        saved = read_version(self.private.backup, private_id)
        shared = read_version(self.shared.current, shared_id)
        # A note keeps its id when it is edited.
        return bool(saved and shared and saved.read_meta(captured.ORIGIN_KEY) and saved.content != shared.content)

    @cached_property
    def _forgotten(self) -> set[str]:
        """The forgotten facts, with the versions of their histories that only the backup has."""
        private = [tx for tx in (self.private.current, self.private.backup) if tx is not None]
        moved = {one for one in self.shared.erased if any(_is_recorded(tx, one) for tx in private)}
        found = (self.shared.erased - moved - self.doubtful) | self.private.erased.difference(self.shares)
        if self.private.backup is not None:
            found.update(histories.collect_ids(self.private.backup, found))
            found.update([histories.find_shared_id(self.private.backup, one) or one for one in found])
        if self.shared.backup is not None:
            found.update(histories.collect_ids(self.shared.backup, found))
        return found

    def list_erasures(self, side: Side) -> list[str]:
        """List the facts that must be erased in a restored database, including those that its backup lacks."""
        versions = {one for one in self._forgotten if side.survives(one) and not _is_recorded(side.current, one)}
        erased = (side.erased | versions) - self.unshared
        if side is self.private:
            erased |= self.shares.keys() - self.unshared
        if not self.private.is_restored:
            erased -= self.doubtful
        return sorted(erased.difference(select_ids(side.backup, "SELECT id FROM fact WHERE erased_at IS NOT NULL")))

    def list_removals(self, side: Side) -> list[Removal]:
        """List the retractions and endings to repeat in a restored database."""
        if side.current is None:
            return self._list_privately_replaced() if side is self.shared else []
        versions = (read_version(side.backup, one) for one in select_ids(side.backup, _CHANGED))
        return [removal for old in versions if old and (removal := self._decide_removal(side, old))]

    def _list_privately_replaced(self) -> list[Removal]:
        """List the endings that were lost with the shared database, but that a surviving private fact records."""
        if self.private.is_restored:
            return []
        removals = {}
        query = f"SELECT DISTINCT fact_id FROM revision WHERE instr(meta, '{replacements.REPLACES_SHARED}')"
        for fact_id in select_ids(self.private.current, query):
            new = read_version(self.private.current, fact_id)
            if new is None or new.retired_at or (new.has_ended() and not self._has_surviving_replacement(new)):
                continue
            replaced = new.read_meta(replacements.REPLACES_SHARED)
            for old_id in replaced if isinstance(replaced, list) else ():
                old = read_version(self.shared.backup, str(old_id))
                if old is None or old.retired_at or old.has_ended():
                    continue
                if max(old.recorded_at, old.valid_from) < new.valid_from:
                    removals[old.id] = Removal(old.id, new.valid_from, replacements.PRIVATE)
        return list(removals.values())

    def _decide_removal(self, own: Side, old: Version) -> Removal | None:
        now = read_version(own.current, old.id)
        if now is not None and now.has_ended() and not now.retired_at and _is_shadowed(own.backup, old):
            return Removal(old.id, now.valid_until)  # Otherwise it would return if its key's newer value is removed.
        if (replaced := self._find_replaced_version(own, old)) is not None:
            return Removal(old.id, replaced.valid_until, replaced.read_meta(replacements.REPLACED_BY))
        if old.id in self.unshared and self._was_retracted_since(old.id):
            return Removal(old.id)
        return self._repeat_last_removal(own, old)

    def _repeat_last_removal(self, own: Side, old: Version) -> Removal | None:
        """Apply to a fact of the backup whatever removed the last version of its statement."""
        side, last_id = self._follow_history(own, old.id)
        if side.current is None or (last_id != old.id and old.has_ended()):
            return None
        if "revision" in side.lost:
            is_retracted = last_id in side.retracted_in_ledger and not self._was_merged_into_newer(last_id)
            return Removal(old.id) if is_retracted else None
        last = read_version(side.current, last_id)
        if last is None:
            return None
        is_imported = import_marks.is_import_entry(side.current, last.log, last.idx)
        has_new_entries = any((last.project_id, "document", one) in side.newer_labels for one in last.list_documents())
        if has_new_entries and (is_imported or ("transactions" in side.lost and not last.retired_at)):
            return None  # The whole document returns to its state in the backup.
        if last.retired_at is not None:
            return None if self._was_merged_into_newer(last_id) else Removal(old.id, is_imported=is_imported)
        is_later_end = last.recorded_at > old.recorded_at and str(last.valid_until) > old.valid_from
        if not (last.has_ended() and is_later_end) or old.has_ended():
            return None
        if isinstance(last.read_meta(replacements.REPLACED_BY), str):
            return None  # The restore drops the fact that replaced it.
        if (last.project_id, "key", last.key) in side.newer_labels and last_id == old.id:
            return None
        return Removal(old.id, last.valid_until, is_imported=is_imported)

    def _find_replaced_version(self, side: Side, old: Version) -> Version | None:
        """Return the revision that ended a fact, if its replacement survives. Its file may have been edited since."""
        now = read_version(side.current, old.id)
        if side.current is None or now is None or now.retired_at or old.has_ended():
            return None
        candidates = [now]
        if now.read_meta(team.META_KEY):  # An edited team file brings back the same fact, with only its new text.
            rows = side.current.execute(f"{_VERSIONS} WHERE r.fact_id = ? ORDER BY r.number", (old.id,))
            pairs = pairwise(map(Version._make, rows))
            candidates += [one for one, following in pairs if one.content != following.content]
        for one in candidates:
            is_later_end = one.recorded_at > old.recorded_at and str(one.valid_until) > old.valid_from
            if one.has_ended() and is_later_end and self._has_surviving_replacement(one):
                return one
        return None

    def _follow_history(self, side: Side, fact_id: str) -> tuple[Side, str]:
        """Follow a statement through the versions that the restore drops, and return the last one."""
        seen = {fact_id}
        while True:
            later = side.find_later(fact_id)
            if later is None and side is self.private and fact_id in self.unshared:
                side = self.shared
                later = self.shares[fact_id]
            if later is None or later in seen or side.survives(later) or side.is_dismissed(fact_id):
                return side, fact_id
            seen.add(later)
            fact_id = later

    def _has_surviving_replacement(self, old: Version) -> bool:
        """Check whether a fact that replaced `old`, directly or not, still says the same after the restore."""
        for _ in range(replacements.CHAIN_MAX):
            link = old.read_meta(replacements.REPLACED_BY)
            if link == replacements.PRIVATE and self.private.current is not None:
                link = replacements.find_private_successor(self.private.current, old.id)
            if not isinstance(link, str):
                return False
            if link not in self.unshared:
                link = self.shares.get(link, link)
            side = self.private if _is_recorded(self.private.current, link) else self.shared
            if side is self.shared and self._is_remote:
                return True
            new = read_version(*self._find_current(side, link))
            if new is None or new.retired_at is not None:
                return False
            # A sync repeats a shared fact's end together with its replacement, but never a private fact's.
            if side.is_restored and not (self.private.survives(old.id) and side.is_on_hub(link)):
                restored = read_version(side.backup, link)
                if restored is not None or not new.has_ended() or side.is_on_hub(link):
                    return restored is not None and restored.content == new.content
            if not new.has_ended():
                return True
            old = new
        return False

    def _find_current(self, side: Side, fact_id: str) -> tuple[Tx | None, str]:
        versions = [] if side.current is None else histories.list_versions(side.current, fact_id)
        return side.current, versions[-1] if versions else fact_id

    def _was_merged_into_newer(self, fact_id: str) -> bool:
        """Check whether a review retracted this fact as a repeat of a fact that the restore drops."""
        kept = self._merges.get(fact_id, ())
        return bool(kept) and not any(side.survives(one) for one in kept for side in (self.shared, self.private))

    @cached_property
    def _merges(self) -> dict[str, set[str]]:
        retracted = {}
        kept = defaultdict(set)
        for tx in filter(None, (self.shared.current, self.private.current)):
            for step in undo_log.read_steps(tx, EVERYWHERE):
                item = step.name[: undo_log.ITEM_DIGITS]
                if step.kind == undo_log.StepKind.RETRACTED:
                    retracted[step.fact_id] = item
                else:
                    kept[item].add(step.fact_id)
        return {fact_id: kept[item] - {fact_id} for fact_id, item in retracted.items()}

    def list_other_halves(self, side: Side, removals: list[Removal]) -> list[str]:
        """List the newer facts that must stay, because a fact made way for them where the restore cannot undo it."""
        other = self.private if side is self.shared else self.shared
        if side is self.private:
            wanted = [
                new.id
                for new in side.list_newer()
                if isinstance(replaced := new.read_meta(replacements.REPLACES_SHARED), list)
                if not other.is_restored or any(self._may_have_synced(str(old)) for old in replaced)
            ]
        elif other.is_restored:
            wanted = sorted(self._kept_shares)
        else:
            wanted = [shared_id for one, shared_id in self.shares.items() if read_version(other.backup, one)]
            ended = select_ids(other.current, "SELECT fact_id FROM revision WHERE valid_until IS NOT NULL")
            versions = [read_version(other.current, one) for one in ended if read_version(other.backup, one)]
            wanted += [str(one.read_meta(replacements.REPLACED_BY)) for one in versions if one]
        wanted += side.list_rewritten_episodes()
        wanted += [one.link for one in removals if one.link]  # these lead to a replacement that survives
        halves = []
        for fact_id in wanted:  # The list grows while a chain of replacements is followed.
            last = read_version(*self._find_current(side, fact_id))
            if last is None or last.retired_at or self._survives(side, last.id) or last.id in halves:
                continue
            halves.append(last.id)
            wanted.append(str(last.read_meta(replacements.REPLACED_BY)))
        return halves

    def _may_have_synced(self, fact_id: str) -> bool:
        shared = self.shared
        is_unknown = shared.current is None or bool(shared.lost & {"hub_state", "ledger_log", "revision"})
        return (self._has_hub and is_unknown) or shared.may_have_synced(fact_id)

    def list_stranded(self, side: Side) -> list[str]:
        """List the backup's facts in the database that is not restored, if their other halves were lost with `side`."""
        other = self.private if side is self.shared else self.shared
        if other.is_restored or other.is_gone or not (side.is_gone or "revision" in side.lost):
            return []
        stranded = []
        for fact_id in select_ids(other.backup, _CHANGED):
            old = read_version(other.backup, fact_id)
            now = read_version(other.current, fact_id)
            link = self.shares.get(fact_id) if now is None else now.read_meta(replacements.REPLACED_BY)
            if old is None or old.has_ended() or not isinstance(link, str) or link in side.erased:
                continue
            if not (_is_recorded(other.current, link) or self._survives(side, link)):
                stranded.append(fact_id)
        return stranded

    def map_moved_documents(self) -> dict[str, set[str]]:
        """Map each document to the names under which the backup has its entries."""
        earlier = defaultdict(set)
        for own in (self.shared, self.private):
            if not own.is_restored or own.current is None:
                continue
            for fact_id in select_ids(own.backup, _CHANGED):
                old = read_version(own.backup, fact_id)
                side, last_id = self._follow_history(own, fact_id)
                if old and (last := read_version(side.current, last_id)):
                    for name in last.list_documents():
                        earlier[name].update(set(old.list_documents()).difference(last.list_documents()))
        return earlier

    def _survives(self, side: Side, fact_id: str) -> bool:
        return (side is self.shared and self._is_remote) or side.survives(fact_id) or side.is_on_hub(fact_id)


def read_version(tx: Tx | None, fact_id: str) -> Version | None:
    """Return a fact's last revision, or None if the database does not have it."""
    if tx is None:
        return None
    row = tx.execute(f"{_VERSIONS} WHERE r.fact_id = ? ORDER BY r.number DESC LIMIT 1", (fact_id,)).fetchone()
    return None if row is None else Version._make(row)


def select_ids(tx: Tx | None, query: str) -> list[str]:
    return [] if tx is None else [str(fact_id) for (fact_id,) in tx.execute(query)]


def _is_recorded(tx: Tx | None, fact_id: str) -> bool:
    return tx is not None and query_value(tx, _RECORDED, (fact_id,)) is not None


def _is_shadowed(tx: Tx | None, version: Version) -> bool:
    """Check whether a fact has not ended, but is hidden by a newer value of its key."""
    if tx is None or version.key is None or version.has_ended():
        return False
    project = str(query_value(tx, "SELECT name FROM project WHERE id = ?", (version.project_id,)))
    return slots.find_current_id(tx, project, version.key, times.now()) != version.id
