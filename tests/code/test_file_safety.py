"""Every code operation against secrets files and ignored files: none shows them to a key, and none destroys them.

A new operation fails the first test until it is listed in both tables.
"""

from contextlib import nullcontext, suppress

import msgspec
import pytest

from cortex.code.ops import operations as code
from cortex.code.vfs import jobs
from cortex.code.workspaces.jobs import CreateWorkspace
from cortex.dispatch.catalog import BY_NAME
from cortex.errors import Conflict, CortexError, Forbidden, MergeFailed, NotFound
from cortex.memory.gate.project_access import ProjectAccess
from cortex.ops.permissions import Permissions
from cortex.sessions.ops.episodes import operations as episodes
from repositories import CodeHome, Repository

MARK = "marmalade"
KEY_FILE = "-----BEGIN " + "PRIVATE KEY-----\n"
HIDDEN = ("secrets.yaml", ".env", "deploy", "local_settings.py", "later_ignored.py")
KEY = {"folder": None, "grant": Permissions("write", ProjectAccess(("shop",)), key="k")}

# The arguments with which each operation is asked for a hidden file. `{}` stands for its path.
QUOTING = {
    "code.search": [{"query": "setting", "mode": "pattern"}, {"query": "setting"}],
    "code.map": [{}],
    "code.show": [{"name": "{}"}],
    "code.outline": [{"name": "{}"}],
    "code.list_units": [{"path": "{}"}],
    "code.references": [{"name": "setting"}],
    "code.impact": [{}],
    "vfs.read": [{"path": "{}"}, {"path": "{}", "version": 2}, {"path": "{}", "tree": "HEAD"}],
    "vfs.diff": [{"path": "{}"}, {"source": "HEAD"}, {"path": "{}", "version": 2}],
    "vfs.history": [{"path": "{}"}],
    "vfs.copy": [{"path": "{}", "to": "copy.txt"}],
    "vfs.move": [{"path": "{}", "to": "copy.txt"}],
    "vfs.restore": [{"path": "{}", "version": 2, "to": "copy.txt"}, {"path": "{}", "source": "HEAD", "to": "copy.txt"}],
    "session.status": [{"session": "task"}],
    "session.diff": [{"session": "task"}],
    "session.preview": [{"session": "task", "patch": True}],
    "session.merge": [{"session": "task", "preview": True}],
    "session.update": [{"session": "task"}],
    "flush.preview": [{"tree": "task"}],
    "flush.run": [{"tree": "task", "dry_run": True}],
    "flush.resolve": [{"tree": "task", "path": "{}"}, {"tree": "task", "path": "{}", "use": "target"}],
}
# These quote only the index, which has no hidden files, or the results of the operations above.
INDIRECT = """search.semantic code.similar code.callers code.callees code.hierarchy code.tests code.dependencies
    code.cycles code.unused code.paths code.graph code.facts episode.record episode.list pattern.list session.use
    session.resolve"""
# These return the output of a command that an admin defined, without what looks like a credential.
COMMAND_OUTPUT = "command.run command.results"
WITHOUT_CONTENT = """code.embed pattern.draw code.index code.status workspace.create workspace.list workspace.show
    workspace.delete workspace.verify vfs.write vfs.create_file vfs.update_file vfs.edit vfs.delete vfs.list
    vfs.snapshot vfs.drop vfs.forget vfs.status vfs.watch workspace.fork workspace.import session.start session.list
    session.show session.extend session.abandon session.clean command.set command.unset command.list
    lock.take lock.release lock.list code.stop"""

