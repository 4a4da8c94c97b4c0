"""The steps that following adds before and after an operation, on a local database and in a server's client.

Searches pass through this module, so it imports the rest of the package only when there is work for it.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, cast

from msgspec import Struct, structs

from cortex.base.request_base import Request, get_project, has_project, spans_all_projects
from cortex.base.system.invocation import make_absolute
from cortex.documents.following.outdated import UNFINISHED_NOTE, OutdatedFiles, find_outdated
from cortex.documents.watchlist import check, sources
from cortex.errors import CortexError, Invalid, Unavailable
from cortex.memory.projects.projects import has_renames
from cortex.ops.calls import OperationCall, add_notes
from cortex.ops.consistency import suspend_following
from cortex.ops.operation import FollowingStep
from cortex.settings.project_detection import USER, check_name

if TYPE_CHECKING:
    from cortex.admin.doctor import Diagnose, Diagnosis
    from cortex.documents.imports.documents import EndDocuments, ImportedDocuments, ListDocuments
    from cortex.documents.imports.import_request import ImportFiles, ImportReport
    from cortex.documents.imports.memory_access import MemoryAccess
    from cortex.memory.ops.facts.audit import AuditFacts, AuditReport
    from cortex.memory.ops.facts.projects import RenamedProject, RenameProject
    from cortex.memory.ops.search.recall import Recall
    from cortex.memory.recall.briefings import Briefing


# A read waits this long for changed files to be imported. The next one continues the import.
REFRESH_SECONDS = 10


class FollowedCall:
    """A call of the pipeline, with the lookups that these steps share."""

    def __init__(self, call: OperationCall) -> None:
        self.backend = call.backend
        self.settings = call.backend.settings
        self.caller = call.backend.caller
        self.has_imported = False
        self._call = call

    async def proceed[R: Struct](self, request: Request[R]) -> R:
        """Run the next steps. A device syncs when it imports, so its project may have a new name by now."""
        local = self.backend.local
        if self.has_imported and local and self.settings.has_hub_file and await local.database.read(has_renames):
            with suspend_following():
                return await self.backend.call(request)
        return await self._call.proceed(request)

    @property
    def access(self) -> MemoryAccess:
        from cortex.documents.imports.memory_access import MemoryAccess

        return MemoryAccess(self.settings, self.backend.call, self.backend.local)

    @property
    def folder(self) -> Path | None:
        """The caller's folder, if the caller is the owner on this machine. Only that caller may name or see paths."""
        if self.caller.folder is None or self.caller.grant.key is not None:
            return None
        try:
            return make_absolute(self.caller.folder)
        except OSError:  # the working directory was deleted
            return None

    def name_project(self, request: Struct) -> str:
        project = get_project(request)
        return self.caller.project if project is None else check_name(project)

    def list_projects(self, request: Struct) -> tuple[str, str] | None:
        """Return the projects that a request reads, or None if it may read any."""
        if spans_all_projects(request) or not has_project(request):
            return None
        return self.name_project(request), USER


def run_step[R: Struct](call: OperationCall, step: FollowingStep, request: Request[R]) -> Awaitable[R]:
    return cast("Awaitable[R]", _STEPS[step](FollowedCall(call), request))


async def _refresh(
    call: FollowedCall, projects: Collection[str] | None, *, may_wait: bool = True, is_for_hook: bool = False
) -> OutdatedFiles:
    """Import the changed files of these projects, and return those that are still outdated."""
    grant = call.caller.grant
    if may_wait and call.backend.local is None and (projects is None or call.caller.project in projects):
        await _ask_for_stamp(call)
    left = await asyncio.to_thread(check.list_changed_sources, call.settings, projects)
    left = [source for source in left if grant.reach.includes(source.project)]
    unfinished = []
    writable = [source for source in left if grant.may_write(source.project)]
    may_import = writable and may_wait
    if may_import and (due := await asyncio.to_thread(check.select_due, call.settings, writable, call.folder)):
        from cortex.documents.following import refresh

        unfinished = await refresh.refresh_sources(call.access, due, REFRESH_SECONDS, is_for_hook=is_for_hook)
        call.has_imported = True
        done = {source.id for source in due if source not in unfinished}
        left = [source for source in left if source.id not in done]
    found = await asyncio.to_thread(find_outdated, call.settings, projects, left)
    if grant.key is not None:  # the notes may be about private files or other projects
        found.notes.clear()
    if unfinished and UNFINISHED_NOTE not in found.notes:
        found.notes.append(UNFINISHED_NOTE)
    return found


async def _ask_for_stamp(call: FollowedCall) -> None:
    """Find out whether the server has news of the documents that the project follows in the caller's clone."""
    from cortex.documents.following import adoption  # only a server's client needs these modules
    from cortex.documents.following.import_counts import ReadFollowed

    project = call.caller.project
    if call.folder is None or adoption.find_clone(call.folder) is None:
        return
    # An application that has only a server's URL may happen to run in a clone.
    if call.caller.face == "python" and not (
        call.settings.is_connection or sources.locate_folder(call.settings).exists()
    ):
        return
    with suppress(CortexError):  # the read itself reports an outage
        record = await call.backend.send(ReadFollowed(detail="stamp", project=project))
        await asyncio.to_thread(adoption.notice_stamp, call.settings, project, call.folder, record.stamp)


async def refresh_user_files(call: OperationCall) -> None:
    """Import the changed files of `user` before a read goes to a connected server, whose list does not have them."""
    await _refresh(FollowedCall(call), (USER,))


