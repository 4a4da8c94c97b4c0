"""The files of a source as they count: those on disk, or a temporary copy of those on the default branch."""

import asyncio
import os
import shutil
import tempfile
from collections.abc import AsyncIterator, Collection, Iterable, Iterator
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

from msgspec import structs

from cortex.base import limits
from cortex.base.rule_scopes import AGENT_FOLDERS
from cortex.base.sensitive.secret_files import is_secret_file
from cortex.base.system import files
from cortex.documents import privacy
from cortex.documents.following import moves, source_run
from cortex.documents.following.source_run import BranchTip, SourceRun, read_git
from cortex.documents.formats import discovery
from cortex.documents.formats.discovery import Discovered, GitFiles
from cortex.documents.formats.sources import folders
from cortex.documents.formats.sources.folders import FolderListing, SkippedFile
from cortex.documents.watchlist import check, checkouts
from cortex.errors import Conflict, RevisionConflict, Unavailable
from cortex.settings.document_naming import NamingContext, escape_name
from cortex.settings.project_detection import resolve_path

if TYPE_CHECKING:
    from cortex.documents.following.publication import Publication
    from cortex.git.program import Git

_LINK = "120000"
# Git stores these instead of a file's text if it uses Git LFS or git-crypt.
_PLACEHOLDERS = (b"version https://git-lfs.", b"\0GITCRYPT")
# These folders show that the notes next to them are an Obsidian vault or a Logseq graph.
_APP_FOLDERS = (".obsidian", "logseq", "pages", "journals")


class DiskView:
    """The files where they are. `commit` is empty."""

    commit = ""
    publication: Publication | None = None

    def __init__(self, run: SourceRun) -> None:
        self._run = run

    def locate(self, path: Path) -> Path:
        """Return where to read the file that the user knows by this path."""
        return path

    def show(self, text: str) -> str:
        """Put the user's paths into a path or message."""
        return text

    def adapt_naming(self, naming: NamingContext) -> NamingContext:
        return naming

    def stamp(self, path: str) -> int:
        """Return the stamp of a located file."""
        return self._run.stamps.add_file(path)


