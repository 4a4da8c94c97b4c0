"""Imports a mem0 file into the projects of its users. Each user's entries are imported like a file of their own."""

import asyncio
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from msgspec import structs

from cortex.base.plurals import format_count
from cortex.base.progress import ignore_progress
from cortex.base.user_projects import DEFAULT_PREFIX, is_user_project, make_user_project
from cortex.db.connect import Tx
from cortex.documents.entries import statements
from cortex.documents.entries.document_facts import DocumentIndex
from cortex.documents.formats import files
from cortex.documents.formats.dates import DateReader
from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import Entry, Item, Skip, SkippedEntry
from cortex.documents.formats.memories import mem0_users
from cortex.documents.formats.records import record_ids
from cortex.documents.formats.records.record_ids import IdentifiedItem
from cortex.documents.formats.sources.collect import SourceFile
from cortex.documents.imports.import_decisions import UserDecisions
from cortex.documents.imports.import_file import import_file
from cortex.documents.imports.import_request import FileImported, ImportFiles, report_unread
from cortex.documents.imports.import_reviews import ImportedReviews
from cortex.documents.imports.import_task import ImportTask
from cortex.documents.stored import file_parts
from cortex.documents.stored.import_runs import ImportRun
from cortex.errors import Corrupt, CortexError, Invalid, TooLarge
from cortex.memory.erasure import erased_users
from cortex.ops.context import Context

_NEEDS_USER = "it has no `user_id`, and PostgreSQL holds only users; give it one in the file"

MEM0_DOCUMENT = "mem0"

_UUID = re.compile(r"[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}")
_VERSIONS = (
    f"SELECT r.meta ->> '$.mem0.id' AS record_id, r.fact_id, ({file_parts.FILES}) ->> 0, r.source, r.content,"
    " r.valid_from,"
    " EXISTS (SELECT 1 FROM revision WHERE fact_id = r.fact_id AND retired_at IS NULL AND valid_until IS NULL)"
    " FROM revision AS r WHERE r.project_id = (SELECT id FROM project WHERE name = ?) AND r.number = 1"
    " AND record_id IS NOT NULL ORDER BY r.id"
)


class _UserTask(ImportTask):
    """An import task for entries that have been read already."""

    entries: Sequence[Entry] = ()

    def read_entries(self) -> Iterator[Entry]:
        return iter(self.entries)

    def new_run(self, variant: str) -> ImportRun:
        # A run outlives its facts, and a file may be named after its user.
        return structs.replace(super().new_run(f"{variant} {self.name}"), name="")


async def import_by_user(
    ctx: Context, source: SourceFile, project: str, request: ImportFiles, decisions: UserDecisions
) -> FileImported:
    """Import a file. Memories without a user go into `project`."""
    if ctx.settings.is_private_file:
        raise Invalid("cannot import users into the private database", "leave out `private`, and use a shared project")
    path = Path(source.path)
    is_default = request.user_prefix is None
    request = structs.replace(request, user_prefix=request.user_prefix or DEFAULT_PREFIX)
    try:
        request.check()
        await asyncio.to_thread(files.check_size, path)
        form = source.format or await asyncio.to_thread(detect, path, request.read_options())
        users = await asyncio.to_thread(mem0_users.read_by_user, path, form, source.name, request.read_options())
    except (CortexError, OSError) as error:
        return report_unread(source.path, source.format or "", error=str(error))
    source = structs.replace(source, format=form)
    total = ImportTask(ctx, source, project, request, {}, decisions, ImportedReviews())
    if is_default:
        total.notice("the import has several users, so each has a memory of their own; see `cortex list --user ID`")
    # A file with one user may be named after them, and Cortex stores no user ids.
    ids = list(filter(None, users))
    label = MEM0_DOCUMENT if len(ids) == 1 and ids[0] in source.name else source.name
    groups = _group_by_project(total, users)
    for done, (name, entries) in enumerate(groups.items(), 1):
        work = partial(_import_user, total, source, name, entries, label)
        try:
            user, failure = await (ctx.run_for_user(name, work) if ctx.run_for_user else work(ctx))
        except (Corrupt, TooLarge) as error:  # Otherwise no run would ever reach the later users.
            for entry in total.count_remarks(entries):
                total.skip(entry.where, f"{name}: {error.message}")
            continue
        except CortexError as error:
            return total.report(str(error))
        total.add_results(user)
        if failure is not None:
            return total.report(failure)
        ctx.progress(done, len(groups), "users")
    return total.report()


