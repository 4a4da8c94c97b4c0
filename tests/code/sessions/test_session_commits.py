"""Merging a session with its commits, or ending it as a branch."""

import random
import subprocess
from pathlib import Path

import pytest
from tests.code.sessions.history_shop import (
    add_hook,
    commit,
    list_branches,
    list_debris,
    list_log,
    name_user,
    read_status,
)
from tests.code.sessions.shop import BILLING, NOTES, list_conflicts, merge, read, start, start_virtual
from tests.code.sessions.team import add_teammate
from tests.repositories import CodeHome, Repository
from tests.suites import needs_program

from cortex.code.flush.jobs import SetCommand
from cortex.code.sessions.commits import hooks
from cortex.code.sessions.jobs import (
    CleanSessions,
    ListSessions,
    MergeSession,
    PreviewMerge,
    ResolveConflict,
    ShowSession,
    UpdateSession,
)
from cortex.errors import Conflict, Invalid, Unavailable


@pytest.fixture
def shop(shop: Repository) -> Repository:
    return name_user(shop)


def edit_notes(**lines: str) -> dict[str, str]:
    """The notes with some lines replaced: `n3="x"` replaces line 3."""
    return {"notes.txt": "".join(f"{lines.get(f'n{at}', line)}\n" for at, line in enumerate(NOTES.splitlines()))}


def show_added(shop: Repository, revision: str) -> list[str]:
    lines = shop.git("show", "--format=", "-U0", revision).splitlines()
    return [line[1:] for line in lines if line.startswith("+") and not line.startswith("+++")]


def test_commits_arrive_with_messages_and_authors(shop: Repository) -> None:
    task = start(shop)
    commit(task, "Add a\n\n# Why\nBecause.", {"a.txt": "a\n", "odd name\t.txt": "b\n"})
    commit(task, "Mark a release", {}, author="Bo <bo@example.org>")
    commit(task, "Edit", {"billing.py": BILLING + "\n\ndef tax():\n    pass\n"})
    dates = task.git("log", "-3", "--format=%aI %B")
    task.write({"left.txt": "left\n", "a.txt": None})
    commit(shop, "Meanwhile", {"billing.py": BILLING + "\n\ndef fee():\n    pass\n"}, author="Cy <cy@example.org>")
    report = merge(shop, commit=True, message="Tidy up")
    assert list_log(shop) == ["Cy: Meanwhile", "Ada: Add a", "Bo: Mark a release", "Ada: Edit", "Owner: Tidy up"]
    assert dates == shop.git("log", "-3", "--format=%aI %B", "HEAD~")
    assert report.committed is True
    assert report.branch == "main"
    assert report.commits[-1].id == shop.git("rev-parse", "HEAD")
    assert read_status(shop) == []
    assert list_branches(shop) == ["main"]
    assert list_debris(shop) == []
    assert not task.root.exists()
    assert "def fee" in read(shop, "billing.py")
    assert "def tax" in read(shop, "billing.py")
    assert shop.git("diff-index", "HEAD") == ""


def test_untouched_commits_keep_their_ids(shop: Repository) -> None:
    task = start(shop)
    tip = commit(task, "Add a", {"a.txt": "a\n"})
    merge(shop, commit=True)
    assert shop.git("rev-parse", "HEAD") == tip
    assert list_branches(shop) == ["main"]


def test_folder_in_use_loses_its_branch_and_is_cleaned_later(shop: Repository) -> None:
    task = start(shop)
    commit(task, "Add a", {"a.txt": "a\n"})
    commit(shop, "Add b", {"b.txt": "b\n"})
    task.ask(MergeSession(commit=True))
    assert list_branches(shop) == ["main"]
    assert task.root.exists()
    assert shop.ask(CleanSessions()).removed == [str(task.root)]


def test_sessions_without_commits(shop: Repository) -> None:
    start(shop, "idle")
    assert merge(shop, "idle", commit=True).commits == []
    start_virtual(shop, "draft", {"a.txt": "a\n"})
    merge(shop, "draft", commit=True, message="Add a")
    assert list_log(shop) == ["Owner: Add a"]
    assert read_status(shop) == []
    assert list_branches(shop) == ["main"]


