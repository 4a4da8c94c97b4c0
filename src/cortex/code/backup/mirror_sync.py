"""Syncing of workspaces to the mirror. A sweep is one paged pass over a workspace's files or dependencies."""

from collections.abc import Iterator
from typing import Literal, NamedTuple

from msgspec import Struct

from cortex.backup.mirror.manifest import MirrorManifest
from cortex.backup.mirror.records import MirrorRecord, RecordKey, make_edge
from cortex.backup.mirror.session import CODE_SOURCE
from cortex.backup.mirror.writer import BATCH_RECORDS, MirrorWriter
from cortex.base import times
from cortex.code.export.jobs import (
    ExportDependencies,
    ExportedSource,
    ExportSources,
    ReadExportStamps,
    UnitAddress,
    UnitDependency,
)
from cortex.code.jobs import JobCaller
from cortex.code.model import WorkspaceList, WorkspaceRecord
from cortex.code.worker.client import CodeClient
from cortex.code.workspaces import registry
from cortex.errors import CortexError
from cortex.settings import Settings

_SCOPE_PREFIX = "workspace "
_CALLER = JobCaller(actor="mirror", project="")

_VERSION_FIELDS = ("version", "blob", "size", "author", "cause", "omitted")
_UNIT_FIELDS = (
    *("kind", "name", "qualified_name", "line", "end_line"),
    *("signature", "return_type", "docstring", "complexity", "exported"),
)


class SweepState(Struct, frozen=True):
    """A sweep's progress. `after` is None once it is complete. `stamp` is None if the tree changed between pages."""

    stamp: str | None
    after: str | None


class WorkspacePart(NamedTuple):
    """The unit that one sweep covers: either a workspace's files or its dependencies."""

    workspace: WorkspaceRecord
    name: Literal["files", "dependencies"]

    @property
    def scope(self) -> str:
        return f"{_SCOPE_PREFIX}{self.workspace.name}: {self.name}"


class CodeBacklog(NamedTuple):
    """The pending work: outdated parts, the scopes of removed workspaces, errors for skipped workspaces, and hints."""

    outdated: list[WorkspacePart]
    removed: list[str]
    errors: list[str]
    hints: list[str]


