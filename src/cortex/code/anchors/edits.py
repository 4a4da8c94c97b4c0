"""Select the anchors whose code an edit changed."""

from collections.abc import Iterable, Mapping
from functools import cached_property
from weakref import WeakKeyDictionary

from cortex.base.anchors import Anchor, AnchorRecord, CheckedAnchor, format_address
from cortex.code.anchors.checking import AnchorChecker
from cortex.code.anchors.comparing import CodeComparer, UnitVersion
from cortex.code.anchors.reader import PlacedUnit, UnitReader
from cortex.code.trees.tree import Tree
from cortex.git.model import FileEntry

# The number of recently changed files to check after a shell command.
RECENT_FILES_MAX = 200

# The last reported version of each file, so that a shell command does not report earlier edits again.
_reported: WeakKeyDictionary[Tree, dict[str, FileEntry | None]] = WeakKeyDictionary()


def select_changed(
    reader: UnitReader, checker: AnchorChecker, records: Iterable[AnchorRecord], paths: set[str] | None
) -> list[CheckedAnchor]:
    """Return the anchors whose code was changed by the latest edit of `paths`, or of any file if `paths` is None."""
    tree = reader.tree
    old_blobs = _find_old_blobs(reader, paths)
    if not old_blobs:
        return []
    if paths is None:  # a fact that cites the current version was stored after the change
        records = [one for one in records if one.path not in tree.files or tree.files[one.path].blob != one.blob]
    nearby = (record for record in records if record.path in old_blobs or reader.is_missing_from_file(record))
    checked = map(checker.check, filter(checker.is_about_tree, nearby))
    edit = _Edit(reader, checker.comparer, old_blobs)
    changed = [one for one in checked if edit.has_changed(one.record, one.anchor)]
    # Record the reported versions last, because the job is retried if a file changes while it runs.
    _reported.setdefault(tree, {}).update({path: tree.files.get(path) for path in old_blobs})
    return changed


def _find_old_blobs(reader: UnitReader, paths: set[str] | None) -> dict[str, str | None]:
    """Map each edited file to its blob before the edit (None if new). Fall back to the last commit's blob."""
    tree = reader.tree
    reported = _reported.get(reader.tree, {})
    recent = list(tree.previous)[-RECENT_FILES_MAX:]
    edited = (
        {path for path in recent if (path, tree.files.get(path)) not in reported.items()} if paths is None else paths
    )
    blobs = {path: tree.previous[path] for path in edited if path in tree.previous}
    if not edited or not tree.knows_changes or (paths is not None and len(blobs) == len(edited)):
        return blobs
    # Changes from a checkout or a pull are not edits.
    uncommitted = {change.path: change.old for change in reader.workspace.changes(tree) if change.path in edited}
    committed = {path: old.blob if old else None for path, old in uncommitted.items()}
    return committed | {path: blob for path, blob in blobs.items() if paths is not None or path in uncommitted}


class _Edit:
    """The contents of the edited files before the edit."""

    def __init__(self, reader: UnitReader, comparer: CodeComparer, old_blobs: Mapping[str, str | None]) -> None:
        self._reader = reader
        self._comparer = comparer
        self._old_blobs = old_blobs

    def has_changed(self, record: AnchorRecord, anchor: Anchor) -> bool:
        if anchor.line is not None and anchor.path in self._old_blobs:
            old_versions = [one for one in self._list_old_units(anchor.path) if one.unit.qualified_name == anchor.name]
            if not old_versions:  # the edit added the symbol, or only fixed a syntax error that hid it
                return anchor.state != "fresh"
            units = self._reader.list_units(anchor.path)
            unit = next(one for one in units if (one.qualified_name, one.line) == (anchor.name, anchor.line))
            return not any(self._comparer.is_same(one, PlacedUnit(anchor.path, unit)) for one in old_versions)
        # An earlier edit may have renamed or moved the symbol, which does not change its hash.
        return record.address in self._removed_hashes or (
            anchor.line is None and record.body_hash in self._removed_hashes.values()
        )

    def _list_old_units(self, path: str) -> list[UnitVersion]:
        blob = self._old_blobs[path]
        return [UnitVersion(path, blob, unit) for unit in self._reader.list_units_at(path, blob)] if blob else []

    @cached_property
    def _removed_hashes(self) -> dict[str, str]:
        """The hash of each removed symbol, by address. Files are skipped if a syntax error may hide symbols."""
        removed: dict[str, str] = {}
        for path in self._old_blobs:
            present = {unit.qualified_name for unit in self._reader.list_units(path)}
            if path not in self._reader.view.syntax_errors:
                units = (one.unit for one in self._list_old_units(path) if one.unit.qualified_name not in present)
                removed |= {format_address(path, unit.qualified_name): unit.body_hash for unit in units}
        return removed
