"""The personal files that an earlier release imported as shared: finding, reporting and erasing them."""

import asyncio
import os
import shlex
from collections import defaultdict
from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec import structs

from cortex.base import times
from cortex.base.plurals import format_count
from cortex.db.connect import Tx, query_value
from cortex.errors import CortexError, Invalid, NotFound, Unavailable
from cortex.importers.following import checkouts, sources
from cortex.importers.following.sources import FollowedSource, SourceState
from cortex.ingest import privacy
from cortex.ingest.following import document_copies, refresh
from cortex.ingest.following.document_copies import History
from cortex.ingest.imports.documents import EndDocuments, ImportedDocument, ImportedDocuments, list_all
from cortex.ingest.imports.memory_access import MemoryAccess, RequestRunner
from cortex.memory import change_order, projects
from cortex.ops.consistency import suspend_following
from cortex.ops.context import Context
from cortex.ops.facts.write import ForgetFact
from cortex.ops.node.doctor import Check
from cortex.ops.node_state import hub_state
from cortex.ops.private import moving
from cortex.settings import Settings, document_naming
from cortex.settings.project_detection import USER, resolve_path

_CHECK = "personal files"


def add_owner(name: str) -> str:
    """Return the name that a file outside of repositories has on a server."""
    return document_naming.build_naming_context(Path(os.sep), USER, shared=True).whose + name


def judge_earlier_imports(settings: Settings, source: FollowedSource, state: SourceState) -> bool:
    """Record which of a source's unjudged files are personal, and update `state`. Return whether there were any."""
    paths = {name: Path(file.path) for name, file in state.files.items() if file.is_private is None}
    if not paths or (personal := _find_personal(source, paths)) is None:
        return False
    if "root" in source.options:  # a memory folder, whose deleted notes were shared too
        personal = {f"{name.rpartition('/')[0]}/" for name in personal}

    def add_names(each: FollowedSource) -> FollowedSource:
        if each.id != source.id:
            return each
        return structs.replace(each, exposed=tuple(sorted({*each.exposed, *personal})))

    sources.change_sources(settings, add_names)
    state.files.update({name: structs.replace(state.files[name], is_private=False) for name in paths})
    return True


def _find_personal(source: FollowedSource, paths: Mapping[str, Path]) -> set[str] | None:
    """Return the names of the files that git never had, or None if that is unknown."""
    root = Path(source.path)
    if source.project == USER or "root" in source.options or not (source.repository or (root / ".git").exists()):
        return set(paths)
    tracked = privacy.find_tracked(root, [resolve_path(path) for path in paths.values()])
    if tracked is None:
        return None
    personal = set()
    for name, path in paths.items():
        if resolve_path(path) in tracked:
            continue
        # A missing file may be on another branch. A file of a linked worktree is known here by its name.
        is_here = path.is_relative_to(root) and path.exists()
        history = ("--literal-pathspecs", "rev-list", "-1", "--all", "--", name.rpartition(":")[2])
        if is_here or not checkouts.run_git(root, *history):
            personal.add(name)
    return personal


async def _list_exposed(access: MemoryAccess) -> dict[str, set[str]]:
    """Bring the sources of an earlier release under the privacy rule. Return their exposed documents by project."""
    settings = access.settings
    try:
        listed = sources.list_sources(settings)
    except Unavailable:
        return {}  # `doctor` reports a damaged list
    for source in listed:
        if source.kind != "rules":
            continue
        if await asyncio.to_thread(judge_earlier_imports, settings, source, sources.read_state(settings, source)):
            sources.expire_source(settings, source)
            await refresh.refresh_sources(access, [source])
    names: dict[str, set[str]] = defaultdict(set)
    for source in sources.list_sources(settings):
        if source.exposed:
            names[source.project].update(source.exposed)
    return names


def drop_names(settings: Settings, project: str, names: Collection[str]) -> None:
    """Stop reporting documents that have no shared copy, or that the user has chosen to share."""

    def drop(source: FollowedSource) -> FollowedSource:
        if source.project != project:
            return source
        return structs.replace(source, exposed=tuple(name for name in source.exposed if name not in names))

    sources.change_sources(settings, drop)


async def _read_copies(access: MemoryAccess, project: str, names: set[str]) -> dict[str, list[History]]:
    with suspend_following():
        copies = await document_copies.read_histories(access, project, names, private=False)
    if not copies:
        drop_names(access.settings, project, names)
    return copies