def test_copied_and_staged_work_stays_uncommitted(shop: Repository) -> None:
    shop.write(edit_notes(n0="mine, staged")).git("add", "notes.txt")
    shop.write({**edit_notes(n0="mine, staged", n3="mine"), "draft.txt": "mine\n", "billing.py": "# mine\n" + BILLING})
    task = start(shop)
    commit(task, "First", edit_notes(n0="mine, staged", n3="mine", n6="six"))
    task.git("mv", "billing.py", "pay.py")
    commit(task, "Second", edit_notes(n0="mine, staged", n3="mine", n6="six", n9="nine"))
    merge(shop, commit=True)
    assert "mine" not in shop.git("log", "-p")
    assert show_added(shop, "HEAD~") == ["six"]
    assert show_added(shop, "HEAD") == ["nine"]
    assert read_status(shop) == ["MM notes.txt", " M pay.py", "?? draft.txt"]
    assert edit_notes(n0="mine, staged", n6="six", n9="nine")["notes.txt"] == shop.git("show", ":notes.txt") + "\n"
    assert edit_notes(n0="mine, staged", n3="mine", n6="six", n9="nine")["notes.txt"] == read(shop, "notes.txt")


def test_work_that_builds_on_uncommitted_lines_waits_for_them(shop: Repository) -> None:
    task = start(shop.write({"draft.txt": NOTES}))
    commit(task, "First", {"draft.txt": NOTES + "one\n"})
    commit(task, "Second", {"draft.txt": NOTES + "one\ntwo\n"})
    with pytest.raises(Conflict, match=r"draft\.txt overlap uncommitted work"):
        merge(shop, commit=True)
    assert read_status(shop) == ["?? draft.txt"]
    assert read(shop, "draft.txt") == NOTES
    assert list_debris(shop) == []
    shop.commit("Draft")
    merge(shop, commit=True)
    assert show_added(shop, "HEAD~") == ["one"]
    assert show_added(shop, "HEAD") == ["two"]


def test_resolution_lands_in_the_commit_that_conflicted(shop: Repository) -> None:
    task = start(shop)
    commit(task, "First", edit_notes(n1="one"))
    commit(task, "Second", edit_notes(n1="one", n5="session"))
    commit(task, "Third", edit_notes(n1="one", n5="session", n9="nine"))
    commit(shop, "Meanwhile", edit_notes(n5="target"))
    report = merge(shop, commit=True)
    assert report.merged is False
    assert len(list_log(shop)) == 1
    shop.ask(ResolveConflict(session="task", conflict=report.conflicts[0].id, text="both"))
    merge(shop, commit=True, expected_result=shop.ask(PreviewMerge(session="task")).result_revision)
    assert [show_added(shop, f"HEAD~{back}") for back in (2, 1, 0)] == [["one"], ["both"], ["nine"]]
    assert read_status(shop) == []


def test_edits_follow_a_file_that_the_target_renamed(shop: Repository) -> None:
    task = start(shop)
    commit(task, "First", edit_notes(n1="one"))
    commit(task, "Second", edit_notes(n1="one", n5="five"))
    commit(shop, "Rename", {"notes.txt": None, "moved.txt": NOTES})
    shop.write({"moved.txt": NOTES + "mine\n"})
    merge(shop, commit=True)
    assert show_added(shop, "HEAD~") == ["one"]
    assert show_added(shop, "HEAD") == ["five"]
    assert read_status(shop) == [" M moved.txt"]


