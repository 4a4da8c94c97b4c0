"""Reports on followed files for `document list`, `doctor` and `audit`."""

import asyncio
import shlex
from datetime import UTC, datetime
from pathlib import Path

from msgspec import structs

from cortex.admin.doctor import Check
from cortex.base import times
from cortex.base.plurals import format_count
from cortex.documents import privacy
from cortex.documents.formats import document_names
from cortex.documents.imports import documents
from cortex.documents.imports.documents import FollowedPath, ImportedDocument
from cortex.documents.imports.import_request import ImportFiles
from cortex.documents.imports.memory_access import MemoryAccess
from cortex.documents.imports.renamed_folders import build_folder_naming
from cortex.documents.watchlist import check, checkouts, sources
from cortex.documents.watchlist.sources import FollowedSource, SourceState
from cortex.errors import CortexError
from cortex.settings import Settings
from cortex.settings.connections import unbind_settings
from cortex.settings.document_naming import NamingContext, build_naming_context, escape_name
from cortex.settings.project_detection import USER

# The maximum number of modified files that are read to find out whether their facts are outdated.
CHANGED_FILES_MAX = 100
_PROBLEMS_SHOWN = 10
_PAUSE_HINT = (
    "its facts may be outdated until that is resolved; if it was moved, follow its new path;"
    " `cortex document end PATH` stops following it"
)


def list_followed(settings: Settings, project: str | None) -> tuple[list[FollowedPath], set[str]]:
    """Return the followed paths of a project and of `user`, and the project's followed documents. None means all."""
    paths: list[FollowedPath] = []
    names: set[str] = set()
    for source in check.select_sources(sources.list_sources(settings), None if project is None else [project, USER]):
        state = sources.read_state(settings, source)
        pause = check.explain_pause(source)
        if source.project != USER or project == USER:
            names.update(state.locate_files().keys() - source.excluded)
        if source.kind == "project":
            paths += [] if pause else _list_adopted(source, state)
            continue
        paths.append(
            FollowedPath(
                path=escape_name(source.path),
                kind=source.kind,
                project=source.project,
                paused=pause,
                problems=state.problems,
                held=state.hold if state.hold and state.outdated and not state.problems else None,
            )
        )
    if settings.is_connection and project is not None:  # the files of `user` are on the local list
        paths += list_followed(unbind_settings(settings), USER)[0]
    return paths, names


def _list_adopted(source: FollowedSource, state: SourceState) -> list[FollowedPath]:
    """List the paths that a clone follows for its project. The last one carries the problems of all."""
    places = [(each.path, each.kind) for each in state.adopted]
    if state.problems and not places:
        places = [(source.path, "folder")]
    paths = [
        FollowedPath(path=escape_name(path), kind=kind, project=source.project, is_adopted=True)
        for path, kind in places
    ]
    return [*paths[:-1], *(structs.replace(last, problems=state.problems) for last in paths[-1:])]


def diagnose_followed(settings: Settings) -> list[Check]:
    name = "followed files"
    try:
        paths, _ = list_followed(settings, None)
        states = [sources.read_state(settings, source) for source in sources.list_sources(settings)]
    except CortexError as error:
        return [Check(name=name, ok=False, found=error.message, hint=error.hint)]
    paths = [each for each in paths if each.kind != "notes"]  # the hooks' log has their problems
    problems = [problem for each in paths for problem in each.problems.items()]
    skips = {skip for state in states for skip in state.skips.items()}
    advice = "If a secret is only an example, run `cortex import --follow FILE --allow-secret`"
    hint = f"its earlier facts stay until you fix the file; see `cortex document list`. {advice}"
    failures = _describe_problems([each for each in problems if each not in skips], "cannot be imported")
    checks = [Check(name=name, ok=False, found=failure, hint=hint) for failure in failures]
    hint = f"that part is not stored, and the rest of the file is up to date. {advice}"
    remarks = _describe_problems([each for each in problems if each in skips], "have skipped parts")
    checks += [Check(name=name, ok=True, found=remark, hint=hint) for remark in remarks]
    checks += [
        Check(name=name, ok=False, found=f"{each.path} is paused: {each.paused}", hint=_PAUSE_HINT)
        for each in paths
        if each.paused
    ][:_PROBLEMS_SHOWN]
    return checks or [Check(name=name, ok=True, found=format_count(len(paths), "path"), hint="")] * bool(paths)


