"""An exact feed of changed paths on Linux.

The kernel queues an event before the write that caused it returns. Draining the queue at the start of a query therefore
yields every earlier change, with no thread and no delay.
"""

import ctypes
import errno
import os
import select
import struct
import sys
from functools import cache
from pathlib import Path

from cortex.base.system.folder_identity import LOCAL_FILE_SYSTEMS, find_file_system
from cortex.git import paths

# From inotify(7): IN_MODIFY, IN_ATTRIB, IN_CLOSE_WRITE, IN_MOVED_FROM, IN_MOVED_TO, IN_CREATE and IN_DELETE.
_CHANGES = 0x2 | 0x4 | 0x8 | 0x40 | 0x80 | 0x100 | 0x200
_IN_DELETE_SELF = 0x400
_IN_MOVE_SELF = 0x800
_IN_Q_OVERFLOW = 0x4000
_IN_ONLYDIR = 0x1000000
_IN_DONT_FOLLOW = 0x2000000
_IN_EXCL_UNLINK = 0x4000000
_MASK = _CHANGES | _IN_DELETE_SELF | _IN_MOVE_SELF | _IN_ONLYDIR | _IN_DONT_FOLLOW | _IN_EXCL_UNLINK
_EVENT = struct.Struct("iIII")
_READ_BYTES = 1 << 16
_READS_MAX = 64


class ChangeFeed:
    """A watcher for the folders of one tree. Once `failure` is set, it reports that everything may have changed."""

    def __init__(self, root: Path, *, enabled: bool) -> None:
        self.failure: str | None = None
        self._root = root
        self._handle = -1
        self._folders: dict[int, str] = {}
        self._watches: dict[str, int] = {}
        self._local_devices: set[int] = set()
        if not enabled:
            self.failure = "only the worker process watches files"
        elif sys.platform != "linux":
            self.failure = "this system has no exact change feed"
        else:
            self._handle = _load_libc().inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
            if self._handle < 0:
                self.failure = f"inotify is not available ({os.strerror(ctypes.get_errno())})"

    def watch(self, folder: str, device: int) -> None:
        """Start watching a folder. Call this before listing the folder, so that no change is missed in between."""
        if self.failure:
            return
        if device not in self._local_devices:
            kind = find_file_system(self._root / folder)
            if kind not in LOCAL_FILE_SYSTEMS:
                self.fail(f"the file system ({kind}) may not report every change")
                return
            self._local_devices.add(device)
        watch = _load_libc().inotify_add_watch(self._handle, os.fsencode(f"{self._root}/{folder}".rstrip("/")), _MASK)
        if watch >= 0:
            self._folders[watch] = folder
            self._watches[folder] = watch
        elif ctypes.get_errno() not in {errno.ENOENT, errno.ENOTDIR, errno.EACCES, errno.ENAMETOOLONG}:
            self.fail("the limit fs.inotify.max_user_watches is reached")

    def unwatch(self, folder: str) -> None:
        watch = self._watches.pop(folder, -1)
        if self._folders.get(watch) == folder:
            del self._folders[watch]
            _load_libc().inotify_rm_watch(self._handle, watch)

    def has_events(self) -> bool | None:
        """Check whether `drain` has changes to report. Return None if the feed is inactive and a scan is needed."""
        if sys.platform != "linux" or "" not in self._watches:
            return None
        poller = select.poll()
        poller.register(self._handle, select.POLLIN)
        return bool(poller.poll(0))

    def drain(self) -> set[str]:
        """Return the paths that changed since the last call. The root, "", means that anything may have changed."""
        changed: set[str] = set()
        for _ in range(_READS_MAX if "" in self._watches else 0):
            try:
                self._decode(os.read(self._handle, _READ_BYTES), changed)
            except BlockingIOError:
                return changed
        return changed | {""}

    def close(self) -> None:
        self.fail("the tree is closed")

    def _decode(self, events: bytes, changed: set[str]) -> None:
        offset = 0
        while offset < len(events):
            watch, mask, _, length = _EVENT.unpack_from(events, offset)
            offset += _EVENT.size + length
            name = os.fsdecode(events[offset - length : offset].rstrip(b"\0"))
            if mask & _IN_Q_OVERFLOW:
                changed.add("")
            elif (folder := self._folders.get(watch)) is not None:
                changed.add(paths.join(folder, name) if name else folder)

    def fail(self, reason: str) -> None:
        if self._handle >= 0:
            os.close(self._handle)
        self.failure = reason
        self._handle = -1
        self._folders.clear()
        self._watches.clear()


@cache
def _load_libc() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)
