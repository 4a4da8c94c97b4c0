"""A file that becomes ignored keeps its history, but Cortex no longer records, indexes or overwrites its content."""

import pytest

from cortex.base import times
from cortex.code.answers.questions import ListUnits
from cortex.code.vfs import jobs
from cortex.code.workspaces.jobs import CreateWorkspace
from cortex.errors import Conflict, NotFound
from repositories import Repository

LOOK = jobs.ShowFileHistory()
PUBLIC = "def public(): ...\n"
PRIVATE = "def private(): ...\n"


def list_versions(tree):
    return [each.version for each in tree.ask(jobs.ShowFileHistory(path="local.py")).versions]


@pytest.fixture(params=["worktree", "folder"])
def shop(request, repository, tmp_path):
    shop = Repository(tmp_path / "work" / "shop", repository.home, git=request.param == "worktree")
    shop.write({"a": "old", "local.py": PUBLIC}).ask(CreateWorkspace(name="shop"))
    shop.ask(ListUnits(path="local.py"))
    shop.write({".gitignore": "local.py\n"}).ask(LOOK)
    return shop


def test_later_edits_are_neither_recorded_nor_indexed(shop):
    shop.write({"local.py": PRIVATE})

    assert list_versions(shop) == [1]
    with pytest.raises(NotFound):
        shop.ask(ListUnits(path="local.py"))


def test_the_last_version_is_not_shown_as_the_current_content(shop):
    shop.write({"local.py": PRIVATE})

    with pytest.raises(NotFound):
        shop.ask(jobs.ReadFile(path="local.py"))
    assert shop.ask(jobs.ReadFile(path="local.py", version=1)).content == PUBLIC


@pytest.mark.parametrize(
    "write", [jobs.WriteFile(path="local.py", content="new"), jobs.RestoreFiles(path="local.py", version=1)]
)
def test_unsaved_content_is_never_overwritten(shop, write):
    shop.write({"local.py": PRIVATE})

    with pytest.raises(Conflict, match="ignored"):
        shop.ask(write)

    assert (shop.root / "local.py").read_text() == PRIVATE
    assert list_versions(shop) == [1]


def test_a_folder_is_restored_without_its_ignored_file(shop):
    before = times.now()
    shop.write({"a": "new", "local.py": PRIVATE})

    restored = shop.ask(jobs.RestoreFiles(path=".", at=before))

    assert [file.path for file in restored.files] == ["a"]
    assert list(restored.skipped) == ["local.py"]
    assert (shop.root / "local.py").read_text() == PRIVATE


def test_recording_resumes_when_the_rule_is_removed(shop):
    shop.write({"local.py": PRIVATE}).ask(LOOK)

    shop.write({".gitignore": None})

    assert list_versions(shop) == [2, 1]


def test_a_tracked_file_is_recorded_despite_the_rule(repository):
    repository.write({"local.py": PUBLIC}).commit().ask(LOOK)

    repository.write({".gitignore": "local.py\n", "local.py": PRIVATE})

    assert list_versions(repository) == [2, 1]
