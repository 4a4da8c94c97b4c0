"""Git replays a session's commits: undone work, objects that pass through, guards, hooks and checks."""

import shutil
import sys
import tempfile
from pathlib import Path

import pytest
from tests.code.sessions.history_shop import add_hook, commit, list_debris, list_log, name_user, read_status
from tests.code.sessions.shop import BILLING, FILES, NOTES, list_conflicts, merge, read, start
from tests.kills import run_job, run_until_step
from tests.repositories import CodeHome, Repository

from cortex.base.system.temporary_folders import make_temporary_folder
from cortex.code.flush.jobs import SetCommand
from cortex.code.ops.session_output import format_details, format_merge
from cortex.code.sessions.jobs import ListSessions, MergeSession, PreviewMerge, StartSession, UpdateSession
from cortex.errors import Conflict
from cortex.git.blobs import CONTENT_BYTES_MAX
from suites import describe_missing

DEBUG = {"notes.txt": f"DEBUG=True\n{NOTES}"}
UNDONE = {"notes.txt": NOTES, "new.txt": "new\n"}


@pytest.fixture
def shop(shop: Repository) -> Repository:
    return name_user(shop)


def make_large(mark: str) -> str:
    return mark * (CONTENT_BYTES_MAX + 1)


def read_mark(folder: Repository, path: str = "large.bin") -> str:
    text = read(folder, path)
    assert len(text) > CONTENT_BYTES_MAX
    return text[0]


def adopt(worktree: Repository) -> None:
    worktree.ask(StartSession(name="task", adopt=True))


@pytest.mark.parametrize("way", ["commit", "files", "update", "uncommitted"])
def test_revert_of_a_picked_commit_arrives(shop: Repository, way: str) -> None:
    task = start(shop)
    commit(task, "Other", {"other.txt": "other\n"})
    shop.git("cherry-pick", commit(task, "Debug", DEBUG))
    task.write(UNDONE)
    if way != "uncommitted":
        task.commit("Undo")
    if way == "update":
        shop.ask(UpdateSession(session="task"))
        assert read_status(task) == []

    assert merge(shop, commit=way != "files").merged

    assert read(shop, "notes.txt") == NOTES
    assert way == "files" or read_status(shop) == []


def test_revert_follows_a_renamed_file_with_uncommitted_work(shop: Repository) -> None:
    task = start(shop)
    commit(task, "Other", {"other.txt": "other\n"})
    commit(task, "Debug", DEBUG)
    commit(task, "Undo", UNDONE)
    commit(shop, "Copy and move", {"notes.txt": None, "moved.txt": DEBUG["notes.txt"]})
    shop.write({"moved.txt": DEBUG["notes.txt"] + "mine\n"})

    merge(shop, commit=True)

    assert shop.git("show", "HEAD:moved.txt") == NOTES.strip()
    assert read(shop, "moved.txt") == f"{NOTES}mine\n"


def test_revert_of_a_commit_that_was_picked_with_edits_is_a_conflict(shop: Repository) -> None:
    task = start(shop)
    shop.write({"notes.txt": f"DEBUG=1\n{NOTES}"}).git("commit", "-qaC", commit(task, "Debug", DEBUG))
    commit(task, "Undo", UNDONE)
    assert list_conflicts(merge(shop, commit=True)) == [("notes.txt", "undone")]


def test_temporary_file_never_displaces_a_folder_of_the_target(shop: Repository) -> None:
    task = start(shop)
    commit(task, "Add", {"docs": "text\n"})
    commit(task, "Move", {"docs": None, "manual": "text\n"})
    commit(shop, "Folder", {"docs/index.txt": "index\n"})
    with pytest.raises(Conflict, match="both a file and a folder"):
        merge(shop, commit=True)


def test_second_merge_still_leaves_out_copied_work(shop: Repository) -> None:
    task = start(shop.write({"draft.txt": "mine\n"}))
    for files in (DEBUG, UNDONE):
        commit(task, "Everything", files)
        assert merge(shop, commit=True, keep_open=True).merged
    assert read_status(shop) == ["?? draft.txt"]


def test_reused_worktree_undoes_a_commit_that_a_hook_changed(shop: Repository) -> None:
    task = shop.add_worktree("task")
    adopt(task)
    commit(task, "Debug", DEBUG)
    hook = add_hook(shop, "pre-commit", "echo end >> notes.txt; git add notes.txt")
    merge(shop, commit=True)
    hook.unlink()
    adopt(task)
    commit(task, "Undo", UNDONE)

    merge(shop, commit=True)

    assert read(shop, "notes.txt") == f"{NOTES}end\n"
    assert list_log(shop) == ["Ada: Debug", "Ada: Undo"]


