"""Moving locks along with the files and folders that a write through Cortex renames."""

from functools import partial

from cortex.code.locks import leases
from cortex.code.merge.worktree.drafts import DraftTree
from cortex.code.merge.worktree.renames import find_folder_moves, find_renames
from cortex.code.trees.tree import Tree
from cortex.code.workspaces.workspace import Workspace
from cortex.code.writing.batch import WriteBatch
from cortex.git import paths
from cortex.git.blobs import hash_blob
from cortex.git.model import FileEntry, compare_files


def move_locks(workspace: Workspace, tree: Tree, batch: WriteBatch) -> None:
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