# The arguments with which each operation replaces or deletes a file.
REPLACING = {
    "vfs.write": {"path": "{}", "content": "new"},
    "vfs.create_file": {"path": "{}", "content": "new"},
    "vfs.update_file": {"path": "{}", "content": "new"},
    "vfs.edit": {"path": "{}", "old_text": MARK, "new_text": "new"},
    "vfs.move": {"path": "other.txt", "to": "{}", "overwrite": True},
    "vfs.copy": {"path": "other.txt", "to": "{}", "overwrite": True},
    "vfs.delete": {"path": "{}"},
    "vfs.restore": {"path": "other.txt", "source": "HEAD", "to": "{}"},
}
# The calls that lead up to each operation, after the session `task` and its target have both changed `notes.txt`.
MERGING = {
    "session.update": [("session.update", {"session": "task"})],
    "session.merge": [("session.merge", {"session": "task", "strategy": "theirs"})],
    "session.abandon": [("session.abandon", {"session": "task"})],
    "session.clean": [("session.abandon", {"session": "task"}), ("session.clean", {"older_than_days": 0})],
    "flush.run": [("flush.resolve", {"tree": "task", "use": "tree"}), ("flush.run", {"tree": "task"})],
    "flush.resolve": [("flush.resolve", {"tree": "task", "use": "target"})],
}
# This one only calls the operations above.
COMBINED = "session.use"
# These erase stored content on request, or run a command that an admin defined.
ON_REQUEST = "vfs.drop vfs.forget workspace.delete command.run"
WITHOUT_REPLACING = """episode.record pattern.draw code.index workspace.create vfs.snapshot vfs.watch workspace.fork
    workspace.import session.start session.extend session.resolve command.set command.unset lock.take lock.release
    code.stop"""


def make_request(name, arguments, path):
    return BY_NAME[name].request(**{key: path if value == "{}" else value for key, value in arguments.items()})


def ask_with_key(tree, request):
    """The answer or the error, as text."""
    try:
        return msgspec.json.encode(tree.ask(request, **KEY)).decode()
    except CortexError as error:
        return str(error)


def write_hidden(tree, version):
    text = f"setting = '{MARK}{version}'\n"
    return tree.write(dict.fromkeys(HIDDEN, text) | {"deploy": KEY_FILE + text})


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    folder = tmp_path_factory.mktemp("hidden")
    with CodeHome(folder / "home", embedder_kind="none") as home:
        shop = write_hidden(Repository(folder / "shop", home), 1).write({"later_ignored.py": None})
        shop.write({".gitignore": ".env\nlocal_settings.py\n", "app.py": "def run(): pass\n"}).commit()
        write_hidden(shop, 2).ask(CreateWorkspace(name="shop"))
        shop.ask(jobs.ShowFileHistory())
        shop.write({".gitignore": ".env\nlocal_settings.py\nlater_ignored.py\n"})
        shop.ask(BY_NAME["session.start"].request(name="task", folder=str(folder / "task")))
        write_hidden(Repository(folder / "task", home), 3)
        yield write_hidden(shop, 4)


def test_every_code_operation_is_classified():
    operations = (*code.OPERATIONS, *episodes.OPERATIONS)
    names = {operation.name for operation in operations}
    reading = {operation.name for operation in operations if operation.scope == "read"}

    assert names == {*QUOTING, *f"{INDIRECT} {COMMAND_OUTPUT} {WITHOUT_CONTENT}".split()}
    assert names - reading == {*REPLACING, *MERGING, *f"{COMBINED} {ON_REQUEST} {WITHOUT_REPLACING}".split()}


@pytest.mark.parametrize("name", QUOTING)
def test_a_key_gets_nothing_of_a_hidden_file(shop, name):
    assert "run" in shop.ask(jobs.ReadFile(path="app.py"), **KEY).content

    for arguments in QUOTING[name]:
        for path in HIDDEN if "{}" in arguments.values() else HIDDEN[:1]:
            assert MARK not in ask_with_key(shop, make_request(name, arguments, path))
    assert not (shop.root / "copy.txt").exists()


