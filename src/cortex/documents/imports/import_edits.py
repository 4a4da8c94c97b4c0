"""Import of exported Markdown, as a three-way merge of the export, the edited file and the database."""

import asyncio
from functools import cached_property
from typing import Any

from msgspec import structs

from cortex.base import ids, times
from cortex.base.plurals import format_count
from cortex.db.connect import Tx
from cortex.documents.entries import document_facts
from cortex.documents.formats.items import Item, Skip, check_item
from cortex.documents.formats.notes import exported
from cortex.documents.formats.notes.exported import FIELD_GROUPS, ExportedFile, ExportedItem, compute_checksums
from cortex.documents.imports import document_endings, import_changes
from cortex.documents.imports.document_endings import Ending
from cortex.documents.imports.document_matching import NewEntries
from cortex.documents.imports.import_changes import ImportedChange
from cortex.documents.imports.import_decisions import EntryJudge
from cortex.documents.imports.import_task import ImportTask
from cortex.documents.stored.import_runs import ImportRun
from cortex.ledger.fact_fields import FACT_FIELDS
from cortex.memory.changes import facts
from cortex.memory.facts import lookup
from cortex.memory.model import Fact, get_git_state
from cortex.memory.ops.facts import replacing
from cortex.memory.versions.versions import is_current
from cortex.settings.project_detection import USER


async def import_edits(task: ImportTask) -> None:
    file = await asyncio.to_thread(exported.parse_file, task.path, task.request.read_options())
    run = await asyncio.to_thread(task.new_run, file.header.export)
    changes, removed, replaced = await task.ctx.database.read(lambda tx: _Merge(tx, task, file, run).plan())
    await import_changes.commit_changes(task, run, changes)
    # If parts of the file were lost, a missing item may just have a damaged id.
    ending = [] if task.report().lost else [fact for fact in removed if task.request.end_missing or fact.id in replaced]
    endings = [Ending(fact, successor=replaced.get(fact.id)) for fact in ending]
    task.ended = await document_endings.end_entries(task.ctx, None, endings, dry_run=task.request.dry_run, run=run)
    if remaining := len(removed) - len(ending):
        task.notice(f"still current, but no longer in the file: {format_count(remaining, 'fact')}; see --end-missing")