async def _read_facts[R: Struct](call: FollowedCall, request: Request[R]) -> R:
    is_prompt_hook = getattr(request, "prompt", None) is not None
    found = await _refresh(call, call.list_projects(request), may_wait=not is_prompt_hook)
    with suspend_following():  # an operation may consist of many reads
        result: R = found.mark_facts(await call.proceed(request))
    return add_notes(result, found.notes)


async def _sync[R: Struct](call: FollowedCall, request: Request[R]) -> R:
    """Sync with the hub, then import and send the published files that had to wait for that."""
    result = await call.proceed(request)
    with suppress(Unavailable):  # `doctor` reports a damaged list
        listed = sources.list_sources(call.settings)
        await _refresh(
            call, {source.project for source in listed if sources.read_state(call.settings, source).awaits_hub}
        )
    return result


async def _recall(call: FollowedCall, request: Recall) -> Briefing:
    # A server cannot tell a start hook from its other clients.
    found = await _refresh(call, call.list_projects(request), is_for_hook=call.caller.face == "rest")
    briefing = await call.proceed(request)
    if not (found.documents or found.notes or found.team_sums):
        return briefing
    return found.mark_briefing(briefing, has_query=bool((request.query or "").strip()))


async def _list_documents(call: FollowedCall, request: ListDocuments) -> ImportedDocuments:
    from cortex.documents.following import listing

    await _refresh(call, (call.name_project(request), USER))
    result = await call.proceed(request)
    paths, names = await asyncio.to_thread(listing.list_followed, call.settings, result.project)
    listed = [structs.replace(each, followed=each.name in names) for each in result.documents]
    return structs.replace(result, documents=listed, followed=paths if call.caller.grant.key is None else [])


async def _diagnose(call: FollowedCall, request: Diagnose) -> Diagnosis:
    from cortex.documents.following import exposed, listing

    if call.caller.grant.key is not None:
        return await call.proceed(request)
    await _refresh(call, None)
    result = await call.proceed(request)
    added = await asyncio.to_thread(listing.diagnose_followed, call.settings)
    added += await asyncio.to_thread(listing.diagnose_notes, call.settings)
    added += await exposed.diagnose_exposed(call.access)
    added += listing.diagnose_changed(await _find_changed_files(call, call.caller.project))
    return structs.replace(result, ok=result.ok and all(each.ok for each in added), checks=[*result.checks, *added])


async def _audit(call: FollowedCall, request: AuditFacts) -> AuditReport:
    result = await _read_facts(call, request)
    if request.paths or (request.kinds and "stale" not in request.kinds):
        return result
    return structs.replace(result, changed_files=await _find_changed_files(call, call.name_project(request)))


async def _find_changed_files(call: FollowedCall, project: str) -> list[str]:
    from cortex.documents.following import listing

    changed: list[str] = []
    with suspend_following():
        for name in dict.fromkeys((project, USER)):
            with suppress(CortexError):  # an API key may lack the project, and `doctor` reports a damaged database
                changed += await listing.find_changed_files(call.access, name, call.folder) if call.folder else []
    return changed


async def _import(call: FollowedCall, request: ImportFiles) -> ImportReport:
    if request.follow and (call.folder is None or call.caller.face in {"rest", "dashboard"}):
        raise Invalid("a server cannot follow a client's files", "run `cortex import --follow` where the files are")
    if request.follow:
        from cortex.documents.following import sharing, starting

        if not request.dry_run or await sharing.is_shared(call.access):
            result = await starting.follow_paths(call.access, request, call.name_project(request), call.caller.actor)
        else:
            result = await call.proceed(
                structs.replace(request, follow=False, end_missing=True, project=call.name_project(request))
            )
    else:
        result = await call.proceed(request)
    with suppress(OSError, CortexError):  # the problems are then shown until the next retry
        for source in () if request.dry_run else sources.list_sources(call.settings):
            if request.follow and source.kind != "rules":
                continue
            if source.project == result.project and sources.read_state(call.settings, source).problems:
                sources.expire_source(call.settings, source)  # this import may have resolved them
    return result


async def _end_documents(call: FollowedCall, request: EndDocuments) -> ImportedDocuments:
    if request.forget_shared:
        from cortex.documents.following import exposed

        if call.caller.grant.key is not None:
            return await exposed.forget_uploaded(call.access, request, call.name_project(request))
        return await exposed.forget_shared(
            call.access, request, call.name_project(request), call.backend.send_unchanged
        )
    if request.missing:
        return await call.proceed(request)
    from cortex.documents.following import stopping

    project = call.name_project(request)
    call.caller.grant.check_project(project)
    if call.backend.local is None:  # the clone may not know yet what the project follows
        await _refresh(call, (project,))
    return await stopping.end_followed(call.access, request, project, call.folder, call.proceed)


async def _rename_project(call: FollowedCall, request: RenameProject) -> RenamedProject:
    result = await call.proceed(request)
    await asyncio.to_thread(sources.rename_project, call.settings, check_name(request.old), result.name)
    return result


# Each function takes the requests of the operations that declare its step.
_STEPS: dict[FollowingStep, Callable[..., Awaitable[Struct]]] = {
    "facts": _read_facts,
    "briefing": _recall,
    "sync": _sync,
    "audit": _audit,
    "doctor": _diagnose,
    "import": _import,
    "list_documents": _list_documents,
    "end_documents": _end_documents,
    "rename_project": _rename_project,
}