@pytest.mark.parametrize("name", REPLACING)
def test_old_content_is_kept_or_the_operation_refuses(repository, name):
    repository.write({".gitignore": ".env\nlocal_settings.py\n", "other.txt": "other"}).commit()
    unkept = {".env": MARK, "local_settings.py": MARK, "secrets.yaml": MARK, "deploy": KEY_FILE + MARK}
    repository.write(unkept | {"notes.txt": MARK})

    for path, content in unkept.items():
        with suppress(Conflict, Forbidden, NotFound):
            repository.ask(make_request(name, REPLACING[name], path))
        assert content == (repository.root / path).read_text()
    with pytest.raises(NotFound):
        repository.ask(jobs.ReadFile(path="local_settings.py"))
    if name != "vfs.create_file":
        repository.ask(make_request(name, REPLACING[name], "notes.txt"))
        assert repository.ask(jobs.RestoreFiles(path="notes.txt")).files
    assert (repository.root / "notes.txt").read_text() == MARK


@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        ("flush.resolve", {"tree": "task", "use": "target"}),
        ("flush.resolve", {"tree": "task", "use": "merge"}),
        ("session.update", {"session": "task"}),
        ("session.preview", {"session": "task", "patch": True}),
        ("session.merge", {"session": "task", "strategy": "ours"}),
        ("session.merge", {"session": "task", "strategy": "theirs"}),
    ],
)
def test_a_conflict_with_an_ignored_file_does_not_show_it(repository, tmp_path, name, arguments):
    shop = Repository(tmp_path / "work" / "shop", repository.home).write({".gitignore": "local.py\n"}).commit()
    shop.write({"local.py": f"setting = '{MARK}'\n"}).ask(CreateWorkspace(name="shop"))
    shop.ask(BY_NAME["session.start"].request(name="task", virtual=True), **KEY)
    shop.ask(jobs.WriteFile(tree="task", path="local.py", content="setting = 1\n"), **KEY)

    answer = ask_with_key(shop, BY_NAME[name].request(**arguments))

    assert MARK not in answer + ask_with_key(shop, jobs.ReadFile(tree="task", path="local.py"))
    assert MARK in (shop.root / "local.py").read_text()


def read_all_versions(tree, path):
    """Every content that a path had in any tree of the workspace, as far as it can still be read."""
    contents = set()
    for each in tree.ask(jobs.ShowFileHistory(path=path, all_trees=True)).versions:
        with suppress(NotFound):
            contents.add(tree.ask(jobs.ReadFile(path=path, tree=each.tree, version=each.version)).content)
    return contents


@pytest.mark.parametrize("has_hidden", [False, True])
@pytest.mark.parametrize("name", MERGING)
def test_sessions_and_flushes_keep_both_sides(repository, tmp_path, name, has_hidden):
    repository.write({".gitignore": ".env\nlocal_settings.py\n", "notes.txt": "base\n"}).commit()
    repository.ask(BY_NAME["session.start"].request(name="task", folder=str(tmp_path / "task")))
    task = Repository(tmp_path / "task", repository.home)
    hidden = HIDDEN[:4] if has_hidden else ()
    for tree, text in ((repository, "ours\n"), (task, "theirs\n")):
        tree.write({path: KEY_FILE * (path == "deploy") + text for path in ("notes.txt", *hidden)})

    for step, arguments in MERGING[name]:
        with suppress(Conflict, MergeFailed) if has_hidden or name == "session.update" else nullcontext():
            repository.ask(BY_NAME[step].request(**arguments))

    assert {"ours\n", "theirs\n"} <= read_all_versions(repository, "notes.txt")
    for path in hidden:
        assert (repository.root / path).read_text().endswith("ours\n")
        assert (task.root / path).read_text().endswith("theirs\n")


def test_a_flush_to_a_plain_folder_keeps_what_it_overwrites(repository, tmp_path):
    repository.write({"notes.txt": "base"}).commit().ask(BY_NAME["workspace.fork"].request(name="draft"))
    repository.ask(jobs.WriteFile(tree="draft", path="notes.txt", content="new"))
    target = Repository(tmp_path / "out", repository.home, git=False).write({"notes.txt": KEY_FILE})
    place = {"tree": "draft", "to": str(target.root)}

    def overwrite():
        repository.ask(BY_NAME["flush.resolve"].request(**place, use="tree"))
        return repository.ask(BY_NAME["flush.run"].request(**place))

    with pytest.raises(Conflict, match="cannot be saved"):
        overwrite()
    target.write({"notes.txt": MARK})
    repository.ask(jobs.RestoreFiles(source=overwrite().snapshot, folder=str(tmp_path / "back")))

    assert [(tmp_path / folder / "notes.txt").read_text() for folder in ("out", "back")] == ["new", MARK]