class BranchView(DiskView):
    """A copy of a source's files on the default branch, together with its untracked files from the disk.

    The copy looks like a worktree of the repository, so that names and ignore rules are those of the checkout.
    """

    _unreadable = "its text cannot be read from the default branch: check that branch out"

    def __init__(self, run: SourceRun, root: Path, tip: BranchTip, copy: Path) -> None:
        super().__init__(run)
        self.commit = tip.commit
        self._root = root
        self._copy = copy
        self._stamps: dict[str, int] = {}
        (copy / ".git").write_bytes(b"gitdir: " + os.fsencode(checkouts.locate_git_folders(root)[0]))
        self._indexed = set(read_git(root, "ls-files", "-z").split("\0"))
        self._blobs: dict[str, tuple[str, str]] = {}
        for line in read_git(root, "ls-tree", "-r", "-z", tip.commit).split("\0")[:-1]:
            details, _, name = line.partition("\t")
            mode, kind, blob = details.split()
            if kind == "blob":
                self._blobs[name] = mode, blob
        self._edited: set[str] = set()
        if tip.is_checked_out:
            with _open_git(self._root) as git:
                self._edited = {name for name, _ in git.list_dirty()}

    def locate(self, path: Path) -> Path:
        return self._copy / path.relative_to(self._root) if path.is_relative_to(self._root) else path

    def show(self, text: str) -> str:
        return text.replace(escape_name(str(self._copy)), escape_name(str(self._root)))

    def adapt_naming(self, naming: NamingContext) -> NamingContext:
        return structs.replace(naming, root=self._copy) if naming.root == self._root else naming

    def stamp(self, path: str) -> int:
        return self._stamps.get(str(resolve_path(Path(path)))) or super().stamp(self.show(path))

    def copy_path(self, path: Path) -> None:
        """Copy a followed file or folder, and what decides how it is read."""
        own = self._name(path)
        prefix = "" if path == self._root else f"{own}/"
        on_disk = [path]
        if path.is_dir():
            listing = FolderListing(path)
            on_disk = listing.files
            self._run.state.problems |= {each.path: each.reason for each in listing.passed_over if each.unread}
        names = [name for name in self._blobs if name.startswith(prefix) and folders.may_hold_notes(name)]
        self._copy_files({own, *names}, on_disk)

    def discover(self, naming: NamingContext, on_disk: Collection[Path]) -> tuple[list[Discovered], list[SkippedFile]]:
        """Copy the rule files and those that they lead to, and discover them. The results have the user's paths."""
        classify = discovery.classify_any_case if self._run.source.finds_notes else discovery.classify_path
        wanted = set(filter(classify, self._blobs))
        links = {name for name, (mode, _) in self._blobs.items() if mode == _LINK}
        wanted |= {name for name in links if not AGENT_FOLDERS.isdisjoint(name.split("/"))}
        self._copy_files(wanted, on_disk)
        for _ in range(discovery.DISCOVER_IMPORT_DEPTH_MAX + 1):
            lines = (line for path in self._stamps for line in Path(path).read_bytes().split(b"\n") if b"@" in line)
            mentions = b"\n".join(lines).decode(errors="replace").replace("\\ ", " ")
            mentioned = {name for name in self._blobs if name.rpartition("/")[2] in mentions}
            if not (more := (mentioned | self._list_linked(links & wanted)) - wanted):
                break
            self._copy_files(more, [])
            wanted |= more
        git_files = None
        if self._run.source.finds_notes:
            local = (self._name(path) for path in on_disk if path.is_relative_to(self._root))
            names = {*self._blobs, *(name for name in local if (self._copy / name).exists())}
            git_files = GitFiles(names, lambda notes: self._copy_files(notes, []))
        discovered, skipped = discovery.discover(
            self.adapt_naming(naming), self._mark_tracked, git_files, reads_home=self._run.source.kind != "project"
        )
        own = [each for each in discovered if each.path.is_relative_to(self._copy)]
        return (
            [structs.replace(each, path=self._root / each.path.relative_to(self._copy)) for each in own],
            [structs.replace(each, path=self.show(each.path), reason=self.show(each.reason)) for each in skipped],
        )

    def _list_linked(self, links: Collection[str]) -> set[str]:
        """Return the documents that these copied links lead to, also through a folder."""
        targets = [resolve_path(self._copy / name) for name in links]
        prefixes = tuple(
            f"{path.relative_to(self._copy).as_posix()}/" for path in targets if self._copy in path.parents
        )
        return {name for name in self._blobs if f"{name}/".startswith(prefixes) and folders.is_document(name)}

    def _mark_tracked(self, candidates: list[Discovered]) -> list[Discovered]:
        """Apply the privacy rule. Committing a private file on another branch does not share it yet."""
        private = {file.path for file in self._run.state.files.values() if file.is_private}

        def is_tracked(path: Path) -> bool:
            if not path.is_relative_to(self._copy):
                return False
            name = privacy.find_linked_folder(path, self._copy).relative_to(self._copy).as_posix()
            if name in self._blobs and name not in self._edited:
                return True
            return not self.publication and name in self._indexed and escape_name(str(self._root / name)) not in private

        return [
            structs.replace(each, is_private=not (is_tracked(each.path) and is_tracked(resolve_path(each.path))))
            for each in candidates
        ]

    def _copy_files(self, names: Collection[str], on_disk: Iterable[Path]) -> None:
        known = {file.path for file in self._run.state.files.values()}
        local = [path for path in on_disk if path.is_file() and self._is_local(path, known)]
        above = {folder for name in (*names, *map(self._name, local)) for folder in PurePosixPath(name).parents}
        committed = {*names, *(str(folder / ".gitignore") for folder in above)} & self._blobs.keys()
        local += [self._root / name for name in committed & self._edited]
        for folder in above:
            local += self._list_vault_settings(self._root / folder)
            for name in _APP_FOLDERS:
                if self.has_folder(folder / name) and (target := self._prepare(str(folder / name))):
                    target.mkdir()
        with _open_git(self._root) as git:
            ordered = sorted(committed - self._edited)
            sizes = git.read_sizes([self._blobs[name][1] for name in ordered]) if ordered else []
            for name, size in zip(ordered, sizes, strict=True):
                self._copy_blob(git, name, size)
        for path in local:
            self._copy_local(path)

    def has_folder(self, name: PurePosixPath) -> bool:
        return (self._root / name).is_dir()

    def _list_vault_settings(self, folder: Path) -> list[Path]:
        settings = folder / ".obsidian"
        return [*settings.glob("*.json"), *settings.glob("plugins/templater-obsidian/data.json")]

    def _is_local(self, path: Path, known: Collection[str]) -> bool:
        """Check whether a file counts as it is on disk."""
        name = self._name(path)
        if name in self._edited or not (name in self._blobs or name in self._indexed):
            return True
        if name in self._blobs or escape_name(str(path)) not in known:
            return False
        # It was imported before it was committed here. It stays unless the default branch had it and deleted it.
        return not read_git(self._root, "rev-list", "-1", self.commit, "--", name)

    def _copy_local(self, path: Path) -> None:
        stamp = self._run.stamps.add_file(path)
        if not (os.path.lexists(path) and (target := self._prepare(self._name(path)))):
            return
        try:
            shutil.copy2(path, target, follow_symlinks=False)
        except OSError as error:
            target.unlink(missing_ok=True)
            self._run.state.problems[escape_name(str(path))] = f"it cannot be read ({error.strerror})"
        else:
            if not target.is_symlink():
                self._stamps[str(target)] = stamp

    def _copy_blob(self, git: Git, name: str, size: int | None) -> None:
        if (target := self._prepare(name)) is None:
            return
        mode, blob = self._blobs[name]
        path = self._root / name
        data = git.read_blob(blob) if size is not None and size <= limits.IMPORT_FILE_BYTES_MAX else None
        if data is None or data.startswith(_PLACEHOLDERS):
            self._run.state.problems[escape_name(str(path))] = self._unreadable
        elif mode == _LINK:
            with suppress(OSError, ValueError):  # git makes no links on such a system either
                target.symlink_to(os.fsdecode(data))
        else:
            target.write_bytes(data)
            # A file that both branches share keeps its stamp, so that switching branches does not import it again.
            stamp = self._run.stamps.add_file(path)
            self._stamps[str(target)] = (
                stamp if not self.publication and _has_content(path, data) else int(blob[:15], 16)
            )

    def _prepare(self, name: str) -> Path | None:
        """Create the folder of a copy and return its path, or None if it exists or would lie behind a link or `..`."""
        target = self._copy / name
        is_inside = target.is_relative_to(self._copy) and Path(os.path.realpath(target)) == target
        if not is_inside or ".git" in name.lower().split("/") or os.path.lexists(target):
            return None
        target.parent.mkdir(parents=True, exist_ok=True)
        return target

    def _name(self, path: Path) -> str:
        return path.relative_to(self._root).as_posix()


