"""The steps of `connect` and `disconnect`. All `settings` are those of the local database, without its connections."""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, closing, contextmanager, suppress
from functools import partial

from msgspec import structs

from cortex.base.progress import Progress
from cortex.base.system import file_lock
from cortex.base.system.invocation import get_current_folder
from cortex.client.client import Client
from cortex.client.connecting import checks, handover
from cortex.client.connecting.upload import ProjectReport, ProjectUpload
from cortex.client.history import checking
from cortex.client.history.record import ServerHistory
from cortex.client.opening import open_routed_app
from cortex.documents import renames
from cortex.documents.watchlist import sources
from cortex.errors import Conflict, CortexError, Forbidden, Invalid, NotFound
from cortex.memory.ops.private import enable
from cortex.memory.projects import hidden_facts, project_aliases, projects
from cortex.memory.versions.versions import is_current
from cortex.ops.context import Context
from cortex.settings import Settings, get_default_project, known_folders, load
from cortex.settings.connections import Connection, apply_connection, read_connections, update_connections
from cortex.settings.uploads import ServerUploads, read_uploads, write_uploads


async def preview_connection(settings: Settings, connection: Connection, *, uploads: bool) -> list[ProjectReport]:
    if not settings.db.exists():
        return []
    async with AsyncExitStack() as stack:
        ctx = stack.enter_context(closing(open_routed_app(settings, face="cli"))).context
        opened = await _open_uploads(stack, ctx, connection, read_uploads(settings))
        return [await upload.preview(uploads=uploads) for upload in opened]


async def connect_projects(
    settings: Settings,
    connection: Connection,
    approved: Mapping[str, str] | None,
    progress: Progress,
    *,
    uploads: bool,
    drops_admin: bool,
) -> list[ProjectReport]:
    """Upload, and then bind. `approved` has the `recorded_at` of the facts that the user saw, or is None for all."""
    async with AsyncExitStack() as stack:
        ctx = stack.enter_context(closing(open_routed_app(settings, face="cli", progress=progress))).context
        stack.enter_context(_lock_connecting(settings))
        checks.check_machine(settings)
        checks.check_projects(settings, connection.url, connection.projects)
        record = read_uploads(settings)
        await enable.make_user_private(ctx, None)
        await enable.place_episodes(ctx, "private", None)
        opened = await _open_uploads(stack, ctx, connection, record)
        for upload in opened:
            await upload.begin(approved, uploads=uploads)
        renewed = await _include_renewed(settings, connection, drops_admin=drops_admin)
        _bind(settings, renewed)
        record.setdefault(connection.url, ServerUploads()).is_connected = True
        write_uploads(settings, record)
        reports = [await upload.finish() for upload in opened]
        # Another process may have started a project meanwhile.
        for upload in await _open_uploads(stack, ctx, connection, record, [report.project for report in reports]):
            await upload.begin(approved, uploads=uploads and approved is None)
            reports.append(await upload.finish())
        return reports


def _bind(settings: Settings, connection: Connection) -> None:
    earlier = read_connections(settings)

    def is_new_match(project: str) -> bool:
        is_chosen = project in connection.projects or any(each.binds(project) for each in earlier)
        return connection.binds(project) and not is_chosen

    own = known_folders.record_folder(settings, get_current_folder())
    update_connections(settings, lambda listed: [connection, *_remove_patterns(listed, connection.projects)])
    if own is not None and connection.binds(own.project):
        known_folders.drop_other_hosts(settings, own, is_new_match)


async def begin_checking(settings: Settings, connection: Connection) -> ServerHistory:
    """Check a newly connected server. The first check pins its signing key."""
    async with _open_connected(settings, connection) as client:
        return await checking.check_new_address(client)


async def _check_before_leaving(settings: Settings, connection: Connection) -> ServerHistory:
    try:
        async with _open_connected(settings, connection) as client:
            return await checking.check_history(client)
    except CortexError as error:  # such as a missing CA file, which must not prevent `disconnect`
        return ServerHistory(problem=error.message)


def _open_connected(settings: Settings, connection: Connection) -> Client:
    return Client(apply_connection(settings, connection), settings.home, face="cli", project=connection.projects[0])


async def _open_uploads(
    stack: AsyncExitStack,
    ctx: Context,
    connection: Connection,
    record: dict[str, ServerUploads],
    done: Sequence[str] = (),
) -> list[ProjectUpload]:
    bound = await ctx.database.read(partial(hidden_facts.list_bound_projects, connection=connection))
    names = set(await ctx.database.read(partial(projects.keep_with_facts, names=bound)))
    names.update(source.project for source in sources.list_sources(ctx.settings) if connection.binds(source.project))
    opened = []
    for name in sorted(names.difference(done)):
        client = await stack.enter_async_context(checks.open_client(ctx.settings, connection, name))
        opened.append(ProjectUpload(ctx, client, record))
    return opened


async def _include_renewed(settings: Settings, connection: Connection, *, drops_admin: bool) -> Connection:
    """Add the projects that share the replaced API key, as far as the new one reaches them."""
    listed = [each for each in read_connections(settings) if each.url == connection.url]
    keys = {connection.key, *(each.key for each in listed if any(map(each.binds, connection.projects)))}
    patterns = list(connection.projects)
    sharing = [each for each in listed if each.key in keys]
    renewable = [each for each in sharing if not checks.lowers_scope(connection, each, drops_admin=drops_admin)]
    for pattern in (pattern for each in renewable for pattern in each.projects):
        if not connection.binds(pattern):
            with suppress(Forbidden):
                await checks.check_key(settings, structs.replace(connection, projects=(pattern,)))
                patterns = [*(each for each in patterns if not checks.is_covered(each, pattern)), pattern]
    return structs.replace(connection, projects=tuple(patterns))