@CODE_SOURCE.fill
class CodeSource:
    """A database's workspaces, read through the code worker."""

    def __init__(self, settings: Settings, manifest: MirrorManifest) -> None:
        self._settings = settings
        self._manifest = manifest
        self._client = CodeClient(settings)

    def find_backlog(self) -> CodeBacklog:
        """Find the pending work. An unreadable workspace keeps its records and does not block the others."""
        is_wanted = self._settings.code_enabled == self._settings.surreal_code == "on"
        listed = registry.list_workspaces(self._settings.code_folder) if is_wanted else WorkspaceList([])
        outdated = []
        errors = list(listed.unreadable)
        hints = []
        removed = set() if listed.unreadable else set(self._manifest.list_states(_SCOPE_PREFIX))
        for workspace in listed.workspaces:
            files = WorkspacePart(workspace, "files")
            dependencies = WorkspacePart(workspace, "dependencies")
            removed -= {files.scope, dependencies.scope}
            if registry.is_elsewhere(self._settings.code_folder, workspace):
                hints.append(f"Workspace {workspace.name} is in another container: sync there to update it.")
                continue
            try:
                stamps = self._client.run(ReadExportStamps(workspace=workspace.id), _CALLER)
            except CortexError as error:
                errors.append(f"Workspace {workspace.name} was skipped: {error}")
                continue
            if stamps.model is None:
                hints.append(f"Workspace {workspace.name} has no vectors yet: run `cortex code embed` to create them.")
            stamped = ((files, stamps.files), (dependencies, stamps.dependencies))
            outdated += [part for part, stamp in stamped if not self._is_current(part, stamp)]
        outdated.sort(key=lambda part: part.name != "files")  # Files come first, because they sync quickly.
        return CodeBacklog(outdated, sorted(removed), errors, hints)

    def describe_backlog(self) -> tuple[list[str], list[str], list[str]]:
        """Return the outdated scopes, the errors and the hints."""
        backlog = self.find_backlog()
        return [*backlog.removed, *(part.scope for part in backlog.outdated)], backlog.errors, backlog.hints

    def sync(self, writer: MirrorWriter, notes: list[str]) -> Iterator[str]:
        """Send the pending work, yielding the scope after each page. The caller may stop at any yield."""
        backlog = self.find_backlog()
        notes += backlog.hints
        for scope in backlog.removed:
            self._manifest.write_state(scope, SweepState(None, None))
            while keys := self._manifest.list_keys_between(scope, "", None, BATCH_RECORDS):
                writer.replace(scope, keys, [])
                yield scope
            self._manifest.delete_state(scope)
        for part in backlog.outdated:
            yield from self._sweep(part, writer, backlog.errors)
            # Sweep again if the tree changed between pages, for example because an interrupted sweep resumed after an
            # edit.
            if self._manifest.read_state(part.scope, SweepState) == SweepState(None, None):
                yield from self._sweep(part, writer, backlog.errors)
        notes += backlog.errors

    def close(self) -> None:
        self._client.close()

    def _is_current(self, part: WorkspacePart, stamp: str) -> bool:
        is_swept = self._manifest.read_state(part.scope, SweepState) == SweepState(stamp, None)
        return is_swept and not self._manifest.has_unconfirmed(part.scope)

    def _sweep(self, part: WorkspacePart, writer: MirrorWriter, errors: list[str]) -> Iterator[str]:
        """Send a part page by page.

        An edit does not restart the sweep, because constant edits would then keep it from reaching the last files.
        """
        manifest = self._manifest
        scope = part.scope
        state = manifest.read_state(scope, SweepState)
        if state is None or state.after is None:
            state = SweepState(None, "")
        while (after := state.after) is not None:
            try:
                stamp, last, records = self._read_page(part, after)
            except CortexError as error:
                errors.append(f"Workspace {part.workspace.name} was skipped: {error}")
                return
            state = SweepState(stamp if not after or stamp == state.stamp else None, last)
            manifest.write_state(scope, SweepState(state.stamp, after))
            writer.replace(scope, manifest.list_keys_between(scope, after, last), records)
            manifest.write_state(scope, state)
            yield scope

    def _read_page(self, part: WorkspacePart, after: str) -> tuple[str, str | None, list[MirrorRecord]]:
        workspace = part.workspace
        if part.name == "files":
            page = self._client.run(ExportSources(workspace=workspace.id, after=after), _CALLER)
            records = [record for file in page.files for record in describe_file(workspace, file, page.model)]
            return page.stamp, page.last, records
        edges = self._client.run(ExportDependencies(workspace=workspace.id, after=after), _CALLER)
        return edges.stamp, edges.last, [describe_dependency(workspace, edge) for edge in edges.dependencies]


def describe_file(workspace: WorkspaceRecord, file: ExportedSource, model: str | None) -> Iterator[MirrorRecord]:
    """Yield a file's `vnode`, `vnode_version` and `code_unit` records."""
    vnode = RecordKey("vnode", (workspace.name, file.path))
    place = {"workspace": workspace.name, "project": workspace.project, "path": file.path}
    if file.blob is not None:
        latest = max((version.version for version in file.versions), default=None)
        yield MirrorRecord(vnode, file.path, {**place, "blob": file.blob, "language": file.language, "version": latest})
    for version in file.versions:
        fields = {name: getattr(version, name) for name in _VERSION_FIELDS}
        fields |= {"vnode": vnode, "at": times.parse(version.at) if version.at else None, "deleted": not version.blob}
        yield MirrorRecord(RecordKey("vnode_version", (*vnode.id, version.version)), file.path, place | fields)
    for exported in file.units:
        fields = {name: getattr(exported.unit, name) for name in _UNIT_FIELDS}
        fields |= {"vnode": vnode, "language": file.language, "is_test": exported.is_test}
        if exported.unit.parent is not None:
            fields["parent"] = _make_unit_key(workspace, file.units[exported.unit.parent].address)
        if exported.vector is not None:
            fields |= {"embedding": exported.vector, "model": model}
        yield MirrorRecord(_make_unit_key(workspace, exported.address), file.path, place | fields)


def describe_dependency(workspace: WorkspaceRecord, edge: UnitDependency) -> MirrorRecord:
    """Return a `depends_on` edge. The target owns it, because edges are found by looking up references to it."""
    fields = {"kind": edge.kind, "certainty": edge.certainty, "lines": edge.lines, "transitive": edge.transitive}
    source = _make_unit_key(workspace, edge.source)
    target = _make_unit_key(workspace, edge.target)
    return make_edge("depends_on", edge.target.position, source, target, fields)


def _make_unit_key(workspace: WorkspaceRecord, address: UnitAddress) -> RecordKey:
    parts = (workspace.name, address.path, address.qualified_name)
    return RecordKey("code_unit", parts if address.occurrence == 1 else (*parts, address.occurrence))
