"""The single entry point for changing files, on disk or in a virtual tree."""

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from cortex.base import times
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.code import work_file
from cortex.code.journal import targets
from cortex.code.journal.index_spelling import plan_respellings
from cortex.code.locks import leases
from cortex.code.merge.worktree.drafts import DraftTree
from cortex.code.merge.worktree.renames import find_folder_moves, find_renames
from cortex.code.storage import hold_lock, transaction
from cortex.code.trees.disk_tree import DiskTree
from cortex.code.trees.spelling import FoldedPaths, Spellings
from cortex.code.trees.tree import Tree
from cortex.code.trees.walker import is_in_tool_folder
from cortex.code.versions import recording
from cortex.code.versions.model import OMISSION_TEXTS, FileVersion, StoredTree
from cortex.code.versions.store import VirtualTree
from cortex.code.workspaces import session_rows
from cortex.code.workspaces.session_guards import may_write, require_running
from cortex.code.workspaces.workspace import Workspace
from cortex.code.writing import disk
from cortex.code.writing.batch import FOLLOW_CAUSE, FileWrite, WriteBatch, check_locks
from cortex.db.connect import Tx
from cortex.errors import Conflict, Forbidden, OutOfScope, Sensitive, TooLarge, Unavailable, VersionConflict
from cortex.git import paths
from cortex.git.blobs import CONTENT_BYTES_MAX, hash_blob
from cortex.git.model import LINK, REGULAR, FileEntry, PathChange, compare_files

# For these causes, a secrets file that git tracks is merged like any other, and conflicts if both sides changed it.
_MERGING_CAUSES = {"merge", "flush", "follow"}
_UNSAVED_HINT = "change it with an editor or the shell, or move it away first"

_RULES_NAME = ".gitignore"


class _Step(NamedTuple):
    old: FileVersion
    new: FileVersion
    content: bytes | None

    @property
    def change(self) -> PathChange:
        return PathChange(self.new.path, self.old.entry, self.new.entry)


def write_files(workspace: Workspace, tree: Tree, batch: WriteBatch) -> list[FileVersion]:
    """Change files, and return the new version of each. Overwritten content is saved first.

    A write to a virtual tree joins the caller's transaction. A write to disk must not be inside a transaction.
    """
    for file in batch.files:
        _check_file(file)
    if isinstance(tree, DiskTree):
        try:
            with hold_lock(workspace.folder / "write.lock"):
                return _write_to_disk(workspace, tree, batch)
        except OSError as error:
            raise Unavailable(f"cannot write to {error.filename or tree.root}: {error.strerror}") from None
    if not isinstance(tree, VirtualTree) or tree.row.kind != "virtual":
        raise Forbidden(f"the tree {tree.name} is read-only", "`cortex workspace fork` creates a writable copy")
    return _write_to_rows(workspace, tree, batch)


def write_new_folder(workspace: Workspace, root: Path, files: Sequence[FileWrite]) -> None:
    absent = [FileVersion(file.path, 0) for file in files]
    _run_journal(workspace, root, _plan_steps(workspace, WriteBatch(files, ""), absent), lambda _tx: None, {})


def check_write(workspace: Workspace, tree: Tree, batch: WriteBatch) -> None:
    """Raise if the tree's session or a lock forbids the write.

    This runs in the committing transaction, before anything changes, so it must not refresh a tree.
    """
    _check_session(workspace, tree, batch)
    check_locks(workspace, tree, batch)


def _check_session(workspace: Workspace, tree: Tree, batch: WriteBatch) -> None:
    session = session_rows.find_by_tree(workspace.work_db, tree)
    if session is None:
        return
    require_running(session)
    outdated = session_rows.list_reads(workspace.work_db, session)
    for file in batch.files if batch.cause != FOLLOW_CAUSE else ():
        if not may_write(session, file.path):
            message = f"the session {session.name} may not write {file.path}"
            raise OutOfScope(message, f"it may write {', '.join(session.write)}")
        if outdated.get(file.path) and file.path in tree.files:
            raise VersionConflict(f"{file.path} was updated from the target since it was read", "read it again")