async def _import_user(
    total: ImportTask, source: SourceFile, project: str, entries: list[Entry], label: str, ctx: Context
) -> tuple[ImportTask, str | None]:
    """Import one project's entries. Return the counts, and the error that stopped it. PostgreSQL may run it twice."""
    # There, each user has a database of their own, which the decisions have not read yet.
    decisions = total.decisions if ctx is total.ctx else UserDecisions()
    ctx = replace(ctx, progress=ignore_progress)
    user = ImportTask(ctx, source, project, total.request, {}, decisions, total.reviews)
    user.file_digest = total.file_digest
    documents = {source.name: entries}
    if is_user_project(project):
        user.index = index = await ctx.database.read(lambda tx: UserIndex(tx, user, entries, label))
        documents = index.documents
        if absent := sum(index.absent.values()):
            user.notice(f"still current, but not in this file: {format_count(absent, 'fact')} of {project}")
    for name, own in documents.items():
        has_uuids = all(_is_uuid(entry.record_id) for entry in own if isinstance(entry, Item))
        request = structs.replace(user.request, replace=user.request.replace or has_uuids)
        document = structs.replace(source, name=name)
        task = _UserTask(ctx, document, project, request, {}, decisions, ImportedReviews(), user.index)
        task.entries = list(record_ids.assign_keys(own.copy, name))
        task.file_digest = user.file_digest
        report = await import_file(task)
        user.add_results(task)
        if report.error is not None:
            return user, report.error
    return user, None


def _group_by_project(total: ImportTask, users: dict[str | None, list[Entry]]) -> dict[str, list[Entry]]:
    """Return the entries of each project. Count those that have no accessible project in `total`."""
    groups: dict[str, list[Entry]] = {}
    has_only_users = total.ctx.run_for_user is not None
    for user, entries in users.items():
        project = total.project if user is None else make_user_project(user, str(total.request.user_prefix))
        for entry in total.count_remarks(entries):
            if user is None and has_only_users:
                skip = entry if isinstance(entry, Skip) else Skip(entry.where, _NEEDS_USER)
                total.skip(skip.where, skip.reason, loss=skip.loss)
            elif total.ctx.reach.includes(project):
                groups.setdefault(project, []).append(entry)
            else:
                total.skip(entry.where, "you have no access to its user's project")
    if not has_only_users and (count := sum(isinstance(entry, Item) for entry in users[None])):
        total.notice(f"without a user, so in the project {total.project!r}: {format_count(count, 'record')}")
    return groups


# Recognizes a user's memories by mem0's ids, whatever the file is called and however their text has changed. An import
# compares a file with the document of the same name. mem0's ids are UUIDs, so all its exports can count as one
# document. A memory that is stored already stays in the document that has it.


class _Version(NamedTuple):
    """A fact that was imported from a memory. `is_open` means that it is not retracted, and has no end."""

    record_id: str
    fact_id: str
    document: str | None
    source: str | None
    content: str
    valid_from: str
    is_open: bool


def _is_uuid(record_id: object) -> bool:
    return _UUID.fullmatch(str(record_id)) is not None


