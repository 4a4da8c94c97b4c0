"""The `path` argument of searches and of queries for uses."""

import posixpath
from fnmatch import fnmatchcase

from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.unindexed import list_nested_repositories
from cortex.code.workspaces.access import OpenedTree
from cortex.errors import NotFound
from cortex.git.paths import is_at_or_below


class PathFilter:
    """A file, folder or glob. None allows every file. Raises NotFound if the path is not in the tree."""

    def __init__(self, inquiry: Inquiry, path: str | None) -> None:
        view = inquiry.view
        self._path = OpenedTree(inquiry.workspace, view, inquiry.folder).locate(path) if path else ""
        self._globs: set[str] = set()
        if path and not view.has_file(self._path) and not view.has_folder(self._path):
            for nested in list_nested_repositories(view):
                if is_at_or_below(self._path, nested) or is_at_or_below(nested, self._path):
                    raise NotFound(
                        f"cannot search {path}: {nested} is a separate repository", "run the query inside it"
                    )
            if not any(sign in path for sign in "*?["):
                raise NotFound(f"no such file or folder: {path}", "pass a path in the tree, or a glob")
            self._globs = {self._path, self._path.replace("**/", "")}
            if "/" not in path:
                self._globs.add(posixpath.join(inquiry.folder, "*", path))

    def allows(self, path: str) -> bool:
        if self._globs:
            return any(fnmatchcase(path, glob) for glob in self._globs)
        return not self._path or f"{path}/".startswith(f"{self._path}/")