def _check_file(file: FileWrite) -> None:
    targets.check_path(file.path)
    if len(file.content or b"") > CONTENT_BYTES_MAX:
        raise TooLarge(f"{file.path} is larger than the limit of {CONTENT_BYTES_MAX:,} bytes")


def _check_batch(workspace: Workspace, tree: Tree, batch: WriteBatch, replaced: Sequence[FileVersion]) -> None:
    check_write(workspace, tree, batch)
    if batch.expected_revision not in {None, tree.revision}:
        raise VersionConflict(f"{tree.name} has changed since revision {batch.expected_revision}", "read it again")
    for file, latest in zip(batch.files, replaced, strict=True):
        if file.expected_version == 0 and latest.blob:
            raise VersionConflict(f"{file.path} already exists, at version {latest.version}", "update or delete it")
        if file.expected_version and file.expected_version != latest.version:
            by = f" by {latest.author}" if latest.author else ""
            message = f"{file.path} is at version {latest.version}{by}, not {file.expected_version}"
            raise VersionConflict(message, "read it again")
    _check_folders(tree, batch.files)


def _check_folders(tree: Tree, files: Sequence[FileWrite]) -> None:
    added = {file.path for file in files if file.content is not None and file.path not in tree.files}
    if added:
        after = (tree.files.keys() | added) - {file.path for file in files if file.content is None}
        folded = set(map(tree.fold, after)) if tree.fold else after
        if both := folded & paths.list_folders(folded):
            name = tree.respell(min(both))
            raise Conflict(f"{name} cannot be both a file and a folder", "move or delete the existing one")
        if tree.fold and len(folded) < len(after):
            spellings = Spellings(after, tree.fold)
            twins = max(map(spellings.list_files, sorted(added)), key=len)
            if len(twins) > 1:
                raise Conflict(f"{' and '.join(twins)} would be one file on this disk", "rename or delete one of them")


def _plan_steps(workspace: Workspace, batch: WriteBatch, replaced: Sequence[FileVersion]) -> list[_Step]:
    steps = []
    at = times.now()
    for file, old in zip(batch.files, replaced, strict=True):
        new = FileVersion(file.path, 0, at=at, author=batch.author, cause=batch.cause)
        if file.content is not None:
            mode = file.mode or old.mode or REGULAR
            new = replace(
                new,
                blob=hash_blob(file.content, workspace.trees.algorithm),
                mode=mode,
                permissions=file.permissions or (old.permissions if mode == old.mode else None),
                size=len(file.content),
                omitted="secret" if is_secret_file(file.path, file.content) else None,
            )
        steps.append(_Step(old, new, file.content))
    return steps


def _record_steps(
    workspace: Workspace, tree: Tree, row: StoredTree, batch: WriteBatch, steps: Sequence[_Step]
) -> list[FileVersion]:
    store = workspace.store
    replaced = [store.read_latest(row, file.path) for file in batch.files]
    _check_batch(workspace, tree, batch, replaced)
    _move_locks(workspace, tree, batch)
    written = [
        old if old.entry == step.new.entry else store.add_version(row, old, step.new, step.content)
        for step, old in zip(steps, replaced, strict=True)
    ]
    batch.record(store.db)
    return written


def _write_to_rows(workspace: Workspace, tree: VirtualTree, batch: WriteBatch) -> list[FileVersion]:
    store = workspace.store
    with transaction(store.db) as tx:
        store.refresh(tree)
        steps = _plan_steps(workspace, batch, [store.read_latest(tree.row, file.path) for file in batch.files])
        if secret := next((step.new.path for step in steps if step.new.omitted), None):
            raise Sensitive(f"{secret} is a secrets file, which Cortex never stores", "write it on disk")
        written = _record_steps(workspace, tree, tree.row, batch, steps)
        work_file.count_revision(tx)
        store.budget.enforce()
    changes = [step.change for step in steps if step.old.entry != step.new.entry]
    tree.apply(changes)
    tree.note_previous(changes)
    return written


