"""A merge carries all of a session's current work, or it stops."""

import shutil
import subprocess
import sys
from contextlib import closing, suppress
from pathlib import Path

import pytest
from tests.code.sessions.shop import BILLING, NOTES, list_conflicts, merge, read, start
from tests.repositories import Repository

from cortex import errors, requests
from cortex.base.system import folder_identity
from cortex.code import work_file
from cortex.code.versions import coverage

MARKERS = "<<<<<<< HEAD\none\n=======\ntwo\n>>>>>>> other\n"
VARIABLES = 'region = "eu"\n\nsize = 1\n\npassword = "first"\n'
KEY_FILE = '{"private_key": "-----BEGIN PRIVATE KEY-----"}'


def has_kept(shop: Repository, text: str) -> bool:
    (path,) = shop.home.settings.code_folder.glob("*/work.db")
    with closing(work_file.open_work_file(path)) as db:
        return any(text.encode() in (work_file.read_content(db, one) or b"") for one in work_file.list_contents(db))


@pytest.mark.parametrize(
    "commands",
    [
        ["rebase --autostash main"],
        ["stash", "merge main", "stash pop"],
        ["commit -am own", "rebase main"],
        ["commit -am own", "cherry-pick -n main"],
        ["commit -am own", "format-patch -1 main -o ..", "am -3 ../0001-Change.patch"],
    ],
    ids=lambda commands: commands[-1],
)
def test_a_conflict_of_git_stops_the_merge_even_once_it_is_staged(shop: Repository, commands: list[str]) -> None:
    task = start(shop).write({"notes.txt": "theirs\n"})
    shop.write({"notes.txt": "ours\n"}).commit()
    for command in commands:
        with suppress(subprocess.CalledProcessError):
            task.git(*command.split())
    assert "<<<<<<<" in read(task, "notes.txt")

    for job in (requests.MergeSession(session="task"), requests.RunFlush(tree="task", branch="out")):
        with pytest.raises(errors.Conflict, match=r"unresolved|unfinished"):
            shop.ask(job)
    task.git("add", "-A")
    with suppress(errors.Conflict):
        assert ("notes.txt", "markers") in list_conflicts(merge(shop, strategy="force"))
    assert read(shop, "notes.txt") == "ours\n"


@pytest.mark.parametrize(
    "text",
    [MARKERS, MARKERS.replace("\n", "\r\n"), "kept\n>>>>>>> other\n", "<<<<<<<<< a\n=========\n>>>>>>>>> b\n"],
)
def test_committed_markers_are_a_conflict_until_they_are_accepted(shop: Repository, text: str) -> None:
    start(shop).write({"a.md": text}).commit()
    with pytest.raises(errors.Conflict, match=r"conflict markers in a\.md"):
        shop.ask(requests.RunFlush(tree="task"))

    (conflict,) = merge(shop, strategy="theirs").conflicts
    shop.ask(requests.ResolveConflict(session="task", conflict=conflict.id, take="accept"))

    assert conflict.kind == "markers"
    assert merge(shop).merged is True


def test_files_that_had_markers_before_still_merge(shop: Repository) -> None:
    task = start(shop.write({"guide.md": MARKERS, "old.md": NOTES + MARKERS}).commit())
    task.write({"guide.md": f"Title\n=======\n{MARKERS}", "copy.md": MARKERS, "rule.txt": ">>>>>>>>>>>> hello\n"})
    task.write({"old.md": None, "new.md": f"{NOTES}{MARKERS}more\n"})

    assert merge(shop).merged


def test_tracked_secrets_file_merges_without_being_stored_or_shown(shop: Repository) -> None:
    task = start(shop.write({"prod.tfvars": VARIABLES}).commit())
    task.write({"prod.tfvars": VARIABLES.replace("first", "second")})
    shop.write({"prod.tfvars": VARIABLES.replace("eu", "us")}).commit()
    assert "password" not in str(shop.ask(requests.PreviewMerge(session="task", patch=True)))

    assert merge(shop).merged
    assert VARIABLES.replace("first", "second").replace("eu", "us") == read(shop, "prod.tfvars")
    assert not has_kept(shop, "password")


