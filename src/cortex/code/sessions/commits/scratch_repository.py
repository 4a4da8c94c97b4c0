"""A temporary repository in which commits are created, so that hooks and filters never touch the user's checkout.

It borrows the target's objects, and has a copy of its configuration and references. Hooks therefore see the name of
the real branch, and a failure leaves nothing behind.
"""

import os
import re
import shutil
from collections.abc import Iterable, Mapping
from pathlib import Path

from cortex.code.commands.scratch import export_files
from cortex.code.journal import targets
from cortex.code.journal.branch_moves import format_index_entries, read_index
from cortex.code.sessions.landing import read_tree_changes
from cortex.code.trees.tree import Tree
from cortex.errors import Unavailable
from cortex.git import blobs
from cortex.git.git_layout import GitFolders
from cortex.git.model import LINK, SUBMODULE, FileEntry, PathChange
from cortex.git.program import Git

# Files as git stores them: after filters and line-ending conversion. None is a missing file.
type Entries = Mapping[str, FileEntry | None]

GIT_VERSION_MIN = (2, 34)

_OPTIONS = {
    "core.hooksPath": os.devnull,
    "core.splitIndex": "false",
    "core.fsmonitor": "false",
    "core.untrackedCache": "false",
    "index.sparse": "false",
    "submodule.recurse": "false",
    "gc.auto": "0",
    "maintenance.auto": "false",
    "i18n.commitEncoding": "UTF-8",
}
_OWN_OPTIONS = re.compile(r"core\.(repositoryformatversion|bare|worktree)$|(extensions|include|includeif)\.")
# Every other folder in `.git` belongs to a tool, such as Git LFS or git-crypt, and is shared.
_OWN_FOLDERS = {"objects", "refs", "reftable", "logs", "worktrees", "modules", "info", "rr-cache", "sequencer"}