class PublishedView(BranchView):
    """A copy of a source's files on the remote's default branch. Only private rule files come from the disk."""

    _unreadable = (
        "git does not have its pushed text, as with Git LFS or a partial clone: pull, or run `cortex import FILE`"
    )

    def __init__(self, run: SourceRun, root: Path, publication: Publication, copy: Path) -> None:
        super().__init__(run, root, BranchTip(publication.commit, is_checked_out=False), copy)
        self.publication = publication
        self._private = {file.path for file in run.state.files.values() if file.is_private}

    def select_differing(self, paths: Iterable[Path]) -> list[str]:
        """Return the names of the files whose text on disk is not the published one."""
        return [self._name(path) for path in paths if _read_lines(path) != _read_lines(self.locate(path))]

    def _is_local(self, path: Path, known: Collection[str]) -> bool:
        if self._run.source.kind != "rules":
            return False
        return super()._is_local(path, self._private)


class AdoptedView(PublishedView):
    """A copy of the published Markdown, and of the files that say which of it to skip. Nothing comes from the disk."""

    def __init__(self, run: SourceRun, root: Path, publication: Publication, copy: Path) -> None:
        super().__init__(run, root, publication, copy)
        regular = {name for name, (mode, _) in self._blobs.items() if mode != _LINK}
        self.names = set(self._blobs)
        self.documents = set(filter(is_adoptable, regular))
        self._folders = {folder for name in self.names for folder in PurePosixPath(name).parents}
        # A link passes scopes on to its target, which discovery takes only if it is in the copy.
        self._settings = {name for name in regular if ".obsidian" in name.split("/") and name.endswith(".json")}
        ignore_files = {name for name in regular if PurePosixPath(name).name == ".gitignore"}
        # These are never sent, but they decide which Markdown discovery takes.
        text_rules = {name for name in regular if name.endswith(".txt") and discovery.classify_path(name)}
        kept = self.documents | self._settings | ignore_files | text_rules | (self.names - regular)
        self._blobs = {name: blob for name, blob in self._blobs.items() if name in kept}

    @contextmanager
    def hide(self, names: Collection[str]) -> Iterator[None]:
        """Keep files out of the copy for a while."""
        hidden = {name: self._blobs.pop(name) for name in names if name in self._blobs}
        yield
        self._blobs |= hidden

    def has_folder(self, name: PurePosixPath) -> bool:
        return name in self._folders

    def copy_documents(self, names: Collection[str]) -> None:
        self._copy_files({*names, *self._settings}, [])

    def has_copied(self, path: Path) -> bool:
        """Check whether a located path is the copy of a published document, and neither a link nor behind one."""
        return str(path) in self._stamps and path.relative_to(self._copy).as_posix() in self.documents

    def _list_vault_settings(self, folder: Path) -> list[Path]:
        return []


