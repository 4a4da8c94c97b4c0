"""Mirror records for files, versions, symbols and dependencies."""

from collections.abc import Iterator

from cortex.backup.mirror.records import MirrorRecord, RecordKey, make_edge
from cortex.base import times
from cortex.code.export.jobs import ExportedSource, UnitAddress, UnitDependency
from cortex.code.model import WorkspaceRecord

_VERSION_FIELDS = ("version", "blob", "size", "author", "cause", "omitted")
_UNIT_FIELDS = (
    *("kind", "name", "qualified_name", "line", "end_line"),
    *("signature", "return_type", "docstring", "complexity", "exported"),
)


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
    """Return a `depends_on` edge. The target owns it, because edges are found by looking up the target's users."""
    fields = {"kind": edge.kind, "certainty": edge.certainty, "lines": edge.lines, "transitive": edge.transitive}
    source, target = _make_unit_key(workspace, edge.source), _make_unit_key(workspace, edge.target)
    return make_edge("depends_on", edge.target.position, source, target, fields)


def _make_unit_key(workspace: WorkspaceRecord, address: UnitAddress) -> RecordKey:
    parts = (workspace.name, address.path, address.qualified_name)
    return RecordKey("code_unit", parts if address.occurrence == 1 else (*parts, address.occurrence))