class UserIndex(DocumentIndex):
    """The imported facts of the user of `task`, without the memories that their `entries` lack.

    Those may be on another page of the export, so a new memory with similar words must not replace them.
    """

    def __init__(self, tx: Tx, task: ImportTask, entries: list[Entry], source: str) -> None:
        super().__init__(task.project)
        self._task = task
        self._dates = DateReader(task.request.read_options())
        rows: Any = tx.execute(_VERSIONS, (task.project,))
        versions = [version for version in map(_Version._make, rows) if _is_uuid(version.record_id)]
        self._latest = {version.record_id: version for version in versions}
        # An earlier release named a memory's document after its file.
        self._names = {MEM0_DOCUMENT, task.name, *(version.document for version in versions if version.document)}
        self._erased_at = erased_users.find_erasure(tx, task.project)
        in_file = {entry.record_id for entry in entries if isinstance(entry, Item | SkippedEntry)}
        # Whether each fact of an absent memory is open.
        self.absent = {version.fact_id: version.is_open for version in versions if version.record_id not in in_file}
        # The entries of each document, with skips in place of the removed memories. New facts get `source`.
        self.documents: dict[str, list[Entry]] = defaultdict(list)
        for entry in entries:
            checked = self._check_item(tx, entry, source) if isinstance(entry, Item) else entry
            self.documents[self._choose_document(entry)].append(checked)

    def list_ids(self, tx: Tx, name: str) -> list[str]:
        return [fact_id for fact_id in super().list_ids(tx, name) if fact_id not in self.absent]

    def _choose_document(self, entry: Entry) -> str:
        if not isinstance(entry, Item | SkippedEntry) or not _is_uuid(entry.record_id):
            return self._task.name
        stored = self._latest.get(str(entry.record_id))
        return stored.document if stored and stored.document else MEM0_DOCUMENT

    def _check_item(self, tx: Tx, item: Item, source: str) -> Entry:
        stored = self._latest.get(str(item.record_id))
        if not self._task.request.restore_forgotten and (reason := self._explain_removal(tx, item, stored)):
            return Skip(item.where, f"{reason}; --restore-forgotten stores it again", loss=False)
        if not _is_uuid(item.record_id):
            return item
        if stored is None:
            return structs.replace(item, source=source, valid_from=self._choose_date(item))
        if item.content == stored.content or self._keeps_correction(tx, stored):
            return structs.replace(item, source=stored.source, content=stored.content, valid_from=stored.valid_from)
        return structs.replace(item, source=stored.source, valid_from=self._choose_date(item))

    def _choose_date(self, item: Item) -> str | None:
        """Return the time of a memory's last update, because mem0 replaces its text but keeps its `created_at`."""
        changed = item.changed if isinstance(item, IdentifiedItem) else None
        updated = self._dates.read_if_possible(changed, local=False)
        now = self._task.ctx.now()
        if updated is not None and (item.valid_from or "") < updated < min(now, item.valid_until or now):
            return updated
        return item.valid_from

    def _keeps_correction(self, tx: Tx, stored: _Version) -> bool:
        """Check for a correction, and report it. A user has no review that could ask which text is right."""
        statement = statements.read_statement(tx, stored.fact_id, self._task.ctx.now())
        if statement is None or statement.decision != "corrected":
            return False
        self._task.notice(f"kept the fact {stored.fact_id} of {self._task.project}: it was corrected here")
        return True

    def _explain_removal(self, tx: Tx, item: Item, stored: _Version | None) -> str:
        """Return why a memory must stay away, or an empty string. A changed one usually still states the old text."""
        task = self._task
        if stored is not None:
            statement = None if stored.is_open else statements.read_statement(tx, stored.fact_id, task.ctx.now())
            return statement.dismissal if statement else ""
        if self._erased_at is not None and (item.valid_from or "") < self._erased_at:
            return "its user was erased here"
        forgotten = task.decisions.read_forgotten(tx, task.ctx)
        keys = (f"{document}#{item.record_id}" for document in self._names)
        if _is_uuid(item.record_id) and any(forgotten.has_entry(key, task.project) for key in keys):
            return "it was forgotten here"
        return ""
