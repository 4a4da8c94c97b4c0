"""Sessions whose commits meet a changed history: squashes, dropped commits, fixups and renames in the target."""

from itertools import product

import pytest
from tests.code.sessions.history_shop import commit, name_user, read_status
from tests.code.sessions.shop import NOTES, list_conflicts, merge, read, start, start_virtual
from tests.repositories import Repository

from cortex.code.flush.jobs import ResolveFlush, RunFlush, SetCommand
from cortex.code.merge.results import AutoResolution, LineSpan
from cortex.code.sessions.jobs import ListSessions, ResolveConflict, StartSession, UpdateSession
from cortex.code.vfs.jobs import ForkTree, WriteFile
from cortex.errors import Conflict, MergeFailed
from cortex.git.blobs import CONTENT_BYTES_MAX
from sampling import mark_cases

DEBUG = f"DEBUG=True\n{NOTES}"


@pytest.fixture
def shop(shop: Repository) -> Repository:
    return name_user(shop)


@pytest.mark.parametrize(("way", "path"), [("commit", "notes.txt"), ("files", "a.txt"), ("update", "a.txt")])
def test_revert_after_a_squash_arrives(shop: Repository, way: str, path: str) -> None:
    task = start(shop)
    commit(task, "Feature", {path: f"{NOTES}feature\n"})
    before = read(task, "notes.txt")
    shop.git("merge", "--squash", commit(task, "Debug", {"notes.txt": f"DEBUG=True\n{before}"}))
    shop.commit("Squash")
    task.git("revert", "--no-edit", "HEAD")
    assert shop.ask(ListSessions()).done == []
    if way == "update":
        shop.ask(UpdateSession(session="task"))

    assert merge(shop, commit=way != "files").merged

    assert read(shop, "notes.txt") == before


def test_session_is_done_once_its_revert_is_picked_too(shop: Repository) -> None:
    task = start(shop)
    feature = commit(task, "Feature", {"a.txt": "a\n"})
    debug = commit(task, "Debug", {"notes.txt": DEBUG})
    undo = commit(task, "Undo", {"notes.txt": NOTES})
    shop.git("cherry-pick", "-x", feature, debug)
    assert shop.ask(ListSessions()).done == []
    shop.git("cherry-pick", "-x", undo)
    assert shop.ask(ListSessions()).done == ["task"]


@pytest.mark.parametrize("way", ["strategy", "update"])
def test_fixup_of_an_older_shared_commit_is_never_dropped(shop: Repository, way: str) -> None:
    commit(shop, "Feature", {"notes.txt": DEBUG, "feature.txt": "feature\n"})
    commit(shop, "Later", {"later.txt": "later\n"})
    task = start(shop)
    commit(task, "fixup! Feature", {"notes.txt": NOTES})
    task.git("-c", "sequence.editor=:", "rebase", "-qi", "--autosquash", "HEAD~3")
    commit(task, "More", {"a.txt": "a\n"})

    if way == "update":
        shop.ask(UpdateSession(session="task"))
        merge(shop, commit=True)
    else:
        with pytest.raises(Conflict, match=r"another version of notes\.txt"):
            merge(shop, commit=True)
        merge(shop, commit=True, strategy="theirs")

    assert read(shop, "notes.txt") == NOTES
    assert read_status(shop) == []