def test_reused_worktree_undoes_uncommitted_work(shop: Repository) -> None:
    task = shop.add_worktree("task")
    adopt(task.write(DEBUG))
    merge(shop, commit=True)
    adopt(task)
    task.write(UNDONE)

    # This looks the same as tidying up with `git checkout .`, so it needs a decision.
    assert list_conflicts(merge(shop, commit=True)) == [("notes.txt", "discarded")]
    merge(shop, commit=True, strategy="theirs")

    assert read(shop, "notes.txt") == NOTES
    assert read_status(shop) == []


def test_reused_worktree_delivers_again_after_a_reset_of_the_target(shop: Repository) -> None:
    task = shop.add_worktree("task")
    adopt(task.write(DEBUG))
    merge(shop, commit=True)
    shop.git("reset", "-q", "--hard", "HEAD~")
    adopt(task)

    merge(shop, commit=True)

    assert read(shop, "notes.txt") == DEBUG["notes.txt"]


@pytest.mark.parametrize("way", ["strategy", "update"])
@pytest.mark.parametrize("files", [UNDONE, {"notes.txt": NOTES}], ids=["adds", "only-removes"])
def test_amended_start_is_never_dropped(shop: Repository, files: dict[str, str], way: str) -> None:
    commit(shop, "Feature", {**DEBUG, "feature.txt": "feature\n"})
    task = start(shop).write(files)
    task.git("add", "-A")
    task.git("commit", "-q", "--amend", "--no-edit")
    assert shop.ask(ListSessions()).done == []

    if way == "update":
        shop.ask(UpdateSession(session="task"))
        merge(shop, commit=True)
    else:
        with pytest.raises(Conflict, match=r"another version of notes\.txt"):
            merge(shop, commit=True)
        merge(shop, commit=True, strategy="theirs")

    assert read(shop, "notes.txt") == NOTES
    assert read_status(shop) == []


def test_guards_apply_to_files_that_a_later_commit_removes(shop: Repository) -> None:
    task = start(shop, write=["*.txt", ".env*"])
    commit(task, "First", {"a.txt": "a\n", "outside.py": "hidden = 1\n", ".env.local": "KEY=hidden\n"})
    commit(task, "Second", {"a.txt": "b\n", "outside.py": None, ".env.local": None})

    merge(shop, branch="new")

    assert list_log(shop, "new") == ["Ada: First", "Ada: Second"]
    assert "hidden" not in shop.git("log", "-p", "new")


def test_private_key_that_a_later_commit_replaces_is_in_no_commit(shop: Repository) -> None:
    task = start(shop)
    label = "PRIVATE KEY"
    commit(
        task, "First", {"a.txt": "a\n", "deploy": f"-----BEGIN {label}-----\n{'hidden' * 12}\n-----END {label}-----\n"}
    )
    commit(task, "Second", {"deploy": "ask for the key\n"})
    assert merge(shop, commit=True).merged
    assert "hidden" not in shop.git("log", "-p")


def test_guards_apply_to_files_that_end_up_untracked(shop: Repository) -> None:
    commit(shop, "Settings", {".env.local": "KEY=old\n"})
    task = start(shop.write({"notes.txt": f"hidden\n{NOTES}"}))
    commit(task, "Everything", {".env.local": "KEY=hidden\n", "a.txt": "a\n"})
    task.git("rm", "-q", "--cached", "notes.txt", ".env.local")
    commit(task, "Untrack", {".gitignore": "notes.txt\n.env.local\n"})

    assert merge(shop, commit=True).merged

    assert "hidden" not in shop.git("log", "-p")
    assert shop.git("ls-files", "notes.txt", ".env.local") == ""
    assert read(shop, "notes.txt") == f"hidden\n{NOTES}"


def test_force_commits_the_version_of_the_session(shop: Repository) -> None:
    commit(start(shop), "Debug", DEBUG)
    commit(shop, "Meanwhile", {"notes.txt": f"{NOTES}end\n"})
    merge(shop, commit=True, strategy="force")
    assert read(shop, "notes.txt") == DEBUG["notes.txt"]
    assert read_status(shop) == []


def test_check_sees_only_what_is_committed(shop: Repository) -> None:
    task = start(shop.write({"helper.txt": "mine\n"}))
    commit(task, "Use it", {"a.txt": "a\n"})
    shop.ask(SetCommand(name="test", command="cat a.txt helper.txt"))
    assert not merge(shop, commit=True, check_with="test").merged
    shop.commit("Helper")
    assert merge(shop, commit=True, check_with="test").merged


def test_fixes_of_a_failing_hook_are_accepted_once(shop: Repository) -> None:
    commit(start(shop), "Add a", {"a.txt": "b\na\n"})
    add_hook(shop, "pre-commit", "echo again >> a.txt; exit 1")
    assert merge(shop, commit=True).commit_failure
    add_hook(shop, "pre-commit", "sort -c a.txt || { sort -o a.txt a.txt; exit 1; }")

    assert "Changed by git hooks: a.txt." in merge(shop, commit=True).notes

    assert read(shop, "a.txt") == "a\nb\n"
    assert read_status(shop) == []