def test_picked_and_merged_commits_arrive_once(shop: Repository) -> None:
    task = start(shop)
    commit(task, "First", edit_notes(n1="one"))
    picked = commit(task, "Picked", {"picked.txt": "1\n"})
    commit(shop, "Meanwhile", {"b.txt": "b\n"})
    task.git("merge", "-q", "--no-edit", "main")
    task.git("switch", "-qc", "side", "HEAD~2")
    commit(task, "Side", edit_notes(n1="one", n8="eight"))
    task.git("switch", "-q", "cortex-task")
    task.git("merge", "-q", "--no-edit", "side")
    shop.git("cherry-pick", picked)
    commit(shop, "Later", {"picked.txt": "2\n"})
    merge(shop, commit=True, strategy="ours")
    assert [line[5:] for line in list_log(shop)] == ["Meanwhile", "Picked", "Later", "First", "Side"]
    assert read_status(shop) == []
    assert read(shop, "picked.txt") == "2\n"


def test_target_fast_forwards_to_pulled_commits(shop: Repository) -> None:
    teammate = add_teammate(shop)
    task = start(shop)
    pulled = commit(teammate, "Team", {"team.txt": NOTES}, author="Tim <tim@example.org>")
    teammate.git("push", "-q")
    task.git("pull", "-q", "--rebase", "origin", "main")
    commit(task, "Extend", {"team.txt": NOTES + "more\n"})
    assert merge(shop, commit=True).merged
    assert list_log(shop) == ["Tim: Team", "Ada: Extend"]
    assert shop.git("rev-parse", "HEAD~") == pulled
    assert read_status(shop) == []
    assert shop.git("pull") == "Already up to date."


def test_open_session_brings_only_new_commits_next_time(shop: Repository) -> None:
    task = start(shop)
    commit(task, "First", edit_notes(n1="one"))
    task.write({"left.txt": "1\n"})
    commit(shop, "Meanwhile", {"b.txt": "b\n"})
    add_hook(shop, "commit-msg", 'echo "Ticket: 7" >> "$1"')
    merge(shop, commit=True, keep_open=True, message="Rest")
    assert shop.ask(ListSessions()).done == []
    commit(task, "Second", {**edit_notes(n1="uno"), "left.txt": "2\n"})
    merge(shop, commit=True)
    assert [one.removesuffix(" Ticket: 7") for one in list_log(shop)] == [
        "Ada: Meanwhile",
        "Ada: First",
        "Owner: Rest",
        "Ada: Second",
    ]
    assert show_added(shop, "HEAD") == ["2", "uno"]
    assert read_status(shop) == []
    assert list_branches(shop) == ["main"]


def test_secrets_and_files_outside_the_globs_are_in_no_commit(shop: Repository) -> None:
    task = start(shop.write({".env": "TOKEN=hidden\n"}), write=["*.txt", ".env*"])
    task.git("add", "-f", ".env")
    commit(task, "First", {"a.txt": "a\n", "hidden.py": "hidden = 1\n", ".env.local": "KEY=hidden\n"})
    commit(task, "Second", {"a.txt": "b\n", ".env.local": None})
    assert list_conflicts(merge(shop, commit=True)) == [("hidden.py", "out_of_scope")]
    merge(shop, commit=True, strategy="ours")
    assert list_log(shop) == ["Ada: First", "Ada: Second"]
    assert "hidden" not in shop.git("log", "-p")


def test_file_that_the_target_has_but_ignores_is_committed(shop: Repository) -> None:
    task = start(shop.write({"seed.db": "seed\n"}))
    task.write({"seed.db": "seed\n"}).git("add", "-f", "seed.db")
    commit(task, "Track the seed", {})
    merge(shop, commit=True)
    assert show_added(shop, "HEAD") == ["seed"]
    assert read_status(shop) == []


def test_executable_bit_arrives_on_a_disk_without_modes(shop: Repository) -> None:
    shop.git("config", "core.fileMode", "false")
    task = start(shop)
    task.git("update-index", "--chmod=+x", "billing.py")
    commit(task, "Make it executable", {})
    merge(shop, commit=True)
    assert shop.git("ls-tree", "HEAD", "billing.py")[:6] == "100755"
    assert read_status(shop) == []


