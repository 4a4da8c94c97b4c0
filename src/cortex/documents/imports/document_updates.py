"""Re-importing a file. Edited entries replace their facts, changed details revise them, and deleted entries end."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any

import msgspec
from msgspec import structs

from cortex.base import limits
from cortex.base.plurals import format_count
from cortex.db.connect import Tx
from cortex.documents.entries import document_facts, statements
from cortex.documents.entries.statements import HELD_BACK_KEY
from cortex.documents.formats.items import Entry, Item, Passage, Skip, SkippedEntry, check_item
from cortex.documents.imports import (
    document_endings,
    document_matching,
    import_decisions,
    section_origins,
    suspect_files,
)
from cortex.documents.imports.document_endings import Ending
from cortex.documents.imports.document_matching import RepeatedEntries, get_origin, is_section
from cortex.documents.imports.entry_pairing import EntryPairing, NewEntry, OldEntry, Pairs
from cortex.documents.imports.import_changes import ImportedChange, NewVersion, commit_changes
from cortex.documents.imports.import_decisions import EntryJudge, Verdict
from cortex.documents.imports.import_task import ImportTask, Part
from cortex.documents.imports.known_facts import KnownFact, KnownFacts, hash_details, shorten_source
from cortex.documents.stored import file_parts
from cortex.documents.stored.import_runs import ImportRun
from cortex.errors import Conflict, CortexError
from cortex.ledger.mark_entries import ENTRY_GONE, OVERRULES_KEY
from cortex.memory.changes import facts
from cortex.memory.erasure import forgotten_lines
from cortex.memory.facts import lookup, marks
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.model import GIT_META_KEY, Fact, RevisionContent
from cortex.memory.projects import projects
from cortex.memory.versions import histories
from cortex.ops import fields

# A fact lists at most this many files that contain it.
IMPORT_SHARING_FILES_MAX = 16
# A file with more than this is read twice instead of being held in memory. At most this much of its new entries is
# paired with earlier versions.
IMPORT_HELD_BYTES_MAX = 128 << 20
# The memory that an entry needs apart from its text.
_ENTRY_BYTES = 600

# For a section, only changes to these `meta` keys cause a revision. A moved line or a new `updated:` must not, because
# votes apply to one revision.
_COMPARED_META = ("relations", "tags")
_STANDARD_INPUT = "stdin:"
_PROVENANCE_START = f'"{file_parts.META_KEY}":'
_TAKEN = (
    f"SELECT fingerprint FROM revision WHERE {facts.FINGERPRINTED} AND fingerprint IN (SELECT value FROM json_each(?))"
)


class DocumentUpdate:
    """A comparison of a file's entries with the facts that were imported from it earlier."""

    def __init__(self, tx: Tx, task: ImportTask) -> None:
        self._task = task
        self._now = task.ctx.now()
        self._known = KnownFacts(tx, task)
        self._is_new_project = projects.find_number(tx, task.project) is None
        self._provenance = f'{_PROVENANCE_START}{{"files":{fields.encode_tags([task.name])}'
        # The ids of the facts that the file still contains.
        self._seen: set[str] = set()
        # The file's contents: the date of the value of each fact key, its record ids, those ids with their
        # people, its sections, and the threads of its unchanged entries.
        self._keys: dict[str, str | None] = {}
        self._record_ids: set[str | None] = set()
        self._owned_ids: set[tuple[str, str]] = set()
        self._sections: set[str | None] = set()
        self._kept_threads: set[str | None] = set()
        self._has_other_entries = self._is_damaged = self._is_cut_off = False
        # The keys of the entries that could not be imported, and the keys and texts of those marked as over.
        self._failed_keys: set[str | None] = set()
        self._ended_keys: set[str] = set()
        self._ended_texts: set[str] = set()
        # Entries whose facts may need a revision, by fact id. The `rewritten` ones are not passed on to be stored.
        self._changed: dict[str, Item] = {}
        self._rewritten: dict[str, Item] = {}
        # The sections that the file still has, by fact id. Their facts may lack an origin or a scope.
        self._unchanged: dict[str, Item] = {}
        # The date of each statement that is valid now, by its hash, and the entries that lost their dates, by fact id.
        self._dates: dict[int, str] = {}
        self._undated: dict[str, Item] = {}
        # The exported facts whose own ids are in the file.
        self._claimed: set[str] = set()
        self.repeats = RepeatedEntries()
        # Facts from other files that this file contains too.
        self._shared: dict[str, Fact] = {}
        self._has_past = bool(self._known.ids or task.decisions.read_past(tx, task.project))
        self._has_past |= bool(task.open_line and task.decisions.read_forgotten(tx, task.ctx))
        self._outlived = file_parts.list_marked(tx, ENTRY_GONE) if self._known.ids else set()
        # The entries to pair, and by the hash of each paired entry, the fact of its earlier version.
        self._unpaired: list[Item] = []
        self._unpaired_bytes = 0
        self._earlier: dict[int, str] = {}
        # The paired entries, by the facts of their earlier versions.
        self._paired: dict[str, RevisionContent] = {}
        # The dismissed facts of other files whose entries are now here, and their projects. An edit must find them.
        self._arrived: dict[str, str] = {}
        # The revisions that bring back the facts whose entries have returned, by what the entries state.
        self._returns: dict[tuple[object, ...], ImportedChange] = {}
        self._returned_again = 0
        # The facts that ended when their next versions were stored, each with whether the report counts that.
        self._continued: dict[str, bool] = {}
        # The facts whose entries were deleted from the file.
        self._deleted: set[str] = set()
        # The entries that were skipped because they were shared, each with its former private id.
        self._published: list[tuple[str, RevisionContent]] = []
        # The file's last entry with its position, and the entries to store in place of the file's, by position.
        self._last: tuple[int, Entry | None] = (-1, None)
        self._substitutes: dict[int, Entry] = {}

    async def compare(
        self, entries: Iterator[Entry], read_again: Callable[[], Awaitable[Iterator[Entry]]]
    ) -> Iterator[Entry]:
        """Compare the whole file before anything is written. Return one entry for each, which remains to be stored."""
        if not self._has_past:
            return entries
        held, error = await asyncio.to_thread(self._survey, entries)
        for fact_id in self._seen.intersection(self._undated):  # another entry still has the date
            self._earlier.pop(_hash_entry(self._undated[fact_id]), None)
        if self._unpaired or self._task.open_line:
            await self._task.ctx.database.read(self._pair)
        return self._substitute(await read_again() if held is None else held, error)

    def _survey(self, entries: Iterator[Entry]) -> tuple[list[Entry] | None, CortexError | None]:
        """Compare all entries. Return them if they fit into memory, and the error that ended the file, if any."""
        held: list[Entry] = []
        size = 0
        failure = None
        try:
            for position, entry in enumerate(entries):
                if isinstance(entry, Skip):
                    self._note_skip(entry)
                elif isinstance(entry, Item) and (compared := self._compare_item(entry)) is not entry:
                    self._substitutes[position] = compared
                self._last = position, entry
                size += _measure(entry)
                if size <= IMPORT_HELD_BYTES_MAX:
                    held.append(entry)
        except CortexError as error:
            failure = error
        return held if size <= IMPORT_HELD_BYTES_MAX else None, failure

    def _substitute(self, entries: Iterable[Entry], error: CortexError | None) -> Iterator[Entry]:
        for position, entry in enumerate(entries):
            yield self._substitutes.get(position, entry)
        if error is not None:
            raise error

    def _pair(self, tx: Tx) -> None:
        task = self._task
        pairing = EntryPairing(tx, task, self._known.now, self._kept_threads)
        own = dict.fromkeys([*self._known.ids, *task.index.list_arrived(tx, task.name)])
        unseen = (one for one in own if one not in self._seen and one not in self._undated)
        old = [one for one in pairing.read_entries(unseen) if self._may_continue(one)]
        entries = [self._describe_new(tx, item) for item in self._unpaired]
        if task.guessed_codec:
            suspect_files.refuse_changed_guess(task.name, task.guessed_codec, entries, old)
        pairs = pairing.pair(entries, old)
        if task.open_line:
            self._check_end(tx, old, pairs)
        unrelated = 0 if task.request.replace else suspect_files.count_unrelated(pairs, len(self._seen))
        if unrelated > 1:
            raise Conflict(
                f"cannot replace {unrelated} facts of {task.name}: this file has only their ids in common with them",
                "pass another --name to keep both files, or --replace if it is their new version",
            )
        if unrelated:
            task.notice("a record replaces a different one with the same id; --name keeps two files apart")
        self._earlier |= {_hash_entry(new.item): old.statement.fact.id for new, old in pairs.items()}
        task.decisions.claimed.update(self._earlier.values())
        if old and task.ctx.node_key.exists():
            digest = file_parts.hide_digest(task.ctx.node_key, task.file_digest)
            task.decisions.reread |= task.index.list_stored_from(tx, task.name, digest)

    def _may_continue(self, old: OldEntry) -> bool:
        is_exported = "recorded_at" in get_origin(old.statement.entry) and not statements.find_document(old.part)
        return not is_exported and (old.part.key is None or old.part.key not in self._failed_keys)

    def _describe_new(self, tx: Tx, item: Item) -> NewEntry:
        task = self._task
        part = statements.to_part(item)
        if self._is_marked(item):
            part = part._replace(meta=self._append_provenance(item, part.meta))
        if forgotten := task.decisions.read_forgotten(tx, task.ctx):
            with suppress(CortexError):  # `accept` reports it
                rest = forgotten.remove_from(tx, self._add_provenance(item, task.decide(item, self._now)))
                if rest is None:
                    return NewEntry(part, item, is_forgotten=True)
                part = part._replace(content=rest.content)
        return NewEntry(part, item)

    def _check_end(self, tx: Tx, old: list[OldEntry], pairs: Pairs) -> None:
        """If the file is cut off, skip its last entry and keep the facts of the missing ones."""
        position, last = self._last
        new = next((one for one in pairs if one.item is last), None)
        own = pairs[new].statement.entry if new else None
        known = None
        if isinstance(last, Item) and own is None:
            known = self._known.find(self._task.choose_project(last), last, last.content, last.key)
            own = next(reversed(lookup.read_history(tx, known.id)), None) if known else None
        paired = set(pairs.values())
        missing = [one.statement.entry for one in old if one not in paired and not one.is_loose]
        if known is not None and known.is_edited:
            return
        compared = suspect_files.omit_forgotten(new) if new else last
        is_cut_off = suspect_files.is_cut_off(self._task.open_line, compared, own, missing)
        if not is_cut_off and own is None and isinstance(last, Item):
            unpaired = self._describe_new(tx, last)
            is_cut_off = not unpaired.is_forgotten and suspect_files.ends_in_removed_text(
                tx, self._task, unpaired, self._known.now
            )
        if not is_cut_off:
            return
        self._is_damaged = self._is_cut_off = True
        if isinstance(last, Item | Skip):
            self._substitutes[position] = Skip(last.where, suspect_files.CUT_OFF)
        else:
            self._task.skip("the last line", suspect_files.CUT_OFF)
        if new is not None:
            del pairs[new]
        if known is not None:
            self._changed.pop(known.id, None)

    def accept(self, entries: Iterable[Entry], now: str) -> list[Part]:
        """Build the facts for a batch of entries, and mark each with the file that it comes from."""
        parts = []
        # Another clone may have allowed a secret. Nothing is lost while that section stays the same.
        stored = set(map(_hash_entry, self._unchanged.values() if self._task.request.published else ()))
        for entry in entries:
            is_stored = isinstance(entry, Item) and _hash_entry(entry) in stored
            new = self._task.accept(entry, now, is_stored=is_stored)
            if isinstance(entry, Item) and new is None and not is_stored:
                self._failed_keys.add(entry.key)
            elif isinstance(entry, Item) and new is not None:
                parts.append((entry, self._add_provenance(entry, new)))
        return parts

    def select(self, tx: Tx, parts: list[Part], now: str) -> tuple[tuple[RevisionContent, ...], tuple[NewVersion, ...]]:
        """Decide about a batch. Return the facts to store, and what follows for those that continue earlier ones."""
        task = self._task
        judge = EntryJudge(tx, task.ctx, task.decisions, now)
        accepted: list[Part] = []
        verdicts: list[Verdict] = []
        for item, new in parts:
            earlier_id = self._earlier.get(_hash_entry(item)) if self._earlier else None
            verdict = task.judge(judge, (item, new), earlier_id)
            if earlier_id is not None and not verdict.reason:
                self._paired[earlier_id] = verdict.new
            if verdict.kept is not None:
                self._seen.add(verdict.kept)
            if verdict.dismissed is not None and self._has_arrived(tx, verdict.dismissed):
                self._arrived[verdict.dismissed.id] = verdict.dismissed.project
            if self._bring_back(tx, verdict):
                continue
            if not verdict.reason:
                verdict = section_origins.date_version(tx, verdict, task.origins.get(item.key))
                verdict = section_origins.add_commit(verdict, task.request.published)
                accepted.append((item, verdict.new))
            elif verdict.shared_id is not None:
                self._published.append((verdict.shared_id, new))
            if verdict.earlier or verdict.revisions or verdict.shared_id:
                verdicts.append(verdict)
        stored = self._find_copies(tx, accepted, now)
        own = set(map(id, stored))
        return stored, tuple(self._build_version(tx, verdict, now) for verdict in verdicts if id(verdict.new) in own)

    def _has_arrived(self, tx: Tx, fact: Fact) -> bool:
        """Check whether a fact is from another file, and its entry has not been seen in this one yet."""
        name = self._task.name
        is_own = name in (statements.to_part(fact).list_files() or [name])
        return not is_own and marks.read_stored(tx, ENTRY_GONE, fact.id) != document_facts.hash_document(name)

    def _bring_back(self, tx: Tx, verdict: Verdict) -> bool:
        """Give an entry that has returned unchanged its former fact. Return False if it needs a new one."""
        new = verdict.new
        stated = new.content, new.type, new.key, new.thread, new.seq, new.dated and new.valid_from
        if stated in self._returns and not verdict.reason:
            self._returned_again += 1
            return True
        lapsed = verdict.lapsed
        last = (verdict.new, *verdict.revisions)[-1]
        if lapsed is None or lapsed.id in self._seen or (lapsed.content, lapsed.key) != (last.content, last.key):
            return False
        if not _has_same_details(last, lapsed, self._task.name) or (lapsed.key and not _has_own_key(lapsed)):
            return False
        if change := document_endings.build_return(tx, lapsed):
            self._returns[stated] = change
            self._seen.add(lapsed.id)
        return change is not None

    def _build_version(self, tx: Tx, verdict: Verdict, now: str) -> NewVersion:
        new = verdict.new
        earlier = verdict.earlier
        if earlier is not None and (len(file_parts.list_files(earlier.meta)) > 1 or earlier.project != new.project):
            earlier = None  # Another file still has its text, or a history would lead into another project.
        ending = None
        if earlier is not None and earlier.retired_at is None and earlier.id not in self._continued:
            now = compute_effective_now(tx, now)
            last = (new, *verdict.revisions)[-1]
            is_dated = last.dated or statements.is_dated_by_git(msgspec.json.decode(last.meta or "{}"))
            would_hide = earlier.key == last.key and is_dated and earlier.valid_from >= last.valid_from
            if statements.is_live(earlier, now):
                planned = Ending(earlier, would_hide or self._hides_entry(earlier))
                ending = document_endings.build_ending(tx, self._task.ctx, planned, now)
                self._continued[earlier.id] = not self._is_superseded(earlier)
                self._task.ended += self._continued[earlier.id]
        earlier_id = earlier.id if earlier else verdict.shared_id
        return NewVersion(
            id=new.id, project=new.project, revisions=verdict.revisions, earlier_id=earlier_id, ending=ending
        )

    def _find_copies(self, tx: Tx, parts: list[Part], now: str) -> tuple[RevisionContent, ...]:
        """Return the facts to store. An entry that the project already has from elsewhere is not stored again."""
        self.repeats.note_accepted(parts)
        project_id = None if self._is_new_project else projects.find_number(tx, self._task.project)
        if project_id is None:
            return tuple(new for _, new in parts)
        probes = [(position, probe) for position, part in enumerate(parts) for probe in self._list_probes(tx, *part)]
        duplicate_keys = [
            facts.compute_duplicate_key(project_id, p.type, p.key, p.thread, p.seq, p.content) for _, p in probes
        ]
        taken = {key for (key,) in tx.execute(_TAKEN, (msgspec.json.encode(duplicate_keys).decode(),))}
        resolved: dict[int, RevisionContent | None] = {}
        for (position, probe), duplicate_key in zip(probes, duplicate_keys, strict=True):
            if duplicate_key not in taken or position in resolved:
                continue
            fact_id = facts.find_duplicate(tx, probe, now, self._task.ctx.caller.actor)
            if fact_id in self._known.by_id:
                self._seen.update([fact_id] if probe is parts[position][1] else [])
            elif fact_id is not None and fact_id not in self._rewritten:
                item = parts[position][0]
                fact = lookup.get_current(tx, fact_id)
                if self._adopt(tx, item, fact):
                    resolved[position] = None
                elif probe.content == item.content and self._share(fact):
                    resolved[position] = probe
        return tuple(kept for position, (_, new) in enumerate(parts) if (kept := resolved.get(position, new)))

    async def finish(self, run: ImportRun) -> None:
        """Apply the collected changes. Call this after all entries are compared and stored."""
        task = self._task
        if not task.request.dry_run:
            await document_endings.commit_returns(task.ctx, list(self._returns.values()))
            await document_endings.mark_gone(task.ctx, list(self._arrived.items()), document=task.name)
            if self._published:
                key = task.ctx.node_key
                await task.ctx.database.write(lambda tx: forgotten_lines.hash_shared_entries(tx, key, self._published))
            if self._continued:
                await task.ctx.database.read(self._drop_unwritten_versions)
            if not task.request.restore_forgotten:
                await task.decisions.save_learned(task.ctx)
        task.stored += len(self._returns)
        task.duplicates += self._returned_again
        if not (self._known.by_id or self._rewritten or self._shared):
            return
        if self._rewritten or self._changed:
            await self._revise_changed(run)
        self._seen.update(self.repeats.by_fact_id)
        shares = [
            document_endings.list_in_files(task.ctx, fact, _add_file(fact, task.name)) for fact in self._shared.values()
        ]
        if not task.request.dry_run:
            await document_endings.commit_quietly(task.ctx, shares)
            back = [(fact_id, task.project) for fact_id in sorted(self._outlived & self._seen)]
            await document_endings.mark_gone(task.ctx, back, is_gone=False)
        unseen = [one for one in self._known.by_id if one not in self._seen and one not in self._continued]
        if unseen and not self._is_cut_off:
            await self._end_missing(unseen)
        await section_origins.complete_facts(task, self._unchanged)

    def _drop_unwritten_versions(self, tx: Tx) -> None:
        """Treat a fact as missing from the file if another process stored its next version's text first."""
        for fact_id in [one for one in self._continued if not histories.list_later(tx, one)]:
            self._task.ended -= self._continued.pop(fact_id)

    async def _revise_changed(self, run: ImportRun) -> None:
        task = self._task
        rewrites, revisions = await task.ctx.database.read(self._plan_revisions)
        # These facts were counted as duplicates, unless they were stored again for a more trusted agent.
        revisions = revisions[: task.duplicates]
        await commit_changes(task, run, [*rewrites, *revisions])
        task.duplicates -= len(revisions)
        self.repeats.rewritten_ids.update(change.new.id for change in rewrites)

    def list_outdated(self) -> list[str] | None:
        """List the facts whose entries could not be imported. Return None if the file is too damaged to tell."""
        if self._is_damaged:
            return None
        settled = self._seen | self._continued.keys() | self._deleted
        failed_keys = self._failed_keys - {None}
        current = (known for known in self._known.by_id.values() if known.is_current)
        return [known.id for known in current if known.id not in settled or known.key in failed_keys]

    async def _end_missing(self, unseen: list[str]) -> None:
        task = self._task
        ctx = task.ctx
        endings, kept = await ctx.database.read(lambda tx: self._plan_endings(tx, unseen))
        task.ended += await document_endings.end_entries(ctx, task.name, endings, dry_run=task.request.dry_run)
        outlived = [(fact.id, fact.project) for fact in kept if fact.id not in self._outlived]
        if outlived:
            count = format_count(len(outlived), "fact")
            task.notice(f"no longer in the file, but kept because you revised or also stored it: {count}")
        if not task.request.dry_run:
            await document_endings.mark_gone(ctx, outlived)
            hidden = [fact for fact in kept if fact.key in self._keys and _has_own_key(fact)]
            await document_endings.commit_quietly(ctx, [document_endings.free_key(ctx, fact) for fact in hidden])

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
        if known.is_edited and not known.is_current:
            return self._note_new(item)
        if known.is_edited or (item.valid_from is None and known.has_file_date):
            self._earlier[_hash_entry(item)] = known.id
        if item.valid_from is None and known.has_file_date:
            # Without a date, the entry would count as a duplicate of the fact that it replaces.
            self._undated[known.id] = structs.replace(item, valid_from=self._known.now)
            return self._undated[known.id]
        self._kept_threads.add(item.thread)
        if self._known.is_exported(known):
            self.repeats.by_fact_id[known.id] = item
        if known.is_current and is_section(item):
            self._unchanged[known.id] = item
        if known.id not in self._seen and known.files[:1] in ([], [self._task.name]):
            self._note_details(known, item)
        self._seen.add(known.id)
        is_shared = item.record_id is not None and known.files[:1] not in ([], [self._task.name])
        return structs.replace(item, key=known.key) if is_shared else item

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
            return self._note_new(item)
        self._seen.add(known.id)
        self._kept_threads.add(item.thread)
        self._rewritten[known.id] = item
        return Passage(item.where)

    def _note_new(self, item: Item) -> Item:
        self._unpaired_bytes += _measure(item)
        if self._unpaired_bytes <= IMPORT_HELD_BYTES_MAX:
            self._unpaired.append(item)
        elif self._known.by_id:
            self._task.notice(
                "too many entries have changed, so the later ones are not linked to their earlier versions"
            )
        return item

    def _compare_exported(self, item: Item, known: KnownFact | None) -> Entry:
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

    def _note_details(self, known: KnownFact, item: Item) -> None:
        meta = fields.encode_meta(item.meta)
        tags = fields.encode_tags(list(item.tags))
        meta = self._append_provenance(item, meta) if known.files and item.origin is None else meta
        if known.details != hash_details(self._task.name, tags, item.source, item.confidence, meta):
            self._changed[known.id] = item

    def _add_provenance(self, item: Item, new: RevisionContent) -> RevisionContent:
        if not self._is_marked(item) or new.project != self._task.project:
            return new
        return structs.replace(new, meta=self._append_provenance(item, new.meta))

    def _is_marked(self, item: Item) -> bool:
        return item.origin is None and self._task.format != "cortex4" and not is_section(item)

    def _append_provenance(self, item: Item, meta: str | None) -> str | None:
        """Append the provenance to encoded `meta`. This follows the secrets check, which a file name could trigger."""
        if meta and _PROVENANCE_START in meta:
            meta = fields.encode_meta(_remove_provenance(msgspec.json.decode(meta)))
        row = f',"row":"{item.row}"' if item.row else ""
        text = f',"text":"{_hash_own_text(item, item.former.content)}"' if item.former else ""
        provenance = f"{self._provenance}{row}{text}}}}}"
        marked = f"{meta[:-1]},{provenance}" if meta and meta != "{}" else f"{{{provenance}"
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
        if (
            file_parts.list_files(fact.meta)
            or "recorded_at" in get_origin(fact)
            or not statements.is_from_import(tx, fact.id)
        ):
            return False
        has_same_id = item.record_id is not None and item.record_id == document_matching.find_record_id(fact)
        if not has_same_id and self._task.name not in {fact.source, str(fact.source).rpartition(":")[0]}:
            return False
        self._rewritten[fact.id] = item
        return True

    def _share(self, fact: Fact) -> bool:
        """Check whether a fact from elsewhere can stand for an entry. If it is from a file, add this file to it."""
        files = file_parts.list_files(fact.meta)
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
        new = self._add_provenance(item, self._task.decide(merged, fact.valid_from))
        if not rewrite and _has_same_details(new, fact, self._task.name):
            return None
        if item.origin is None and len(files := file_parts.list_files(fact.meta)) > 1:
            meta = msgspec.json.decode(new.meta or "{}")
            meta[file_parts.META_KEY] = {**meta.get(file_parts.META_KEY, {}), "files": files}
            new = structs.replace(new, meta=fields.encode_meta(meta))
        return ImportedChange(structs.replace(new, id=fact.id), fact.revision)

    def _plan_endings(self, tx: Tx, unseen: list[str]) -> tuple[list[Ending], list[Fact]]:
        """Return the endings, and the facts that stay although their entries are gone."""
        task = self._task
        now = compute_effective_now(tx, task.ctx.now())
        # Older values of a key stay as they are, unless they would hide the value that the file now has.
        wanted = [
            known.id
            for known in map(self._known.by_id.__getitem__, unseen)
            if known.is_current or known.valid_from > now or len(known.files) > 1 or self._hides_entry(known)
        ]
        gone = []
        past = []
        for is_current, fact in document_facts.read_facts(tx, wanted, now, task.ctx.reach):
            known = self._known.by_id[fact.id]
            if fact.revision != known.revision or "" in self._failed_keys:
                continue
            if fact.key is not None and fact.key in self._failed_keys:
                continue
            is_pending = fact.valid_from > now or len(known.files) > 1
            if is_pending or (known.is_current and (is_current or _has_own_key(fact))):
                gone.append(fact)
            else:
                past.append(fact)
        ending = self._choose_endings(tx, gone)
        self._deleted = ending | self._outlived
        blocked = {fact.key for fact in gone if fact.id not in ending}
        endings = [
            Ending(fact, self._hides_entry(fact), self._find_merged(tx, fact, now))
            for fact in (*gone, *past)
            if fact.id in ending or (fact.key not in blocked and self._hides_entry(fact))
        ]
        return document_endings.decide_endings(tx, endings, now)

    def _find_merged(self, tx: Tx, fact: Fact, now: str) -> str | None:
        """Return the new version of another entry, if this fact's entry was edited to the same text."""
        new = self._paired.get(fact.id)
        equal_id = facts.find_duplicate(tx, new, now, self._task.ctx.caller.actor) if new else None
        is_merged = equal_id and not self._paired.keys().isdisjoint(histories.list_earlier(tx, equal_id))
        return equal_id if is_merged else None

    def _is_superseded(self, fact: Fact) -> bool:
        """Check whether an undated entry takes over the fact's key. The report does not count that as an end."""
        is_record = _has_own_key(fact) and not is_section(fact)
        return fact.key in self._keys and self._keys[fact.key] is None and not is_record

    def _hides_entry(self, fact: Fact | KnownFact) -> bool:
        """Check whether a fact would remain the value of its key, even if ended, instead of the file's dated entry."""
        since = self._keys.get(fact.key or "")
        return since is not None and fact.valid_from >= since

    def _choose_endings(self, tx: Tx, gone: list[Fact]) -> set[str]:
        """Return the ids of the facts whose entries count as deleted. Report the facts that stay."""
        task = self._task
        ending = {fact.id for fact in gone if self._is_declared_over(fact)}
        if not task.report().lost or not self._sections:
            ending |= {fact.id for fact in gone if self._is_outdated(fact)}
            if not self._is_damaged and not task.request.sheets:
                ending |= {fact.id for fact in gone if fact.id in task.decisions.reread and self._unpaired}
            ending.update(self._earlier.values())
        remaining = [fact for fact in gone if fact.id not in ending and fact.id not in self._outlived]
        if task.request.end_missing and not self._is_damaged:
            return ending | {fact.id for fact in remaining}
        if remaining:
            count = format_count(len(remaining), "section" if all(map(is_section, remaining)) else "fact")
            advice = "nothing ends until the file is repaired" if task.request.end_missing else "see --end-missing"
            if task.request.user_prefix is not None:
                advice = f"they are in the project {task.project!r}"
            task.notice(f"still current, but no longer in the file: {count}; {advice}")
        return ending

    def _is_declared_over(self, fact: Fact) -> bool:
        """Check whether the file marks a fact's entry as deleted, or has another version under its id."""
        key = fact.key
        if key and (files := file_parts.list_files(fact.meta)) and key.startswith(f"{files[0]}#"):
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


