"""Every code operation against secrets files and ignored files: none shows them to a key, and none destroys them.

A new operation fails the first test until it is listed in both tables.
"""

from contextlib import suppress

import msgspec
import pytest

from cortex.code.vfs import jobs
from cortex.code.workspaces.jobs import CreateWorkspace
from cortex.errors import Conflict, CortexError, Forbidden, NotFound
from cortex.memory.project_access import ProjectAccess
from cortex.ops.catalog import BY_NAME
from cortex.ops.code.operations import OPERATIONS
from cortex.ops.permissions import Permissions
from repositories import CodeHome, Repository

MARK = "marmalade"
KEY_FILE = "-----BEGIN " + "PRIVATE KEY-----\n"
HIDDEN = ("secrets.yaml", ".env", "deploy", "local_settings.py", "later_ignored.py")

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
    "flush.preview": [{"tree": "task"}],
}
# These quote only the index, which has no hidden files, or the results of the operations above.
INDIRECT = """search.semantic code.similar code.callers code.callees code.hierarchy code.tests code.dependencies
    code.cycles code.unused code.paths code.graph code.facts episode.record episode.list pattern.list session.use
    session.resolve flush.run flush.resolve"""
# These return the output of a command that an admin defined, without what looks like a credential.
COMMAND_OUTPUT = "command.run command.results"
WITHOUT_CONTENT = """code.embed pattern.draw code.index code.status workspace.create workspace.list workspace.show
    workspace.delete workspace.verify vfs.write vfs.create_file vfs.update_file vfs.edit vfs.delete vfs.list
    vfs.snapshot vfs.drop vfs.forget vfs.status vfs.watch workspace.fork workspace.import session.start session.list
    session.show session.extend session.update session.abandon session.clean command.set command.unset command.list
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
# These change files of sessions and their targets; the tests of sessions and flushes cover them.
MERGING = "session.use session.update session.merge session.abandon session.clean flush.run flush.resolve"
# These erase stored content on request, or run a command that an admin defined.
ON_REQUEST = "vfs.drop vfs.forget workspace.delete command.run"
WITHOUT_REPLACING = """episode.record pattern.draw code.index workspace.create vfs.snapshot vfs.watch workspace.fork
    workspace.import session.start session.extend session.resolve command.set command.unset lock.take lock.release
    code.stop"""


def make_request(name, arguments, path):
    return BY_NAME[name].request(**{key: path if value == "{}" else value for key, value in arguments.items()})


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
    names = {operation.name for operation in OPERATIONS}
    reading = {operation.name for operation in OPERATIONS if operation.scope == "read"}

    assert names == {*QUOTING, *f"{INDIRECT} {COMMAND_OUTPUT} {WITHOUT_CONTENT}".split()}
    assert names - reading == {*REPLACING, *f"{MERGING} {ON_REQUEST} {WITHOUT_REPLACING}".split()}


@pytest.mark.parametrize("name", QUOTING)
def test_a_key_gets_nothing_of_a_hidden_file(shop, name):
    key = {"folder": None, "grant": Permissions("write", ProjectAccess(("shop",)), key="k")}
    assert "run" in shop.ask(jobs.ReadFile(path="app.py"), **key).content

    for arguments in QUOTING[name]:
        for path in HIDDEN if "{}" in arguments.values() else HIDDEN[:1]:
            try:
                answer = msgspec.json.encode(shop.ask(make_request(name, arguments, path), **key)).decode()
            except CortexError as error:
                answer = str(error)
            assert MARK not in answer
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
    assert MARK == (repository.root / "notes.txt").read_text()


def test_an_anchor_shows_no_diff_of_a_secrets_file(repository):
    repository.home.environ["CORTEX_EMBEDDER_KIND"] = "none"
    repository.write({"secrets.yaml": f"db: {MARK}1\n"}).commit()
    assert 0 == repository.run_cli("store", "The login is in this file", "--at", "secrets.yaml").returncode

    found = repository.write({"secrets.yaml": f"db: {MARK}2\n"}).run_cli("search", "login", "--json").stdout

    assert "changes of a secrets file are not shown" in found
    assert MARK not in found
