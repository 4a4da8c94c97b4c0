"""A first scan takes blob ids from git's index, but only those that are the ids of the bytes on disk."""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest
from tests.code.trees.observer import Observer, define
from tests.repositories import Repository

from cortex.code import work_file
from cortex.code.trees import disk_tree
from cortex.code.trees.open_trees import OpenTrees
from cortex.code.versions.store import TreeStore
from cortex.code.versions.watcher import WorktreeWatcher
from cortex.code.vfs import jobs
from cortex.code.workspaces.jobs import VerifyWorkspace
from cortex.git import blobs
from cortex.git.program import Git

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="git for Windows records no inode numbers")

FILES = {"plain.txt": "plain\n", "a.txt": "one $Id$\ntwo\n", "src/b.py": define("one")}
ROT13 = "tr a-z n-za-m"


@pytest.fixture(autouse=True)
def read(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The files whose content was read. Git's index is used however small the repository is."""
    files: list[str] = []
    read_content = blobs.read_content
    monkeypatch.setattr(disk_tree, "TRACKED_FILES_MIN", 0)
    monkeypatch.setattr(blobs, "read_content", lambda path, mode: files.append(path) or read_content(path, mode))
    return files


@pytest.fixture
def scan(repository: Repository, read: list[str]) -> Iterator[Callable[[Repository], set[str]]]:
    """Scan a worktree for the first time, check its entries against the disk, and return the paths that were read."""

    def scan_worktree(worktree: Repository) -> set[str]:
        read.clear()
        tree = observer.workspace.tree(start=worktree.root)
        observer.workspace.refresh(tree)
        paths = {Path(path).relative_to(worktree.root).as_posix() for path in read}
        for path, entry in tree.files.items():
            file = worktree.root / path
            content = os.fsencode(file.readlink()) if file.is_symlink() else file.read_bytes()
            expected = blobs.hash_blob(content, observer.workspace.trees.algorithm), blobs.file_mode(file.lstat())
            assert expected == (entry.blob, entry.mode), path
        return paths

    with Observer(repository.root, repository.root.parent / "code") as observer:
        yield scan_worktree


def find_index(worktree: Repository) -> Path:
    return worktree.root / worktree.git("rev-parse", "--git-path", "index")


def age_files(worktree: Repository) -> Repository:
    """Make the index newer than all files, as it is for all but the last files of a large checkout."""
    newest = max(path.lstat().st_ctime_ns for path in worktree.root.rglob("*"))
    index = find_index(worktree)
    while index.stat().st_mtime_ns <= newest:
        index.touch()
    return worktree


def check_out(repository: Repository, *options: str) -> Repository:
    repository.git(*options, "worktree", "add", "-q", "-b", "task", str(repository.root.parent / "task"))
    return age_files(Repository(repository.root.parent / "task", repository.home))


def edit_keeping_size_and_mtime(file: Path) -> None:
    before = file.stat()
    file.write_bytes(file.read_bytes().swapcase())
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))


@pytest.mark.parametrize("setting", ["index.version=2", "index.version=4", "core.splitIndex=true"])
def test_only_changed_files_of_a_new_worktree_are_read(repository, scan, setting):
    repository.write(FILES | {"new\nline\t": "odd", "日本 語": "wide"}).commit()
    task = check_out(repository, "-c", setting).write({"a.txt": "edited", "new.txt": "new"})

    assert scan(task) == {"a.txt", "new.txt"}


def test_a_sha256_index_is_used(repository, scan):
    shutil.rmtree(repository.root / ".git")
    repository.git("init", "-q", "-b", "main", "--object-format=sha256")

    assert set() == scan(check_out(repository.write(FILES).commit()))


@pytest.mark.parametrize("attributes", ["eol=crlf", "ident", "filter=rot13", "filter=lfs"])
def test_converted_files_are_read(repository, scan, attributes):
    filters = {"rot13": (ROT13, ROT13), "lfs": ("head -n 1", "sed p")}
    for name, (clean, smudge) in filters.items():
        repository.git("config", f"filter.{name}.clean", clean)
        repository.git("config", f"filter.{name}.smudge", smudge)
    task = check_out(repository.write(FILES | {".gitattributes": f"a.txt {attributes}\n"}).commit())

    assert scan(task) == {"a.txt"}


def test_an_encoding_that_keeps_the_size_is_read(repository, scan):
    repository.write({".gitattributes": "a.txt working-tree-encoding=IBM037\n", "a.txt": "text".encode("cp037")})

    assert scan(check_out(repository.commit())) == {"a.txt"}


def test_line_ends_converted_under_a_past_setting_are_read(repository, scan):
    task = check_out(repository.write({"a.txt": "a\n", "b.bin": "\0\n"}).commit(), "-c", "core.autocrlf=true")

    assert scan(task) == {"a.txt"}


def test_line_ends_converted_when_added_are_read(repository, scan):
    repository.write({".gitattributes": "* text=auto\n", "a.txt": "a\r\n", "b.txt": "b\n"}).commit()

    assert scan(age_files(repository)) == {"a.txt"}


def test_an_edit_right_after_checkout_is_seen_whatever_git_compares(repository, scan):
    for name, value in {"core.trustctime": "false", "core.checkStat": "minimal"}.items():
        repository.git("config", name, value)
    task = check_out(repository.write(FILES).commit())

    edit_keeping_size_and_mtime(task.root / "a.txt")

    assert scan(age_files(task)) == {"a.txt"}