async def diagnose_exposed(access: MemoryAccess) -> list[Check]:
    """Report the personal files that the shared memory has. The check fails if other machines use that memory."""
    checks = []
    try:
        for project, names in (await _list_exposed(access)).items():
            if copies := await _read_copies(access, project, names):
                checks.append(_describe_copies(project, copies, has_left=await _is_used_elsewhere(access)))
    except CortexError as error:
        checks.append(Check(name=_CHECK, ok=False, found=f"not checked: {error.message}", hint=error.hint))
    return checks


def _describe_copies(project: str, copies: Mapping[str, list[History]], *, has_left: bool) -> Check:
    listed = ", ".join(f"{name} ({format_count(len(facts), 'fact')})" for name, facts in sorted(copies.items()))
    place = "so they have left this machine" if has_left else "but they have not left this machine"
    command = shlex.join(["cortex", "document", "end", "--forget-shared", "--project", project, *sorted(copies)])
    return Check(
        name=_CHECK,
        ok=not has_left,
        found=f"an earlier version imported personal files as shared, {place}: {listed}",
        hint=f"`{command}` erases the shared copies and keeps your private ones",
    )


async def _is_used_elsewhere(access: MemoryAccess) -> bool:
    if access.local is None or access.settings.roster_path.exists():
        return True
    in_use = "SELECT 1 FROM api_key WHERE last_used_at IS NOT NULL"
    return await access.local.database.read(
        lambda tx: bool(hub_state.read_value(tx, "synced_at") or change_order.is_merged(tx) or query_value(tx, in_use))
    )


async def forget_shared(
    access: MemoryAccess, request: EndDocuments, project: str, on_server: RequestRunner | None
) -> ImportedDocuments:
    """Erase every version of the shared copies of documents. Unlike `forget`, this holds no text back from imports."""
    allowed = (await _list_exposed(access)).get(project, set())
    with suspend_following():
        allowed |= {each.name for each in await list_all(access.call, project) if each.private}
        for name in request.names:
            if not document_copies.is_among(name, allowed):
                raise Invalid(f"{name!r} is not a private document", "import its file with --private first")
        copies = await document_copies.read_histories(access, project, request.names, private=False)
        histories = [history for facts in copies.values() for history in facts]
        if not request.dry_run:
            await _erase(access, histories, on_server)
    erased = [
        ImportedDocument(name=name, facts=len(copies.get(name, ())), changed_at=times.now()) for name in request.names
    ]
    return ImportedDocuments(project=project, documents=erased, ended=not request.dry_run, erased=not request.dry_run)


async def _erase(access: MemoryAccess, histories: list[History], on_server: RequestRunner | None) -> None:
    if access.local is None:
        assert on_server is not None, "a memory is local or on a server"
        for history in histories:
            with suppress(NotFound):  # it was erased with another version
                await on_server(ForgetFact(id=history[0].id))
        return
    await _erase_locally(access.local, histories)
    for result in (await access.local.sync.sync_now(access.local.progress)).values():
        if isinstance(result, CortexError):
            raise Unavailable(f"erased here, but not yet on other machines: {result.message}", "run `cortex hub sync`")


async def _erase_locally(ctx: Context, histories: list[History]) -> None:
    """Erase shared facts. One that is still current, and that the private database lacks, moves there first."""
    private = await ctx.private.open()
    latest = {history[0].key: history[-1] for history in histories}.values()
    current = [one for one in latest if not (one.retired_at or one.valid_until)]

    def list_lacking(tx: Tx) -> list[str]:
        same = "SELECT 1 FROM revision WHERE project_id = ? AND key = ? AND content = ?"
        return [
            one.id
            for one in current
            if not query_value(tx, same, (projects.find_number(tx, one.project), one.key, one.content))
        ]

    lacking = await private.database.read(list_lacking)
    await moving.move_facts(ctx, lacking, keep=lacking)
    await moving.erase_copies(ctx, [history[0].id for history in histories])


async def withhold_unsent(ctx: Context, hub_heads: Mapping[str, str]) -> None:
    """Before a device syncs, erase the shared copies that have not reached the hub."""
    access = MemoryAccess(ctx.settings, ctx.call, ctx)
    for project, names in (await _list_exposed(access)).items():
        histories = [one for facts in (await _read_copies(access, project, names)).values() for one in facts]
        ids = ", ".join(f"'{history[0].id}'" for history in histories)
        list_own = partial(moving.list_own_facts, ctx=ctx, condition=f"r.fact_id IN ({ids})", hub_heads=hub_heads)
        is_sent = await ctx.database.read(list_own)
        if unsent := [history for history in histories if is_sent.get(history[0].id) is False]:
            await _erase_locally(ctx, unsent)