@pytest.mark.parametrize("way", ["picked", "uncommitted", "adopted", "adopted and picked", "end of a pull"])
def test_dropping_a_shared_commit_needs_a_decision(shop: Repository, way: str) -> None:
    if way == "adopted":
        commit(shop, "Debug", {"notes.txt": DEBUG})
    task = shop.add_worktree("task") if "adopted" in way else start(shop)
    commit(shop, "Other", {"other.txt": "other\n"})
    if way == "end of a pull":
        task.git("merge", commit(shop, "Debug", {"notes.txt": DEBUG}))
    elif way != "adopted":
        shop.git("cherry-pick", commit(task, "Debug", {"notes.txt": DEBUG}))
    task.git("reset", "-q", "--hard", "HEAD~")
    task.write({"a.txt": "a\n"})
    if way != "uncommitted":
        task.commit()
    if "adopted" in way:
        task.ask(StartSession(name="task", adopt=True))

    (conflict,) = merge(shop, commit=True).conflicts
    task.git(*conflict.reason.split("`")[1].split()[1:])
    task.commit()

    assert merge(shop, commit=True).merged
    assert [read(shop, path) for path in ("notes.txt", "other.txt", "a.txt")] == [NOTES, "other\n", "a\n"]


def test_dropping_a_new_submodule_needs_a_decision(shop: Repository) -> None:
    (shop.root / "lib").mkdir()
    shop.git("update-index", "--add", "--cacheinfo", f"160000,{'1' * 40},lib")
    task = start(shop.commit())
    task.git("reset", "-q", "--hard", "HEAD~")
    commit(task, "More", {"a.txt": "a\n"})

    assert list_conflicts(merge(shop, commit=True)) == [("lib", "undone")]


def test_commit_on_another_branch_is_not_dropped(shop: Repository) -> None:
    task = start(shop)
    task.git("switch", "-qc", "hotfix")
    shop.git("merge", commit(task, "Fix", {"notes.txt": DEBUG}))
    task.git("switch", "-q", "-")
    commit(task, "More", {"a.txt": "a\n"})

    assert merge(shop, commit=True).merged
    assert read(shop, "notes.txt") == DEBUG


def test_revert_of_a_picked_large_file_arrives(shop: Repository) -> None:
    commit(shop, "Large", {"large.bin": b"a" * (CONTENT_BYTES_MAX + 1)})
    task = start(shop)
    commit(task, "Other", {"a.txt": "a\n"})
    shop.git("cherry-pick", commit(task, "Change", {"large.bin": b"b" * (CONTENT_BYTES_MAX + 1)}))
    task.git("revert", "--no-edit", "HEAD")

    assert merge(shop, commit=True).merged

    assert read(shop, "large.bin")[0] == "a"
    assert read_status(shop) == []


@pytest.mark.parametrize("path", ["app.env", "outside.md"])
def test_guards_follow_a_file_that_the_target_renamed(shop: Repository, path: str) -> None:
    commit(shop, "Set up", {path: DEBUG})
    task = start(shop, write=["*.txt", "*.env"])
    commit(task, "First", {path: f"{DEBUG}hidden\n", "notes.txt": f"{NOTES}own\n"})
    commit(task, "Second", {path: DEBUG})
    commit(shop, "Move", {path: None, "moved.env": DEBUG, "notes.txt": None, "moved.txt": NOTES})

    merge(shop, commit=True)

    assert "hidden" not in shop.git("log", "-p")
    assert read(shop, "moved.txt") == f"{NOTES}own\n"


def test_uncommitted_work_stays_out_of_a_file_that_the_target_renamed(shop: Repository) -> None:
    commit(start(shop.write({"notes.txt": DEBUG})), "Everything", {"a.txt": "a\n"})
    shop.git("mv", "notes.txt", "moved.txt")
    shop.git("commit", "-qm", "Move")

    assert merge(shop, commit=True).merged

    assert "DEBUG" not in shop.git("log", "-p")
    assert read(shop, "moved.txt") == DEBUG


def test_uncommitted_file_stays_out_of_a_folder_that_the_target_renamed(shop: Repository) -> None:
    shop.git("config", "merge.directoryRenames", "true")
    commit(shop, "Set up", {"old/index.txt": DEBUG})
    commit(start(shop.write({"old/draft.txt": "hidden\n"})), "Everything", {"a.txt": "a\n"})
    shop.git("mv", "old", "new")
    shop.git("commit", "-qm", "Move")

    assert merge(shop, commit=True).merged

    assert read_status(shop) == ["?? new/draft.txt"]