def _write_to_disk(workspace: Workspace, tree: DiskTree, batch: WriteBatch) -> list[FileVersion]:
    store = workspace.store
    names = [file.path for file in batch.files]
    workspace.refresh(tree)
    disk.check_destinations(workspace, tree.root, [PathChange(name, None, None) for name in names])
    row = recording.record_tree(store, tree)
    if tree.fold:  # otherwise another spelling of a file would be taken for an ignored one
        _check_folders(tree, batch.files)
    if batch.cause != "flush":  # a flush already reports an ignored file as a conflict
        _refuse_ignored(workspace, tree, row, batch.files)
    steps = _plan_steps(workspace, batch, recording.keep_current(store, tree, row, names))
    _refuse_data_loss(workspace, tree, batch, steps)
    if not workspace.may_read_secrets and batch.cause != "follow":  # following a target only copies the target's files
        _refuse_exposure(tree, {new.path: b"" if new.mode == LINK else content or b"" for _, new, content in steps})
    if not store.budget.megabytes:
        steps = [step._replace(new=replace(step.new, omitted="budget")) if step.content else step for step in steps]
    written: list[FileVersion] = []
    respellings = plan_respellings(tree, [step.change for step in steps])

    def record(_tx: Tx) -> None:
        written.extend(_record_steps(workspace, tree, row, batch, steps))

    _run_journal(workspace, tree.root, steps, record, {} if batch.updates_index else respellings)
    store.budget.enforce()
    if not (respellings and batch.updates_index):  # until then, a scan would see the old spellings
        workspace.refresh(tree)
    return written


def _refuse_ignored(workspace: Workspace, tree: DiskTree, row: StoredTree, files: Sequence[FileWrite]) -> None:
    """Refuse to replace an ignored file whose content is not recorded. Saving it would make it readable."""
    deleted = FoldedPaths((file.path for file in files if file.content is None and file.path in tree.files), tree.fold)
    for path in (file.path for file in files if file.path not in tree.files and file.path not in deleted):
        entry, _ = targets.read_file(tree.root, path, tree.algorithm)
        if entry and entry.blob != workspace.store.read_latest(row, path).blob:
            message = f"cannot replace {path}: it exists and is ignored, so its content is not saved"
            raise VersionConflict(message, _UNSAVED_HINT)


def _refuse_data_loss(workspace: Workspace, tree: DiskTree, batch: WriteBatch, steps: Sequence[_Step]) -> None:
    """Refuse to destroy content that is not saved, committed or moved to another path."""
    written = {step.new.blob for step in steps}
    limit_bytes = workspace.store.budget.limit_bytes
    for file, (old, _, _) in zip(batch.files, steps, strict=True):
        omitted = old.omitted or ("budget" if 0 < limit_bytes < (old.size or 0) else None)
        if omitted == "secret" and batch.cause in _MERGING_CAUSES and _is_tracked(tree, old.path):
            continue
        if omitted and old.blob not in written and file.expected_version != 0:
            committed = workspace.trees.open_commit(tree.head.commit)
            changed = {change.path for change in workspace.changes(tree, committed)}
            if old.path in changed or old.path not in committed.files:
                message = f"cannot replace or delete {old.path}: its content is not saved ({OMISSION_TEXTS[omitted]})"
                raise Conflict(f"{message}, and could not be restored", _UNSAVED_HINT)


def _is_tracked(tree: DiskTree, path: str) -> bool:
    rules = tree.walker.find_repository(path)
    return rules is not None and rules.is_tracked(path)


def _run_journal(
    workspace: Workspace,
    root: Path,
    steps: Sequence[_Step],
    record: Callable[[Tx], object],
    respellings: dict[str, str],
) -> None:
    contents = {step.new.blob: step.content for step in steps}
    permissions = {step.new.path: step.new.permissions for step in steps if step.new.permissions}
    disk.write_files(workspace, root, [step.change for step in steps], contents.get, record, permissions, respellings)