class ScratchRepository:
    """A repository in `folder`, used instead of `origin`'s worktree. Methods raise Unavailable and OSError."""

    def __init__(self, folder: Path, origin: Git, algorithm: str, environ: Mapping[str, str]) -> None:
        self.origin = origin
        self.algorithm = algorithm
        self.environ = dict(environ)
        self.folder = folder
        self.root = folder / "checkout" / origin.root.name
        self.git = Git(self.root, GitFolders(self.root / ".git", self.root / ".git"))
        self._require_git()
        for name in ("objects/info", "refs/heads", "info"):
            (self.root / ".git" / name).mkdir(parents=True)
        self._copy_settings()
        self._start: str | None = None

    def run(self, *arguments: str, stdin: bytes = b"", variables: Mapping[str, str] | None = None) -> str:
        return self.git.run(*arguments, stdin=stdin, writing={**self.environ, "LC_ALL": "C", **(variables or {})})

    def reset(self, branch: str | None, start: str | None) -> None:
        """Put HEAD on a branch at the commit `start`. Its attributes then decide how files are converted."""
        own = self.git.folders.common
        self._start = start
        references = self.origin.run("for-each-ref", "--format=%(objectname) %(refname)").splitlines()
        lines = [line for line in references if line.partition(" ")[2] != f"refs/heads/{branch}"]
        lines += [f"{start} refs/heads/{branch}"] if start and branch else []
        shutil.rmtree(own / "refs")
        (own / "refs").mkdir()
        (own / "packed-refs").write_bytes(os.fsencode("".join(f"{line}\n" for line in lines)))
        (own / "HEAD").write_bytes(os.fsencode(f"ref: refs/heads/{branch}\n" if branch else f"{start}\n"))

    def clear(self) -> None:
        """Remove all files, and fill the index from the start commit."""
        for child in self.root.iterdir():
            if child.name != ".git":
                shutil.rmtree(child) if targets.is_folder(child) else child.unlink()
        self.run("read-tree", self._start or "--empty")

    def stage(self, entries: Entries) -> None:
        like = blobs.hash_blob(b"", self.algorithm)
        self.run("update-index", "-z", "--index-info", stdin=format_index_entries(list(entries.items()), like))

    def store_files(self, tree: Tree, paths: Iterable[str], attributes: Entries) -> dict[str, FileEntry]:
        """Add files as `git add` would, and return their entries. `attributes` are changed `.gitattributes` files."""
        files = {path: tree.files[path] for path in paths}
        if not files:
            return {}
        self.clear()
        if attributes:
            self.stage(attributes)
        export_files(self.root, files, tree.read)
        self.run("update-index", "--add", "--replace", "-z", "--stdin", stdin=_join(files))
        index = read_index(self.git)
        return {path: index[path][1] for path in files}

    def load_files(self, entries: Mapping[str, FileEntry], commit: str | None = None) -> dict[str, bytes | None]:
        """Return the content that a checkout would give each file, or None if it is too large."""
        if not entries:
            return {}
        self.clear()
        if commit:
            self.run("read-tree", commit)
        self.stage(entries)
        self.check_out(entries)
        return {path: targets.read_file(self.root, path, self.algorithm)[1] for path in entries}

    def check_out(self, entries: Entries) -> None:
        """Make these files match the index, even outside a sparse checkout."""
        for path in (path for path, entry in entries.items() if entry is None):
            if targets.read_file(self.root, path, self.algorithm)[0]:
                (self.root / path).unlink()
        present = [path for path, entry in entries.items() if entry and entry.mode != SUBMODULE]
        self.run("checkout-index", "--force", "--index", "-z", "--stdin", stdin=_join(present))

    def read_version(self, path: str, entry: FileEntry) -> bytes | None:
        """Return one version's content as it would be on disk, or None if it is unavailable or too large."""
        size = self.git.read_sizes([entry.blob])[0]
        if size is None or size > blobs.CONTENT_BYTES_MAX or entry.mode in {LINK, SUBMODULE}:
            return None
        return self.load_files({path: entry})[path]

    def store_version(self, path: str, content: bytes) -> str:
        draft = Tree("", "", "virtual", lambda _blob: content)
        draft.replace_files({path: FileEntry("")})
        return self.store_files(draft, [path], {})[path].blob

    def list_changes(self, old: str | None, new: str) -> list[PathChange]:
        return read_tree_changes(self.git, old or self.run("mktree").strip(), new)

    def export_files(self, commit: str, paths: Iterable[str], folder: Path) -> None:
        """Write files of a commit below `folder`, as a checkout would."""
        self.clear()
        self.run("read-tree", commit)
        self.run("checkout-index", "--force", f"--prefix={folder.as_posix()}/", "-z", "--stdin", stdin=_join(paths))

    def export_objects(self, tip: str, more: Iterable[str]) -> None:
        """Copy the new commits, and the blobs in `more`, to the real repository."""
        wanted = "".join(f"{name}\n" for name in (tip, *more, *([f"^{self._start}"] if self._start else [])))
        pack = os.fsencode(self.run("pack-objects", "--revs", "--local", "--stdout", "-q", stdin=wanted.encode()))
        self.origin.run("-c", "core.fsync=loose-object", "unpack-objects", "-q", stdin=pack, writing={})

    def _require_git(self) -> None:
        version = tuple(map(int, re.findall(r"\d+", self.origin.run("version"))[:2]))
        if version < GIT_VERSION_MIN:
            needed = ".".join(map(str, GIT_VERSION_MIN))
            raise Unavailable(f"cannot commit: this needs git {needed} or later", "upgrade git")

    def _copy_settings(self) -> None:
        own = self.git.folders.common
        private, common = self.origin.folders
        (own / "HEAD").write_text("ref: refs/heads/main\n", encoding="utf-8")
        (own / "objects/info/alternates").write_bytes(os.fsencode((common / "objects").as_posix()) + b"\n")
        (own / "config").write_bytes(os.fsencode(self._format_config()))
        for file in (common / "shallow", common / "info/exclude", common / "info/attributes"):
            if file.is_file():
                shutil.copy(file, own / file.relative_to(common))
        if (private / "info/sparse-checkout").is_file():
            shutil.copy(private / "info/sparse-checkout", own / "info")
        for shared in (*private.iterdir(), *common.iterdir()):
            if shared.is_dir() and shared.name not in _OWN_FOLDERS and not (own / shared.name).exists():
                _share_folder(shared, own / shared.name)

    def _format_config(self) -> str:
        """Return the target's effective configuration. Conditional includes would not apply in this folder."""
        listing = self.origin.run("config", "--list", "--show-scope", "-z", writing=self.environ).split("\0")
        items = [item for scope, item in zip(listing[:-1:2], listing[1::2], strict=True) if scope != "command"]
        options = [(name, value if has_value else "true") for name, has_value, value in map(_split_line, items)]
        options = [(name, value) for name, value in options if not _OWN_OPTIONS.match(name)]
        # Git LFS creates its folder on first use, and new files must end up in the real one.
        options.insert(0, ("lfs.storage", str(self.origin.folders.common / "lfs")))
        options += [*_OPTIONS.items(), ("core.repositoryformatversion", "1")]
        return "".join(format_option(*option) for option in [*options, ("extensions.objectformat", self.algorithm)])


def _share_folder(source: Path, destination: Path) -> None:
    try:
        destination.symlink_to(source, target_is_directory=True)
    except OSError:  # links need a privilege on Windows
        if source.name != "lfs":
            shutil.copytree(source, destination)


def _split_line(item: str) -> tuple[str, str, str]:
    return item.partition("\n")


def format_option(name: str, value: str) -> str:
    section, _, rest = name.partition(".")
    subsection, has_subsection, key = rest.rpartition(".")
    return f"[{section}{f' {_quote(subsection)}' if has_subsection else ''}]\n\t{key} = {_quote(value)}\n"


def _quote(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n") + '"'


def _join(paths: Iterable[str]) -> bytes:
    return os.fsencode("".join(f"{path}\0" for path in paths))
