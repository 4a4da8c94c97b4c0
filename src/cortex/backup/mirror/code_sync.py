"""Brings workspaces up to date, by sweeps over their files and over their dependencies."""

from collections.abc import Iterator
from typing import Literal, NamedTuple

from msgspec import Struct

from cortex.backup.mirror.code_records import describe_dependency, describe_file
from cortex.backup.mirror.manifest import MirrorManifest
from cortex.backup.mirror.records import MirrorRecord
from cortex.backup.mirror.writer import BATCH_RECORDS, MirrorWriter
from cortex.code.export.jobs import ExportDependencies, ExportSources, ReadExportStamps
from cortex.code.jobs import JobCaller
from cortex.code.model import WorkspaceList, WorkspaceRecord
from cortex.code.worker.client import CodeClient
from cortex.code.workspaces import registry
from cortex.errors import CortexError
from cortex.settings import Settings

_SCOPE_PREFIX = "workspace "
_CALLER = JobCaller(actor="mirror", project="")


class SweepState(Struct, frozen=True):
    """`after` is None once a sweep is complete. `stamp` is None if its pages saw different states of the tree."""

    stamp: str | None
    after: str | None


class WorkspacePart(NamedTuple):
    """What one sweep covers."""

    workspace: WorkspaceRecord
    name: Literal["files", "dependencies"]

    @property
    def scope(self) -> str:
        return f"{_SCOPE_PREFIX}{self.workspace.name}: {self.name}"


class CodeBacklog(NamedTuple):
    """The parts to sweep, the scopes of workspaces that are gone, why others were skipped, and hints."""

    outdated: list[WorkspacePart]
    removed: list[str]
    errors: list[str]
    hints: list[str]


class CodeSource:
    """The workspaces beside a memory file, read through the code worker."""

    def __init__(self, settings: Settings, manifest: MirrorManifest) -> None:
        self._settings, self._manifest = settings, manifest
        self._client = CodeClient(settings)

    def find_backlog(self) -> CodeBacklog:
        """A workspace that cannot be read keeps its records, and does not hold up the others."""
        is_wanted = self._settings.code_enabled == self._settings.surreal_code == "on"
        listed = registry.list_workspaces(self._settings.code_folder) if is_wanted else WorkspaceList([])
        outdated, errors, hints = [], list(listed.unreadable), []
        removed = set() if listed.unreadable else set(self._manifest.list_states(_SCOPE_PREFIX))
        for workspace in listed.workspaces:
            files, dependencies = WorkspacePart(workspace, "files"), WorkspacePart(workspace, "dependencies")
            removed -= {files.scope, dependencies.scope}
            try:
                stamps = self._client.run(ReadExportStamps(workspace=workspace.id), _CALLER)
            except CortexError as error:
                errors.append(f"Workspace {workspace.name} was skipped: {error}")
                continue
            if stamps.model is None:
                hints.append(f"Workspace {workspace.name} has no vectors yet: `cortex code embed` makes them.")
            stamped = ((files, stamps.files), (dependencies, stamps.dependencies))
            outdated += [part for part, stamp in stamped if not self._is_current(part, stamp)]
        outdated.sort(key=lambda part: part.name != "files")  # they are quick
        return CodeBacklog(outdated, sorted(removed), errors, hints)

    def send_backlog(self, backlog: CodeBacklog, writer: MirrorWriter) -> Iterator[str]:
        """Yields the scope after each page; the caller may stop there."""
        for scope in backlog.removed:
            self._manifest.write_state(scope, SweepState(None, None))
            while keys := self._manifest.list_keys_between(scope, "", None, BATCH_RECORDS):
                writer.replace(scope, keys, [])
                yield scope
            self._manifest.delete_state(scope)
        for part in backlog.outdated:
            yield from self._sweep(part, writer, backlog.errors)
            # As after resuming a sweep that was interrupted before an edit.
            if self._manifest.read_state(part.scope, SweepState) == SweepState(None, None):
                yield from self._sweep(part, writer, backlog.errors)

    def close(self) -> None:
        self._client.close()

    def _is_current(self, part: WorkspacePart, stamp: str) -> bool:
        is_swept = self._manifest.read_state(part.scope, SweepState) == SweepState(stamp, None)
        return is_swept and not self._manifest.has_unconfirmed(part.scope)

    def _sweep(self, part: WorkspacePart, writer: MirrorWriter, errors: list[str]) -> Iterator[str]:
        """An edit does not restart a sweep: under constant edits it would never reach the last files."""
        manifest, scope = self._manifest, part.scope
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