def test_uncommitted_file_in_place_of_a_submodule_is_never_dropped(shop: Repository) -> None:
    library = Repository(shop.root.parent / "library", shop.home).write({"lib.txt": "one\n"}).commit()
    shop.git("-c", "protocol.file.allow=always", "submodule", "-q", "add", str(library.root), "lib")
    task = start(shop.commit())
    task.git("rm", "-q", "lib")
    commit(task, "Vendor", {"lib/first.txt": "first\n"})
    task.write({"lib/second.txt": "second\n"})
    with pytest.raises(Conflict, match=r"lib/second\.txt"):
        merge(shop, branch="new")
    task.commit()

    assert list_conflicts(merge(shop, branch="new")) == []

    assert shop.git("show", "new:lib/second.txt") == "second"


def test_resolution_that_only_the_commit_needs_is_named(shop: Repository) -> None:
    commit(shop, "Set up", {"app.py": "import a\n"})
    start(shop).write({"app.py": "import a\nimport c\n"})
    commit(shop, "Import", {"app.py": "import a\nimport b\n"})
    shop.write({"app.py": "import a\n"})
    assert merge(shop, commit=True).auto_resolved == [AutoResolution("app.py", (LineSpan(2, 2),))]


@pytest.mark.parametrize("attribute", ["-merge", "binary", "merge=binary"])
@pytest.mark.parametrize("with_commits", [False, True])
def test_a_file_that_git_may_not_merge_is_a_conflict(shop: Repository, attribute: str, with_commits: bool) -> None:
    commit(shop, "Set up", {".gitattributes": f"notes.txt {attribute}\n"})
    commit(start(shop), "Theirs", {"notes.txt": DEBUG})
    commit(shop, "Ours", {"notes.txt": f"{NOTES}end\n"})

    assert list_conflicts(merge(shop, commit=with_commits)) == [("notes.txt", "binary")]
    with pytest.raises(Conflict, match=r"notes\.txt"):
        shop.ask(UpdateSession(session="task"))
    assert merge(shop, commit=with_commits, strategy="theirs").merged is True
    assert read(shop, "notes.txt") == DEBUG
    assert shop.git("show", "HEAD:notes.txt") == (DEBUG if with_commits else f"{NOTES}end").strip()


def test_a_flush_does_not_merge_a_file_that_git_may_not_merge(shop: Repository) -> None:
    commit(shop, "Set up", {".gitattributes": "notes.txt -merge\n"})
    shop.ask(ForkTree(name="draft"))
    shop.ask(WriteFile(tree="draft", path="notes.txt", content=DEBUG))
    shop.write({"notes.txt": f"{NOTES}end\n"})

    with pytest.raises(MergeFailed, match="attributes"):
        shop.ask(ResolveFlush(tree="draft", use="merge"))


@pytest.mark.parametrize("is_adopted", [False, True])
def test_second_merge_delivers_the_revert_of_a_revert(shop: Repository, is_adopted: bool) -> None:
    task = shop.add_worktree("task") if is_adopted else start(shop)
    commit(shop, "Other", {"other.txt": "other\n"})
    for commits in ({"Debug": DEBUG}, {"Undo": NOTES, "Redo": DEBUG}):
        if is_adopted:
            task.ask(StartSession(name="task", adopt=True))
        commit(task, "More", {"a.txt": " ".join(commits)})
        for message, text in commits.items():
            commit(task, message, {"notes.txt": text})
        report = merge(shop, commit=True, keep_open=not is_adopted)
        assert [one.subject for one in report.commits] == ["More", *commits]
    assert read(shop, "notes.txt") == DEBUG


