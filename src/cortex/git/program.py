"""A wrapper for the git program. Its queries take no locks, run no hooks or filters, and contact no remote."""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from pathlib import Path
from typing import NamedTuple

from cortex.base.system.git_program import read_neutral_environment
from cortex.base.system.git_runner import describe_failure, run_git, start_git
from cortex.base.system.name_folding import find_fold
from cortex.errors import TooLarge, Unavailable
from cortex.git import paths
from cortex.git.blobs import CONTENT_BYTES_MAX, stamp_file
from cortex.git.git_layout import (
    PARTIAL_CLONE_HINT,
    GitFolders,
    find_git_folders,
    has_no_links,
    is_partial_clone,
    read_text,
)
from cortex.git.model import SUBMODULE, FileEntry
from cortex.git.packed_files import TreeFiles, collect_files, collect_paths

_STREAM_BYTES = 512 << 10
_VARIABLES = {"GIT_OPTIONAL_LOCKS": "0", "GIT_NO_LAZY_FETCH": "1", "GIT_ALLOW_PROTOCOL": "", "LC_ALL": "C"}
_OPTIONS = {
    "core.fsmonitor": "",
    "core.fsyncMethod": "fsync",  # the default on macOS leaves the data in the drive's cache
    "core.safecrlf": "false",
    "core.deltaBaseCacheLimit": "8m",
    "core.packedGitWindowSize": "4m",
    "core.packedGitLimit": "16m",
    "core.bigFileThreshold": "16m",
}
_OBJECT_ID = re.compile(r"[0-9a-f]{40}|[0-9a-f]{64}")
_MISSING_OBJECT = re.compile("fetch|promisor|transport|object|tree")
_BRANCH_PREFIX = "refs/heads/"
# One pattern for each field of `TrackedPaths`. Entries have the form "NUL tag mode blob stage TAB path".
_TRACKED_PATTERNS = [re.compile(rf"\0{start}[^\t]*\t([^\0]*)") for start in ("", f". {SUBMODULE:o} ", "S ")]


class GitHead(NamedTuple):
    """The checked-out branch and commit. `branch` is None if HEAD is detached, and `commit` before the first commit."""

    branch: str | None = None
    commit: str | None = None


class TrackedPaths(NamedTuple):
    """The paths in git's index, with the subsets that are submodules and that are marked skip-worktree."""

    files: AbstractSet[str]
    submodules: set[str]
    skip_worktree: set[str]


