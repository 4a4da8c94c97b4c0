"""Flushing a tree to a worktree, another folder or a branch."""

import random
import shutil
import tempfile
from pathlib import Path

import pytest
from tests.code.flush.drafts import FILES, PAY, REMOTE_WRITER, edit
from tests.kills import describe_folder, run_job, run_until_step
from tests.repositories import Repository

from cortex.code.flush import destinations
from cortex.errors import Conflict, Forbidden, Invalid, MergeFailed, NotFound, OutOfScope, SyncConflict
from cortex.requests import ForkTree, ListLocks, PreviewFlush, ResolveFlush, RunFlush

FLUSH = RunFlush(tree="draft")
COMMIT = RunFlush(tree="draft", branch="topic")
EDITS = {"notes.txt": "two\n", "old.txt": None, "old.txt/new.txt": "new\n"}


def read_files(root: Path) -> dict[str, str]:
    return {path: content.decode() for path, (_, content) in describe_folder(root).items() if content}


def test_a_flush_writes_what_the_preview_showed_and_keeps_other_edits(shop: Repository) -> None:
    edit(shop, EDITS)
    before = read_files(shop.write({"src/pay.py": "mine"}).root)

    preview = shop.ask(PreviewFlush(tree="draft"))
    assert shop.ask(RunFlush(tree="draft", dry_run=True)) == preview
    assert read_files(shop.root) == before
    shop.ask(RunFlush(tree="draft", expected_plan=preview.plan))

    assert [file.change for file in preview.files] == ["changed", "deleted", "added"]
    assert {path: text for path, text in (before | EDITS).items() if text} == read_files(shop.root)
    with pytest.raises(SyncConflict, match="since the preview"):
        shop.ask(RunFlush(tree="draft", expected_plan=preview.plan))


def test_a_migration_whose_number_the_target_took_conflicts(shop: Repository) -> None:
    edit(shop, {"migrations/0002_email.py": "email = 1\n"})
    shop.write({"migrations/0002_phone.py": "phone = 1\n"})

    assert "0002_phone.py has the same version 2" in shop.ask(PreviewFlush(tree="draft")).conflicts[0].reason
    with pytest.raises(SyncConflict):
        shop.ask(FLUSH)
    shop.ask(ResolveFlush(tree="draft", use="tree"))
    assert [file.path for file in shop.ask(FLUSH).files] == ["migrations/0002_email.py"]


def test_next_flush_is_relative_to_the_previous_one(shop: Repository) -> None:
    edit(shop, {"notes.txt": "two\n", "new.txt": "new\n", "old.txt": "newer\n"})
    shop.ask(FLUSH)
    shop.write({"old.txt": "mine\n"})
    edit(shop, {"notes.txt": "one\n", "new.txt": None})

    shop.ask(FLUSH)

    assert read_files(shop.root) == FILES | {"old.txt": "mine\n"}
    assert shop.ask(FLUSH).files == []


def test_changes_on_disk_block_the_flush_until_resolved(shop: Repository) -> None:
    edit(shop, {"src/pay.py": PAY.replace("1", "10"), "notes.txt": "tree\n", "old.txt": None, "a.log": "tree\n"})
    shop.write({"src/pay.py": PAY.replace("2", "20"), "notes.txt": "disk\n", "old.txt": "disk\n", "a.log": "disk\n"})
    before = read_files(shop.root)

    with pytest.raises(SyncConflict, match=r"a\.log"):
        shop.ask(FLUSH)
    with pytest.raises(MergeFailed, match=r"notes\.txt:1"):
        shop.ask(ResolveFlush(tree="draft", path="notes.txt"))
    shop.ask(ResolveFlush(tree="draft", path="src"))
    assert len(shop.ask(ResolveFlush(tree="draft", path="old.txt", use="target")).conflicts) == 2
    shop.ask(ResolveFlush(tree="draft", use="tree"))
    assert read_files(shop.root) == before
    with pytest.raises(SyncConflict):  # a resolution holds only for the version that it saw
        shop.write({"notes.txt": "again\n"}).ask(FLUSH)
    shop.write({"notes.txt": "disk\n"}).ask(FLUSH)

    merged = PAY.replace("1", "10").replace("2", "20")
    assert before | {"src/pay.py": merged, "notes.txt": "tree\n", "a.log": "tree\n"} == read_files(shop.root)


def test_another_folder_gets_the_whole_tree_but_only_from_an_admin(shop: Repository, tmp_path: Path) -> None:
    edit(shop, {"notes.txt": "two\n"})
    shop.ask(ForkTree(name="second", tree="draft"))

    with pytest.raises(Forbidden):
        shop.ask(RunFlush(tree="second", to="../copy"), **REMOTE_WRITER)
    with pytest.raises(OutOfScope):
        shop.ask(RunFlush(tree="second", to=".git/copy"))
    with pytest.raises(NotFound, match="no worktree"):
        shop.ask(RunFlush(tree="second", to="typo"))
    shop.ask(RunFlush(tree="second", to=str(tmp_path / "copy")))
    shop.ask(RunFlush(tree="second"), **REMOTE_WRITER)

    assert FILES | {"notes.txt": "two\n"} == read_files(tmp_path / "copy") == read_files(shop.root)