@pytest.mark.parametrize("commits", [False, True])
def test_merge_names_the_resolutions_of_earlier_updates_once(shop: Repository, commits: bool) -> None:
    commit(shop, "Set up", {"app.py": "import a\n"})
    task = start(shop)
    commit(task, "Theirs", {"app.py": "import a\nimport c\n"})
    commit(shop, "Ours", {"app.py": "import a\nimport b\n"})
    assert shop.ask(UpdateSession(session="task")).auto_resolved == [AutoResolution("app.py", (LineSpan(2, 2),))]
    commit(shop, "Other", {"other.txt": "other\n"})
    assert shop.ask(UpdateSession(session="task")).auto_resolved == []
    text = f"# App\n{read(task, 'app.py')}"
    commit(task, "Move", {"app.py": None, "main.py": text})
    shop.ask(SetCommand(name="test", command="true"))

    report = merge(shop, commit=commits, check_with="test", keep_open=True)

    assert report.auto_resolved == [AutoResolution("main.py", (LineSpan(3, 2),), "passed")]
    commit(task, "More", {"main.py": f"{text}import d\n"})
    assert merge(shop, commit=commits).auto_resolved == []


def test_flush_names_the_resolutions_of_an_update(shop: Repository) -> None:
    commit(shop, "Set up", {"app.py": "import a\n"})
    start_virtual(shop, "task", {"app.py": "import a\nimport c\n"})
    commit(shop, "Ours", {"app.py": "import a\nimport b\n"})
    shop.ask(UpdateSession(session="task"))
    assert shop.ask(RunFlush(tree="task")).auto_resolved == [AutoResolution("app.py", (LineSpan(2, 2),))]


def rewrite_start(shop: Repository, way: str) -> Repository:
    """Rewrite commits that the target has, so that they keep a feature and lose the debugging lines."""
    files = {"notes.txt": f"DEBUG=True\nTRACE=True\nSLOW=True\n{NOTES}", "feature.txt": "feature\n"}
    if way in {"delivered", "picked"}:
        task = start(shop)
        feature = commit(task, "Feature", files)
        commit(shop, "Other", {"other.txt": "other\n"})
        if way == "picked":
            shop.git("cherry-pick", feature)
        else:
            merge(shop, commit=True, keep_open=True)
    else:
        commit(shop, "Feature", files)
        if way == "two commits":
            commit(shop, "Later", {"later.txt": "later\n"})
        task = start(shop)
    if way == "target moved":
        commit(shop, "Faster", {"notes.txt": files["notes.txt"].replace("SLOW=True", "SLOW=False")})
    task.git("reset", "-q", "--soft", "HEAD~2" if way == "two commits" else "HEAD~")
    task.write({"notes.txt": NOTES})
    if way != "uncommitted":
        commit(task, "Rewritten", {} if way == "only undoes" else {"a.txt": "a\n"})
    return task


@pytest.mark.parametrize(
    "way", ["one commit", "two commits", "uncommitted", "only undoes", "target moved", "delivered", "picked"]
)
def test_rewritten_start_is_never_half_merged(shop: Repository, way: str) -> None:
    task = rewrite_start(shop, way)

    assert shop.ask(ListSessions()).done == []
    for options in ({"commit": True}, {}, {"branch": "new"}, {"strategy": "theirs"}):
        assert list_conflicts(merge(shop, **options)) == [("notes.txt", "undone")]
    with pytest.raises(Conflict, match="rewrote"):
        shop.ask(UpdateSession(session="task"))
    assert read(task, "notes.txt") == NOTES


@pytest.mark.parametrize("way", ["two commits", "delivered", "picked"])
def test_advice_on_a_rewritten_start_delivers_the_undoing(shop: Repository, way: str) -> None:
    task = rewrite_start(shop, way)
    (conflict,) = merge(shop, commit=True).conflicts

    task.git(*conflict.reason.split("`")[1].split()[1:])
    task.commit()

    assert merge(shop, commit=True).merged
    assert read(shop, "notes.txt") == NOTES