def test_refusing_hook_changes_nothing(shop: Repository) -> None:
    task = start(shop)
    commit(task, "Good", {"a.txt": "a\n"})
    commit(task, "Bad", {"b.txt": "b\n"})
    add_hook(
        shop, "pre-commit", "test -t 0 || test ! -e b.txt || { echo no b on $(git branch --show-current); exit 3; }"
    )
    add_hook(shop, "post-commit", "touch announced")
    objects = shop.git("count-objects")
    done = shop.run_cli("session", "merge", "task", "--commit")
    assert done.returncode == 1
    assert "no b on main" in done.stdout
    assert list_log(shop) == []
    assert read_status(shop) == []
    assert list_debris(shop) == []
    assert shop.git("count-objects") == objects
    assert shop.ask(ShowSession(session="task")).session.state == "active"


def test_hook_has_a_time_limit(shop: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hooks, "COMMIT_SECONDS_MAX", 0)
    commit(start(shop), "Add a", {"a.txt": "a\n"})
    add_hook(shop, "pre-commit", "tail -f /dev/null")
    assert "Stopped after" in str(merge(shop, commit=True).commit_failure)


def test_ignored_hooks_rewrite_files_and_messages_before_the_check(shop: Repository) -> None:
    shop.git("config", "core.hooksPath", ".husky/_")
    shop.write({".husky/_/.gitignore": "*\n", "node_modules/.bin/upper": "tr a-z A-Z <a.txt >b && mv b a.txt\n"})
    add_hook(shop, "pre-commit", "sh node_modules/.bin/upper && git add a.txt && touch junk", ".husky/_")
    add_hook(shop, "commit-msg", 'printf "\\nTicket: 7\\n" >> "$1"', ".husky/_")
    add_hook(shop, "post-commit", "git rev-parse HEAD >> announced.db", ".husky/_")
    commit(start(shop), "Add a", {"a.txt": "a\n"})
    with pytest.raises(Conflict, match=r"hooks changed a\.txt"):
        merge(shop, commit=True, expected_result=shop.ask(PreviewMerge(session="task")).result_revision)
    (shop.root / "announced.db").unlink(missing_ok=True)
    shop.ask(SetCommand(name="test", command="grep -q A a.txt"))
    assert merge(shop, commit=True, check_with="test").merged
    assert read(shop, "a.txt") == "A\n"
    assert read_status(shop) == []
    assert shop.git("log", "-1", "--format=%B") == "Add a\n\nTicket: 7"
    assert shop.git("rev-parse", "HEAD") == read(shop, "announced.db").strip()


def test_branch_that_moves_meanwhile_keeps_both(shop: Repository) -> None:
    commit(start(shop), "Add a", {"a.txt": "a\n"})
    move = f'env -i PATH="$PATH" git -C {shop.root} commit -q --no-verify --allow-empty -m Meanwhile'
    add_hook(shop, "pre-commit", f"mkdir {shop.root}/once.db 2>/dev/null && {move}; true")
    merge(shop, commit=True)
    assert list_log(shop) == ["Owner: Meanwhile", "Ada: Add a"]
    assert read_status(shop) == []


@pytest.mark.parametrize("lock", ["index.lock", "refs/heads/main.lock"])
def test_lock_of_another_git_command_is_respected(shop: Repository, lock: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cortex.code.journal.branch_moves.INDEX_WAIT_SECONDS_MAX", 0)
    commit(start(shop), "Add a", {"a.txt": "a\n"})
    shop.write({f".git/{lock}": ""})
    with pytest.raises(Unavailable, match="lock"):
        merge(shop, commit=True)
    assert list_log(shop) == []
    assert read_status(shop) == []
    assert list_debris(shop) == [str(shop.root / ".git" / lock)]


@needs_program("ssh-keygen", "apt-get install openssh-client")
def test_commits_are_signed_or_not_made(shop: Repository, tmp_path: Path) -> None:
    key = tmp_path / "signing"
    for name, value in {"commit.gpgsign": "true", "gpg.format": "ssh", "user.signingkey": str(key)}.items():
        shop.git("config", name, value)
    commit(start(shop), "Add a", {"a.txt": "a\n"})
    assert merge(shop, commit=True).ok is False
    assert list_log(shop) == []
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key)], check=True)
    merge(shop, commit=True)
    assert "BEGIN SSH SIGNATURE" in shop.git("cat-file", "commit", "HEAD")


