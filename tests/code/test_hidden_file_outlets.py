"""Hooks, exports, the mirror and the dashboard never show secrets files or ignored files."""

import json

import pytest
from tests.cli.argv import drive
from tests.deploy.mirrors import Mirror
from tests.server.dashboard.dashboard_client import Elements, Visitor

from cortex import requests as r
from cortex.code.dashboard import pages
from cortex.hooks import command
from repositories import CodeHome, Repository

MARK = "marmalade"
KEY_FILE = "-----BEGIN " + "PRIVATE KEY-----\n"
CITED = ("secrets.yaml", "deploy", "later_ignored.py")
HIDDEN = (*CITED, ".env", "local_settings.py")


def write_files(tree, version):
    text = f"setting = '{MARK}{version}'\n"
    visible = {"app.py": f"def visible():\n    return {version}\n"}
    return tree.write(dict.fromkeys(HIDDEN, text) | {"deploy": KEY_FILE + text} | visible)


@pytest.fixture
def memory(memory_factory, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return memory_factory(code_worker="off", embedder_kind="none", code_deadline_ms=120_000)


@pytest.fixture
def shop(memory, tmp_path, monkeypatch):
    """Facts cite the hidden files, which then change in the main worktree and in a session."""
    with CodeHome(tmp_path / "git-home") as home:
        shop = write_files(Repository(tmp_path / "shop", home), 1).write({"later_ignored.py": None})
        write_files(shop.write({".gitignore": ".env\nlocal_settings.py\n"}).commit(), 2)
        here = {"folder": shop.root, "project": "shop"}
        memory.call(r.CreateWorkspace(name="shop"), **here)
        for path in (*CITED, "app.py:visible"):
            memory.call(r.StoreFact(content=f"The login is in {path}", at=[path]), **here)
        shop.write({".gitignore": ".env\nlocal_settings.py\nlater_ignored.py\n"})
        memory.call(r.StartSession(name="task", folder=str(tmp_path / "task")), **here)
        write_files(Repository(tmp_path / "task", home), 3)
        settings = {"db": memory.path, "code_worker": "off", "embedder_kind": "none", "project": "shop"}
        for name, value in settings.items():
            monkeypatch.setenv(f"CORTEX_{name.upper()}", str(value))
        monkeypatch.chdir(shop.root)
        yield write_files(shop, 4)


def read_hooks(shop, memory, monkeypatch):
    monkeypatch.setattr(command, "CODE_SECONDS", 120)
    monkeypatch.setattr("cortex.code.hooks.anchored_facts.CHECK_SECONDS", 120)
    monkeypatch.setattr("cortex.hooks.gone_names._start_update", lambda *_, **__: None)
    monkeypatch.setenv("CORTEX_CODE_WORKER", "on")
    edits = [{"tool_name": "Edit", "tool_input": {"file_path": str(shop.root / path)}} for path in (*HIDDEN, "app.py")]
    events = [("SessionStart", {}), ("UserPromptSubmit", {"prompt": "Where is the login?"})]
    try:
        for number, (name, fields) in enumerate([*events, *(("PostToolUse", edit) for edit in edits)]):
            event = json.dumps({"cwd": str(shop.root), "session_id": str(number), "transcript_path": "", **fields})
            monkeypatch.setattr(command, "_read_standard_input", event.encode)
            yield from command._handle_event(["claude-code", name, "--no-keep", "--code"])
    finally:
        drive(["code", "stop"])


def read_facts(shop, memory, monkeypatch):
    for words in ("search login --json", "recall login", "list --json", "audit --json", "code facts --json"):
        yield drive(words.split())[1].decode()


def read_exports(shop, memory, monkeypatch):
    folder = shop.root.parent / "exports"
    folder.mkdir()
    for form in ("jsonl", "csv", "markdown"):
        code, _, errors = drive(["export", "--format", form, "--output", str(folder / form)])
        assert code == 0, errors
    return [file.read_text() for file in folder.rglob("*") if file.is_file()]


def read_mirror(shop, memory, monkeypatch):
    mirror = Mirror(memory.path)
    mirror.run("sync")
    records = str(mirror.dump())
    assert list(set(mirror.query("SELECT VALUE blob FROM vnode, vnode_version WHERE path = 'deploy'"))) == ["0" * 40]
    return [records]


def read_dashboard(shop, memory, monkeypatch):
    visitor = Visitor(memory).enter(scopes=["write"])
    names = [name for method, name in pages._PAGES if method == "GET"]
    queries = [f"path={path}&name={path}&q=setting&version=2" for path in (*HIDDEN, "app.py")]
    addresses = [f"/code/shop/{name}?{query}" for name in ("file", "history", "unit") for query in queries]
    addresses += [f"/code/shop/{name}".rstrip("/") + "?q=setting&name=task&session=task" for name in names]
    for address in [*addresses, "/search?q=login&project=shop"]:
        answer = visitor.get(address, follow_redirects=True)
        assert answer.status_code < 500, address
        links = (str(attributes.get("href")) for _, attributes in Elements(answer.text).found)
        yield answer.text
        yield from (
            visitor.get(link).text for link in set(links) if link.startswith("/facts/") and "q=login" in address
        )


@pytest.mark.parametrize("read", [read_hooks, read_facts, read_exports, read_mirror, read_dashboard])
def test_no_outlet_shows_a_hidden_file(shop, memory, monkeypatch, read):
    shown = "\n".join(read(shop, memory, monkeypatch))

    assert "visible" in shown
    assert "secrets.yaml" in shown
    assert [line for line in shown.splitlines() if MARK in line] == []