@pytest.mark.parametrize("way", ["reset", "accept", "rebase", "delivered"])
def test_dropped_start_needs_one_decision(shop: Repository, way: str) -> None:
    files = {"notes.txt": DEBUG, "trace.txt": "trace\n"}
    if way == "delivered":
        task = start(shop).write(files).commit()
        merge(shop.write({"other.txt": "other\n"}).commit(), commit=True, keep_open=True)
    else:
        task = start(shop.write(files).commit())
    task.git("reset", "-q", "--hard", "HEAD~")
    commit(task, "More", {"a.txt": "a\n"})

    (conflict,) = merge(shop, commit=True).conflicts
    if way == "accept":
        shop.ask(ResolveConflict(session="task", conflict=conflict.id, take="accept"))
    elif way == "rebase":
        with pytest.raises(Conflict) as raised:
            shop.ask(UpdateSession(session="task"))
        task.git(*raised.value.hint.split("`")[3].split()[1:])
    else:
        task.git(*conflict.reason.split("`")[1].split()[1:])
        task.commit()

    assert merge(shop, commit=True).merged
    assert read(shop, "notes.txt") == (DEBUG if way in {"accept", "rebase"} else NOTES)
    assert read(shop, "a.txt") == "a\n"


def test_rewrite_before_adoption_is_never_half_merged(shop: Repository) -> None:
    commit(shop, "Feature", {"notes.txt": DEBUG, "feature.txt": "feature\n"})
    task = shop.add_worktree("task")
    task.git("reset", "-q", "--soft", "HEAD~")
    commit(task, "Again", {"notes.txt": NOTES})
    task.ask(StartSession(name="task", adopt=True))

    (conflict,) = merge(shop, commit=True).conflicts
    task.git(*conflict.reason.split("`")[1].split()[1:])
    task.commit()

    assert merge(shop, commit=True).merged
    assert read(shop, "notes.txt") == NOTES


def test_rewritten_start_that_undoes_nothing_merges(shop: Repository) -> None:
    commit(shop, "First", {"notes.txt": f"DEBUG=Maybe\n{NOTES}"})
    commit(shop, "Second", {"notes.txt": DEBUG})
    task = start(shop)
    task.git("reset", "-q", "--soft", "HEAD~2")
    commit(task, "Squashed", {"notes.txt": f"{DEBUG}end\n"})

    assert merge(shop, commit=True).merged
    assert read(shop, "notes.txt") == f"{DEBUG}end\n"


def pull_target(shop: Repository, command: str, *, has_own_commit: bool = True) -> tuple[Repository, str]:
    """Pull a feature and a debugging line with git. Return the session and the commit from which it started."""
    started = commit(shop, "List", {"list.txt": "a\nb\nc\nd\ne\nf\n"})
    task = start(shop)
    if has_own_commit:
        commit(task, "Own", {"list.txt": "a\nb\nc\nown\nd\ne\nf\n"})
    commit(shop, "Debug", {"list.txt": "debug\n" + read(shop, "list.txt")})
    task.git(*command.split(), commit(shop, "Feature", {"list.txt": read(shop, "list.txt") + "feature\n"}))
    return task, started


@pytest.mark.parametrize("way", ["merge", "rebase", "fast-forward", "uncommitted", "target moved", "no reflogs"])
def test_rewritten_pull_is_never_half_merged(shop: Repository, way: str) -> None:
    if way == "no reflogs":
        shop.git("config", "core.logAllRefUpdates", "false")
    command = "rebase" if way == "rebase" else "merge --no-edit"
    task, started = pull_target(shop, command, has_own_commit=way != "fast-forward")
    task.git("reset", "-q", "--soft", started)
    wanted = read(task, "list.txt").removeprefix("debug\n")
    task.write({"list.txt": wanted})
    if way != "uncommitted":
        task.commit()
    if way == "target moved":
        commit(shop, "Later", {"later.txt": "later\n"})

    assert shop.ask(ListSessions()).done == []
    assert not merge(shop).merged
    report = merge(shop, commit=True)
    assert list_conflicts(report) == [("list.txt", "undone")]
    with pytest.raises(Conflict, match="cannot update"):
        shop.ask(UpdateSession(session="task"))

    task.git(*report.conflicts[0].reason.split("`")[1].split()[1:])
    task.commit()
    assert merge(shop, commit=True).merged
    assert read(shop, "list.txt") == wanted


