"""Merging single files in a child process, with a cache of recent results."""

import hashlib
from collections.abc import Callable
from contextlib import suppress
from weakref import WeakKeyDictionary

import msgspec

from cortex.base.system.child_process import ChildProcess, LimitedProcess
from cortex.code.merge.results import FileMerge
from cortex.code.merge.worktree.merge_orders import MERGER_BYTES_MAX, MERGER_MODULE, MergeOrder, UseCheckOrder
from cortex.code.workspaces.workspace import Workspace
from cortex.errors import Unavailable

_CACHE_BYTES_MAX = 4 << 20

# Results are cached because the preview, each resolution and the merge itself all merge the same files.
_answers: WeakKeyDictionary[Workspace, dict[bytes, bytes]] = WeakKeyDictionary()


class FileMerger:
    """The merger process of one job. It starts on first use, and the caller must close it."""

    def __init__(self, workspace: Workspace, check_cancelled: Callable[[], None]) -> None:
        self._answers = _answers.setdefault(workspace, {})
        self._git = workspace.trees.git
        self._check_cancelled = check_cancelled
        self._process: ChildProcess | None = None

    def is_declared_binary(self, path: str) -> bool:
        """Check whether git's attributes forbid merging a file as text."""
        with suppress(Unavailable):  # merges also work without git
            output = self._git.run("check-attr", "-z", "merge", "--", path) if self._git else ""
            return output.endswith(("\0unset\0", "\0binary\0"))
        return False

    def merge(self, order: MergeOrder) -> FileMerge | None:
        answer = self._ask(order)
        return msgspec.msgpack.decode(answer, type=FileMerge) if answer else None

    def check_uses(self, order: UseCheckOrder) -> list[tuple[int, str]] | None:
        """Return the broken lines, each with its cause, or None if the process ran out of time or memory."""
        answer = self._ask(order)
        return msgspec.msgpack.decode(answer, type=list[tuple[int, str]]) if answer else None

    def _ask(self, order: MergeOrder | UseCheckOrder) -> bytes | None:
        self._check_cancelled()
        request = msgspec.msgpack.encode(order)
        key = hashlib.blake2b(request).digest()
        answer = self._answers.get(key)
        if answer is None:
            self._process = self._process or LimitedProcess(MERGER_MODULE, bytes_max=MERGER_BYTES_MAX)
            answer = self._process.ask(request)
            if not answer:
                self.close()
                return None
            self._answers[key] = answer
            if sum(map(len, self._answers.values())) > _CACHE_BYTES_MAX:
                self._answers.clear()
        return answer

    def close(self) -> None:
        if self._process is not None:
            self._process.close()
            self._process = None