def _refuse_exposure(tree: DiskTree, written: Mapping[str, bytes]) -> None:
    """Raise Forbidden if a write would expose an ignored file.

    `written` maps each changed path to its new content, which is empty if the file is deleted or becomes a link.
    """
    new_rules = {paths.parent(path): text for path, text in written.items() if Path(path).name.lower() == _RULES_NAME}
    for folder, text in new_rules.items():
        is_harmless = _only_ignores_more(_read_rules(tree.root / folder), text)
        if not is_harmless and any(_list_exposed(tree, folder, new_rules)):
            message = f"cannot change {paths.join(folder, _RULES_NAME)}: an ignored file would become readable"
            raise Forbidden(message, "change it on that machine, or use an admin key for all projects")


def _read_rules(folder: Path) -> bytes:
    """Read a folder's `.gitignore`. Like git, ignore it if it is a link."""
    file = folder / _RULES_NAME
    return file.read_bytes() if file.is_file() and not file.is_symlink() else b""


def _only_ignores_more(old: bytes, new: bytes) -> bool:
    """Check whether the old lines remain in order, and no added line is a negation."""
    remaining = old.removesuffix(b"\n").split(b"\n") if old else []
    for line in new.split(b"\n"):
        if remaining and line == remaining[0]:
            del remaining[0]
        elif line.removeprefix(b"\xef\xbb\xbf").startswith(b"!"):
            return False
    return not remaining


def _list_exposed(tree: DiskTree, top: str, new_rules: Mapping[str, bytes]) -> Iterator[str]:
    """Yield the ignored files below `top` that the new rules would expose, disregarding git's global rules."""
    from cortex.documents.formats.sources import ignore_rules  # loads the importers, which most writes do not need

    def read_folder(folder: str) -> list[ignore_rules.IgnoreFile]:
        place = tree.root / folder
        text = new_rules[folder] if folder in new_rules else _read_rules(place)
        exclude = place / ".git/info/exclude"
        texts = [exclude.read_bytes(), text] if exclude.is_file() else [text]
        return [ignore_rules.parse_ignore_file(place, each) for each in texts if each]

    above = reversed(list(paths.ancestors(top)))
    waiting = [(top, [rules for folder in above for rules in read_folder(folder)])]
    while waiting:
        folder, inherited = waiting.pop()
        rules = inherited + read_folder(folder)
        for entry in list(os.scandir(tree.root / folder)) if (tree.root / folder).is_dir() else ():
            path = paths.join(folder, entry.name)
            is_folder = entry.is_dir(follow_symlinks=False)
            if entry.name == ".git" or path in tree.files or is_in_tool_folder(tree.root, path):
                continue
            if ignore_rules.is_ignored(tree.root / path, rules, is_folder=is_folder):
                continue
            if is_folder:
                waiting.append((path, rules))
            elif tree.walker.is_ignored(path):
                yield path


def _move_locks(workspace: Workspace, tree: Tree, batch: WriteBatch) -> None:
    """Move the locks of renamed paths. Call this in the write's transaction, before the files change.

    Only renames in the main checkout count, because until then other agents know the file by its old path.
    """
    deleted = [file.path for file in batch.files if file.content is None]
    if not deleted or tree.root != workspace.trees.root:
        return
    vacated = set(deleted).union(*map(paths.ancestors, deleted))
    affected = [lease for lease in leases.list_leases(workspace.work_db) if lease.target.path in vacated]
    moves = _find_moves(tree, batch, workspace.trees.algorithm) if affected else {}
    for lease in affected:
        if path := moves.get(lease.target.path):
            leases.move_lease(workspace.work_db, lease, path)


def _find_moves(tree: Tree, batch: WriteBatch, algorithm: str) -> dict[str, str]:
    result = DraftTree(tree)
    for file in batch.files:
        if file.content is None:
            result.remove_file(file.path)
        else:
            result.put_file(file.path, FileEntry(hash_blob(file.content, algorithm)), partial(bytes, file.content))
    renames = find_renames(tree, result, compare_files(tree.files, result.files))
    return renames | find_folder_moves(result, renames)
