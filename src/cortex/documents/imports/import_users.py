"""Imports a mem0 file into the projects of its users. Each user's entries are imported like a file of their own."""

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from msgspec import structs

from cortex.base.plurals import format_count
from cortex.base.progress import ignore_progress
from cortex.base.user_projects import DEFAULT_PREFIX, is_user_project, make_user_project
from cortex.documents.formats import files
from cortex.documents.formats.detect import detect
from cortex.documents.formats.items import Entry, Item, Skip
from cortex.documents.formats.memories import mem0_users
from cortex.documents.formats.records import record_ids
from cortex.documents.formats.sources.collect import SourceFile
from cortex.documents.imports import mem0_ids
from cortex.documents.imports.import_decisions import UserDecisions
from cortex.documents.imports.import_file import import_file
from cortex.documents.imports.import_request import FileImported, ImportFiles, report_unread
from cortex.documents.imports.import_reviews import ImportedReviews
from cortex.documents.imports.import_task import ImportTask
from cortex.documents.stored.import_runs import ImportRun
from cortex.errors import Corrupt, CortexError, Invalid, TooLarge
from cortex.ops.context import Context

_NEEDS_USER = "it has no `user_id`, and PostgreSQL holds only users; give it one in the file"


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
    label = mem0_ids.DOCUMENT if len(ids) == 1 and ids[0] in source.name else source.name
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
        user.index = index = await ctx.database.read(lambda tx: mem0_ids.UserIndex(tx, user, entries, label))
        documents = index.documents
        if absent := sum(index.absent.values()):
            user.notice(f"still current, but not in this file: {format_count(absent, 'fact')} of {project}")
    for name, own in documents.items():
        has_uuids = all(mem0_ids.is_uuid(entry.record_id) for entry in own if isinstance(entry, Item))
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
