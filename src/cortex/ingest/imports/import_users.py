"""Imports a mem0 file into the projects of its users. Each user's entries are imported like a file of their own."""

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from msgspec import structs

from cortex.base.plurals import format_count
from cortex.base.progress import ignore_progress
from cortex.base.user_projects import make_user_project
from cortex.errors import CortexError, Invalid
from cortex.importers import files
from cortex.importers.detect import detect
from cortex.importers.items import Entry, Item
from cortex.importers.memories import mem0_users
from cortex.importers.sources.collect import SourceFile
from cortex.ingest.imports.import_decisions import UserDecisions
from cortex.ingest.imports.import_file import import_file
from cortex.ingest.imports.import_request import FileImported, ImportFiles, report_unread
from cortex.ingest.imports.import_reviews import ImportedReviews
from cortex.ingest.imports.import_task import ImportTask
from cortex.memory.changes.import_runs import ImportRun
from cortex.ops.context import Context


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
    try:
        await asyncio.to_thread(files.check_size, path)
        form = source.format or await asyncio.to_thread(detect, path, request.read_options())
        users = await asyncio.to_thread(mem0_users.read_by_user, path, form, source.name, request.read_options())
    except (CortexError, OSError) as error:
        return report_unread(source.path, source.format or "", error=str(error))
    source = structs.replace(source, format=form)
    create_task = partial(
        _UserTask,
        replace(ctx, progress=ignore_progress),
        source,
        request=request,
        copies={},
        decisions=decisions,
        reviews=ImportedReviews(),
    )
    total = create_task(project)
    groups = _group_by_project(total, users)
    for done, (name, entries) in enumerate(groups.items(), 1):
        task = create_task(name)
        task.entries = entries
        task.file_digest = total.file_digest
        report = await import_file(task)
        total.add_results(task)
        if report.error is not None:
            return total.report(report.error)
        ctx.progress(done, len(groups), "users")
    return total.report()


def _group_by_project(total: ImportTask, users: dict[str | None, list[Entry]]) -> dict[str, list[Entry]]:
    """Return the entries of each project. Count those that have no accessible project in `total`."""
    groups: dict[str, list[Entry]] = {}
    for user, entries in users.items():
        project = total.project if user is None else make_user_project(user, str(total.request.user_prefix))
        for entry in total.count_remarks(entries):
            if total.ctx.reach.includes(project):
                groups.setdefault(project, []).append(entry)
            else:
                total.skip(entry.where, "you have no access to its user's project")
    if count := sum(isinstance(entry, Item) for entry in users[None]):
        total.notice(f"without a user, so in the project {total.project!r}: {format_count(count, 'record')}")
    return groups
