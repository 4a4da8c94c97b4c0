"""Which files a tree holds, in every state that a repository can be in."""

import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from tests.code.trees.observer import Observer, define
from tests.repositories import Repository

from cortex.code.units import UnitId
from cortex.errors import Invalid, NotFound, TooLarge
from cortex.git import blobs
from cortex.git.program import Git

linux_only = pytest.mark.skipif(sys.platform != "linux", reason="needs the file names and file types of Linux")


def test_every_source_of_ignore_rules_is_followed_as_it_changes(repository: Repository, observer: Observer) -> None:
    repository.write({".gitignore": "build/\n*.log\n", "a.txt": "", "build/b.txt": "", "logs/c.log": ""})
    assert observer.files() == [".gitignore", "a.txt"]

    repository.write({"logs/d.txt": "", "build/e.txt": ""}).git("add", "-f", "build/b.txt")
    assert observer.files() == [".gitignore", "a.txt", "build/b.txt", "logs/d.txt"]

    repository.write({".git/info/exclude": "a.txt\n"}).git("rm", "-q", "--cached", "build/b.txt")
    assert observer.files() == [".gitignore", "logs/d.txt"]

    repository.write({".gitignore": None, "logs/.gitignore": "*\n!*.log\n"})
    assert observer.files() == ["build/b.txt", "build/e.txt", "logs/c.log"]


def test_installed_packages_are_left_out_unless_tracked(repository: Repository, observer: Observer) -> None:
    repository.write({"test/node_modules/a.txt": ""}).commit().write({"node_modules/b.txt": "", "env/c.txt": ""})
    assert observer.files() == ["env/c.txt", "test/node_modules/a.txt"]

    repository.write({"env/pyvenv.cfg": ""})

    assert observer.files() == ["test/node_modules/a.txt"]


def test_a_nested_worktree_is_a_sibling(repository: Repository, observer: Observer) -> None:
    repository.write({"a.py": define("ours")}).commit()
    observer.files()

    nested = repository.add_worktree("fix", repository.root / ".claude/worktrees/one")
    nested.write({"a.py": define("theirs")}).commit().write({"b.txt": ""})

    assert observer.files() == ["a.py"]
    assert observer.names() == ["ours"]
    assert observer.names("fix") == ["theirs"]
    workspace = observer.workspace
    (sibling,) = workspace.siblings(workspace.tree())
    changes = workspace.changes(sibling, workspace.merge_base(workspace.tree(), sibling))
    assert [change.path for change in changes] == ["a.py", "b.txt"]


def test_a_revision_is_read_from_git(repository: Repository, observer: Observer) -> None:
    repository.write({"a.py": define("first")}).commit().write({"a.py": define("second")}).commit()
    repository.write({"a.py": define("third")})

    assert [observer.names(tree) for tree in ("HEAD~1", "HEAD", "main")] == [["first"], ["second"], ["third"]]
    for unknown in ("nothing", "--all", "HEAD\nHEAD", "HEAD:a.py", "main@{upstream}", "../.."):
        with pytest.raises(NotFound):
            observer.names(unknown)


