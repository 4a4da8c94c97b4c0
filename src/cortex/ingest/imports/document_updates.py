"""Re-importing a file. Edited entries replace their facts, changed details revise them, and deleted entries end."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec
from msgspec import structs

from cortex.base import limits, times
from cortex.base.plurals import format_count
from cortex.db.connect import Tx
from cortex.errors import CortexError
from cortex.importers import document_names
from cortex.importers.items import Entry, Item, Passage, Skip, SkippedEntry, check_item
from cortex.importers.notes import markdown
from cortex.ingest.imports import document_endings, document_facts, document_matching
from cortex.ingest.imports.document_endings import Ending
from cortex.ingest.imports.document_facts import DocumentIndex
from cortex.ingest.imports.document_matching import NewEntries, RepeatedEntries, get_origin, is_section
from cortex.ingest.imports.import_changes import ImportedChange, commit_changes
from cortex.ingest.imports.import_task import EXPORT_KEYS, ImportTask, Part
from cortex.memory import import_marks, lookup, projects
from cortex.memory.changes import facts
from cortex.memory.changes.import_runs import ImportRun
from cortex.memory.model import Fact, RevisionContent
from cortex.memory.time_view import compute_effective_now
from cortex.ops import fields
from cortex.ops.context import Context

# A fact lists at most this many files that contain it.
IMPORT_SHARING_FILES_MAX = 16

# A fact that starts this close to its recorded time has the date of its import, not one from the file.
_UNDATED_SECONDS = 300
# For a section, only changes to these `meta` keys cause a revision. A moved line or a new `updated:` must not, because
# votes apply to one revision.
_COMPARED_META = ("relations", "tags")
_STANDARD_INPUT = "stdin:"
_MARK_START = f'"{import_marks.META_KEY}":'
_COLUMNS = (
    "r.fact_id, r.number, p.name, r.content, r.type, r.key, r.thread, r.seq, r.valid_from, r.valid_until, r.tags,"
    " r.source, r.confidence, r.meta, r.recorded_at"
)
_TAKEN = (
    f"SELECT fingerprint FROM revision WHERE {facts.FINGERPRINTED} AND fingerprint IN (SELECT value FROM json_each(?))"
)


class _Known(NamedTuple):
    """A fact from an earlier import of the file, without its text. `statement` and `details` are hashes.

    `has_file_date` is true if its date came from this file alone, and the user has not changed the fact.
    """

    id: str
    revision: int
    key: str | None
    valid_from: str
    is_current: bool
    statement: int
    details: int
    files: list[str]
    has_file_date: bool


class _KnownFacts:
    """The facts from earlier imports of a file, by the hash of the entry that each was built from."""

    def __init__(self, tx: Tx, task: ImportTask) -> None:
        self._name = task.name
        self.by_id: dict[str, _Known] = {}
        # Facts from a Cortex export by their original id, each with its original recording time unless it was edited.
        self.by_origin: dict[str, tuple[_Known, object]] = {}
        # The hashed details of those facts by their local id, without the record of their origin.
        self._exported_details: dict[str, int] = {}
        self._by_entry: dict[int, _Known] = {}
        self.now = compute_effective_now(tx, task.ctx.now())
        ids = task.index.list_ids(tx, task.name, is_note=task.format in markdown.FORMATS)
        for row in document_facts.select_by_ids(tx, _COLUMNS, ids, self.now, task.ctx.reach):
            self._add(tx, row)

    def find(self, project: str, item: Item, content: str, key: str | None) -> _Known | None:
        label = _shorten_key(key, [self._name])
        entry = (project, content, item.type, label, item.thread, item.seq, item.valid_until, item.valid_from)
        return self._by_entry.get(hash(entry))

    def has_statement(self, known: _Known, project: str, item: Item) -> bool:
        entry = (project, item.content, item.type, item.key, item.thread, item.seq, item.valid_until, item.valid_from)
        return known.statement == hash(entry)

    def is_exported(self, known: _Known) -> bool:
        return known.id in self._exported_details

    def is_other_export(self, known: _Known, item: Item) -> bool:
        """Check whether an exported fact is stored next to one with another original id and the same statement."""
        details = self._exported_details.get(known.id)
        own = _hash_exported_details(list(item.tags), item.source, item.confidence, item.meta or {})
        return details is not None and (item.key is not None or details != own)

    def _add(self, tx: Tx, row: Any) -> None:
        is_current, fact_id, number, project, content, kind, key, thread, seq, since, until, *details = row
        tags, source, confidence, meta, recorded_at = details
        origin = msgspec.json.decode(meta).get("imported") if meta and '"recorded_at"' in meta else None
        is_exported = isinstance(origin, dict) and "recorded_at" in origin
        files = import_marks.list_files(meta)
        history = lookup.read_history(tx, fact_id) if number > 1 else []
        edits = document_facts.list_user_edits(tx, history, restored=not is_exported)
        summary = _hash_details(self._name, tags, source, confidence, meta)
        statement = hash((project, content, kind, key, thread, seq, until, since))
        imported_at = history[0].recorded_at if history else recorded_at
        is_own = len(files) == 1 or document_names.find_document(key, source) is not None
        has_file_date = is_own and not (edits or is_exported) and _is_dated(since, imported_at, self.now)
        known = _Known(fact_id, number, key, since, bool(is_current), statement, summary, files, has_file_date)
        self.by_id[fact_id] = known
        if isinstance(origin, dict) and is_exported:
            self.by_origin[str(origin.get("id"))] = known, None if edits else origin["recorded_at"]
            decoded = msgspec.json.decode(tags), source, confidence, msgspec.json.decode(meta)
            self._exported_details[fact_id] = _hash_exported_details(*decoded)
        versions = [(content, kind, key, thread, seq, until, since)]
        # The file still has the entry as it was before the user changed the fact.
        versions += [(f.content, f.type, f.key, f.thread, f.seq, f.valid_until, f.valid_from) for f, _ in edits[:1]]
        for content, kind, key, thread, seq, until, since in versions:
            entry = (project, content, kind, _shorten_key(key, files or [self._name]), thread, seq, until)
            self._by_entry.setdefault(hash((*entry, since)), known)
            if is_current and self._by_entry.setdefault(hash((*entry, None)), known).has_file_date:
                self._by_entry[hash((*entry, None))] = known


class DocumentUpdate:
    """A comparison of a file's entries with the facts that were imported from it earlier."""

    def __init__(self, tx: Tx, task: ImportTask) -> None:
        self._task = task
        self._now = task.ctx.now()
        self._known = _KnownFacts(tx, task)
        self._is_new_project = projects.find_number(tx, task.project) is None
        self._mark = f'{_MARK_START}{{"files":{fields.encode_tags([task.name])}'
        # The ids of the facts that the file still contains.
        self._seen: set[str] = set()
        self._new = NewEntries()
        # The file's contents: the date of the value of each fact key, its record ids, those ids with their
        # people, its sections, and the threads of its unchanged entries.
        self._keys: dict[str, str | None] = {}
        self._record_ids: set[str | None] = set()
        self._owned_ids: set[tuple[str, str]] = set()
        self._sections: set[str | None] = set()
        self._kept_threads: set[str | None] = set()
        self._has_other_entries = self._is_damaged = False
        # The keys of the entries that could not be imported, and the keys and texts of those marked as over.
        self._failed_keys: set[str | None] = set()
        self._ended_keys: set[str] = set()
        self._ended_texts: set[str] = set()
        # Entries whose facts may need a revision, by fact id. The `rewritten` ones are not passed on to be stored.
        self._changed: dict[str, Item] = {}
        self._rewritten: dict[str, Item] = {}
        # The date of each statement that is valid now, by its hash, and the entries that lost their dates, by fact id.
        self._dates: dict[int, str] = {}
        self._undated: dict[str, Item] = {}
        # The exported facts whose own ids are in the file.
        self._claimed: set[str] = set()
        self.repeats = RepeatedEntries()
        # Facts from other files that this file contains too.
        self._shared: dict[str, Fact] = {}

    def compare(self, entries: Iterable[Entry]) -> Iterator[Entry]:
        """Collect the changes that the entries require. Yield one entry for each, which is what remains to store."""
        if not self._known.by_id:
            yield from entries
            return
        for entry in entries:
            if isinstance(entry, Skip):
                self._note_skip(entry)
            yield self._compare_item(entry) if isinstance(entry, Item) else entry

    def accept(self, entries: Iterable[Entry], now: str) -> list[Part]:
        """Build the facts for a batch of entries, and mark each with the file that it comes from."""
        parts = []
        for entry in entries:
            new = self._task.accept(entry, now)
            if isinstance(entry, Item) and new is None:
                self._failed_keys.add(entry.key)
            elif isinstance(entry, Item) and new is not None:
                parts.append((entry, self._add_mark(entry, new)))
        return parts

    def find_copies(self, tx: Tx, parts: list[Part], now: str) -> tuple[RevisionContent, ...]:
        """Return the facts to store. An entry that the project already has from elsewhere is not stored again."""
        self.repeats.note_accepted(parts)
        project_id = None if self._is_new_project else projects.find_number(tx, self._task.project)
        if project_id is None:
            return tuple(new for _, new in parts)
        probes = [(position, probe) for position, part in enumerate(parts) for probe in self._list_probes(tx, *part)]
        marks = [facts.compute_duplicate_key(project_id, p.type, p.key, p.thread, p.seq, p.content) for _, p in probes]
        taken = {mark for (mark,) in tx.execute(_TAKEN, (msgspec.json.encode(marks).decode(),))}
        resolved: dict[int, RevisionContent | None] = {}
        for (position, probe), mark in zip(probes, marks, strict=True):
            if mark not in taken or position in resolved:
                continue
            fact_id = facts.find_duplicate(tx, probe, now, self._task.ctx.caller.actor)
            if fact_id in self._known.by_id:
                self._seen.update([fact_id] if probe is parts[position][1] else [])
            elif fact_id is not None and fact_id not in self._rewritten:
                item, fact = parts[position][0], lookup.get_current(tx, fact_id)
                if self._adopt(tx, item, fact):
                    resolved[position] = None
                elif probe.content == item.content and self._share(fact):
                    resolved[position] = probe
        return tuple(kept for position, (_, new) in enumerate(parts) if (kept := resolved.get(position, new)))

    async def finish(self, run: ImportRun) -> None:
        """Apply the collected changes. Call this after all entries are compared and stored."""
        task = self._task
        if not (self._known.by_id or self._rewritten or self._shared):
            return
        rewrites, revisions = await task.ctx.database.read(self._plan_revisions)
        # These facts were counted as duplicates, unless they were stored again for a more trusted agent.
        revisions = revisions[: task.duplicates]
        await commit_changes(task, run, [*rewrites, *revisions])
        task.duplicates -= len(revisions)
        self.repeats.rewritten_ids.update(change.new.id for change in rewrites)
        self._seen.update(self.repeats.by_fact_id)
        shares = [
            document_endings.list_in_files(task.ctx, fact, _add_file(fact, task.name)) for fact in self._shared.values()
        ]
        if not task.request.dry_run:
            await document_endings.commit_quietly(task.ctx, shares)
        if unseen := [fact_id for fact_id in self._known.by_id if fact_id not in self._seen]:
            endings = await task.ctx.database.read(lambda tx: self._plan_endings(tx, unseen))
            task.ended = await document_endings.end_entries(task.ctx, task.name, endings, dry_run=task.request.dry_run)

    def _note_skip(self, skip: Skip) -> None:
        if not isinstance(skip, SkippedEntry):
            self._is_damaged |= skip.loss
        elif not skip.end:
            self._failed_keys.update(skip.keys)
        else:
            self._ended_keys.update(skip.keys)
            self._ended_texts.update(skip.texts)
            self._record_ids.add(skip.record_id)

    def _compare_item(self, item: Item) -> Entry:
        project = self._task.choose_project(item)
        item = self._date_repetition(item, project)
        known = self._known.find(project, item, item.content, item.key)
        self._record_ids.add(item.record_id)
        if item.person and item.record_id is not None:
            self._owned_ids.add((item.person, item.record_id))
        if is_section(item):
            self._sections.add(item.source)
        else:
            self._has_other_entries = True
        if item.key is not None:
            self._note_key(item.key, item.valid_from)
        if item.origin is not None:
            return self._compare_exported(item, known)
        if known is None:
            return self._compare_new(item, project)
        if item.valid_from is None and known.has_file_date:
            # Without a date, the entry would count as a duplicate of the fact that it replaces.
            self._undated[known.id] = structs.replace(item, valid_from=self._known.now)
            return self._undated[known.id]
        self._kept_threads.add(item.thread)
        self._note_repeat(known, item)
        if known.id not in self._seen and known.files[:1] in ([], [self._task.name]):
            self._note_details(known, item)
        self._seen.add(known.id)
        is_shared = item.record_id is not None and known.files[:1] not in ([], [self._task.name])
        return structs.replace(item, key=known.key) if is_shared else item

    def _note_repeat(self, known: _Known, item: Item) -> None:
        if self._known.is_exported(known):
            self.repeats.by_fact_id[known.id] = item

    def _date_repetition(self, item: Item, project: str) -> Item:
        """Give an undated entry the date of an earlier one that it repeats. A first import stores only that one."""
        if item.origin is not None or item.record_id is not None or item.valid_until is not None:
            return item
        statement = hash((project, item.content, item.type, item.key, item.thread, item.seq))
        if item.valid_from is not None:
            if item.valid_from <= self._now:
                self._dates[statement] = max(item.valid_from, self._dates.get(statement, ""))
            return item
        since = self._dates.get(statement)
        is_repeated = since is not None and (item.key is None or self._keys.get(item.key) == since)
        return structs.replace(item, valid_from=since) if is_repeated else item

    def _note_key(self, key: str, since: str | None) -> None:
        """Record the entry that is a key's value. One that is valid now takes priority over a future one."""

        def rank(start: str | None) -> tuple[bool, str]:
            return start is None or start <= self._now, start or self._now

        if key not in self._keys or rank(since) >= rank(self._keys[key]):
            self._keys[key] = since

    def _compare_new(self, item: Item, project: str) -> Entry:
        """Rewrite the fact of an entry that is now read with another text or key. Collect any other entry as new."""
        key = None if item.record_id is not None else item.key
        known = self._known.find(project, item, item.content, key)
        if known is None and item.former is not None:
            known = self._known.find(project, item, item.former.content, key)
            known = None if known and known.files else known
        if known is None or known.id in self._seen or len(known.files) > 1:
            self._new.add(item)
            return item
        self._seen.add(known.id)
        self._kept_threads.add(item.thread)
        self._rewritten[known.id] = item
        return Passage(item.where)

    def _compare_exported(self, item: Item, known: _Known | None) -> Entry:
        """Compare a fact from a Cortex export. `restored_facts` merges new revisions, so only edits by hand remain."""
        origin = get_origin(item)
        if known is not None and self._known.is_other_export(known, item):
            known = None
        copy, recorded_at = self._known.by_origin.get(str(origin.get("id")), (None, None))
        if copy is None and known is not None and not (item.origin and item.origin.retracted):
            self.repeats.by_fact_id[known.id] = item
        if copy is None or copy.id in self._claimed:
            return item
        self._claimed.add(copy.id)
        self._seen.add(copy.id)
        if recorded_at is None or recorded_at != origin.get("recorded_at") or (item.origin and item.origin.retracted):
            return item
        if self._known.has_statement(copy, self._task.choose_project(item), item):
            self._note_details(copy, item)
            return item
        self._rewritten[copy.id] = item
        return Passage(item.where)

    def _note_details(self, known: _Known, item: Item) -> None:
        meta, tags = fields.encode_meta(item.meta), fields.encode_tags(list(item.tags))
        meta = self._mark_meta(item, meta) if known.files and item.origin is None else meta
        if known.details != _hash_details(self._task.name, tags, item.source, item.confidence, meta):
            self._changed[known.id] = item

    def _add_mark(self, item: Item, new: RevisionContent) -> RevisionContent:
        if not self._is_marked(item) or new.project != self._task.project:
            return new
        return structs.replace(new, meta=self._mark_meta(item, new.meta))

    def _is_marked(self, item: Item) -> bool:
        return item.origin is None and self._task.format != "cortex4" and not is_section(item)

    def _mark_meta(self, item: Item, meta: str | None) -> str | None:
        """Append the mark to encoded `meta`. This follows the check for secrets, which a file name could trigger."""
        if meta and _MARK_START in meta:
            meta = fields.encode_meta(_remove_mark(msgspec.json.decode(meta)))
        row = f',"row":"{item.row}"' if item.row else ""
        text = f',"text":"{_hash_own_text(item.person, item.former.content)}"' if item.former else ""
        mark = f"{self._mark}{row}{text}}}}}"
        marked = f"{meta[:-1]},{mark}" if meta and meta != "{}" else f"{{{mark}"
        is_short = len(marked) * 4 <= limits.META_BYTES_MAX or len(marked.encode()) <= limits.META_BYTES_MAX
        return marked if is_short else meta

    def _list_probes(self, tx: Tx, item: Item, new: RevisionContent) -> Iterator[RevisionContent]:
        """Yield the forms in which the project may already have an entry."""
        if not self._is_marked(item) or item.thread is not None or new.project != self._task.project:
            return
        yield new
        if item.record_id is not None:
            yield structs.replace(new, key=None)
            ending = str(new.key).removeprefix(self._task.name)
            # A file's own facts have used its keys, so only a file without any can share the records of another.
            if not self._known.by_id and (key := self._task.index.find_record(tx, ending, new.content)):
                yield structs.replace(new, key=key)
        if item.former is not None:
            yield structs.replace(new, content=item.former.content, key=None if item.record_id else new.key)

    def _adopt(self, tx: Tx, item: Item, fact: Fact) -> bool:
        """Take over a fact that an earlier version imported from this entry, on another device or from another path."""
        if import_marks.list_files(fact.meta) or "recorded_at" in get_origin(fact) or not _is_from_import(tx, fact):
            return False
        has_same_id = item.record_id is not None and item.record_id == document_matching.find_record_id(fact)
        if not has_same_id and self._task.name not in {fact.source, str(fact.source).rpartition(":")[0]}:
            return False
        self._rewritten[fact.id] = item
        return True

    def _share(self, fact: Fact) -> bool:
        """Check whether a fact from elsewhere can stand for an entry. If it is from a file, add this file to it."""
        files = import_marks.list_files(fact.meta)
        if not files or self._task.name.startswith(_STANDARD_INPUT):
            return True
        if self._task.name in files:
            return False
        # A revision would drop the votes, and make this caller the author.
        if _has_votes(fact) or fact.actor != self._task.ctx.caller.actor or len(files) >= IMPORT_SHARING_FILES_MAX:
            return True
        self._shared[fact.id] = fact
        return True

    def _plan_revisions(self, tx: Tx) -> tuple[list[ImportedChange], list[ImportedChange]]:
        task = self._task
        rewrites: list[ImportedChange] = []
        revisions: list[ImportedChange] = []
        for fact_id, item in self._rewritten.items():
            try:
                change = self._merge(tx, fact_id, item, rewrite=True)
            except CortexError as error:
                task.skip(item.where, error.message)
                continue
            task.projects.add(task.choose_project(item))
            task.duplicates += change is None
            rewrites += [change] if change else []
        for fact_id, item in self._changed.items():
            if fact_id in self._rewritten:
                continue
            with suppress(CortexError):  # Importing the entry fails for the same reason, and that failure is reported.
                revisions += filter(None, [self._merge(tx, fact_id, item, rewrite=False)])
        return rewrites, revisions

    def _merge(self, tx: Tx, fact_id: str, item: Item, *, rewrite: bool) -> ImportedChange | None:
        """Build the revision that gives a fact the entry's details, and keeps the changes that the user made to it."""
        history = lookup.read_history(tx, fact_id)
        if not history or (fact := history[-1]).retired_at is not None:
            return None
        edits = document_facts.list_user_edits(tx, history, restored=item.origin is None)
        if not (_can_rewrite(fact, item, edits) if rewrite else fact.content == item.content):
            return None
        merged = _apply_edits(structs.replace(item, valid_from=item.valid_from or fact.valid_from), fact, edits)
        if not rewrite:
            kept = ("type", "key", "thread", "seq", "valid_from", "valid_until")
            merged = structs.replace(merged, **{name: getattr(fact, name) for name in kept})
        if isinstance(refused := check_item(merged), Skip):
            self._task.notice(
                f"{item.where} keeps its earlier tags and links, because adding the new ones failed: {refused.reason}"
            )
            return None
        new = self._add_mark(item, self._task.decide(merged, fact.valid_from))
        if not rewrite and _has_same_details(new, fact, self._task.name):
            return None
        if item.origin is None and len(files := import_marks.list_files(fact.meta)) > 1:
            meta = msgspec.json.decode(new.meta or "{}")
            meta[import_marks.META_KEY] = {**meta.get(import_marks.META_KEY, {}), "files": files}
            new = structs.replace(new, meta=fields.encode_meta(meta))
        return ImportedChange(structs.replace(new, id=fact.id), fact.revision)

    def _plan_endings(self, tx: Tx, unseen: list[str]) -> list[Ending]:
        task = self._task
        now = compute_effective_now(tx, task.ctx.now())
        # Older values of a key stay as they are, unless they would hide the value that the file now has.
        wanted = [
            known.id
            for known in map(self._known.by_id.__getitem__, unseen)
            if known.is_current or known.valid_from > now or len(known.files) > 1 or self._hides_entry(known)
        ]
        gone, past = [], []
        for is_current, fact in document_facts.read_facts(tx, wanted, now, task.ctx.reach):
            known = self._known.by_id[fact.id]
            if fact.revision != known.revision or (fact.key is not None and self._failed_keys & {fact.key, ""}):
                continue
            is_pending = fact.valid_from > now or len(known.files) > 1
            has_id = not is_section(fact) and _shorten_key(fact.key, known.files) != fact.key
            if is_pending or (known.is_current and (has_id or (is_current and not self._is_superseded(fact)))):
                gone.append(fact)
            else:
                past.append(fact)
        ending = self._choose_endings(tx, gone)
        blocked = {fact.key for fact in gone if fact.id not in ending}
        return [
            Ending(fact, self._hides_entry(fact), self._find_successor(tx, fact, ending.get(fact.id), now))
            for fact in (*gone, *past)
            if fact.id in ending or (fact.key not in blocked and self._hides_entry(fact))
        ]

    def _is_superseded(self, fact: Fact) -> bool:
        """Check whether an undated entry has the fact's key. That entry takes over, so the fact need not end."""
        return fact.key in self._keys and self._keys[fact.key] is None

    def _hides_entry(self, fact: Fact | _Known) -> bool:
        """Check whether a fact would remain the value of its key, even if ended, instead of the file's dated entry."""
        since = self._keys.get(fact.key or "")
        return since is not None and fact.valid_from >= since

    def _choose_endings(self, tx: Tx, gone: list[Fact]) -> dict[str, Item | None]:
        """Map the ids of the facts to end to their new versions, if any. Report the facts that stay."""
        task = self._task
        ending: dict[str, Item | None] = {fact.id: None for fact in gone if self._is_declared_over(fact)}
        if not task.report().lost or not self._sections:
            ending |= {fact.id: None for fact in gone if self._is_outdated(fact)}
            if not self._is_damaged and not task.request.sheets and task.ctx.node_key.exists():
                # The file is unchanged, so these facts are missing only because it is now read differently.
                digest = import_marks.hide_digest(task.ctx.node_key, task.file_digest)
                reread = task.index.list_stored_from(tx, task.name, digest) if self._new.compared else set()
                ending |= {fact.id: None for fact in gone if fact.id in reread}
            ending |= self._new.match(
                [fact for fact in gone if fact.id not in ending or fact.pinned], task.name, self._kept_threads
            )
            ending |= {fact.id: self._undated[fact.id] for fact in gone if fact.id in self._undated}
        remaining = [fact for fact in gone if fact.id not in ending]
        if task.request.end_missing and not self._is_damaged:
            return ending | dict.fromkeys(fact.id for fact in remaining)
        if remaining:
            count = format_count(len(remaining), "section" if all(map(is_section, remaining)) else "fact")
            advice = "nothing ends until the file is repaired" if task.request.end_missing else "see --end-missing"
            task.notice(f"still current, but no longer in the file: {count}; {advice}")
        return ending

    def _is_declared_over(self, fact: Fact) -> bool:
        """Check whether the file marks a fact's entry as deleted, or has another version under its id."""
        key = fact.key
        if key and (files := import_marks.list_files(fact.meta)) and key.startswith(f"{files[0]}#"):
            key = self._task.name + key.removeprefix(files[0])
        if key is not None and key.startswith(f"{self._task.name}#"):
            # A key names its person only while several people share an id, so it can change between imports.
            person = fact.content.partition(": ")[0]
            owned_id = person, key.removeprefix(f"{self._task.name}#").removeprefix(f"{person}/")
            return key in self._keys or owned_id in self._owned_ids or not self._ended_keys.isdisjoint((key, ""))
        if key in self._keys and self._keys[key] == fact.valid_from:
            return True
        record_id = document_matching.find_record_id(fact)
        has_id = record_id is not None and record_id in self._record_ids
        return has_id or fact.content in self._ended_texts or "" in self._ended_keys

    def _is_outdated(self, fact: Fact) -> bool:
        """Check whether a fact is an old part of a section that still exists, or was read in another format."""
        if not is_section(fact):
            return bool(self._sections or self._task.empty_sections - {None}) and not self._has_other_entries
        return (
            fact.source in self._sections
            or fact.source in self._task.empty_sections
            or document_matching.is_front_matter(fact)
            or (self._has_other_entries and not self._sections)
        )

    def _find_successor(self, tx: Tx, fact: Fact, item: Item | None, now: str) -> str | None:
        """Return the id of the fact that takes over the pin of a replaced fact."""
        if not fact.pinned:
            return None
        item = item or next((new for new in self._new.compared if new.key and new.key == fact.key), None)
        with suppress(CortexError):  # The entry was reported as skipped.
            if item is not None:
                return facts.find_duplicate(tx, self._task.decide(item, now), now, self._task.ctx.caller.actor)
        return None