def _has_own_key(fact: Fact) -> bool:
    """Check whether a fact's key is made of its file's name and its headings or record id."""
    return is_section(fact) or file_parts.is_record_key(fact.key, fact.meta)


def _hash_entry(item: Item) -> int:
    return hash((item.where, item.key, item.content))


def _measure(entry: Entry) -> int:
    if not isinstance(entry, Item):
        return _ENTRY_BYTES
    earlier = entry.origin.earlier if entry.origin else ()
    return _ENTRY_BYTES + len(entry.content) + len(str(entry.meta or "")) + sum(map(_measure, earlier))


def _hash_own_text(item: Item, text: str) -> str:
    return file_parts.hash_text((f"{item.person}: {text}" if item.person else text) + item.distinction)


def _remove_provenance(meta: dict[str, Any] | None) -> dict[str, Any]:
    return {name: value for name, value in (meta or {}).items() if name != file_parts.META_KEY}


def _add_file(fact: Fact, name: str) -> list[str]:
    """Return a fact's files with one more. Standard input is never imported again, so it gives way."""
    return [*(one for one in file_parts.list_files(fact.meta) if not one.startswith(_STANDARD_INPUT)), name]


def _has_votes(fact: Fact) -> bool:
    return fact.verdict != "none" or fact.consensus_score != 1.0


