"""A flush to a branch commits as the user, and only the tree's work."""

from pathlib import Path

from tests.repositories import Repository

from cortex.base.system import machine
from cortex.requests import ForkTree, MergeSession, RunFlush, StartSession, UpdateSession, WriteFile


def test_a_branch_gets_the_users_identity_and_no_unrelated_files(repository: Repository) -> None:
    repository.write({"a.txt": "a"}).commit().write({"a.txt": "edited", "todo.txt": "mine"})
    repository.git("config", "user.name", "Ada")
    repository.git("config", "user.email", "ada@example.org")
    repository.ask(ForkTree(name="draft"))
    for path, actor in {"b.txt": machine.get_user_name(), "c.txt": "codex"}.items():
        repository.ask(WriteFile(tree="draft", path=path, content="new"), actor=actor)

    report = repository.ask(RunFlush(tree="draft", branch="topic", message="Add"))

    assert report.left_out == ["a.txt", "todo.txt"]
    assert repository.git("diff", "--name-only", "main", "topic") == "b.txt\nc.txt"
    expected = "Ada ada@example.org Add\n\nCo-authored-by: codex <codex@cortex.invalid>"
    assert repository.git("log", "-1", "--format=%an %ae %B", "topic") == expected


def test_an_edited_file_keeps_its_uncommitted_work_and_its_mode(repository: Repository) -> None:
    (repository.commit().write({"run": "mine\n"}).root / "run").chmod(0o755)
    task = Repository(Path(str(repository.ask(StartSession(name="task")).session.folder)), repository.home)
    (task.write({"run": "mine\ntheirs\n"}).root / "link").symlink_to("run")

    assert repository.ask(RunFlush(tree="task", branch="topic")).uncommitted == ["run"]
    assert task.commit().git("ls-tree", "HEAD") == repository.git("ls-tree", "topic")


def test_a_branch_has_a_sessions_merged_work_and_the_commits_that_it_followed(repository: Repository) -> None:
    repository.commit().ask(StartSession(name="task", virtual=True))
    repository.write({"a.txt": "a"}).commit().write({"todo.txt": "mine"}).ask(UpdateSession(session="task"))
    repository.ask(WriteFile(tree="task", path="b.txt", content="b"))
    repository.ask(MergeSession(session="task", keep_open=True))

    assert repository.ask(RunFlush(tree="task", branch="topic")).left_out == ["todo.txt"]
    assert repository.git("diff", "--name-only", "main", "topic") == "b.txt"