def _shorten_key(key: str | None, files: Sequence[str]) -> str | None:
    """Remove the name of the first file from a key, so that a record matches in every file that contains it."""
    return key.removeprefix(files[0]) if key and files and key.startswith(f"{files[0]}#") else key


def _is_dated(valid_from: str, recorded_at: str, now: str) -> bool:
    """Check whether a fact was stored with a date. That cannot be told while the clock is behind the ledger."""
    if valid_from == recorded_at or recorded_at > now:
        return False
    return abs((times.parse(valid_from) - times.parse(recorded_at)).total_seconds()) > _UNDATED_SECONDS


def _hash_exported_details(tags: list[str], source: str | None, confidence: str, meta: dict[str, Any]) -> int:
    own = {name: value for name, value in meta.items() if name != "imported" and name not in EXPORT_KEYS}
    return hash(msgspec.json.encode((tags, source, confidence, own), order="sorted"))


def _hash_own_text(person: str | None, text: str) -> str:
    return import_marks.hash_text(f"{person}: {text}" if person else text)


def _hash_details(name: str, tags: str, source: str | None, confidence: str, meta: str | None) -> int:
    return hash((tags, _shorten_source(source, name), confidence, meta))


def _shorten_source(source: str | None, name: str) -> str | None:
    """Drop a source that only gives the position in the file, since moving an entry does not change it."""
    return None if source is None or source.startswith(name) else source


