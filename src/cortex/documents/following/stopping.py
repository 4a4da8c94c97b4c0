"""Stopping to follow files, with or without ending their facts."""

import asyncio
import os
from collections.abc import Awaitable, Callable, Collection, Iterator
from pathlib import Path

from msgspec import structs

from cortex.base import limits
from cortex.documents.following import project_record
from cortex.documents.imports.documents import EndDocuments, ImportedDocuments, list_all, make_unfollowed_error
from cortex.documents.imports.memory_access import MemoryAccess
from cortex.documents.watchlist import check, sources
from cortex.documents.watchlist.sources import FollowedFile, FollowedSource, SourceState
from cortex.errors import Forbidden, Invalid
from cortex.ops.consistency import suspend_following
from cortex.settings import Settings
from cortex.settings.document_naming import (
    build_naming_context,
    build_place_naming,
    escape_name,
    list_places,
    name_document,
)
from cortex.settings.project_detection import resolve_path


async def end_followed(
    access: MemoryAccess,
    request: EndDocuments,
    project: str,
    folder: Path | None,
    end: Callable[[EndDocuments], Awaitable[ImportedDocuments]],
) -> ImportedDocuments:
    """Stop following the named documents and folders, then end their facts unless the request keeps them.

    Only a caller with a `folder` on this machine can name a path. Published files are no longer followed by any clone.
    """
    settings = access.settings
    with suspend_following():
        stored = {document.name for document in await list_all(access.call, project)}
    plan = await asyncio.to_thread(_StopPlan, settings, request.names, project, folder, stored)
    if request.keep_facts and (others := [name for name in request.names if name not in plan.followed]):
        raise make_unfollowed_error(others[0])
    unknown = [name for name, documents in plan.documents.items() if not documents and name not in plan.followed]
    notes = []
    if not request.dry_run:
        try:
            await project_record.stop_following(access, project, plan.stops, plan.shared_folders)
        except Forbidden:
            if not any(plan.changes):  # the user has no source of their own to stop
                raise
            notes.append("other clones keep following these files, because you may not publish them")
        await asyncio.to_thread(sources.change_sources, settings, lambda each: plan.changes.get(each.id, each))
    unfollowed = [] if request.dry_run else [name for name in plan.documents if name in plan.followed]
    result = ImportedDocuments(project=project, documents=[], unfollowed=unfollowed, unknown=unknown, notes=notes)
    names = list(dict.fromkeys([*(name for found in plan.documents.values() for name in found), *unknown]))
    for start in range(0, 0 if request.keep_facts else len(names), limits.IMPORT_FILES_MAX):
        part = await end(structs.replace(request, names=names[start : start + limits.IMPORT_FILES_MAX]))
        result = structs.replace(result, documents=[*result.documents, *part.documents], ended=part.ended)
    return result


class _StopPlan:
    """The changes that `document end` makes to the sources. `stored` has the names of the project's documents."""

    def __init__(
        self, settings: Settings, arguments: list[str], project: str, folder: Path | None, stored: Collection[str]
    ) -> None:
        self._paths = {escape_name(str(resolve_path(folder / each))): each for each in arguments if folder}
        self._places = {
            place: each for each in arguments for place in _name_places(settings, each, project, folder, stored)
        }
        self.documents: dict[str, list[str]] = {argument: [] for argument in arguments}
        for name in sorted(stored):
            for place in self._places.keys() & list_places(name):
                self.documents[self._places[place]].append(name)
        # The arguments that name something followed, and the changed sources by id. None removes a source.
        self.followed: set[str] = set()
        self.changes: dict[str, FollowedSource | None] = {}
        # The entries that the project stops following, and the folders that it leaves out.
        self.stops: list[str] = []
        self.shared_folders: set[str] = set()
        for source, state in _list_sources(settings, project):
            self._plan_source(source, state)

    def _plan_source(self, source: FollowedSource, state: SourceState) -> None:
        shared = {name for name, file in state.files.items() if state.remote and not file.is_private}
        if (argument := self._paths.get(escape_name(source.path))) is not None:
            if source.kind == "notes":
                raise Invalid(f"{argument!r} is followed by the hooks", "run `cortex install --no-follow-memory`")
            # The path of a source stands for its own documents. Others there may have been kept with `keep_facts`.
            earlier = self.documents[argument] if argument in self.followed else []
            self.documents[argument] = [*earlier, *state.files]
            self.followed.add(argument)
            self.changes[source.id] = None
            if state.remote and check.locate_repository(source):
                self.stops += [*shared, project_record.list_entry_names(source)[0]]
            return
        excluded = []
        folders: set[str] = set()
        for name, file in state.files.items():
            places = self._places.keys() & list_places(name)
            for argument in filter(None, {self._paths.get(file.path), *map(self._places.get, places)}):
                excluded.append(name)
                self.documents[argument].append(name)
                self.followed.add(argument)
            folders |= places - {name}
            if name in shared:
                self.shared_folders |= places - {name}
        if not excluded:
            return
        self.stops += shared.intersection(excluded)
        remaining = structs.replace(
            source,
            excluded=tuple(dict.fromkeys((*source.excluded, *excluded))),
            left_out=tuple(sorted(folders.union(source.left_out))),
        )
        self.changes[source.id] = None if source.kind == "file" else remaining


def _name_places(
    settings: Settings, argument: str, project: str, folder: Path | None, stored: Collection[str]
) -> set[str]:
    """Return the names that an argument may have: its own, or those of the path that it means in `folder`."""
    if folder is None or argument in stored or not os.access(folder / argument, os.F_OK):
        return {argument.rstrip("/") or argument}
    # Outside repositories, a server's documents have their owner's prefix, and private ones do not.
    namings = (build_naming_context(folder, project, shared=False), build_place_naming(settings, folder, project))
    return {name_document(folder / argument, naming) for naming in namings}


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