def _describe_problems(problems: list[tuple[str, str]], fault: str) -> list[str]:
    lines = [f"{path}: {problem}" for path, problem in problems]
    if len(lines) > _PROBLEMS_SHOWN:
        lines[_PROBLEMS_SHOWN:] = [f"{len(lines) - _PROBLEMS_SHOWN} more files {fault}"]
    return lines


def list_followed_files(settings: Settings, project: str) -> set[str]:
    """Return the paths of the files that any source of a project follows."""
    listed = check.select_sources(sources.list_sources(settings), [project])
    return {path for source in listed for path in sources.read_state(settings, source).locate_files().values()}


def diagnose_notes(settings: Settings) -> list[Check]:
    """Name the notes of the repositories whose discovery the user agreed to before it found notes."""
    try:
        listed = sources.list_sources(settings)
    except CortexError:
        return []  # `diagnose_followed` reports a damaged list
    checks = []
    for source in listed:
        root = Path(source.path)
        if source.kind != "rules" or source.finds_notes or check.locate_repository(source) != root:
            continue
        if check.explain_pause(source) or (git_files := privacy.list_git_files(root)) is None:
            continue
        naming = build_naming_context(root, source.project, shared=False)
        known = {escape_name(str(each.path)) for each in privacy.discover_files(naming, None)[0]}
        known |= list_followed_files(settings, source.project)
        paths = [each.path for each in privacy.discover_files(naming, git_files)[0] if each.path.is_relative_to(root)]
        names = [
            escape_name(path.relative_to(root).as_posix()) for path in paths if escape_name(str(path)) not in known
        ]
        if names:
            finding = f"{escape_name(source.path)} has notes that are not followed: {_join_first(names)}"
            hint = "run `cortex import --discover` in that folder to preview and follow them"
            checks.append(Check(name="notes", ok=True, found=finding, hint=hint))
    return checks


def _join_first(names: list[str]) -> str:
    more = f" and {len(names) - _PROBLEMS_SHOWN} more" if len(names) > _PROBLEMS_SHOWN else ""
    return ", ".join(names[:_PROBLEMS_SHOWN]) + more


def diagnose_changed(paths: list[str]) -> list[Check]:
    if not paths:
        return []
    finding = f"changed since the import: {_join_first(paths)}"
    hint = f"run `cortex import --follow {shlex.quote(paths[0])}` to keep a file up to date"
    return [Check(name="imported files", ok=True, found=finding, hint=hint)]


async def find_changed_files(access: MemoryAccess, project: str, folder: Path) -> list[str]:
    """Return the paths of a project's documents that are not followed, and that changed after their import."""
    naming = build_folder_naming(access.settings, folder, project, shared=access.local is None)
    if naming.root and (naming.root / ".git").exists() and checkouts.explain_wrong_state(naming.root, ""):
        return []  # files differ between branches
    followed = list_followed(access.settings, project)[1]
    others = [each for each in await documents.list_all(access.call, project) if each.name not in followed]
    modified = await asyncio.to_thread(_find_modified, others, naming)
    # A server is not sent the files. Their names come from its documents, which anyone on the team can choose.
    return [
        escape_name(str(path))
        for document, path in modified[:CHANGED_FILES_MAX]
        if access.local is None or await _has_new_text(access, document, path, project)
    ]


def _find_modified(listed: list[ImportedDocument], naming: NamingContext) -> list[tuple[ImportedDocument, Path]]:
    modified = []
    for document in listed:
        path = document_names.find_path(document.name, naming)
        try:
            seconds = path.stat().st_mtime if path is not None and path.is_file() else 0
        except OSError, ValueError:
            continue
        if path is not None and times.to_stored(datetime.fromtimestamp(seconds, UTC)) > document.changed_at:
            modified.append((document, path))
    return modified


async def _has_new_text(access: MemoryAccess, document: ImportedDocument, path: Path, project: str) -> bool:
    # Discovery takes only the decisions from a README.
    for form in (None, "decisions") if path.name.lower() == "readme.md" else (None,):
        request = ImportFiles(
            paths=[str(path)],
            name=document.name,
            private=document.private,
            format=form,
            project=project,
            end_missing=True,
            dry_run=True,
        )
        report = await access.call(request)
        if report.complete and not (report.stored or report.revised or report.ended):
            return False
    return True