def test_missing_identity_is_explained(shop: Repository) -> None:
    shop.git("config", "user.name", "")
    commit(start(shop), "Add a", {"a.txt": "a\n"})
    with pytest.raises(Invalid, match="no user name"):
        merge(shop, commit=True)


def test_detached_and_unborn_targets(shop: Repository, tmp_path: Path) -> None:
    shop.git("switch", "-q", "--detach")
    commit(start(shop), "Add a", {"a.txt": "a\n"})
    commit(shop, "Meanwhile", {"b.txt": "b\n"})
    assert merge(shop, commit=True).branch is None
    assert len(list_log(shop)) == 2
    assert list_log(shop, "main") == []
    assert read_status(shop) == []
    assert list_branches(shop) == ["main"]
    new = name_user(Repository(tmp_path / "new", shop.home)).write({"mine.txt": "mine\n"})
    start_virtual(new, "first", {"a.txt": "a\n"})
    merge(new, "first", commit=True)
    assert new.git("ls-tree", "--name-only", "main") == "a.txt"
    assert read_status(new) == ["?? mine.txt"]


def test_filtered_and_converted_files_are_stored_as_git_would(shop: Repository) -> None:
    for step in ("clean", "smudge"):
        shop.git("config", f"filter.crypt.{step}", "tr a-zA-Z n-za-mN-ZA-M")
    windows = NOTES.replace("\n", "\r\n")
    attributes = "*.enc filter=crypt\n*.bat text eol=crlf\n"
    commit(shop, "Set up", {".gitattributes": attributes, "a.enc": NOTES, "a.bat": windows})
    task = start(shop)
    for old, new in (("number 1", "one"), ("number 4", "four")):
        commit(
            task, new, {path: (task.root / path).read_bytes().decode().replace(old, new) for path in ("a.enc", "a.bat")}
        )
    commit(shop, "Meanwhile", {"a.enc": NOTES + "end\n", "a.bat": windows + "end\r\n"})
    shop.write({"a.enc": NOTES + "end\nmine\n"})
    merge(shop, commit=True)
    assert show_added(shop, "HEAD") == ["note four", "abgr sbhe"]
    assert read_status(shop) == [" M a.enc"]
    assert "zvar" not in shop.git("show", "HEAD:a.enc")
    assert b"\r" not in shop.git("cat-file", "-p", "HEAD:a.bat").encode()


def test_sparse_checkout_keeps_its_hidden_files(shop: Repository) -> None:
    commit(shop, "Set up", {"in/a.txt": "a\n", "out/b.txt": "b\n"})
    shop.git("sparse-checkout", "set", "--sparse-index", "in")
    add_hook(shop, "pre-commit", "test -e in/a.txt")
    commit(start(shop), "Edit", {"in/a.txt": "aa\n"})
    merge(shop, commit=True)
    assert shop.git("diff", "--name-only", "HEAD~") == "in/a.txt"
    assert read_status(shop) == []
    assert not (shop.root / "out").exists()


@pytest.mark.parametrize("name", ["feature/notes", "cortex-task"])
def test_session_ends_as_a_clean_branch(shop: Repository, name: str) -> None:
    add_teammate(shop)
    task = start(shop.write({"draft.txt": "mine\n"}))
    commit(task, "Edit", edit_notes(n5="session"))
    commit(shop.write({"draft.txt": None}), "Meanwhile", {"b.txt": "b\n"})
    shop.write({**edit_notes(n5="mine"), "draft.txt": "mine\n"})
    shop.ask(SetCommand(name="test", command="grep -q session notes.txt && test ! -e draft.txt"))
    report = merge(shop, branch=name, check_with="test")
    assert list_log(shop, name) == ["Ada: Meanwhile", "Ada: Edit"]
    assert show_added(shop, name) == ["session"]
    assert list_log(shop) == ["Ada: Meanwhile"]
    assert read_status(shop) == [" M notes.txt", "?? draft.txt"]
    assert list_branches(shop) == [name, "main"]
    assert not task.root.exists()
    assert f"To push it: git push -u origin {name}" in report.notes