def _can_rewrite(fact: Fact, item: Item, edits: Sequence[tuple[Fact, Fact]]) -> bool:
    """Check that a rewrite would undo no change by the user, and would not drop votes just to add a key."""
    if any(statements.get_statement(before) != statements.get_statement(after) for before, after in edits):
        return False
    return item.origin is not None or fact.content != item.content or not _has_votes(fact)


def _apply_edits(item: Item, fact: Fact, edits: Sequence[tuple[Fact, Fact]]) -> Item:
    """Repeat the user's changes to tags, `meta`, source and confidence on an entry."""
    tags = list(item.tags)
    meta = _remove_provenance(item.meta)
    values: dict[str, Any] = {}
    stored = _remove_provenance(fact.meta)
    if is_section(item) and "imported" in stored:  # It came through an export, which may lack the user's revisions.
        from_file = stored["tags"] if isinstance(stored.get("tags"), list) else []
        tags += [tag for tag in fact.tags if tag not in from_file]
        meta["imported"] = stored["imported"]
    tags, meta = import_decisions.repeat_labels(tags, meta, list(edits))
    meta |= {name: stored[name] for name in (OVERRULES_KEY, HELD_BACK_KEY, GIT_META_KEY) if name in stored}
    for before, after in edits:
        values |= {n: getattr(after, n) for n in ("source", "confidence") if getattr(before, n) != getattr(after, n)}
    return structs.replace(item, tags=tuple(dict.fromkeys(tags)), meta=meta or None, **values)


def _has_same_details(new: RevisionContent, fact: Fact, name: str) -> bool:
    ours = msgspec.json.decode(new.meta or "{}")
    theirs = fact.meta or {}
    if {tag.casefold() for tag in msgspec.json.decode(new.tags)} != {tag.casefold() for tag in fact.tags}:
        return False
    if is_section(fact):
        compared = (*_COMPARED_META, *theirs.keys() & section_origins.COMPLETED_META)  # `complete_facts` adds them
        return all(ours.get(key) == theirs.get(key) for key in compared)
    if file_parts.META_KEY not in theirs:  # Earlier versions built another `meta`, which is no reason to revise.
        return True
    has_same_source = shorten_source(new.source, name) == shorten_source(fact.source, name)
    return (
        has_same_source and new.confidence == fact.confidence and _remove_provenance(ours) == _remove_provenance(theirs)
    )


async def begin_update(task: ImportTask) -> DocumentUpdate:
    return await task.ctx.database.read(lambda tx: DocumentUpdate(tx, task))
