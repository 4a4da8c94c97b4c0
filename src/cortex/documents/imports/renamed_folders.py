"""Keeps a folder's documents from being stored twice after its project was renamed, or its remote has changed."""

import asyncio
import os
from collections.abc import Sequence
from pathlib import Path

from msgspec import structs

from cortex.base.request_base import Run
from cortex.documents.imports.documents import list_all
from cortex.documents.imports.import_request import ImportFiles
from cortex.documents.imports.memory_access import IMPORT_ADAPTER
from cortex.errors import Conflict, Forbidden, Unavailable
from cortex.memory.projects.project_location import locate_project
from cortex.settings import (
    REPOSITORY_FILE,
    Settings,
    document_naming,
    get_default_project,
    holds_projects,
    known_folders,
    load,
    project_detection,
)
from cortex.settings.document_naming import NamingContext


def build_folder_naming(settings: Settings, folder: Path, project: str, *, shared: bool) -> NamingContext:
    """Return a naming context in which a project stays the folder's own after either has got another name."""
    naming = document_naming.build_naming_context(folder, project, shared=shared)
    if naming.root is None or not document_naming.get_project_prefix(naming.root, naming):
        return naming
    earlier = (structs.replace(naming, own=name) for name in known_folders.list_names(settings, folder))
    was_own = any(not document_naming.get_project_prefix(naming.root, context) for context in earlier)
    # A setting may name the project into which this one was merged, and whose `README.md` is another file.
    may_be_alias = settings.project in (None, naming.own) and project.lower() != naming.own.lower()
    if was_own or (may_be_alias and locate_project(settings, folder).name == project):
        return structs.replace(naming, own=project)
    return naming


async def refuse_second_names(call: Run, request: ImportFiles, naming: NamingContext) -> None:
    """Raise Conflict if the project may have a folder's files under the names that they had before a rename.

    Only the user can tell: after a merge of projects, `README.md` may be another repository's.
    """
    if request.name or naming.project == project_detection.USER or IMPORT_ADAPTER.get():
        return
    roots = await asyncio.to_thread(_find_prefixed_roots, request.paths, naming)
    if not roots:
        return
    from cortex.memory.ops.facts.projects import ListProjects  # few imports need it

    try:
        renames = (await call(ListProjects(renamed=True))).renames
    except Forbidden, Unavailable:
        return  # A private import must work while the server is down.
    former = {rename.old for rename in renames if rename.new == naming.project}
    for root, own in roots.items():
        if own in former:
            names = [document.name for document in await list_all(call, naming.project)]
            await asyncio.to_thread(_check_names, root, own, names, naming)


def refuse_other_repositories(settings: Settings, request: ImportFiles, naming: NamingContext) -> None:
    """Raise Forbidden if the document names would tell a connected server the name of an unconnected repository."""
    if not settings.is_connection or request.private or request.name or IMPORT_ADAPTER.get():
        return
    for root in _find_prefixed_roots(request.paths, naming):
        project = get_default_project(load(flags={"home": settings.home, "db": settings.db}, cwd=root), root)
        if (root / ".git").exists() and not holds_projects(settings, project):
            raise Forbidden(
                f"cannot upload files of {project!r}, which is not connected to {settings.url}",
                "pass --private, or share one file under a name of your choice with --name",
            )


def _find_prefixed_roots(paths: Sequence[str], naming: NamingContext) -> dict[Path, str]:
    """Return the roots of the paths whose document names have a prefix, each with its own project."""
    resolved = (project_detection.resolve_path(Path(path)) for path in paths)
    roots = {}
    for folder in {path if os.path.isdir(path) else path.parent for path in resolved}:  # noqa: PTH112 - never raises
        root = project_detection.find_repository_root(folder, home=naming.home) or naming.root
        if root and folder.is_relative_to(root) and document_naming.get_project_prefix(root, naming):
            roots[root] = project_detection.detect(root, home=naming.home)
    return roots


def _check_names(root: Path, own: str, names: Sequence[str], naming: NamingContext) -> None:
    prefixes = tuple(document_naming.list_folder_prefixes(root, naming))
    if any(name.startswith(prefixes) for name in names):
        return  # the folder's documents already have these names, and keep them
    for name in names:
        if not Path(name).is_absolute() and os.access(root / name, os.F_OK):
            line = document_naming.format_rename(own, naming.project)
            raise Conflict(
                f"cannot import: {own!r} was renamed to {naming.project!r}, which already has a document {name!r}",
                f"if it came from this folder, add the line `{line}` to {root / REPOSITORY_FILE}; "
                f"otherwise import that file once with --name {prefixes[0] + name!r}",
            )