@pytest.mark.parametrize("storage", ["plain", pytest.param("lfs", marks=pytest.mark.soak)])
def test_large_file_is_added_updated_and_removed(shop: Repository, storage: str) -> None:
    if storage == "lfs":
        if not shutil.which("git-lfs"):
            pytest.skip(describe_missing("git-lfs", "apt-get install git-lfs"))
        shop.git("lfs", "install", "--local")
        shop.git("lfs", "track", "*.bin")
        shop.commit()
    other = start(shop, "other")
    commit(start(shop), "Add", {"large.bin": make_large("a")})
    shop.ask(SetCommand(name="test", command="grep -q aaaaaaaaaa large.bin"))
    assert merge(shop, commit=True, check_with="test").merged
    assert read_mark(shop) == "a"
    shop.ask(UpdateSession(session="other"))
    assert read_mark(other) == "a"
    assert read_status(other) == []
    commit(other, "Change", {"large.bin": make_large("b")})
    shop.write({"large.bin": make_large("m")})
    with pytest.raises(Conflict, match="uncommitted"):
        merge(shop, "other", commit=True)
    assert read_mark(shop) == "m"
    shop.git("checkout", "-q", "large.bin")
    merge(shop, "other", commit=True, keep_open=True)
    assert read_mark(shop) == "b"
    commit(other, "Remove", {"large.bin": None})

    merge(shop, "other", commit=True)

    assert not (shop.root / "large.bin").exists()
    assert read_status(shop) == []


def test_large_uncommitted_file_of_the_user_is_in_no_commit(shop: Repository) -> None:
    commit(start(shop.write({"large.bin": make_large("m")})), "Everything", {"a.txt": "a\n"})
    assert merge(shop, commit=True).merged
    assert read_status(shop) == ["?? large.bin"]


def test_large_file_that_the_user_discarded_is_in_no_commit(shop: Repository) -> None:
    commit(start(shop.write({"large.bin": make_large("m")})), "Everything", {"a.txt": "a\n"})
    shop.write({"large.bin": None})
    assert list_conflicts(merge(shop, branch="new")) == [("large.bin", "unreadable")]
    merge(shop, branch="new", strategy="ours")
    assert shop.git("diff", "--name-only", "main", "new") == "a.txt"


@pytest.mark.skipif(sys.platform == "win32", reason="needs fork")
def test_killed_merge_finishes_writing_a_large_file(tmp_path: Path) -> None:
    with CodeHome(tmp_path / "home") as home:
        shop = name_user(Repository(tmp_path / "shop", home)).write(FILES).commit()
        commit(start(shop), "Add", {"large.bin": make_large("a")})
    assert not run_until_step(lambda: run_job(shop, MergeSession(session="task", commit=True)), 3, after="install")

    run_job(shop, ListSessions())

    assert read_mark(shop) == "a"
    assert read_status(shop) == []
    assert list_debris(shop) == []


@pytest.mark.parametrize("branch", [None, "new"])
def test_submodule_update_and_untracked_file_pass_through(shop: Repository, branch: str | None) -> None:
    library = Repository(shop.root.parent / "library", shop.home).write({"lib.txt": "one\n"}).commit()
    submodule = ("-c", "protocol.file.allow=always", "submodule", "-q")
    shop.git(*submodule, "add", str(library.root), "lib")
    task = start(shop.commit())
    library.write({"lib.txt": "two\n"}).commit()
    task.git(*submodule, "update", "--init", "--remote")
    task.git(*submodule, "add", str(library.root), "second")
    task.git("rm", "-q", "--cached", "notes.txt")
    tip = commit(task, "Update", {".gitignore": "notes.txt\n"})
    shop.ask(SetCommand(name="test", command="grep two lib/lib.txt && test ! -e notes.txt"))

    assert merge(shop, commit=True, branch=branch, check_with="test").merged

    assert shop.git("rev-parse", branch or "main") == tip
    assert read(shop, "notes.txt") == NOTES
    assert read_status(shop) == ([] if branch else [" M lib"])


@pytest.mark.parametrize("updates", [False, True])
def test_union_attribute_applies(shop: Repository, updates: bool) -> None:
    commit(shop, "Set up", {"docs/.gitattributes": "log merge=union\n", "docs/log": "old\n"})
    commit(start(shop), "Theirs", {"docs/log": "theirs\n"})
    commit(shop, "Ours", {"docs/log": "ours\n"})
    if updates:
        shop.ask(UpdateSession(session="task"))

    merge(shop, commit=True)

    assert read(shop, "docs/log") == "ours\ntheirs\n"
    assert read_status(shop) == []


