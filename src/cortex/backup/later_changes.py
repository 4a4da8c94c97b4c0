"""Decides which removals since a backup still apply after its restore. Nothing here writes.

Many changes remove one fact and add another: a replacement, an edited or moved file, a merge of repeats,
`private share`. A restore drops the newer fact, so repeating only the removal would lose the statement. A removal
therefore applies only if it stands alone, or if its other half survives the restore.
"""

from collections import defaultdict
from collections.abc import Container
from functools import cached_property
from itertools import pairwise
from typing import Any, NamedTuple

from cortex.backup.sides import Side, Version, list_revisions, list_unretracted, read_version, select_ids
from cortex.base import times
from cortex.db.connect import Tx, query_value
from cortex.documents.entries import statements
from cortex.documents.stored import file_parts, team
from cortex.ledger.mark_entries import CONTINUED_BY
from cortex.memory.facts import lookup
from cortex.memory.gate.audience import find_first_writer
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.memory.messages.rules import WITHDRAWN
from cortex.memory.model import Fact
from cortex.memory.projects import private_record, projects
from cortex.memory.review import undo_log
from cortex.memory.versions import histories, moves, replacements
from cortex.sessions.kept import captured
from cortex.settings.project_detection import USER

_SHARE_SECONDS_MAX = 60
# The backup's facts that were revised, retracted, erased or continued since.
CHANGED = (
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
_RECORDED = "SELECT 1 FROM fact WHERE id = ?1 UNION ALL SELECT 1 FROM transactions WHERE subject = ?1"


class Removal(NamedTuple):
    """A fact of the backup to end at `until`, or to retract if that is None. `link` names its replacement."""

    fact_id: str
    until: str | None = None
    link: str | None = None
    is_imported: bool = False
    has_lost_team_file: bool = False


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
    def has_foreign_hashes(self) -> bool:
        return self.shared.has_foreign_hashes or self.private.has_foreign_hashes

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

    @property
    def may_lack_private_renames(self) -> bool:
        """True if a client has lost its private database, which alone records the rename of a private project."""
        return self._is_remote and self.private.is_restored and self.private.current is None

    @property
    def may_lack_share_links(self) -> bool:
        """True if a server keeps newer shared facts, but the ledger that linked them to private ones is damaged."""
        return (self._is_remote or self._has_hub) and "transactions" in self.private.lost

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
        """Find shares without the private database, by their text and either their start or their file."""
        current = self.shared.current
        if current is None or self.private.backup is None or not self.private.is_restored:
            return {}
        newer: dict[tuple[str, str], str] = {}
        for version in self.shared.list_newer():
            for identity in version.list_identities(version.read_project(current)):
                newer.setdefault(identity, version.id)
        shares: dict[str, str] = {}
        for version in list_unretracted(self.private.backup):
            project = projects.follow_renames(current, version.read_project(self.private.backup))
            for identity in version.list_identities(project):
                if identity in newer and not statements.is_from_import(current, newer[identity]):
                    shares.setdefault(version.id, newer[identity])
        return shares

    def list_unrecorded_shares(self) -> list[Fact]:
        """List the shared entries whose private versions were newer than the backup, and were lost with their database.

        Each is returned as it was shared: a file's entry that no import wrote and that continues no other fact.
        """
        current = self.shared.current
        if current is None or not (self.private.is_gone or self.private.is_unreadable):
            return []
        newer = self.shared.list_newer()
        # A memory note loses its path when it is shared, but keeps its client.
        entries = {one.id for one in newer if one.list_documents() or one.source in captured.FOLLOWED_CLIENTS}
        unrecorded = []
        for fact_id in sorted(entries.difference(self.shares.values())):
            if statements.is_from_import(current, fact_id) or histories.list_earlier(current, fact_id):
                continue
            if self._survives(self.shared, fact_id):
                unrecorded += lookup.read_history(current, fact_id)[:1]
        return unrecorded

    def _find_unlinked_share(self, private: Tx, old: Version) -> str | None:
        """Find a share by an earlier version, which recorded no link.

        The shared fact has the private one's start and text, and was stored just before the erasure.
        """
        if self.shared.current is None:
            return None
        erased_at = str(query_value(private, _ERASED_AT, (old.id,)))
        stored: Any = self._newer_shared.get((old.valid_from, file_parts.hash_text(old.content)))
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
            found.setdefault((one.valid_from, file_parts.hash_text(one.content)), (one.id, one.recorded_at))
        return found

    @cached_property
    def unshared(self) -> set[str]:
        """The private facts whose sharing the restore undoes."""
        return {one for one, shared_id in self._dropped_shares.items() if shared_id not in self.dismissed_shares}

    def keep_shared(self, shared_ids: Container[str]) -> None:
        """Note that the restore copies these facts, so that their private originals do not return."""
        self.unshared.difference_update(one for one, shared_id in self.shares.items() if shared_id in shared_ids)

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
            if is_in_git or self.private.was_retracted_since(private_id):
                kept.add(shared_id)
        return kept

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
        if (backup := self.shared.backup) is not None:
            if (current := self.shared.current) is not None:
                links = [(one, lost) for one in found for lost in histories.list_lost_ids(current, one)]
                # Anyone can name an id, so the link counts only for the same person's fact.
                found.update(
                    lost for one, lost in links if find_first_writer(current, one) == find_first_writer(backup, lost)
                )
            found.update(histories.collect_ids(backup, found))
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
        removals = {}
        if side is self.shared and (side.current is None or "revision" in side.lost):
            removals = {one.fact_id: one for one in self._list_privately_replaced()}
        if side.current is not None:
            for fact_id in select_ids(side.backup, CHANGED):
                old = read_version(side.backup, fact_id)
                if old and (removal := self._decide_removal(side, old)):
                    removals[fact_id] = removal
        return list(removals.values())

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
        if now is not None and now.has_ended() and not now.retired_at and old.is_shadowed(own.backup):
            return Removal(old.id, now.valid_until)  # Otherwise it would return if its key's newer value is removed.
        if (replaced := self._find_replaced_version(own, old)) is not None:
            return Removal(old.id, replaced.valid_until, replaced.read_meta(replacements.REPLACED_BY))
        if old.id in self.unshared and self.private.was_retracted_since(old.id):
            return Removal(old.id)
        return self._repeat_last_removal(own, old)

    def _repeat_last_removal(self, own: Side, old: Version) -> Removal | None:
        """Apply to a fact of the backup whatever removed the last version of its statement."""
        side, last_id = self.follow_history(own, old.id)
        if side.current is None or (last_id != old.id and old.has_ended()):
            return None
        if "revision" in side.lost:
            is_retracted = last_id in side.retracted_in_ledger and not self._was_merged_into_newer(last_id)
            return Removal(old.id) if is_retracted else None
        last = read_version(side.current, last_id)
        # A withdrawn fact follows its message, whose edit is undone and whose retraction withdraws it again.
        if last is None or (last.retired_at and last.read_meta(WITHDRAWN)):
            return None
        is_imported = file_parts.is_import_entry(side.current, last.log, last.idx)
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
        has_lost_file = _has_ended_with_team_file(side.current, last_id)
        return Removal(old.id, last.valid_until, is_imported=is_imported, has_lost_team_file=has_lost_file)

    def _find_replaced_version(self, side: Side, old: Version) -> Version | None:
        """Return the revision that ended a fact, if its replacement survives. Its file may have been edited since."""
        now = read_version(side.current, old.id)
        if side.current is None or now is None or now.retired_at or old.has_ended():
            return None
        candidates = [now]
        if now.read_meta(team.META_KEY):  # An edited team file brings back the same fact, with only its new text.
            pairs = pairwise(list_revisions(side.current, old.id))
            candidates += [one for one, following in pairs if one.content != following.content]
        for one in candidates:
            is_later_end = one.recorded_at > old.recorded_at and str(one.valid_until) > old.valid_from
            if one.has_ended() and is_later_end and self._has_surviving_replacement(one):
                return one
        return None

    def follow_history(self, side: Side, fact_id: str) -> tuple[Side, str]:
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
        is_private = self.private.survives(old.id)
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
            if side.is_restored and not (is_private and side.is_on_hub(link)):
                restored = read_version(side.backup, link)
                if restored is not None or not new.has_ended() or side.is_on_hub(link):
                    return restored is not None and not restored.retired_at and restored.content == new.content
            if not new.has_ended():
                return True
            old = new
        return False

    def _find_current(self, side: Side, fact_id: str) -> tuple[Tx | None, str]:
        versions = [] if side.current is None else histories.list_versions(side.current, fact_id)
        return side.current, versions[-1] if versions else fact_id

    def _was_merged_into_newer(self, fact_id: str) -> bool:
        """Check whether a review retracted this fact as a repeat of a fact that the restore takes away."""
        kept = self.merges.get(fact_id, ())
        return bool(kept) and all(_is_taken_away(side, one) for one in kept for side in (self.shared, self.private))

    @cached_property
    def merges(self) -> dict[str, set[str]]:
        """The facts that a review retracted, each with the facts that it kept instead."""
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
                if not self._has_current_version(side, new.id, removals)
            ]
            wanted += [new.id for new in side.list_newer() if self._has_erased_source(new.id)]
        elif other.is_restored:
            wanted = sorted(self._kept_shares)
        else:
            wanted = [shared_id for one, shared_id in self.shares.items() if read_version(other.backup, one)]
            ended = select_ids(other.current, "SELECT fact_id FROM revision WHERE valid_until IS NOT NULL")
            versions = [read_version(other.current, one) for one in ended if read_version(other.backup, one)]
            wanted += [str(one.read_meta(replacements.REPLACED_BY)) for one in versions if one]
        wanted += side.rewritten_episodes
        wanted += side.list_rewritten_turns()
        wanted += side.list_spared_copies()
        wanted += [one.link for one in removals if one.link]  # these lead to a replacement that survives
        halves = []
        for fact_id in wanted:  # The list grows while a chain of replacements is followed.
            last = read_version(*self._find_current(side, fact_id))
            if last is None or last.retired_at or self._survives(side, last.id) or last.id in halves:
                continue
            halves.append(last.id)
            if not self.is_current_again(side, last.id):
                wanted.append(str(last.read_meta(replacements.REPLACED_BY)))
        return halves

    def _has_erased_source(self, private_id: str) -> bool:
        """Check whether a private fact was moved out of a shared project, whose backup has it but loses it."""
        shared = self.shared
        if shared.current is None or shared.lost or private_id not in shared.erased:
            return False
        return any(read_version(shared.backup, one) for one in moves.list_erased_sources(shared.current, [private_id]))

    def _has_current_version(self, side: Side, fact_id: str, removals: list[Removal]) -> bool:
        """Check whether the restore makes an earlier version of a newer fact current. A copy would double it."""
        versions = set() if side.current is None else set(histories.list_versions(side.current, fact_id))
        versions -= {removal.fact_id for removal in removals}
        saved = filter(None, (read_version(side.backup, version) for version in versions))
        return any(not (version.retired_at or version.has_ended()) for version in saved)

    def is_current_again(self, side: Side, fact_id: str) -> bool:
        """Check whether a rewritten episode was replaced by a fact that the restore drops."""
        saved = side.rewritten_episodes.get(fact_id)
        now = read_version(side.current, fact_id)
        if saved is None or now is None or saved.has_ended() or not now.read_meta(replacements.REPLACED_BY):
            return False
        return not self._has_surviving_replacement(now._replace(id=saved.id))

    def _may_have_synced(self, fact_id: str) -> bool:
        shared = self.shared
        is_unknown = shared.current is None or bool(shared.lost & {"hub_link", "device", "ledger_log", "revision"})
        return (self._has_hub and is_unknown) or shared.may_have_synced(fact_id)

    def list_stranded(self, side: Side) -> list[str]:
        """List the backup's facts in the database that is not restored, if their other halves were lost with `side`."""
        other = self.private if side is self.shared else self.shared
        if other.is_restored or other.is_gone or not (side.is_gone or "revision" in side.lost):
            return []
        stranded = []
        for fact_id in select_ids(other.backup, CHANGED):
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
            for fact_id in select_ids(own.backup, CHANGED):
                old = read_version(own.backup, fact_id)
                side, last_id = self.follow_history(own, fact_id)
                if old and (last := read_version(side.current, last_id)):
                    for name in last.list_documents():
                        earlier[name].update(set(old.list_documents()).difference(last.list_documents()))
        return earlier

    def _survives(self, side: Side, fact_id: str) -> bool:
        return (side is self.shared and self._is_remote) or side.survives(fact_id) or side.is_on_hub(fact_id)


def _is_taken_away(side: Side, fact_id: str) -> bool:
    """Check whether the restored database lacks a fact, or lacks the undo of its retraction."""
    if not side.survives(fact_id):
        return True
    old = read_version(side.backup, fact_id)
    now = read_version(side.current, fact_id)
    return bool(side.is_restored and old and old.retired_at and now and not now.retired_at)


def _is_recorded(tx: Tx | None, fact_id: str) -> bool:
    return tx is not None and query_value(tx, _RECORDED, (fact_id,)) is not None


def _has_ended_with_team_file(tx: Tx, fact_id: str) -> bool:
    """Check whether a fact's last revision recorded the deletion of its team file."""
    states = [one.read_meta(team.META_KEY) for one in list_revisions(tx, fact_id)[-2:]]
    return [isinstance(state, dict) and bool(state.get("deleted")) for state in states] == [False, True]
