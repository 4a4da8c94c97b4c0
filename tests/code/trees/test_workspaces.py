"""Finding, registering and deleting workspaces, and who may see them."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest
from tests.code.trees.observer import define
from tests.repositories import Repository

from cortex.code import work_file
from cortex.code.compression import compress
from cortex.code.trees.open_trees import OpenTrees
from cortex.code.workspaces.jobs import (
    CreateWorkspace,
    DeleteWorkspace,
    IndexCode,
    ListWorkspaces,
    ShowIndexStatus,
    ShowWorkspace,
    VerifyWorkspace,
)
from cortex.errors import Conflict, CortexError, Forbidden, Invalid, NotFound, Unavailable
from cortex.git import blobs
from cortex.git.blobs import hash_blob
from cortex.memory.gate.project_access import ProjectAccess
from cortex.ops.permissions import Permissions


def list_names(repository: Repository, **caller: object) -> list[str]:
    return [workspace.name for workspace in repository.ask(ListWorkspaces(), **caller).workspaces]


def find_work_file(repository: Repository) -> Path:
    return repository.home.settings.code_folder / repository.ask(ShowWorkspace()).id / work_file.WORK_FILE_NAME


def test_worktrees_are_found_as_they_come_move_and_go(repository: Repository) -> None:
    repository.write({"src/a.txt": ""}).commit()
    moved, dragged, removed = (repository.add_worktree(name) for name in ("moved", "dragged", "removed"))
    assert removed.ask(IndexCode(), folder=removed.root / "src").tree.name == "removed"

    repository.git("worktree", "move", "moved", f"{moved.root}2")
    repository.ask(IndexCode(), folder=dragged.root.rename(f"{dragged.root}2"))
    shutil.rmtree(removed.root)

    assert [tree.name for tree in repository.ask(ShowWorkspace()).worktrees] == ["shop", "moved2", "dragged2"]
    assert repository.ask(IndexCode(tree="../moved2")).tree.branch == "moved"
    assert list_names(repository) == ["shop"]


def test_only_the_worktrees_that_changed_are_read_again(
    repository: Repository, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    repository.commit()
    _, switched, removed = (repository.add_worktree(name) for name in ("same", "switched", "removed"))
    repository.add_worktree("linked", tmp_path / "before/linked")
    monkeypatch.setattr(blobs, "is_settled", lambda _status: True)
    trees = OpenTrees(repository.root, tmp_path / "code", lambda _blob: None, watch=False)
    before = trees.list_worktrees(())

    switched.git("switch", "-q", "-c", "another-branch")
    shutil.rmtree(removed.root)
    (tmp_path / "before").rename(tmp_path / "after")
    (tmp_path / "before").symlink_to("after")
    after = trees.list_worktrees(())

    assert OpenTrees(repository.root, tmp_path / "code", lambda _blob: None, watch=False).list_worktrees(()) == after
    assert [one.name for one in after if any(one is earlier for earlier in before)] == ["same"]


def test_a_bare_repository_and_its_worktrees_are_one_workspace(repository: Repository, tmp_path: Path) -> None:
    repository.write({"a.py": define("one")}).commit().git("clone", "-q", "--bare", ".", "../store.git")
    bare = Repository(tmp_path / "store.git", repository.home, git=False)

    statuses = [tree.ask(IndexCode()) for tree in (bare.add_worktree("fix"), bare)]

    assert [(one.tree.kind, one.units, one.parsed) for one in statuses] == [("worktree", 1, 1), ("commit", 1, 0)]
    assert list_names(repository) == ["store"]


def test_a_renamed_repository_keeps_its_workspace(repository: Repository) -> None:
    repository.write({"a.py": define("one")}).ask(IndexCode())
    if repository.ask(ShowWorkspace()).root_identity is None:
        pytest.skip("the file system records no creation times")

    status = repository.ask(IndexCode(), folder=repository.root.rename(repository.root.with_name("renamed")))

    assert status.tree.workspace == "shop"
    assert status.parsed == 0
    assert status.units == 1
    assert Repository(repository.root, repository.home).ask(IndexCode()).tree.workspace == "shop-2"


def test_a_root_may_appear_later_and_become_a_repository(repository: Repository, tmp_path: Path) -> None:
    root = tmp_path / "later/on"
    created = repository.ask(CreateWorkspace(name="new", root_path=str(root), workspace_type="rust_cargo"))
    assert created.workspace_type == "rust_cargo"
    assert not root.exists()
    assert repository.ask(IndexCode(workspace="new")).tree.notes == ["the folder does not exist"]

    Repository(root, repository.home, git=False).write({"src/a.py": define("one")})
    plain = repository.ask(IndexCode(), folder=root / "src").tree
    versioned = Repository(root, repository.home).commit().ask(IndexCode()).tree

    assert [(tree.workspace, tree.kind) for tree in (plain, versioned)] == [("new", "folder"), ("new", "worktree")]


def test_the_home_folder_is_indexed_only_on_request(repository: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    home = Repository(Path(repository.home.environ["HOME"]), repository.home).write({"notes/a.py": ""})
    for name in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(name, str(home.root))

    for folder in (home.root, home.root.parent):
        with pytest.raises(Invalid, match="too broad"):
            home.ask(IndexCode(), folder=folder)
    assert home.ask(IndexCode(), folder=home.root / "notes").tree.workspace == "notes"

    home.ask(CreateWorkspace(name="dotfiles", root_path="~"))
    assert home.ask(IndexCode()).tree.files == 1


def test_creating_names_an_adopted_workspace_and_refuses_clashes(repository: Repository) -> None:
    adopted = repository.write({"go.mod": ""}).ask(ShowWorkspace())

    created = [repository.ask(CreateWorkspace(name="store")) for _ in range(2)]

    assert {(one.id, one.name, one.workspace_type) for one in created} == {(adopted.id, "store", "go_modules")}
    for name, root, error in [
        ("store", "../b", Conflict),
        ("b", ".", Conflict),
        ("b", "go.mod/b", Invalid),
        ("../b", "b", Invalid),
    ]:
        with pytest.raises(error):
            repository.ask(CreateWorkspace(name=name, root_path=root))


def test_a_key_sees_only_registered_trees_of_its_projects(repository: Repository, tmp_path: Path) -> None:
    repository.commit().ask(IndexCode())
    other = Repository(tmp_path / "other", repository.home)
    member, stranger = (
        {"folder": None, "grant": Permissions(reach=ProjectAccess((project,)))} for project in ("shop", "blog")
    )

    assert list_names(repository, **member) == ["shop"]
    assert list_names(repository, **stranger) == []
    assert repository.ask(ShowIndexStatus(), **member).tree.workspace == "shop"
    for request in (ShowIndexStatus(), ShowWorkspace(workspace="shop"), DeleteWorkspace(workspace="shop")):
        with pytest.raises(NotFound):
            repository.ask(request, **stranger)
    with pytest.raises(NotFound):
        repository.ask(ShowIndexStatus(tree=str(other.root)), **member)
    with pytest.raises(Forbidden):
        repository.ask(CreateWorkspace(name="other", root_path=str(other.root)), **member)


def test_kept_content_is_verified_and_not_deleted_by_accident(repository: Repository) -> None:
    path = find_work_file(repository)
    with closing(work_file.open_work_file(path)) as db:
        work_file.keep_content(db, hash_blob(b"draft", "sha1"), b"draft")
        assert repository.ask(VerifyWorkspace()).ok
        db.execute("UPDATE content SET data = ?", (compress(b"other"),))
    assert not repository.ask(VerifyWorkspace()).ok

    with pytest.raises(Conflict, match="stores 1 file version"):
        repository.ask(DeleteWorkspace(workspace="shop"))
    repository.ask(DeleteWorkspace(workspace="shop", force=True))

    assert list_names(repository) == []
    assert not path.parent.exists()
    assert repository.root.exists()


def test_workspace_db_is_migrated_and_a_newer_one_refused(
    repository: Repository, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = find_work_file(repository)
    repository.home.close()
    migrations = (*work_file.load_migrations(), "CREATE TABLE later AS SELECT name FROM workspace")

    with monkeypatch.context() as patch:
        patch.setattr(work_file, "load_migrations", lambda: migrations)
        with closing(work_file.open_work_file(path)) as db:
            assert db.execute("SELECT name FROM later").get == "shop"

    with pytest.raises(Unavailable, match="newer Cortex"):
        repository.ask(IndexCode())


def test_damaged_workspace_db_is_never_replaced(repository: Repository, tmp_path: Path) -> None:
    path = find_work_file(repository)
    repository.home.close()
    path.write_bytes(b"junk" * 999)

    with pytest.raises(CortexError, match="away to start over"):
        repository.ask(IndexCode())

    assert Repository(tmp_path / "other", repository.home).ask(IndexCode()).tree.workspace == "other"
    assert len(repository.ask(ListWorkspaces()).unreadable) == 1
    assert path.read_bytes() == b"junk" * 999
