"""Beginning to follow files: the checks, the entry in the list, and the first import."""

import math
import os
from pathlib import Path
from typing import Literal

from msgspec import structs

from cortex.base.system.folder_identity import identify_folder
from cortex.base.system.invocation import get_current_folder, make_absolute
from cortex.documents.following import files, moves, refresh, sharing
from cortex.documents.following.source_run import SourceRun
from cortex.documents.formats.sources.collect import SourceFile
from cortex.documents.imports.import_files import embed_imported
from cortex.documents.imports.import_request import ImportFiles, ImportReport
from cortex.documents.imports.import_sources import detect_source, sum_reports
from cortex.documents.imports.memory_access import MemoryAccess, list_ignored
from cortex.documents.imports.renamed_folders import build_folder_naming, refuse_other_repositories, refuse_second_names
from cortex.documents.watchlist import check, checkouts, sources
from cortex.documents.watchlist.sources import FollowedSource, SourceState
from cortex.documents.watchlist.stamps import Stamps
from cortex.errors import Invalid, NotFound
from cortex.ops.consistency import suspend_following
from cortex.settings import document_naming
from cortex.settings.document_naming import NamingContext, escape_name
from cortex.settings.project_detection import USER, find_repository_root, resolve_path

# The fields of a request that apply to every later import.
_OPTIONS = (
    "format",
    "allow_secret",
    "name",
    "encoding",
    "separator",
    "columns",
    "sheets",
    "date_order",
    "timezone",
    "private",
)


async def follow_paths(access: MemoryAccess, request: ImportFiles, project: str, actor: str) -> ImportReport:
    """Import the request's paths, and follow them from now on."""
    naming = build_folder_naming(access.settings, get_current_folder(), project, shared=False)
    refuse_other_repositories(access.settings, request, naming)
    await refuse_second_names(access.call, request, naming)
    options = {name: value for name in _OPTIONS if (value := getattr(request, name))}
    described = [_describe_path(argument, naming, actor) for argument in request.paths]
    for argument in request.paths:  # later imports always name their project
        if refusal := detect_source(SourceFile(path=argument, shown="", name=""), request, naming).error:
            raise Invalid(refusal)
    ignored = list_ignored(request, naming.home)
    reports = []
    for argument, plain in zip(request.paths, described, strict=True):
        is_ignored = argument in ignored  # it stays private on a branch that does not ignore it
        source = structs.replace(plain, options=options | {"private": True} if is_ignored else options)
        if not request.dry_run:
            reports.append(await follow_source(access, source, replaces=request.replace))
        elif await sharing.is_published(access, source):
            reports.append((await preview_source(access, source, replaces=request.replace))[1])
        else:
            reports.append(
                await access.call(
                    structs.replace(request, paths=[argument], follow=False, end_missing=True, project=project)
                )
            )
    listed = [file for report in reports for file in report.files]
    skipped = [each for report in reports for each in report.passed_over]
    return structs.replace(
        sum_reports(naming.project, listed, skipped, dry_run=request.dry_run), pending=reports[-1].pending
    )


async def preview_source(
    access: MemoryAccess, source: FollowedSource, *, replaces: bool
) -> tuple[SourceRun, ImportReport]:
    """Report what following a source's published files would change in the shared memory."""
    main = locate_in_main(source)
    state = SourceState()
    if followed := sources.find_source(access.settings, main):
        main = structs.replace(main, id=followed.id)
        state = structs.replace(sources.read_state(access.settings, main), problems={}, notes=[])
    run = SourceRun(
        access,
        main,
        state,
        Stamps(),
        math.inf,
        is_requested=True,
        is_published=True,
        is_preview=True,
        replaces=replaces,
    )
    with suspend_following():
        return run, await _import_source(run)


async def _import_source(run: SourceRun) -> ImportReport:
    return await (files.import_rules if run.source.kind == "rules" else files.import_path)(run)