def _remove_mark(meta: dict[str, Any] | None) -> dict[str, Any]:
    return {name: value for name, value in (meta or {}).items() if name != import_marks.META_KEY}


def _add_file(fact: Fact, name: str) -> list[str]:
    """Return a fact's files with one more. Standard input is never imported again, so it gives way."""
    return [*(one for one in import_marks.list_files(fact.meta) if not one.startswith(_STANDARD_INPUT)), name]


def _has_votes(fact: Fact) -> bool:
    return fact.verdict != "none" or fact.consensus_score != 1.0


def _is_from_import(tx: Tx, fact: Fact) -> bool:
    place: Any = tx.execute("SELECT log, idx FROM revision WHERE fact_id = ? AND number = 1", (fact.id,)).fetchone()
    return import_marks.is_bulk_entry(tx, *place)


def _can_rewrite(fact: Fact, item: Item, edits: Sequence[tuple[Fact, Fact]]) -> bool:
    """Check that a rewrite would undo no change by the user, and would not drop votes just to add a key."""
    if any(_get_statement(before) != _get_statement(after) for before, after in edits):
        return False
    return item.origin is not None or fact.content != item.content or not _has_votes(fact)


def _get_statement(fact: Fact) -> tuple[object, ...]:
    return fact.content, fact.type, fact.key, fact.thread, fact.seq, fact.valid_from, fact.valid_until


