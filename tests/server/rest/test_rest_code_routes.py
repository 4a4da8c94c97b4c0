"""Every route of code memory, used once on a real repository: each answers as it is described."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx2
import msgspec
import pytest

from cortex.dispatch.catalog import OPERATIONS
from cortex.server.rest.routes import BY_QUERY
from nodes import run_server
from repositories import Repository

CODE_OPERATIONS = {each.name: each for each in OPERATIONS if each.order == "home" and each.http}
SHOP = "class Cart:\n    pass\n\n\ndef price():\n    return 1\n\n\ndef total():\n    return price()\n"


class Caller:
    """Calls operations by their last route, and remembers which."""

    def __init__(self, client: httpx2.Client) -> None:
        self.client = client
        self.called: set[str] = set()

    def __call__(self, operation_name: str, status: int | None = None, **fields: Any) -> Any:
        operation = CODE_OPERATIONS[operation_name]
        method, route = operation.http[-1].split(" ")
        if "workspace" in operation.request.__struct_fields__:
            fields["workspace"] = "shop"
        sent = {name: value for name, value in fields.items() if f"{{{name}}}" not in route}
        answer = self.client.request(
            method, route.format(**fields), **{"params" if method in BY_QUERY else "json": sent}
        )
        assert answer.status_code in ({status} if status else {200, 201}), f"{operation_name}: {answer.text}"
        self.called.add(operation_name)
        return answer.json() if status else msgspec.json.decode(answer.content, type=operation.response)


@pytest.fixture
def call(tmp_path: Path) -> Iterator[Caller]:
    with (
        run_server(tmp_path, CORTEX_CODE_WORKER="off") as node,
        httpx2.Client(base_url=node.url, headers={"Authorization": f"Bearer {node.key}"}, timeout=120) as client,
    ):
        yield Caller(client)


def ask_about_code(call: Caller) -> None:
    for question in ("index", "status", "map", "dependencies", "cycles", "unused", "graph", "facts"):
        call(f"code.{question}")
    for question in ("show", "callers", "callees", "references", "impact", "tests", "similar"):
        call(f"code.{question}", name="price")
    call("code.hierarchy", name="Cart")
    call("code.outline", name="shop.py")
    call("code.list_units", path="shop.py")
    call("code.paths", source="total", target="price")
    call("code.search", query="price")
    call("search.semantic", query="price")
    assert "embedder.kind" in call("code.embed", status=503)["detail"]


def change_files(call: Caller) -> None:
    call("workspace.fork", name="draft")
    call("vfs.snapshot", tree="draft", name="before")
    for change in ("create_file", "update_file", "write"):
        call(f"vfs.{change}", tree="draft", path="a.txt", content=change)
    call("vfs.edit", tree="draft", path="a.txt", old_text="write", new_text="edit")
    call("vfs.copy", tree="draft", path="a.txt", to="b.txt")
    call("vfs.move", tree="draft", path="b.txt", to="c.txt")
    call("vfs.delete", tree="draft", path="c.txt")
    call("vfs.forget", tree="draft", path="c.txt", dry_run=True)
    call("vfs.restore", tree="draft", path="a.txt", version=1)
    assert call("vfs.read", tree="draft", path="a.txt").content == "create_file"
    for question in ("list", "history", "diff"):
        call(f"vfs.{question}", tree="draft")
    call("vfs.status")
    assert "worker" in call("vfs.watch", status=503)["detail"]
    call("vfs.write", path="a.txt", content="in the way")
    call("flush.preview", tree="draft")
    call("flush.resolve", tree="draft", use="tree")
    call("flush.run", tree="draft")
    call("vfs.drop", name="before", force=True)


def merge_a_session(call: Caller) -> None:
    call("session.start", name="dearer", virtual=True)
    call("lock.take", tree="dearer", target="shop.py")
    call("lock.list")
    call("lock.release", tree="dearer", target="shop.py")
    call("session.update", session="dearer")
    call("vfs.write", tree="dearer", path="shop.py", content=SHOP.replace("1", "2"))
    call("vfs.write", path="shop.py", content=SHOP.replace("1", "3"))
    for action in ("show", "status", "diff", "extend"):
        call(f"session.{action}", session="dearer")
    [conflict] = call("session.preview", session="dearer").conflicts
    call("session.resolve", session="dearer", conflict=conflict.id, take="theirs")
    call("session.merge", session="dearer")
    call("session.use", action="start", name="idle", virtual=True)
    call("session.abandon", session="idle")
    call("session.list")
    call("session.clean")


def run_a_command(call: Caller) -> None:
    call("command.set", name="test", command="git --version", allow_remote=True)
    call("command.list")
    assert "git version" in call("command.run", name="test").output
    call("command.results")
    call("command.unset", name="test")


def test_every_operation_of_code_memory_works_over_rest(call: Caller, repository: Repository, tmp_path: Path) -> None:
    repository.write({"shop.py": SHOP}).commit()
    library = Repository(tmp_path / "library", repository.home, git=False).write({"tax.py": "RATE = 1\n"})
    call("workspace.create", name="shop", root_path=str(repository.root))
    for step in (ask_about_code, change_files, merge_a_session, run_a_command):
        step(call)
    call("workspace.import", folder=str(library.root))
    for question in ("list", "show", "verify"):
        call(f"workspace.{question}")
    call("workspace.delete", force=True)

    assert (repository.root / "a.txt").read_text() == "create_file"
    assert call.called == set(CODE_OPERATIONS)