def test_a_conflict_in_a_secrets_file_quotes_nothing(shop: Repository) -> None:
    start(shop.write({"prod.tfvars": VARIABLES}).commit()).write({"prod.tfvars": 'password = "second"\n'})

    report = merge(shop.write({"prod.tfvars": 'password = "third"\n'}))

    assert report.merged is False
    assert "password" not in str(report)


def test_uncommitted_secrets_count_only_for_the_side_that_changed_them(shop: Repository) -> None:
    shop.write({"a.tfvars": VARIABLES, "b.tfvars": VARIABLES}).commit()
    task = start(shop.write({"a.tfvars": "dirty", "b.tfvars": "dirty", "own.pem": "old", "account.json": KEY_FILE}))
    task.write({"b.tfvars": "edited", "billing.py": f"{BILLING}\nFEE = 1\n"})
    shop.write({"a.tfvars": VARIABLES, "own.pem": "new", "cart.py": "TOTAL = 1\n"})

    assert [file.path for file in merge(shop).files] == ["b.tfvars", "billing.py"]
    assert [read(shop, path) for path in ("a.tfvars", "b.tfvars", "own.pem")] == [VARIABLES, "edited", "new"]
    assert not has_kept(shop, "dirty")


def test_an_untracked_secrets_file_is_deleted_on_neither_side(shop: Repository) -> None:
    task = start(shop.write({"a.pem": "a", "b.pem": "b", "account.json": KEY_FILE}))
    task.write({"a.pem": None, "account.json": None})
    shop.write({"b.pem": None}).ask(requests.UpdateSession(session="task"))

    assert list_conflicts(merge(shop, strategy="force")) == [("a.pem", "secret"), ("account.json", "secret")]
    assert read(task, "b.pem") == "b"


def test_flush_includes_tracked_secrets_and_fails_on_omitted_files(shop: Repository) -> None:
    task = start(shop.write({"prod.tfvars": VARIABLES}).commit().write({"own.pem": "k", "account.json": KEY_FILE}))
    task.write({"prod.tfvars": "edited"})
    assert shop.ask(requests.RunFlush(tree="task", branch="out")).exit_code == 0
    assert shop.git("diff", "--name-only", "main", "out") == "prod.tfvars"

    task.write({"new.pem": "k"}).git("rm", "-q", "--cached", "notes.txt")
    report = shop.ask(requests.RunFlush(tree="task"))

    assert report.exit_code == 1
    assert report.secrets == ["new.pem"]
    assert report.untracked == ["notes.txt"]
    assert read(shop, "prod.tfvars") == "edited"


@pytest.mark.parametrize("job", [requests.MergeSession(session="task"), requests.RunFlush(tree="task")])
def test_files_that_the_session_tracks_despite_ignore_rules_arrive_tracked(
    shop: Repository, job: requests.MergeSession
) -> None:
    shop.write({".env.test": "KEY=test"}).commit().write({".gitignore": ".env*\n*.db\n", ".env": "KEY=1"}).commit()
    task = start(shop).write({"conf/readme": "", "seed.db": "rows"})
    task.git("mv", ".env.test", "conf/")
    task.git("add", "-f", "seed.db", ".env")

    assert shop.ask(job).ok
    assert {".env", "conf/.env.test", "seed.db"} <= set(shop.git("ls-files").split())
    assert read(shop, "conf/.env.test") == "KEY=test"
    assert not (shop.root / ".env.test").exists()


def test_a_file_that_could_not_be_staged_fails_the_merge(shop: Repository) -> None:
    start(shop).write({"seed.db": "rows"}).git("add", "-f", "seed.db")

    report = merge(shop.write({".git/index.lock": ""}))

    assert report.merged is True
    assert report.ok is False
    assert "git add --force" in report.notes[0]


@pytest.mark.parametrize("rules", ["", "notes.txt\n"])
def test_untracking_a_file_is_a_conflict_until_the_target_does_the_same(shop: Repository, rules: str) -> None:
    start(shop).write({".gitignore": rules}).git("rm", "-q", "--cached", "notes.txt")

    assert list_conflicts(merge(shop)) == [("notes.txt", "untracked")]
    shop.git("rm", "-q", "--cached", "notes.txt")
    assert merge(shop).merged is True
    assert read(shop, "notes.txt") == NOTES