async def disconnect_projects(
    settings: Settings, patterns: Sequence[str], notes: list[str], problems: list[str]
) -> dict[Connection, dict[str, str]]:
    """Unbind the projects that the patterns cover, and follow their files locally.

    Return the removed bindings, each with the aliases of the projects that keep their new name. Append to `notes`
    what is left of their servers, and to `problems` the checks that failed.
    """
    aliases = {}
    with _lock_connecting(settings):
        record = read_uploads(settings)
        listed = read_connections(settings)
        _refuse_partial(_remove_patterns(listed, patterns), patterns)
        removed = [structs.replace(each, projects=_select_covered(each, patterns)) for each in listed]
        removed = [each for each in removed if each.projects]
        for connection in removed:
            remote = apply_connection(settings, connection)
            aliases[connection] = await _restore_former_names(settings, remote, connection)
            for source in sources.list_sources(remote):
                if not connection.binds(source.project):
                    continue
                if source.kind != "project":  # nobody asked to import these documents into the local database
                    handover.resume_source(settings, remote, source, record.get(connection.url, ServerUploads()))
                await handover.remove_source(remote, source)
        for connection in removed:
            check = partial(_check_before_leaving, settings, connection)
            links = record.get(connection.url, ServerUploads()).links
            if links and (problem := (await check()).problem):
                problems.append(f"your uploads may include facts that the team has recently removed: {problem}")
            if links and settings.db.exists() and (count := await _count_ended(settings, list(links))):
                notes.append(f"uploads to {connection.url} that are erased or ended on this machine: {count}")
            notes += await checking.leave_server(settings, connection, _remove_patterns(listed, patterns), check)
        update_connections(settings, partial(_remove_patterns, patterns=patterns))
        if not _record_connected(settings, record) and not removed:
            raise NotFound(f"{patterns[0]!r} is not connected", "`cortex status` says where a project's facts go")
        return aliases


async def _count_ended(settings: Settings, fact_ids: list[str]) -> int:
    with closing(open_routed_app(settings, face="cli")) as app:
        ctx = app.context
        return await ctx.database.read(lambda tx: sum(not is_current(tx, one, ctx.now()) for one in fact_ids))


def revoke_unused(settings: Settings, connections: Sequence[Connection]) -> list[str]:
    """Revoke the sign-ins of these connections that no project uses. Return a message for each failure."""
    used = {each.key for each in read_connections(settings)}
    unused = {each.key: each for each in connections if each.is_sign_in and each.key not in used}
    problems = []
    for connection in unused.values():
        try:
            checks.open_sign_in(settings, connection).revoke()
        except CortexError as error:
            problems.append(
                f"could not revoke the unused sign-in to {connection.url}: {error.message}; "
                "the server's admin can end it, and otherwise it expires"
            )
    return problems


async def _restore_former_names(settings: Settings, remote: Settings, connection: Connection) -> dict[str, str]:
    """Move private facts and sources back to the name that their folder still uses. Return the other aliases."""
    aliases = project_aliases.load_server_aliases(remote)
    if not aliases:
        return {}
    used = set()
    for folder in known_folders.list_folders(settings):
        if folder.path.is_dir():
            with suppress(Forbidden, Invalid):  # no command can run in this folder
                used.add(get_default_project(load(cwd=folder.path), folder.path))
    for name in sorted(filter(connection.binds, used)):
        present = project_aliases.resolve_alias(aliases, name)
        if present not in used and connection.binds(present):
            with closing(open_routed_app(settings, face="cli")) as app:
                private = await app.context.private.open() if app.context.private.exists() else None
                rename = projects.ProjectRename(old=present, new=name, at=app.context.now(), is_alias=True)
                await renames.follow_renames(remote, private, [rename])
            aliases = {old: new for old, new in aliases.items() if new != present}
            project_aliases.save_server_aliases(remote, aliases)
    return aliases


def _refuse_partial(remaining: list[Connection], patterns: Sequence[str]) -> None:
    for wider in (pattern for connection in remaining for pattern in connection.projects):
        if any(checks.may_overlap(pattern, wider) for pattern in patterns):
            raise Conflict(
                f"cannot disconnect only a part of the pattern {wider!r}",
                f"run `cortex disconnect --projects '{wider}'`, then connect the other projects again",
            )


def _select_covered(connection: Connection, patterns: Sequence[str]) -> tuple[str, ...]:
    return tuple(name for name in connection.projects if any(checks.is_covered(name, each) for each in patterns))


def _remove_patterns(listed: list[Connection], patterns: Sequence[str]) -> list[Connection]:
    remaining = []
    for connection in listed:
        covered = _select_covered(connection, patterns)
        if rest := tuple(name for name in connection.projects if name not in covered):
            remaining.append(structs.replace(connection, projects=rest))
    return remaining


def _record_connected(settings: Settings, record: dict[str, ServerUploads]) -> bool:
    """Record which servers are connected, so that a restore can name them. Return whether that has changed."""
    connected = {connection.url for connection in read_connections(settings)}
    changed = connected ^ {url for url, server in record.items() if server.is_connected}
    for url in changed:
        record.setdefault(url, ServerUploads()).is_connected = url in connected
    if changed:
        write_uploads(settings, record)
    return bool(changed)


@contextmanager
def _lock_connecting(settings: Settings) -> Iterator[None]:
    settings.db.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    lock = os.open(f"{settings.db}.uploads.lock", os.O_RDWR | os.O_CREAT, 0o600)
    with os.fdopen(lock, "rb"), file_lock.try_lock(lock) as is_locked:
        if not is_locked:
            raise Conflict("another `cortex connect` or `disconnect` is running", "try again when it has finished")
        yield