def test_a_packed_branch_is_looked_up_once(
    repository: Repository, observer: Observer, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = []
    find_commit = Git.find_commit
    monkeypatch.setattr(blobs, "has_tick_passed", lambda *_: True)
    monkeypatch.setattr(Git, "find_commit", lambda git, name: asked.append(name) or find_commit(git, name))
    for _ in range(2):
        repository.commit().git("pack-refs", "--all")
        observer.files()
        asked.clear()

        assert repository.git("rev-parse", "HEAD") == observer.ask(lambda view: view.info.commit)
        assert asked == []


def test_blob_ids_are_those_of_a_sha256_repository(repository: Repository, observer: Observer) -> None:
    shutil.rmtree(repository.root / ".git")
    repository.git("init", "-q", "--object-format=sha256")
    repository.write({"a.py": define("one")}).commit()

    assert repository.git("rev-parse", "HEAD:a.py") == observer.ask(lambda view: view.files["a.py"].blob)
    assert observer.list_changes() == []
    assert observer.names("HEAD") == ["one"]


def test_a_merge_in_progress_is_named(repository: Repository, observer: Observer) -> None:
    repository.write({"a.py": define("keep", "base")}).commit()
    repository.add_worktree("other").write({"a.py": define("keep", "theirs")}).commit()
    repository.write({"a.py": define("keep", "ours")}).commit()

    with pytest.raises(subprocess.CalledProcessError):
        repository.git("merge", "other")

    assert "keep" in observer.names()
    assert "a merge is in progress" in observer.describe()


def test_files_outside_a_sparse_checkout_are_not_deleted(repository: Repository, observer: Observer) -> None:
    repository.write({"in/a.txt": "", "out/b.txt": ""}).commit()
    observer.files()

    repository.git("sparse-checkout", "set", "--sparse-index", "in")

    assert observer.files() == ["in/a.txt"]
    assert observer.list_changes() == []
    assert observer.seen == []
    assert "1 file outside the sparse checkout" in observer.describe()


def test_edits_that_git_is_configured_to_overlook_are_seen(repository: Repository, observer: Observer) -> None:
    repository.write({"a.py": "", "b.py": ""}).commit()
    repository.git("update-index", "--skip-worktree", "a.py")
    repository.git("update-index", "--assume-unchanged", "b.py")

    repository.write({"a.py": define("one"), "b.py": define("two")})

    assert observer.names() == ["one", "two"]


def test_a_submodule_is_source_where_it_is_checked_out(repository: Repository, observer: Observer) -> None:
    library = Repository(repository.root.parent / "library", repository.home)
    library.write({"lib.py": define("shared"), ".gitignore": "*.log"}).commit()
    submodule = ("-c", "protocol.file.allow=always", "submodule", "-q")
    repository.git(*submodule, "add", str(library.root), "vendor")
    repository.commit().git(*submodule, "deinit", "vendor")
    other = repository.add_worktree("other")
    assert observer.names("other") == []
    assert observer.list_changes("other") == []

    other.git(*submodule, "update", "--init")
    other.write({"vendor/new.py": define("added"), "vendor/a.log": ""})

    assert observer.names("other") == ["added", "shared"]
    assert observer.list_changes("other") == ["vendor/new.py"]
    assert observer.list_changes() == []
    assert observer.names("HEAD") == ["shared"]
    assert "1 submodule not checked out" in observer.describe()


def test_converted_files_are_unchanged_and_no_filter_runs(repository: Repository, observer: Observer) -> None:
    pointer = blobs.LFS_HEADER.decode() + f"oid sha256:{hashlib.sha256(b'data').hexdigest()}\nsize 4\n"
    repository.write({".gitattributes": "*.txt text eol=crlf\nlfs.* filter=lfs\n", "lfs.py": pointer})
    repository.write({"a.txt": "a\r\n", "b.txt": "b\r\n", "lfs.bin": pointer}).commit()
    for option in ("filter.lfs.clean", "filter.lfs.process", "core.fsmonitor"):
        repository.git("config", option, "touch ran")
    repository.git("config", "filter.lfs.required", "true")
    git_index = (repository.root / ".git/index").read_bytes()

    repository.write({"b.txt": "edited\r\n", "lfs.bin": "data"})

    assert observer.list_changes() == ["b.txt"]
    assert observer.list_skipped() == {"lfs.py": "lfs_pointer"}
    assert observer.ask(lambda view: view.read("a.txt")) == b"a\r\n"
    assert "ran" not in observer.files()
    assert git_index == (repository.root / ".git/index").read_bytes()


@linux_only
def test_links_are_followed_only_inside_the_tree(repository: Repository, observer: Observer, tmp_path: Path) -> None:
    (tmp_path / "outside.py").write_text(define("outside"))
    repository.write({"src/a.py": define("inside")})
    links = {"alias": "src", "full.py": repository.root / "src/a.py", "out.py": "../outside.py", "up": tmp_path}
    for name, target in (links | {"loop": "loop"}).items():
        (repository.root / name).symlink_to(target)

    view = observer.ask(lambda view: view)

    assert list(view.sources) == ["src/a.py"]
    assert view.read("out.py") == b"../outside.py"
    assert set(map(view.locate, ["alias/a.py", "full.py", "/src/a.py", f"{repository.root}/src/a.py"])) == {"src/a.py"}
    for path in ("out.py", "up/outside.py", "loop", "../outside.py", "/../outside.py", f"{repository.root}/../x"):
        with pytest.raises(Invalid):
            view.locate(path)


@linux_only
def test_odd_names_are_included_and_pipes_are_skipped(repository: Repository, observer: Observer) -> None:
    odd = sorted([":(glob)a", "-rf", "new\nline", 'quo"te', "tab\t", "*", "back\\slash", "日本 語/é"])
    repository.write(dict.fromkeys([*odd, os.fsdecode(b"\xff.py")], "1"))
    os.mkfifo(repository.root / "pipe.py")
    assert observer.files() == odd
    assert observer.list_skipped() == {"\\xff.py": "invalid_name"}

    repository.commit().write(dict.fromkeys(odd, "2"))

    assert odd == observer.list_changes()


def test_an_unreadable_file_is_named_and_not_taken_for_deleted(
    repository: Repository, observer: Observer, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(path: str, mode: int) -> bytes:  # permissions would not stop root
        raise PermissionError(13, "Permission denied")

    repository.write({"a.py": define("one")}).commit()
    with monkeypatch.context() as patch:
        patch.setattr(blobs, "read_content", refuse)
        assert observer.list_skipped() == {"a.py": "unreadable"}
        assert observer.list_changes() == []
        assert observer.seen == []

    (repository.root / "a.py").chmod(0o644)

    assert observer.names() == ["one"]


def test_files_that_are_not_parsed_are_tracked_and_named(repository: Repository, observer: Observer) -> None:
    repository.write({"big.py": "#" * (2**20 + 1), "a.js": "f();" * 2000, "video.ts": b"G\0\0\1", "huge.py": ""})
    repository.write({"a.png": b"\0", "LICENSE": "text", "tool": "#!/usr/bin/env python3\n" + define("main")})
    os.truncate(repository.root / "huge.py", blobs.CONTENT_BYTES_MAX + 1)

    assert observer.list_skipped() == {
        "big.py": "too_large",
        "huge.py": "too_large",
        "a.js": "minified",
        "video.ts": "binary",
    }
    assert len(observer.files()) == 7
    assert observer.names() == ["main"]
    assert "not indexed: big.py, huge.py" in observer.describe()
    with pytest.raises(TooLarge):
        observer.ask(lambda view: view.read("huge.py"))


def test_the_git_variables_of_the_caller_do_not_count(
    repository: Repository, observer: Observer, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    repository.write({"a.txt": ""}).commit().write({".gitignore": "*"})
    for name in ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"):
        monkeypatch.setenv(name, str(tmp_path / "elsewhere"))

    assert observer.files() == ["a.txt"]


def test_without_git_a_repository_is_read_as_a_folder(
    repository: Repository, observer: Observer, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    repository.write({".gitignore": "build/", "build/b.py": define("built"), "a.py": define("one")}).commit()
    repository.add_worktree("fix", repository.root / "nested").write({"c.py": define("two")})

    with monkeypatch.context() as patch:
        patch.setenv("PATH", str(tmp_path / "nothing"))
        assert observer.names() == ["one"]
        assert observer.names("fix") == ["one", "two"]
        assert "git is not installed" in observer.describe()

    assert "(main at" in observer.describe()


def test_a_script_without_a_suffix_has_edges(repository: Repository, observer: Observer) -> None:
    repository.write({"lib.py": define("run"), "tool": "#!/usr/bin/env python3\nfrom lib import run\nrun()\n"})

    edges = observer.ask(lambda view: view.resolver.callers(UnitId("lib.py", 1)).edges)

    assert [(edge.source.path, edge.certainty) for edge in edges] == [("tool", "certain")]