def test_own_resolutions_are_named(shop: Repository) -> None:
    for name in ("task", "other"):
        commit(start(shop, name), name, {"billing.py": f"{BILLING}\n\ndef {name}():\n    return '{name}'\n"})
    commit(shop, "Tip", {"billing.py": f"{BILLING}\n\ndef tip():\n    return 2\n"})
    shop.ask(SetCommand(name="test", command="true"))

    updated = format_details(shop.ask(UpdateSession(session="other")))
    merged = format_merge(merge(shop, commit=True, check_with="test"))

    assert any(line.startswith("billing.py:12-") and "no check" in line for line in updated)
    assert any(line.startswith("billing.py:12-") and "check passed" in line for line in merged)


def start_with_submodule_commit(shop: Repository) -> Repository:
    """Start a session that commits inside its clone of the submodule `lib`, and return its folder."""
    library = Repository(shop.root.parent / "library", shop.home).write({"lib.txt": "one\n"}).commit()
    submodule = ("-c", "protocol.file.allow=always", "submodule", "-q")
    shop.git(*submodule, "add", str(library.root), "lib")
    task = start(shop.commit())
    task.git(*submodule, "update", "--init")
    task.write({"lib/lib.txt": "two\n"}).git("-C", "lib", "commit", "-qam", "Two")
    return task.commit("Update")


@pytest.mark.parametrize("is_checked_out", [True, False])
def test_unpushed_submodule_commit_outlives_the_folder(shop: Repository, is_checked_out: bool) -> None:
    task = start_with_submodule_commit(shop)
    if not is_checked_out:
        task.git("submodule", "-q", "deinit", "lib")

    assert any("Push those first: lib" in note for note in merge(shop, commit=True).notes)

    shop.git("worktree", "remove", "--force", str(task.root))
    shop.git("-C", "lib", "gc", "-q", "--prune=now")
    shop.git("submodule", "-q", "update", "--init", "--no-fetch")
    assert read(shop, "lib/lib.txt") == "two\n"


def test_unpushed_submodule_commit_is_refused_without_a_clone_in_the_target(shop: Repository) -> None:
    task = start_with_submodule_commit(shop)
    shop.git("submodule", "-q", "deinit", "lib")
    shutil.rmtree(shop.root / ".git/modules")
    with pytest.raises(Conflict, match="only the session has the commit"):
        merge(shop, branch="new")
    task.git("-C", "lib", "push", "-q", "origin", "HEAD:refs/heads/two")
    assert merge(shop, branch="new").merged


def test_preview_with_commits_names_large_files_and_submodules(shop: Repository) -> None:
    commit(start_with_submodule_commit(shop), "Add", {"large.bin": make_large("a")})
    assert any("no conflict in large.bin, lib" in note for note in shop.ask(PreviewMerge(session="task")).notes)

    preview = shop.ask(PreviewMerge(session="task", commit=True, patch=True))

    assert preview.ok
    assert "Large files in the commits: large.bin." in preview.notes
    assert merge(shop, commit=True, expected_result=preview.result_revision).merged


@pytest.mark.skipif(sys.platform == "win32", reason="needs fork")
def test_temporary_folder_of_a_killed_merge_is_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    temporary = Path(tempfile.mkdtemp(dir=tmp_path))
    monkeypatch.setattr(tempfile, "tempdir", str(temporary))
    with CodeHome(tmp_path / "home") as home:
        shop = name_user(Repository(tmp_path / "shop", home)).write(FILES).commit()
        commit(start(shop), "Debug", DEBUG)
    with make_temporary_folder() as in_use:
        run_until_step(lambda: run_job(shop, MergeSession(session="task", commit=True)), 0, after="find_trees")
        assert len(list(temporary.iterdir())) == 2

        run_job(shop, ListSessions())

        assert list(temporary.iterdir()) == [in_use.parent]


def test_replaced_private_key_stays_out_of_a_file_that_both_sides_edit(shop: Repository) -> None:
    task = start(shop)
    label = "PRIVATE KEY"
    commit(task, "First", {"notes.txt": f"-----BEGIN {label}-----\n{'hidden' * 12}\n-----END {label}-----\n{NOTES}"})
    commit(task, "Second", DEBUG)
    commit(shop, "Meanwhile", {"notes.txt": f"{NOTES}end\n"})
    assert merge(shop, commit=True).merged
    assert "hidden" not in shop.git("log", "-p")


def test_replaced_version_of_a_secrets_file_is_in_no_commit(shop: Repository) -> None:
    task = start(shop)
    commit(task, "First", {"a.txt": "a\n", "app.env": "KEY=hidden\n"})
    commit(task, "Second", {"app.env": "KEY=\n"})
    assert merge(shop, commit=True).merged
    assert "hidden" not in shop.git("log", "-p")