class Git:
    """The git program, run in one worktree or bare repository. Its methods raise Unavailable if git fails."""

    def __init__(self, root: Path, folders: GitFolders) -> None:
        self.root = root
        self.folders = folders
        self._object_reader: subprocess.Popen[bytes] | None = None
        self._packed_head: tuple[object, str | None] = None, None
        # The repository that holds each submodule's objects. It is in this worktree, or in a sibling that has it
        # checked out.
        self.submodules: dict[str, Git] = {}

    def run(self, *arguments: str, stdin: bytes = b"", writing: dict[str, str] | None = None) -> str:
        """Run a git command and return its output. For a query, exit code 1 ("nothing found") is not a failure.

        Pass `writing`, a dict of extra environment variables, for a command that changes the repository. Such a command
        runs outside this process group, since a killed git leaves its lock files behind.
        """
        return os.fsdecode(self._execute(arguments, stdin, writing, subprocess.PIPE))

    def stream(self, *arguments: str, separator: bytes = b"\0", stdin: bytes = b"") -> Iterator[str]:
        """Run a query whose output grows with the repository. Yield it in parts that are cut before a separator."""
        read_end, write_end = os.pipe()
        with ThreadPoolExecutor(1, "cortex-git") as thread, os.fdopen(read_end, "rb") as output:
            running = thread.submit(copy_context().run, self._execute, arguments, stdin, None, write_end)
            running.add_done_callback(lambda _: os.close(write_end))
            rest = b""
            while block := output.read(_STREAM_BYTES):
                block = rest + block
                end = max(block.rfind(separator), 0) if output.peek() else 0
                rest = block[end:]
                if end:
                    yield os.fsdecode(block[:end])
            running.result()
            yield os.fsdecode(rest)

    def _execute(self, arguments: Sequence[str], stdin: bytes, writing: dict[str, str] | None, stdout: int) -> bytes:
        done = run_git(
            self.root,
            *make_config_arguments(_OPTIONS),
            *arguments,
            stdin=stdin,
            stdout=stdout,
            env=self._build_environment() | (writing or {}),
            is_detached=writing is not None,
            ok_codes=None,
        )
        if done.returncode not in ({0, 1} if writing is None else {0}):
            reason = done.stderr.decode("utf-8", "replace").partition("\n")[0]
            raise Unavailable(describe_failure(self.root, done.stderr), self._advise(reason))
        return done.stdout

    def read_head(self) -> GitHead:
        """Return the current branch and commit. Git is run only if the reference is packed or missing."""
        head = read_text(self.folders.private / "HEAD")
        if _OBJECT_ID.fullmatch(head):
            return GitHead(None, head)
        reference = head.removeprefix("ref: ")
        if reference == f"{_BRANCH_PREFIX}.invalid":  # the placeholder in repositories that use reftable
            reference = self.run("symbolic-ref", "--quiet", "HEAD").strip()
        loose = read_text(self.folders.common / reference)
        commit = loose if _OBJECT_ID.fullmatch(loose) else self._find_packed_head(reference, loose)
        return GitHead(paths.printable(reference.removeprefix(_BRANCH_PREFIX)) or None, commit)

    def find_commit(self, revision: str) -> str | None:
        if revision.startswith("-") or not revision.isprintable():
            return None
        answer = self.run("cat-file", "--batch-check=%(objectname)", stdin=f"{revision}^{{commit}}\n".encode()).strip()
        return answer if _OBJECT_ID.fullmatch(answer) else None

    def find_respelled_branch(self, branch: str) -> str | None:
        """Return an existing branch that this disk would confuse with `branch`. Git keeps each branch in a file."""
        if (fold := find_fold(self.folders.common)) is None:
            return None
        names = self.run("for-each-ref", "--format=%(refname:lstrip=2)", _BRANCH_PREFIX).splitlines()
        return None if branch in names else next((name for name in names if fold(name) == fold(branch)), None)

    def find_merge_base(self, one: str, other: str) -> str | None:
        return self.run("merge-base", one, other).strip() or None

    def list_commit(self, commit: str) -> TreeFiles:
        """Return the files of a commit, including those of its checked-out submodules."""
        return collect_files(self._read_commit(commit))

    def _read_commit(self, commit: str) -> Iterator[tuple[str, FileEntry]]:
        parts = self.stream("ls-tree", "-r", "-z", "--full-tree", commit)
        for line in (line for part in parts for line in part.split("\0") if line):
            details, _, path = line.partition("\t")
            mode, _, blob = details.split()
            if paths.printable(path) != path or ".." in path.split("/"):
                continue
            if int(mode, 8) != SUBMODULE:
                yield path, FileEntry(blob, int(mode, 8))
            elif (submodule := self._find_submodule(path)) and submodule.find_commit(blob):
                yield from ((f"{path}/{inner}", entry) for inner, entry in submodule.list_commit(blob).items())

    def open_submodule(self, path: str) -> Git | None:
        root = self.root / path
        folders = find_git_folders(root) if has_no_links(root) and root != self.root else None
        return Git(root, folders) if folders and folders.private != root else None

    def list_tracked(self) -> TrackedPaths:
        """Return the paths in git's index. `clean_files` reads the blob ids separately."""
        files: list[str] = []
        submodules: list[str] = []
        skip_worktree: list[str] = []
        for part in self.stream("ls-files", "--stage", "-t", "-z"):
            listing = "\0" + part
            for matches, pattern in zip((files, submodules, skip_worktree), _TRACKED_PATTERNS, strict=True):
                matches.extend(map(sys.intern, pattern.findall(listing)))
        return TrackedPaths(collect_paths(files), set(submodules), set(skip_worktree))

    def select_ignored(self, candidates: Iterable[str]) -> set[str]:
        """Return the paths that git ignores. The `./` prefix keeps a leading colon from being pathspec magic."""
        names = os.fsencode("".join(f"./{path}\0" for path in candidates))
        matches = self.run("check-ignore", "--no-index", "--stdin", "-z", stdin=names) if names else ""
        return {path.removeprefix("./") for path in matches.split("\0")[:-1]}

    def read_config(self) -> dict[str, str]:
        pairs = (item.partition("\n") for item in self.run("config", "--list", "-z").split("\0"))
        return {name: value for name, _, value in pairs}

    def hash_as_committed(self, files: Sequence[str]) -> list[str]:
        """Return blob ids after git's built-in conversions: line endings, `ident` and `working-tree-encoding`."""
        quoted = "".join('"' + "".join(f"\\{byte:03o}" for byte in os.fsencode(path)) + '"\n' for path in files)
        return self.run(*self.disable_filters(), "hash-object", "--stdin-paths", stdin=quoted.encode()).split()

    def list_dirty(self, *, with_staged_deletions: bool = True) -> list[tuple[str, bool]]:
        """Return all submodules and the paths that `git status` reports, each with whether it is tracked."""
        options = ("--porcelain", "-z", "--untracked-files=all", "--no-renames", "--ignore-submodules=all")
        lines = self.run(*self.disable_filters(), "status", *options).split("\0")[:-1]
        lines = [line for line in lines if with_staged_deletions or not line.startswith("D ")]
        submodules = self.list_tracked().submodules if (self.root / ".gitmodules").exists() else ()
        return [(line[3:], not line.startswith("??")) for line in lines] + [(path, True) for path in submodules]

    def read_sizes(self, objects: Sequence[str]) -> list[int | None]:
        """Return the size of each object, or None for an object that git does not have."""
        names = "".join(f"{name}\n" for name in objects).encode()
        sizes = self.run("--no-replace-objects", "cat-file", "--batch-check=%(objectsize)", "--buffer", stdin=names)
        return [int(size) if size.isdigit() else None for size in sizes.splitlines()]

    def read_blob(self, blob: str) -> bytes | None:
        """Read a blob from this repository or a submodule. Return None if it is missing. Raises TooLarge."""
        content = self._read_object(blob) if _OBJECT_ID.fullmatch(blob) else None
        for submodule in self.submodules.values():
            if content is None:
                content = submodule.read_blob(blob)
        return content

    def close(self) -> None:
        """End the process that `read_blob` started. The next read starts another."""
        reader = self._object_reader
        self._object_reader = None
        if reader is not None:
            with suppress(OSError), reader:
                reader.kill()
        for submodule in self.submodules.values():
            submodule.close()

    def _advise(self, failure: str) -> str:
        if "dubious ownership" in failure or "unsafe repository" in failure:
            folder = shlex.quote(self.root.as_posix())
            return f"if you trust its owner, run `git config --global --add safe.directory {folder}`"
        if is_partial_clone(self.folders.common) and _MISSING_OBJECT.search(failure):
            return PARTIAL_CLONE_HINT
        return "run `git status` there to see the problem"

    def _find_packed_head(self, reference: str, loose: str) -> str | None:
        """Return the commit of a packed HEAD. To avoid running git, it is cached until `packed-refs` changes."""
        stamp = stamp_file(self.folders.common / "packed-refs")
        if loose or stamp is None or self._packed_head[0] != (reference, stamp):
            commit = self.find_commit("HEAD")
            # If HEAD has moved in the meantime, the commit is not that of the packed reference, so do not cache it.
            is_packed = read_text(self.folders.private / "HEAD") == f"ref: {reference}" and not (
                loose or read_text(self.folders.common / reference)
            )
            self._packed_head = (reference, stamp) if is_packed else None, commit
        return self._packed_head[1]

    def disable_filters(self) -> list[str]:
        """Return the arguments that keep a git command from running the repository's filters."""
        names = [name for name in self.read_config() if name.startswith("filter.")]
        if any("=" in name for name in names):
            raise Unavailable(f"a git filter in {self.root} has '=' in its name and cannot be turned off", "rename it")
        return make_config_arguments(dict.fromkeys(names, ""))

    def _find_submodule(self, path: str) -> Git | None:
        if (known := self.submodules.get(path)) and find_git_folders(known.root) != known.folders:
            self.submodules.pop(path).close()
        if path not in self.submodules and (opened := self.open_submodule(path)):
            self.submodules[path] = opened
        return self.submodules.get(path)

    def _read_object(self, blob: str) -> bytes | None:
        reader = self._object_reader
        if reader is None:
            arguments = [*make_config_arguments(_OPTIONS), "cat-file", "--batch"]
            reader = start_git(self.root, *arguments, env=self._build_environment(), stderr=subprocess.DEVNULL)
            self._object_reader = reader
        assert reader.stdin is not None
        assert reader.stdout is not None
        with suppress(OSError):  # if git has exited, the empty response below handles it
            reader.stdin.write(f"{blob}\n".encode())
            reader.stdin.flush()
        match reader.stdout.readline().split():
            case [_, b"missing"]:
                return None
            case [_, b"blob", size] if int(size) > CONTENT_BYTES_MAX:
                self.close()
                raise TooLarge(f"the file has {int(size):,} bytes; the limit is {CONTENT_BYTES_MAX:,}")
            case [_, b"blob", size]:
                content = reader.stdout.read(int(size))
                if reader.stdout.read(1):
                    return content
        self.close()
        return None

    def _build_environment(self) -> dict[str, str]:
        return read_neutral_environment() | _VARIABLES | {"GIT_CEILING_DIRECTORIES": str(self.root.parent)}


def make_config_arguments(options: dict[str, str]) -> list[str]:
    return [part for name, value in options.items() for part in ("-c", f"{name}={value}")]