@pytest.mark.parametrize("folder", [None, "inner/task"])
def test_a_session_is_found_again_after_the_repository_was_renamed(shop: Repository, folder: str | None) -> None:
    if not folder_identity.identify_folder(shop.root).created_ns:
        pytest.skip("this file system records no creation times")
    task = start(shop, folder=folder).write({"a.txt": "stale"})
    task.ask(requests.DiffSession())
    shop.home.close()
    task.write({"a.txt": "current"})
    renamed = Repository(shop.root.rename(shop.root.with_name("renamed")), shop.home)

    assert merge(renamed).merged is True
    assert read(renamed, "a.txt") == "current"


def test_a_session_is_found_again_after_its_folder_was_renamed(shop: Repository) -> None:
    task = start(shop).write({"a.txt": "current"})
    task.root.rename(task.root.with_name("renamed"))

    assert merge(shop).merged is True
    assert read(shop, "a.txt") == "current"


def test_a_folder_that_git_has_forgotten_is_not_merged_from_memory(shop: Repository) -> None:
    start(shop).write({"a.txt": "current"})
    shutil.rmtree(shop.root / ".git/worktrees")

    with pytest.raises(errors.Conflict, match="no longer a worktree of this repository"):
        merge(shop)


@pytest.mark.parametrize("was_seen", [True, False])
@pytest.mark.parametrize("by_git", [True, False])
def test_commits_made_unseen_in_a_removed_folder_are_merged(shop: Repository, was_seen: bool, by_git: bool) -> None:
    task = start(shop).write({"a.txt": "stale"})
    if was_seen:
        task.ask(requests.DiffSession())
    task.write({"a.txt": "current", "b.txt": "b", "notes.txt": None}).commit()
    shop.git("worktree", "remove", str(task.root)) if by_git else shutil.rmtree(task.root)

    assert [file.path for file in merge(shop).files] == ["a.txt", "b.txt", "notes.txt"]
    assert read(shop, "a.txt") == "current"


def test_a_change_that_later_commits_lack_needs_a_decision(shop: Repository) -> None:
    task = start(shop).write({"scratch.txt": "debugging"})
    task.ask(requests.DiffSession())
    task.write({"scratch.txt": None, "a.txt": "a"}).commit()
    shop.git("worktree", "remove", str(task.root))

    assert [one.path for one in shop.ask(requests.PreviewFlush(tree="task")).conflicts] == ["scratch.txt"]
    assert list_conflicts(merge(shop)) == [("scratch.txt", "unconfirmed")]
    assert [file.path for file in merge(shop, strategy="ours").files] == ["a.txt"]


def test_only_commits_are_trusted_after_an_unobserved_folder_removal(shop: Repository) -> None:
    task = start(shop).write({"a.txt": "committed"}).commit().write({"b.txt": "stale"})
    empty = start(shop, "empty")
    task.ask(requests.DiffSession())
    (path,) = shop.home.settings.code_folder.glob("*/work.db")
    coverage.note_start(path.parent)  # as the next worker does
    for folder in (task, empty):
        shutil.rmtree(folder.write({"b.txt": "current"}).root)

    assert list_conflicts(merge(shop)) == [("b.txt", "unconfirmed")]
    with pytest.raises(errors.Conflict, match="not watching"):
        merge(shop, "empty")


def test_an_edit_after_the_last_commit_outlives_the_removal(shop: Repository) -> None:
    task = start(shop).write({"a.txt": "committed"})
    task.ask(requests.DiffSession())
    task.commit().write({"a.txt": "later"}).ask(requests.DiffSession())
    shop.git("worktree", "remove", "--force", str(task.root))

    assert merge(shop).merged is True
    assert read(shop, "a.txt") == "later"


@pytest.mark.parametrize("has_open_file", [False, True])
def test_a_folder_stays_while_another_process_works_in_it(shop: Repository, has_open_file: bool) -> None:
    task = start(shop).write({"docs/a.txt": "a"})
    with (task.root / "notes.txt").open() as file:
        folder, output = (Path.cwd(), file) if has_open_file else (task.root / "docs", None)
        process = subprocess.Popen([sys.executable, "-Sc", "input()"], cwd=folder, stdin=subprocess.PIPE, stdout=output)
    with process:
        report = merge(shop)
        process.communicate(b"\n")

    assert report.merged is True
    assert f"process {process.pid} " in report.notes[0]
    assert shop.ask(requests.CleanSessions()).removed == [str(task.root)]