def _apply_edits(item: Item, fact: Fact, edits: Sequence[tuple[Fact, Fact]]) -> Item:
    """Repeat the user's changes to tags, `meta`, source and confidence on an entry."""
    tags, meta = list(item.tags), _remove_mark(item.meta)
    values: dict[str, Any] = {}
    stored = _remove_mark(fact.meta)
    if is_section(item) and "imported" in stored:  # It came through an export, which may lack the user's revisions.
        from_file = stored["tags"] if isinstance(stored.get("tags"), list) else []
        tags += [tag for tag in fact.tags if tag not in from_file]
        meta["imported"] = stored["imported"]
    for before, after in edits:
        tags = [tag for tag in tags if tag in after.tags or tag not in before.tags]
        tags += [tag for tag in after.tags if tag not in before.tags]
        old, new = _remove_mark(before.meta), _remove_mark(after.meta)
        meta |= {name: value for name, value in new.items() if old.get(name) != value}
        values |= {n: getattr(after, n) for n in ("source", "confidence") if getattr(before, n) != getattr(after, n)}
    return structs.replace(item, tags=tuple(dict.fromkeys(tags)), meta=meta or None, **values)


def _has_same_details(new: RevisionContent, fact: Fact, name: str) -> bool:
    ours, theirs = msgspec.json.decode(new.meta or "{}"), fact.meta or {}
    if {tag.casefold() for tag in msgspec.json.decode(new.tags)} != {tag.casefold() for tag in fact.tags}:
        return False
    if is_section(fact):
        return all(ours.get(key) == theirs.get(key) for key in _COMPARED_META)
    if import_marks.META_KEY not in theirs:  # Earlier versions built another `meta`, which is no reason to revise.
        return True
    has_same_source = _shorten_source(new.source, name) == _shorten_source(fact.source, name)
    return has_same_source and new.confidence == fact.confidence and _remove_mark(ours) == _remove_mark(theirs)


async def begin_update(task: ImportTask) -> DocumentUpdate:
    return await task.ctx.database.read(lambda tx: DocumentUpdate(tx, task))


async def end_document(ctx: Context, name: str, project: str, *, dry_run: bool, missing: bool = True) -> int:
    """End the facts of an imported file, and return their number."""

    def read(tx: Tx) -> list[Fact]:
        now = compute_effective_now(tx, ctx.now())
        stored = document_facts.read_facts(tx, DocumentIndex(project).list_ids(tx, name), now, ctx.reach)
        return [
            fact
            for is_current, fact in stored
            if (is_current or fact.valid_from > now) and name in (import_marks.list_files(fact.meta) or [name])
        ]

    endings = [Ending(fact) for fact in await ctx.database.read(read)]
    return await document_endings.end_entries(ctx, name, endings, dry_run=dry_run, missing=missing)