class _Merge:
    """The merge of one file with one snapshot of the database."""

    def __init__(self, tx: Tx, task: ImportTask, file: ExportedFile, run: ImportRun) -> None:
        self._tx = tx
        self._task = task
        self._file = file
        self._run = run
        self._now = task.ctx.now()
        self._judge = EntryJudge(tx, task.ctx, task.decisions, self._now)
        self._project = file.header.project if task.request.project is None else task.project
        if task.request.project is None:
            first_id = next((entry.id for entry in file.entries if isinstance(entry, ExportedItem)), "-")
            self._project = task.follow_rename(tx, file.header.project, first_id)
            task.spellings[file.header.project] = self._project
            task.refuse_connected(self._project)
        # The facts that have an item in the file, even if the user deleted its id comment.
        self._present: set[str] = set()
        # The facts whose text this merge changes.
        self._reworded: set[str] = set()
        # The new items, and the id of the fact for each.
        self._new = NewEntries()
        self._new_ids: dict[int, str] = {}

    def plan(self) -> tuple[list[ImportedChange], list[Fact], dict[str, str | None]]:
        """Return the changes, and the facts whose items were deleted from the file.

        An item without an id may be an edited version of such a fact. The third result maps their ids, old to new.
        """
        # Edits come first, because a new item may have the text that another item had before its edit.
        entries = sorted(
            self._task.count_remarks(self._file.entries), key=lambda each: not isinstance(each, ExportedItem)
        )
        changes = [change for entry in entries if (change := self._merge(entry))]
        added = self._find_added()
        exported_facts = [
            fact
            for fact_id, checksum in self._file.removed.items()
            for fact in (self._find_history(fact_id) or [])[-1:]
            if compute_checksums(fact)[0] == checksum or fact.revision in self._find_own_revisions(fact.id)
        ]
        may_end_user = self._task.request.all_projects or self._task.project == USER
        removed = {
            fact.id: fact
            for fact in (*exported_facts, *added)
            if fact.retired_at is None and (fact.valid_until is None or fact.valid_until > self._now)
            if fact.id not in self._present and (fact.project != USER or may_end_user)
        }
        edited = [fact for fact in added if fact.id in removed]
        pairs = self._new.match(edited, self._task.name, {None} if self._present else set())
        return changes, list(removed.values()), {old: self._new_ids.get(id(new)) for old, new in pairs.items()}

    def _find_added(self) -> list[Fact]:
        """Return the facts that earlier imports of this file stored."""
        first = "SELECT fact_id FROM revision WHERE log = ? AND idx = ? AND number = 1"
        added = [str(fact_id) for entry in sorted(self._own_entries) for (fact_id,) in self._tx.execute(first, entry)]
        stored = document_facts.read_facts(self._tx, added, self._now, self._task.ctx.reach)
        return [fact for _, fact in stored if fact.project == self._project]

    def _merge(self, entry: Item | Skip) -> ImportedChange | None:
        if not isinstance(entry, ExportedItem):
            return self._add(entry)
        origin = (entry.meta or {}).get("imported")
        history = self._find_history(entry.id, str(origin.get("id")) if isinstance(origin, dict) else "")
        if history is None:
            imported = {"id": entry.id, **origin} if isinstance(origin, dict) else origin or {"id": entry.id}
            return self._add(check_item(structs.replace(entry, meta={**(entry.meta or {}), "imported": imported})))
        if not history or history[-1].retired_at is not None:
            edited = compute_checksums(entry) not in {entry.checksums, *map(compute_checksums, history)}
            reason = f"its fact was {'retracted' if history else 'forgotten'} since the export"
            self._task.skip(entry.where, reason, loss=edited)
            return None
        self._present.add(history[-1].id)
        return self._revise(entry, history)

    def _add(self, entry: Item | Skip) -> ImportedChange | None:
        new = self._task.accept(entry, self._now)
        if new is None or isinstance(entry, Skip):
            return None
        duplicate = facts.find_duplicate(self._tx, new, self._now, self._task.ctx.caller.actor)
        if duplicate is None or duplicate in self._reworded:
            verdict = self._task.judge(self._judge, (entry, new))
            self._new.add(entry)
            if verdict.reason:
                return None
            self._new_ids[id(entry)] = new.id
            return ImportedChange((verdict.new, *verdict.revisions)[-1])
        self._present.add(duplicate)
        self._task.duplicates += 1
        return None

    def _revise(self, item: ExportedItem, history: list[Fact]) -> ImportedChange | None:
        fact = history[-1]
        edits = self._find_edits(item, history)
        if edits is None:
            reason = (
                f"fact {fact.id[-8:]} was also revised in the database: export again, and repeat the edit in the new "
                "file"
            )
            self._task.skip(item.where, reason)
            return None
        if not edits:
            self._task.duplicates += 1
            self._task.projects.add(fact.project)
            return None
        if "valid_until" not in edits and self._has_ended_since_export(fact.id):
            self._task.skip(item.where, f"fact {fact.id[-8:]} was replaced or has ended since the export: export again")
            return None
        if "meta" in edits and fact.meta and "imported" in fact.meta:
            edits["meta"] = {**(edits["meta"] or {}), "imported": fact.meta["imported"]}
        merged = {name: getattr(fact, name) for name in FACT_FIELDS} | edits
        if get_git_state(fact.meta):
            merged["meta"] = replacing.carry_git_state(fact, structs.replace(fact, **edits))
        new = self._task.accept(check_item(Item(**merged, where=item.where, project=fact.project)), self._now)
        if new is None:
            return None
        if new.content != fact.content:
            self._reworded.add(fact.id)
        return ImportedChange(structs.replace(new, id=fact.id), fact.revision)

    def _has_ended_since_export(self, fact_id: str) -> bool:
        micros = ids.read_time_ms(self._file.header.export) * 1000 + 999
        exported_at = times.from_micros(min(micros, times.to_micros(self._now)))
        return not is_current(self._tx, fact_id, self._now) and is_current(self._tx, fact_id, exported_at)

    def _find_edits(self, item: ExportedItem, history: list[Fact]) -> dict[str, Any] | None:
        """Return the fields that the file changes, or None if one of them was also changed in the database."""
        edits: dict[str, Any] = {}
        written = compute_checksums(item)
        stored = {fact.revision: compute_checksums(fact) for fact in history}
        for group, names in enumerate(FIELD_GROUPS):
            values = {number: sums[group] for number, sums in stored.items()}
            current = values[history[-1].revision]
            base = item.checksums[group]
            if written[group] == current:
                continue
            own = self._find_own_revisions(history[-1].id)
            changed_by = max(number for number, value in values.items() if value != values.get(number - 1))
            if changed_by not in own:
                if written[group] in {base, *(values[number] for number in own)}:
                    continue  # The file is merely older than the database.
                if current != base:
                    return None
            edits |= {name: getattr(item, name) for name in names}
        return edits

    def _find_own_revisions(self, fact_id: str) -> set[int]:
        rows: Any = self._tx.execute("SELECT number, log, idx FROM revision WHERE fact_id = ?", (fact_id,)).fetchall()
        return {number for number, log, idx in rows if (log, idx) in self._own_entries}

    @cached_property
    def _own_entries(self) -> set[tuple[int, int]]:
        return import_changes.find_entries(self._tx, self._run)

    def _find_history(self, fact_id: str, origin_id: str = "") -> list[Fact] | None:
        """Return the revisions of an exported fact or its local copy ([] if it was forgotten, None if unknown)."""
        row: Any = self._tx.execute(
            "SELECT p.name FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?", (fact_id,)
        ).fetchone()
        if (
            row
            and self._task.ctx.reach.includes(row[0])
            and (self._task.request.project is None or row[0] == self._project)
            and not self._was_removed(fact_id)
        ):
            return lookup.read_history(self._tx, fact_id)
        copy = self._copies.get(fact_id) or self._copies.get(origin_id)
        return None if copy is None or self._was_removed(copy) else lookup.read_history(self._tx, copy)

    def _was_removed(self, fact_id: str) -> bool:
        """Check whether an import of this file retracted a fact. If its item comes back, it is stored again."""
        last = "SELECT retired_log, retired_idx FROM revision WHERE fact_id = ? ORDER BY number DESC LIMIT 1"
        return any(entry[0] is not None and entry in self._own_entries for entry in self._tx.execute(last, (fact_id,)))

    @cached_property
    def _copies(self) -> dict[str, str]:
        """The project's facts that were imported from another database, keyed by their original ids."""
        if not self._task.ctx.reach.includes(self._project):
            return {}
        if self._project not in self._task.copies:
            rows: Any = self._tx.execute(
                "SELECT meta ->> '$.imported.id' AS origin, fact_id FROM revision WHERE number = 1"
                " AND project_id = (SELECT id FROM project WHERE name = ?) AND length(origin) = 36 ORDER BY id",
                (self._project,),
            )
            self._task.copies[self._project] = dict(rows)
        return self._task.copies[self._project]
