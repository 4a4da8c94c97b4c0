"""Renames by letter case in a session's folder that git has not seen, because the disk ignores case."""

from cortex.base.system.name_folding import fold_form
from cortex.code.journal.index_spelling import rename_entries
from cortex.code.trees.disk_tree import DiskTree
from cortex.git import paths


def stage_case_renames(tree: DiskTree) -> bool:
    """Stage the renames done without `git mv`, since they are the session's work too. Return whether there were any.

    A checkout can leave a folder under the name that it had in an earlier commit, so such a name is no rename.
    """
    git = tree.git
    rules = tree.walker.repositories.get("")
    if not (git and rules):
        return False
    names = {}
    for path, on_disk in tree.walker.respelled.items():
        if fold_form(path) == fold_form(on_disk):
            continue
        was_committed = path not in tree.files and git.run(
            "--literal-pathspecs", "rev-list", "-1", "HEAD", "--", on_disk
        )
        if not was_committed:
            names[path] = on_disk.rpartition("/")[2]

    def respell(path: str) -> str:
        folder, _, name = path.rpartition("/")
        return paths.join(folder and respell(folder), names.get(path, name))

    renames = {path: new for path in (rules.tracked.files if names else ()) if (new := respell(path)) != path}
    rename_entries(git, renames)
    return bool(renames)
