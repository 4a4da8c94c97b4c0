"""One change feed for all worktrees that the watcher has closed, since inotify instances are limited per user."""

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from cortex.code.trees.inotify import ChangeFeed
from cortex.git import paths

WATCHED_FOLDERS_MAX = 20_000
# Other programs need watches too, so idle worktrees use at most the user's limit divided by this number.
_WATCHES_PART = 8


class IdleFeed:
    """A feed that reports which idle worktrees were written to. Their folders are named relative to `origin`."""

    def __init__(self, origin: Path) -> None:
        self._origin = origin
        self._feed: ChangeFeed | None = None
        self._roots_by_folder: dict[str, Path] = {}
        self._folders_by_root: dict[Path, list[str]] = {}
        self._folders_max = min(WATCHED_FOLDERS_MAX, _read_watch_limit() // _WATCHES_PART)

    def covers(self, root: Path) -> bool:
        return root in self._folders_by_root and self._feed is not None and not self._feed.failure

    def watch(self, root: Path, files: Iterable[str]) -> None:
        """Watch the folders that hold these files of a worktree, if there is room for all of them."""
        self.unwatch(root)
        parents = {"", *map(paths.parent, files)}
        inner = parents.union(*map(paths.ancestors, parents))
        if len(self._roots_by_folder) + len(inner) > self._folders_max:
            return
        with suppress(OSError):  # the worktree was removed in the meantime
            self._feed = self._feed or ChangeFeed(self._origin, enabled=True)
            self._feed.watch("", self._origin.stat().st_dev)
            top = os.path.relpath(root, self._origin)
            device = root.stat().st_dev
            self._folders_by_root[root] = [f"{top}/{folder}".removesuffix("/") for folder in inner]
            for folder in self._folders_by_root[root]:
                self._feed.watch(folder, device)
                self._roots_by_folder[folder] = root

    def unwatch(self, root: Path) -> None:
        for folder in self._folders_by_root.pop(root, ()):
            if self._roots_by_folder.pop(folder, None) and self._feed:
                self._feed.unwatch(folder)

    def drain(self) -> set[Path]:
        """Return the worktrees that changed since the last call. Periodic scans find changes lost in an overflow."""
        changed = self._feed.drain() if self._feed else ()
        return {root for path in changed if (root := self._roots_by_folder.get(paths.parent(path)))}

    def close(self) -> None:
        if self._feed:
            self._feed.close()


def _read_watch_limit() -> int:
    try:
        return int(Path("/proc/sys/fs/inotify/max_user_watches").read_bytes())
    except OSError, ValueError:  # not Linux
        return 0