@pytest.mark.parametrize("way", ["rebased", "squashed", "dropped", "visited"])
def test_ordinary_pulls_merge(shop: Repository, way: str) -> None:
    task, started = pull_target(shop, "checkout -q" if way == "visited" else "rebase")
    if way == "squashed":
        task.git("reset", "-q", "--soft", started)
        task.commit()
    elif way == "dropped":
        task.git("reset", "-q", "--hard", "@{1}")
    elif way == "visited":
        task.git("checkout", "-q", "-")
        task.git("cherry-pick", "HEAD@{1}")

    report = merge(shop, commit=True)

    assert report.merged
    assert ("dropped commits" in str(report.notes)) == (way == "dropped")
    assert read(shop, "list.txt") == "debug\na\nb\nc\nown\nd\ne\nf\nfeature\n"


@pytest.mark.parametrize("way", ["committed", "uncommitted", "no commits"])
def test_edited_squash_is_never_half_merged(shop: Repository, way: str) -> None:
    task, _ = pull_target(shop, "merge --squash", has_own_commit=way != "no commits")
    wanted = read(task, "list.txt").removeprefix("debug\n")
    task.write({"list.txt": wanted})
    if way == "committed":
        task.git("commit", "-qa", "--no-edit")

    assert not merge(shop).merged
    report = merge(shop, commit=True)
    assert list_conflicts(report) == [("list.txt", "undone")]
    with pytest.raises(Conflict, match="cannot update"):
        shop.ask(UpdateSession(session="task"))

    task.git(*report.conflicts[0].reason.split("`")[1].split()[1:])
    task.commit()
    assert merge(shop, commit=True).merged
    assert read(shop, "list.txt") == wanted


def test_undo_after_a_squash_with_own_edits_is_a_conflict(shop: Repository) -> None:
    task, _ = pull_target(shop, "merge --squash", has_own_commit=False)
    commit(task, "Sync", {"list.txt": read(task, "list.txt").replace("c\n", "c\nown\n")})
    commit(task, "Undo", {"list.txt": read(task, "list.txt").removeprefix("debug\n")})

    assert list_conflicts(merge(shop)) == [("list.txt", "undone")]

    shop.ask(UpdateSession(session="task"))
    assert merge(shop).merged
    assert read(shop, "list.txt") == "a\nb\nc\nown\nd\ne\nf\nfeature\n"


@pytest.mark.parametrize(
    ("way", "commits"),
    mark_cases(
        product(["uncommitted", "abandoned", "edited", "undone", "target moved"], [False, True]),
        lambda way, commits: commits or way == "edited",
    ),
)
def test_ordinary_squashes_merge(shop: Repository, way: str, commits: bool) -> None:
    task, _ = pull_target(shop, "merge --squash")
    wanted = read(task, "list.txt")
    if way == "abandoned":
        task.git("restore", "--staged", "--worktree", ".")
    elif way != "uncommitted":
        task.git("commit", "-q", "--no-edit")
    if way == "edited":
        wanted = wanted.replace("own", "better")
        commit(task, "Edit", {"list.txt": wanted})
    elif way == "undone":
        wanted = wanted.removeprefix("debug\n")
        commit(task, "Undo", {"list.txt": wanted})
    elif way == "target moved":
        wanted = wanted.replace("\nb\n", "\nlater\nb\n")
        commit(shop, "Later", {"list.txt": read(shop, "list.txt").replace("\nb\n", "\nlater\nb\n")})

    assert list_conflicts(merge(shop, commit=commits)) == []

    assert read(shop, "list.txt") == wanted