def test_a_resolved_flush_keeps_an_ignored_file_and_hides_it_from_keys(repository, tmp_path):
    shop = Repository(tmp_path / "work" / "shop", repository.home).write({".gitignore": "local.py\n"}).commit()
    shop.write({"local.py": MARK}).ask(CreateWorkspace(name="shop"))
    shop.ask(BY_NAME["workspace.fork"].request(name="draft"))
    shop.ask(jobs.WriteFile(tree="draft", path="local.py", content="new"))
    shop.ask(BY_NAME["flush.resolve"].request(tree="draft", use="tree"))

    shop.ask(BY_NAME["flush.run"].request(tree="draft"))

    assert shop.ask(jobs.ReadFile(path="local.py", version=1)).content == MARK
    for request in (jobs.ReadFile, BY_NAME["vfs.diff"].request):
        assert MARK not in ask_with_key(shop, request(path="local.py", version=1))


def test_write_reports_that_no_version_is_stored_without_a_budget(tmp_path):
    with CodeHome(tmp_path / "home", code_versions_mb=0) as home:
        tree = Repository(tmp_path / "shop", home).write({"notes.txt": MARK})

        assert "not saved" in tree.ask(jobs.WriteFile(path="notes.txt", content="new")).tree.describe()


@pytest.mark.parametrize("has_git", [True, False])
def test_a_key_cannot_stop_a_file_from_being_ignored(repository, tmp_path, has_git):
    tree = Repository(tmp_path / "work" / "shop", repository.home, git=has_git)
    tree.write({".gitignore": "*.local\ndata/\nunused\n", "app/db.local": MARK, "data/deep/rows": MARK})
    tree.ask(CreateWorkspace(name="shop"))
    tree.ask(BY_NAME["workspace.fork"].request(name="draft"))
    tree.ask(jobs.WriteFile(tree="draft", path=".gitignore", content=""), **KEY)

    for request in (
        jobs.WriteFile(path=".gitignore", content="*.local\n"),
        jobs.WriteFile(path=".gitignore", content="*.local\ndata/\nunused\n!db.*\n"),
        jobs.WriteFile(path="app/.gitignore", content="!*\n"),
        jobs.DeleteFiles(path=".gitignore"),
        jobs.MoveFiles(path=".gitignore", to="rules"),
        BY_NAME["flush.run"].request(tree="draft"),
    ):
        with pytest.raises(Forbidden, match="would become readable"):
            tree.ask(request, **KEY)
    tree.ask(jobs.WriteFile(path=".gitignore", content="*.log\ndata\n*.local\n"), **KEY)
    tree.ask(jobs.DeleteFiles(path=".gitignore"))


@pytest.mark.parametrize("path", ["secrets.yaml", "deploy", "later_ignored.py"])
def test_a_key_gets_no_hash_of_a_hidden_file(shop, path):
    versions = shop.ask(jobs.ShowFileHistory(path=path), **KEY).versions

    assert versions[0].blob == "0" * 40


def test_an_anchor_shows_no_diff_of_a_secrets_file(repository):
    repository.home.environ["CORTEX_EMBEDDER_KIND"] = "none"
    repository.write({"secrets.yaml": f"db: {MARK}1\n"}).commit()
    assert repository.run_cli("store", "The login is in this file", "--at", "secrets.yaml").returncode == 0

    found = repository.write({"secrets.yaml": f"db: {MARK}2\n"}).run_cli("search", "login", "--json").stdout

    assert "changes to a secrets file are not shown" in found
    assert MARK not in found
