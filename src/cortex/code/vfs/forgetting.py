"""Erasing stored content from the workspace database, the index and their write-ahead logs."""

from collections import defaultdict
from collections.abc import Iterator

import apsw

from cortex.code import work_file
from cortex.code.context import JobContext
from cortex.code.storage import transaction
from cortex.code.versions import rows
from cortex.code.vfs import jobs, results
from cortex.code.vfs.opening import VersionedTree, open_versions
from cortex.code.workspaces import access, registry
from cortex.code.workspaces.workspace import Workspace
from cortex.db.connect import Tx
from cortex.errors import Invalid, NotFound
from cortex.git.paths import is_at_or_below


def forget_versions(ctx: JobContext, job: jobs.ForgetVersions) -> results.ForgottenVersions:
    """Erase versions. The databases are rewritten even if nothing matches, so that a rerun finishes a killed run."""
    with open_versions(ctx, job, job.path) as opened:
        workspace = opened.workspace
        db = opened.store.db
        roots = {tree.root for tree in (opened.tree, *workspace.siblings(opened.tree, ctx.progress)) if tree.root}
        names = _map_blobs_to_paths(opened)
        blobs = _choose_blobs(opened, job, names)
        chosen = sorted({path for blob in blobs for path in names.get(blob, ())})
        if not (job.recursive or job.containing or job.dry_run or opened.locate(job.path or "/") in chosen):
            raise Invalid(f"{job.path} is a folder, and erasing cannot be undone", "add `recursive`")
        remaining = sorted(map(str, workspace.folder.glob("*.bak*")))  # databases replaced by `cortex restore`
        for root in sorted(roots):
            if row := rows.find_tree(db, opened.store.name_root(root)):
                remaining += [str(root / path) for path in chosen if opened.store.read_latest(row, path).blob in blobs]
        stored = blobs.intersection(work_file.list_contents(db))
        if not job.dry_run:
            ctx.discard(workspace.searcher_key)
            erase_contents(workspace, stored)
        return results.ForgottenVersions(contents=len(stored), paths=chosen, remaining=remaining, dry_run=job.dry_run)


def forget_text(ctx: JobContext, job: jobs.ForgetText) -> results.ForgottenVersions:
    """Erase versions for `cortex forget` and `project delete`. A workspace's folder need not exist any more."""
    text = (job.containing or "").casefold()
    contents = 0
    paths: list[str] = []
    remaining: list[str] = []
    listed = registry.list_workspaces(ctx.settings.folder, for_change=True)
    for record in listed.workspaces:
        if job.project not in (None, record.project):
            continue
        with access.use_workspace(ctx, record) as workspace:
            db = workspace.work_db
            blobs = {blob for blob in work_file.list_contents(db) if not text or text in _read_folded(db, blob)}
            only_copies = {(blob, name) for blob, name in _list_stored_files(workspace) if blob in blobs}
            remaining += sorted(f"{record.name}: {name}" for _, name in only_copies)
            blobs -= {blob for blob, _ in only_copies}
            contents += len(blobs)
            names = {path for blob, path in db.execute("SELECT DISTINCT oid, path FROM version") if blob in blobs}
            if blobs:
                paths += [f"{record.name}: {name}" for name in sorted(names) or ["earlier files"]]
            if blobs and not job.dry_run:
                ctx.discard(workspace.searcher_key)
                erase_contents(workspace, blobs)
    remaining += listed.unreadable
    return results.ForgottenVersions(contents=contents, paths=paths, remaining=remaining, dry_run=job.dry_run)


def _list_stored_files(workspace: Workspace) -> Iterator[tuple[str, str]]:
    """Yield the blob and the name of each current file of a fork or a snapshot. It may exist nowhere else."""
    db = workspace.work_db
    for tree in rows.list_trees(db):
        if tree.kind != "disk":
            blobs = {path: entry.blob for path, entry in workspace.store.read_listing(tree.base).items()}
            blobs.update(db.execute("SELECT path, oid FROM version WHERE tree = ? ORDER BY number", (tree.id,)))
            yield from ((blob, f"{path} in {tree.name}") for path, blob in blobs.items())


def _read_folded(db: Tx, blob: str) -> str:
    return (work_file.read_content(db, blob) or b"").decode(errors="replace").casefold()


def erase_contents(workspace: Workspace, blobs: set[str]) -> None:
    """Delete contents and all data derived from them. Reset the index, since its segments cannot be scrubbed."""
    with transaction(workspace.work_db) as tx:
        work_file.erase_contents(tx, blobs)
    workspace.index.reset()
    workspace.check_index()
    workspace.trim()
    # The workspace database overwrites deleted data, so only the write-ahead logs still contain old pages.
    for db in (workspace.work_db, workspace.index.db):
        db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)


def _map_blobs_to_paths(opened: VersionedTree) -> dict[str, set[str]]:
    names = defaultdict(set)
    for blob, path in opened.store.db.execute("SELECT oid, path FROM version WHERE oid NOT NULL"):
        names[blob].add(path)
    for base in {row.base for row in rows.list_trees(opened.store.db)}:
        for path, entry in opened.store.read_listing(base).items():
            names[entry.blob].add(path)
    return names


def _choose_blobs(opened: VersionedTree, job: jobs.ForgetVersions, names: dict[str, set[str]]) -> set[str]:
    db = opened.store.db
    top = opened.locate(job.path or "/", historic=True)
    if job.version:
        blobs = {opened.require_file(top, job.version).blob or ""}
    elif top:
        fold = opened.tree.fold or str  # all spellings of a name are one file to the user
        blobs = {blob for blob, known in names.items() if any(is_at_or_below(fold(path), fold(top)) for path in known)}
        if not blobs:
            raise NotFound(f"no version of {top} was recorded", "--containing finds versions by their text")
    else:
        blobs = set(work_file.list_contents(db))
    if job.containing:
        return {blob for blob in blobs if job.containing.encode() in (work_file.read_content(db, blob) or b"")}
    return blobs
