"""Stopping to follow files, with or without ending their facts."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

from msgspec import structs

from cortex.base import limits
from cortex.errors import Forbidden, Invalid
from cortex.importers.following import check, sources
from cortex.importers.following.sources import FollowedFile, FollowedSource, SourceState
from cortex.ingest.following import project_record
from cortex.ingest.imports.documents import EndDocuments, ImportedDocuments, make_unfollowed_error
from cortex.ingest.imports.memory_access import MemoryAccess
from cortex.settings import Settings
from cortex.settings.document_naming import escape_name
from cortex.settings.project_detection import resolve_path


async def end_followed(
    access: MemoryAccess,
    request: EndDocuments,
    project: str,
    folder: Path | None,
    end: Callable[[EndDocuments], Awaitable[ImportedDocuments]],
) -> ImportedDocuments:
    """Stop following the named documents and paths, then end their facts unless the request keeps them.

    Only a caller with a `folder` on this machine can name a path, which stands for all its documents.
    Published files are no longer followed by any clone.
    """
    settings = access.settings
    changes, names, unfollowed, stops = await asyncio.to_thread(_plan_changes, settings, request.names, project, folder)
    if request.keep_facts and (others := [name for name in request.names if name not in unfollowed]):
        raise make_unfollowed_error(others[0])
    notes = []
    if not request.dry_run:
        try:
            await project_record.stop_following(access, project, stops)
        except Forbidden:
            if not any(changes):  # the user has no source of their own to stop
                raise
            notes.append("other clones keep following these files, because you may not publish them")
        await asyncio.to_thread(sources.change_sources, settings, lambda each: changes.get(each.id, each))
    result = ImportedDocuments(
        project=project, documents=[], unfollowed=[] if request.dry_run else unfollowed, notes=notes
    )
    for start in range(0, 0 if request.keep_facts else len(names), limits.IMPORT_FILES_MAX):
        part = await end(structs.replace(request, names=names[start : start + limits.IMPORT_FILES_MAX]))
        result = structs.replace(result, documents=[*result.documents, *part.documents], ended=part.ended)
    return result


def _plan_changes(
    settings: Settings, arguments: list[str], project: str, folder: Path | None
) -> tuple[dict[str, FollowedSource | None], list[str], list[str], list[str]]:
    """Return the changed sources by id, the documents to end, the followed arguments, and the project's stops."""
    stops: list[str] = []
    changes: dict[str, FollowedSource | None] = {}
    documents = {argument: [argument] for argument in arguments}
    followed: set[str] = set()
    paths = {} if folder is None else {escape_name(str(resolve_path(folder / each))): each for each in arguments}
    for source, state in _list_sources(settings, project):
        shared = {name for name, file in state.files.items() if state.remote and not file.is_private}
        if (argument := paths.get(escape_name(source.path))) is not None:
            if source.kind == "notes":
                raise Invalid(f"{argument!r} is followed by the hooks", "run `cortex install --no-follow-memory`")
            documents[argument] = [*(documents[argument] if argument in followed else ()), *state.files]
            followed.add(argument)
            changes[source.id] = None
            if state.remote and check.locate_repository(source):
                stops += [*shared, project_record.list_entry_names(source)[0]]
            continue
        named = {name: name if name in documents else paths.get(file.path) for name, file in state.files.items()}
        if excluded := {name: argument for name, argument in named.items() if argument is not None}:
            documents |= {argument: [name] for name, argument in excluded.items()}
            followed.update(excluded.values())
            stops += shared & excluded.keys()
            remaining = structs.replace(source, excluded=tuple(dict.fromkeys((*source.excluded, *excluded))))
            changes[source.id] = None if source.kind == "file" else remaining
    names = dict.fromkeys(name for each in documents.values() for name in each)
    return changes, list(names), [argument for argument in documents if argument in followed], stops


def _list_sources(settings: Settings, project: str) -> Iterator[tuple[FollowedSource, SourceState]]:
    """List a project's sources. Each adopted path counts as one. It has no id, because it is not on the list."""
    for source in sources.list_sources(settings):
        if source.project != project:
            continue
        state = sources.read_state(settings, source)
        if source.kind != "project":
            yield source, state
        for each in state.adopted:
            files = {name: FollowedFile(path=path) for name, path in each.files.items()}
            yield structs.replace(source, id="", kind=each.kind, path=each.path), structs.replace(state, files=files)