async def follow_source(access: MemoryAccess, source: FollowedSource, *, replaces: bool = False) -> ImportReport:
    """Follow a source, and import all its files now.

    A source in a linked worktree is followed in the main checkout. Its first import reads it where it is, on any
    branch. Once it is followed, only the default branch changes its facts. A shared memory gets only the
    published files, from the start. With `replaces`, they replace its text whichever commit that came from.
    """
    settings = access.settings
    main = locate_in_main(source)
    if replaces and (before := sources.find_source(settings, main)):
        left_out = main.left_out or before.left_out
        main = structs.replace(main, options=before.options | main.options, excluded=before.excluded, left_out=left_out)
    is_published = await sharing.is_published(access, main)
    reason = None if is_published else explain_wrong_checkout(source)
    if source.kind == "file" and not reason:
        # A moved file continues its history only if its former document has ended.
        await refresh.refresh_sources(access, moves.list_missing_files(settings, main.project))
    is_followed = sources.find_source(settings, main) is not None
    if not (reason or is_followed) and (former := moves.find_former_source(settings, main)):
        async with refresh.lock_source(settings, former, math.inf):
            moves.move_source(settings, former, main)
        is_followed = True
    main = sources.add_source(settings, main)
    if reason and is_followed:
        return sum_reports(source.project, [files.report_skipped(escape_name(source.path), reason)], [], dry_run=False)
    try:
        is_synced = is_published and await sharing.sync_device(access, is_requested=True)
        async with refresh.lock_source(settings, main, math.inf):
            with refresh.begin_run(access, main if is_published else structs.replace(source, id=main.id)) as run:
                run.is_requested = True
                run.is_published = is_published
                run.is_synced = is_synced
                run.replaces = replaces
                report = await _import_source(run)
            if reason:
                sources.expire_source(settings, main)
    except Exception:  # the user is told that the import failed, so nothing may stay followed
        if not is_followed:
            sources.remove_source(settings, main)
        raise
    if is_synced:
        await sharing.sync_device(access)
    if source.kind == "file":
        moves.drop_former_file(settings, main)
    if (local := access.local) is not None:  # embed after releasing the lock, for which searches would wait
        has_private = any(file.is_private for file in run.state.files.values())
        private = [await local.private.open(local)] if has_private else []
        report = await embed_imported(report, local, *private)
    if reason and report.files:
        first = structs.replace(report.files[0], notices=[*report.files[0].notices, describe_replacement(reason)])
        return structs.replace(report, files=[first, *report.files[1:]])
    return report


def describe_source(
    kind: Literal["file", "folder", "rules", "project"], path: Path, naming: NamingContext, actor: str
) -> FollowedSource:
    """Describe a resolved path as a source of the project `naming.project`."""
    folder = path.parent if kind == "file" else path
    root = find_repository_root(folder, home=naming.home)
    if root is not None and not os.access(checkouts.locate_git_folders(root)[0] / "HEAD", os.F_OK):
        root = None  # git would not take it for a repository either
    places = (
        document_naming.build_naming_context(place, naming.project, shared=False) for place in (folder, naming.folder)
    )
    roots = (
        place.root for place in places if place.root and not document_naming.get_project_prefix(place.root, naming)
    )
    return FollowedSource(
        kind=kind,
        path=str(path),
        project=naming.project,
        actor=actor,
        repository=str(root or ""),
        branch=(checkouts.read_branch(checkouts.find_main_checkout(root)) or "") if root else "",
        base=str(next(roots, "")),
        first_project=naming.project,
    )


def locate_in_main(source: FollowedSource) -> FollowedSource:
    """Return the source with its paths in the main checkout, and with the identities of its folders."""

    def move(path: str, root: str) -> str:
        if not (root and Path(path).is_relative_to(root)):
            return path
        return str(checkouts.find_main_checkout(Path(root)) / Path(path).relative_to(root))

    root = source.repository
    main = structs.replace(
        source, path=move(source.path, root), repository=move(root, root), base=move(source.base, source.base)
    )
    if root:
        clone = Path(main.repository)
        main = structs.replace(
            main, clone_project=checkouts.detect_project(clone), clone_identity=checkouts.identify_clone(clone)
        )
    container = identify_folder(check.locate_container(main))
    base = main.base and identify_folder(Path(main.base))
    return structs.replace(main, inode=container.inode if container else 0, identity=base or None)


def explain_wrong_checkout(source: FollowedSource) -> str | None:
    """Return why the files at the source's own path do not count, or None."""
    if not source.repository:
        return None
    if (main := checkouts.find_main_checkout(Path(source.repository))) != Path(source.repository):
        return f"this is a linked worktree, and only the main checkout {escape_name(str(main))} counts"
    return check.explain_pause(source) or checkouts.explain_wrong_state(Path(source.repository), source.branch)


def describe_replacement(reason: str) -> str:
    return f"{reason}; the files of the default branch will replace this import"


def _describe_path(argument: str, naming: NamingContext, actor: str) -> FollowedSource:
    named = Path(os.path.normpath(make_absolute(Path(argument))))
    path = resolve_path(named)
    if not os.access(path, os.F_OK):
        raise NotFound(f"cannot follow {argument!r}: it does not exist", "check the path")
    for link in filter(os.path.islink, (named, *named.parents)):
        root = find_repository_root(link.parent, home=naming.home)
        if root is not None and not path.is_relative_to(root):
            raise Invalid(
                f"cannot follow {argument!r}: a symbolic link leads out of its repository", "pass the link's target"
            )
    source = describe_source("folder" if path.is_dir() else "file", path, naming, actor)
    if source.repository and source.project == USER:
        raise Invalid(
            f"cannot follow {argument!r} into the project {USER!r}: a pull could then change every project's memory",
            "choose another project, or import it without --follow",
        )
    return source