def test_existing_branch_is_never_replaced(shop: Repository) -> None:
    commit(start(shop), "Add a", {"a.txt": "a\n"})
    shop.git("branch", "taken")
    for name, error in (("taken", Conflict), ("main", Conflict), ("a..b", Invalid), ("taken/a", Unavailable)):
        with pytest.raises(error):
            merge(shop, branch=name)
    assert list_branches(shop) == ["cortex-task", "main", "taken"]
    assert list_debris(shop) == []


def test_setting_makes_commits_the_default(shop: Repository, tmp_path: Path) -> None:
    with CodeHome(tmp_path / "other-home", code_commit_merges="on") as home:
        shop = Repository(shop.root, home)
        commit(start(shop, "one"), "Add a", {"a.txt": "a\n"})
        commit(start(shop, "two"), "Add b", {"b.txt": "b\n"})
        assert merge(shop, "one").committed
        done = shop.run_cli("session", "merge", "two", "--no-commit")
        assert list_log(shop) == ["Ada: Add a"]
        assert read_status(shop) == ["?? b.txt"]
        assert "stay on the branch cortex-two, since the merge brought only files" in done.stdout
        shop.commit("Add b")
        shop.ask(CleanSessions())
        assert list_branches(shop) == ["main"]


def test_session_that_was_squashed_elsewhere_is_cleaned_up(shop: Repository) -> None:
    commit(start(shop), "Add a", {"a.txt": "a\n"})
    shop.git("merge", "-q", "--squash", "cortex-task")
    shop.commit("Squashed")
    assert shop.ask(ListSessions()).done == ["task"]
    shop.ask(CleanSessions())
    assert shop.ask(ListSessions()).total == 0
    assert list_branches(shop) == ["main"]


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(100))
def test_random_histories_keep_each_edit_with_its_owner(shop: Repository, seed: int) -> None:
    chance = random.Random(seed)
    names = ["a.txt", "b.txt", "c.txt"]
    commit(shop, "Set up", {name: "".join(f"{name} line {at}\n" for at in range(40)) for name in names})
    places = chance.sample([(name, at) for name in names for at in range(1, 40, 4)], 20)

    def edit(folder: Repository, mark: str) -> list[str]:
        name, at = places.pop()
        path = next(folder.root.glob(f"*{name}"))
        path.write_text(path.read_text().replace(f"{name} line {at}\n", f"{mark}\n"))
        return [path.name]

    for number in range(chance.randrange(3)):
        shop.git("add", *edit(shop, f"mine {number}") * chance.randrange(2), "--ignore-errors")
    task = start(shop)
    subjects = []
    for number in range(chance.randint(1, 5)):
        if chance.random() < 0.2:
            shop.write({f"target{number}": "x\n"}).git("add", f"target{number}")
            shop.git("commit", "-qm", "Meanwhile", f"target{number}")
        if chance.random() < 0.2:
            edit(shop, f"mine later {number}")
        if chance.random() < 0.3:
            shop.ask(UpdateSession(session="task"))
        subjects.append(f"session {number}")
        task.git("commit", "-qm", subjects[-1], *chance.choice([edit(task, subjects[-1]), ["-a"]]))
    status = read_status(shop)
    staged = shop.git("diff", "--cached").count("+mine")
    result = shop.ask(PreviewMerge(session="task")).result_revision

    commits = merge(shop, commit=True, expected_result=result).commits

    assert [(one, [one]) for one in subjects] == [(one.subject, show_added(shop, one.id)) for one in commits]
    assert status == read_status(shop)
    assert staged == shop.git("diff", "--cached").count("+mine")