def test_racily_clean_files_are_read(repository, scan):
    task = check_out(repository.write(FILES).commit())
    oldest = min((task.root / path).stat().st_ctime_ns for path in FILES)

    os.utime(find_index(task), ns=(oldest, oldest))

    assert FILES.keys() == scan(task)


@pytest.mark.parametrize("flag", ["--assume-unchanged", "--skip-worktree"])
def test_files_that_git_overlooks_are_read(repository, scan, flag):
    task = check_out(repository.write(FILES).commit())
    task.git("update-index", flag, "a.txt", "plain.txt")

    edit_keeping_size_and_mtime(task.root / "a.txt")

    assert scan(age_files(task)) == {"a.txt", "plain.txt"}


def test_a_sparse_index_is_used(repository, scan):
    task = check_out(repository.write(FILES | {"out/c.txt": "c"}).commit())
    task.git("sparse-checkout", "set", "--sparse-index", "src")

    assert set() == scan(age_files(task))


def test_staged_and_conflicting_files_are_read(repository, scan):
    task = check_out(repository.write(FILES).commit())
    repository.write({"a.txt": "theirs"}).commit()
    task.write({"a.txt": "ours"}).commit()
    with pytest.raises(subprocess.CalledProcessError):
        task.git("merge", "main")
    task.write({"src/b.py": define("two"), "empty": "", "later": "text"}).git("add", "src/b.py", "empty")
    task.git("add", "--intent-to-add", "later")

    assert scan(age_files(task)) == {"a.txt", "src/b.py", "empty", "later"}


@pytest.mark.parametrize("symlinks", ["true", "false"])
def test_links_and_modes_come_from_the_disk(repository, scan, symlinks):
    (repository.root / "link").symlink_to("a.txt")
    task = check_out(repository.write(FILES).commit(), "-c", f"core.symlinks={symlinks}")
    (task.root / "a.txt").chmod(0o755)
    task.git("-c", "core.filemode=false", "-c", f"core.symlinks={symlinks}", "status")

    assert scan(age_files(task)) == {"a.txt", "link"}


def test_a_submodule_has_its_own_index(repository, scan):
    library = Repository(repository.root.parent / "library", repository.home).write(FILES).commit()
    submodule = ("-c", "protocol.file.allow=always", "submodule", "-q")
    repository.git(*submodule, "add", str(library.root), "vendor")
    task = check_out(repository.commit())
    task.git(*submodule, "update", "--init")
    age_files(Repository(task.root / "vendor", task.home)).write({"a.txt": "edited"})

    assert scan(task) == {"vendor/a.txt"}


def test_oversized_file_keeps_its_placeholder_id(repository, monkeypatch):
    monkeypatch.setattr(blobs, "CONTENT_BYTES_MAX", 8)
    task = check_out(repository.write({"large": "more than the limit"}).commit())

    with Observer(repository.root, repository.root.parent / "code") as observer:
        blob = observer.ask(lambda view: view.files["large"].blob, "task")

    assert blobs.make_placeholder_blob((task.root / "large").stat(), "sha1") == blob


def test_files_are_read_if_git_prints_its_index_differently(repository, scan, monkeypatch):
    stream = Git.stream

    def rename_field(*words, **options):
        return (part.replace("ctime", "changed") for part in stream(*words, **options))

    monkeypatch.setattr(Git, "stream", rename_field)

    assert FILES.keys() == scan(check_out(repository.write(FILES).commit()))


def test_verify_reads_every_file(repository, read):
    age_files(repository.write(FILES).commit())

    repository.ask(VerifyWorkspace())

    assert {str(repository.root / path) for path in FILES} <= set(read)


def test_the_watcher_reads_only_changed_files(repository, read):
    repository.write(FILES).commit().ask(jobs.ListFiles())
    task = check_out(repository).write({"a.txt": "edited"})
    folder = next(repository.home.settings.code_folder.glob("*/work.db")).parent
    read.clear()

    with closing(work_file.open_work_file(folder / "work.db")) as db:
        store = TreeStore(db, OpenTrees(repository.root, folder, lambda _blob: None, watch=False), 10)
        with closing(WorktreeWatcher(store, folder)) as watcher:
            deadline = time.monotonic() + 120
            while not store.db.execute("SELECT 1 FROM version").get and time.monotonic() < deadline:
                watcher.poll()

    assert {path for path in read if path.startswith(str(task.root))} == {str(task.root / "a.txt")}


def test_clean_files_of_a_deleted_branch_are_restorable_except_secrets(repository, tmp_path):
    task = check_out(repository.write(FILES).commit())
    age_files(task.write({"a.txt": "only on the branch", ".env": "TOKEN=hunter2"}).commit()).ask(jobs.ListFiles())
    repository.git("worktree", "remove", str(task.root))
    repository.git("branch", "-D", "task")
    repository.git("reflog", "expire", "--expire=now", "--all")
    repository.git("gc", "-q", "--prune=now")

    for path in ("a.txt", "plain.txt"):
        repository.ask(jobs.RestoreFiles(source=str(task.root), path=path, folder=str(tmp_path / path)))

    assert (tmp_path / "a.txt/a.txt").read_text() == "only on the branch"
    assert (tmp_path / "plain.txt/plain.txt").read_text() == "plain\n"
    with closing(work_file.open_work_file(next(repository.home.settings.code_folder.glob("*/work.db")))) as db:
        assert not work_file.has_content(db, blobs.hash_blob(b"TOKEN=hunter2", "sha1"))