def is_adoptable(name: str) -> bool:
    """Check whether a clone may send a file of this name without its user having asked for it."""
    return folders.is_markdown(PurePosixPath(name).name) and not is_secret_file(name)


def _read_lines(path: Path) -> list[bytes] | None:
    try:
        return files.read_start(path, limits.IMPORT_MARKDOWN_BYTES_MAX).splitlines() if path.is_file() else None
    except OSError:
        return None


def _has_content(path: Path, data: bytes) -> bool:
    try:
        return path.is_file() and path.stat().st_size == len(data) and path.read_bytes() == data
    except OSError:
        return False


@contextmanager
def _open_git(root: Path) -> Iterator[Git]:
    from cortex.documents.team import clone  # not needed on the default branch

    try:
        with closing(clone.open_git(root)) as git:
            yield git
    except Unavailable as error:  # the caller takes this kind for an unreachable memory, which it does not report
        raise Conflict(error.message, error.hint) from None


@asynccontextmanager
async def open_view(run: SourceRun) -> AsyncIterator[DiskView]:
    """Yield the files that count. Unless they are published, a requested import reads the disk on any branch."""
    async with _choose_view(run) as view:
        if run.source.left_out:
            left_out = await asyncio.to_thread(moves.trace_left_out, run.source, view.commit)
            run.source = structs.replace(run.source, left_out=left_out)
        yield view


@asynccontextmanager
async def _choose_view(run: SourceRun) -> AsyncIterator[DiskView]:
    root = check.locate_repository(run.source)
    if root is not None and run.is_published:
        async with _open_published(run, root) as view:
            yield view
        return
    tip = None
    try:
        tip = await asyncio.to_thread(source_run.choose_tip, run, root) if root else None
    except Conflict as error:
        if not run.is_requested:
            raise
        run.state.problems[escape_name(run.source.path)] = str(error)
    if root is None or tip is None or run.is_requested:
        run.state.commit = ""
        yield DiskView(run)
        return
    run.state.commit = tip.commit
    with tempfile.TemporaryDirectory(prefix="cortex-import-") as folder:
        yield await asyncio.to_thread(BranchView, run, root, tip, resolve_path(Path(folder)))


@asynccontextmanager
async def _open_published(run: SourceRun, root: Path) -> AsyncIterator[PublishedView]:
    from cortex.documents.following import project_record  # only a shared memory needs these modules
    from cortex.documents.following.publication import Publication, describe_drafts
    from cortex.documents.team import clone
    from cortex.documents.team.refresh import run_git_work

    git = await run_git_work(clone.open_git, root)
    with closing(git), tempfile.TemporaryDirectory(prefix="cortex-import-") as folder:
        publication = Publication(run, git)
        record = await project_record.apply_stops(run)
        await publication.open(may_publish=record.may_publish)
        run.state.commit = publication.commit if publication.has_branch else ""
        view = await asyncio.to_thread(PublishedView, run, root, publication, resolve_path(Path(folder)))
        try:
            yield view
        except RevisionConflict:
            run.is_complete = False
            raise
        if run.state.problems and await publication.is_overtaken():
            run.is_complete = False
        if publication.hold and run.is_synced:
            shared = {name: file.path for name, file in run.state.files.items() if not file.is_private}
            await run_git_work(publication.mark_differing, shared)
        if record is not None and record.may_publish and not run.is_preview:
            await project_record.register_source(run, is_held=publication.hold is not None)
        if drafts := await run_git_work(lambda: view.select_differing(publication.list_drafts())):
            run.state.notes.append(describe_drafts(drafts))