def test_a_branch_gets_commits_by_the_agents_and_the_worktree_stays(shop: Repository) -> None:
    edit(shop, {'b "é".txt': "b\n"}, actor="bob")
    edit(shop, EDITS)
    index = (shop.root / ".git/index").read_bytes()

    first = shop.ask(RunFlush(tree="draft", branch="topic", message="Tidy")).commit
    assert first == shop.ask(COMMIT).commit
    edit(shop, {"notes.txt": "three\n"}, actor="eve")
    shop.ask(COMMIT)

    log = shop.git("log", "--format=%an: %B", "main..topic")
    assert log == "eve: Flush draft\n\nada: Tidy\n\nCo-authored-by: bob <bob@cortex.invalid>"
    assert shop.git("show", "topic:notes.txt", "topic:old.txt/new.txt", 'topic:b "é".txt') == "three\nnew\nb"
    assert read_files(shop.root) == FILES
    assert (shop.root / ".git/index").read_bytes() == index
    assert shop.git("fsck", "--strict") == ""


def test_a_branch_that_is_in_use_or_moved_is_left_alone(shop: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    edit(shop, {"notes.txt": "two\n"})
    with pytest.raises(Conflict, match="checked out"):
        shop.ask(RunFlush(tree="draft", branch="main"))
    for name in ("-x", "a..b", "HEAD", "a b", "a//b", "main/below"):
        with pytest.raises(Invalid):
            shop.ask(RunFlush(tree="draft", branch=name))
    monkeypatch.setattr(destinations, "refuse_checked_out", lambda *_: shop.git("branch", "-f", "topic"))

    with pytest.raises(SyncConflict, match="moved"):
        shop.ask(COMMIT)

    assert shop.git("log", "main..topic") == ""


def test_commit_matches_git_add_in_a_sparse_converted_checkout(repository: Repository) -> None:
    files = {".gitattributes": "*.txt text eol=crlf\n*.bin filter=vault\n", "a.txt": "a\r\n", "b.txt": "b\r\n"}
    repository.write(files | {"far/c.txt": "c\r\n"}).commit().git("sparse-checkout", "set", "near")
    (repository.write({"run": "uncommitted"}).root / "run").chmod(0o755)
    (repository.root / "link").symlink_to("run")
    repository.ask(ForkTree(name="draft"))

    for text in ("first\r\n", "second\r\n"):
        edit(repository, {"a.txt": text})
        report = repository.ask(COMMIT)

    repository.write({"a.txt": "second\r\n"}).commit()
    assert [file.path for file in report.files] == ["a.txt"]
    assert report.left_out == ["link", "run"]
    assert repository.git("diff", "--name-only", "main", "topic") == "link\nrun"
    repository.git("config", "filter.vault.clean", "cat")
    edit(repository, {"x.bin": "plain"})
    with pytest.raises(Invalid, match="filter vault"):
        repository.ask(COMMIT)


@pytest.mark.parametrize(
    ("job", "rounds"),
    [
        (FLUSH, 4),
        (COMMIT, 2),
        pytest.param(FLUSH, 400, marks=pytest.mark.soak),
        pytest.param(COMMIT, 100, marks=pytest.mark.soak),
    ],
)
def test_killed_flush_is_atomic(
    shop: Repository, tmp_path: Path, job: RunFlush, rounds: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", tempfile.mkdtemp(dir=tmp_path))  # for what the killed leave behind
    edit(shop, EDITS | {"src/pay.py": None, "src": "a file\n", "new/deep/file.txt": "new\n"})
    shop.home.close()
    folders = (shop.root, shop.home.settings.code_folder)
    saved = {folder: shutil.copytree(folder, tmp_path / "saved" / folder.name) for folder in folders}

    def describe_target() -> object:
        return shop.git("for-each-ref", "--format=%(tree)") if job.branch else describe_folder(shop.root)

    before = describe_target()
    steps = run_until_step(lambda: run_job(shop, job), None, after="_approve")
    after = describe_target()
    outcomes = []
    for number, step in enumerate(random.Random(22).choices(range(steps), k=rounds)):
        for folder, copy in saved.items():
            folder.rename(tmp_path / f"{folder.name}-{number}")  # git may still be writing there
            shutil.copytree(copy, folder, dirs_exist_ok=True)

        run_until_step(lambda: run_job(shop, job), step, after="_approve")
        run_job(shop, ListLocks())

        outcomes.append(describe_target())
        assert outcomes[-1] in (before, after), step
        if number % 5 == 0:
            run_job(shop, job)
            assert after == describe_target(), step
    assert before != after
    assert rounds < 100 or (before in outcomes and after in outcomes)
