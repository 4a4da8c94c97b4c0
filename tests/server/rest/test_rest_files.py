"""Files in requests are uploaded or downloaded. Their paths are never read or written on the server's disk."""

import asyncio
import json
import os
import tempfile
from collections.abc import AsyncIterator
from contextlib import closing
from email import message_from_bytes
from pathlib import Path
from typing import Any

import httpx2
import pytest

from cortex.base import limits
from cortex.code.jobs import Job, TreeJob
from cortex.dispatch.catalog import OPERATIONS
from cortex.mcp.output.json_schema import build_request_schema
from cortex.ops import file_fields
from cortex.ops.file_fields import FileField
from cortex.ops.operation import Operation
from cortex.server.rest import file_requests
from web import Web

NAMING = [
    (operation, field)
    for operation in OPERATIONS
    if operation.http
    for field in file_fields.file_fields(operation.request)
]
NOTES = b"# Billing\n\nInvoices leave on the 3rd.\n"


@pytest.fixture(autouse=True)
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where a node keeps files while it answers."""
    folder = tmp_path / "temporary"
    folder.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(folder))
    return folder


def ask(web: Web, operation: Operation, fields: dict[str, Any], **options: Any) -> httpx2.Response:
    method, _, path = operation.http[0].partition(" ")
    for name in ("id", "name", "vote"):
        path = path.replace(f"{{{name}}}", fields.pop(name, "x"))
    if operation.name == "hub.set":
        fields["url"] = "https://hub.invalid"  # never called: the request has no key
    if operation.name == "project.subscribe":  # never called either: the file is refused first
        fields |= {"url": "https://publisher.invalid", "name": "acme/handbook"}
    return web.ask(method, path, **({"params": fields} if method == "GET" else {"json": fields}), **options)


@pytest.mark.parametrize(("operation", "field"), NAMING, ids=lambda given: given.name)
def test_request_path_never_refers_to_the_servers_disk(
    web: Web, operation: Operation, field: FileField, tmp_path: Path, temporary: Path
) -> None:
    fact = web.memory.store("Invoices leave on the 3rd")
    place = tmp_path / "place"
    place.mkdir()
    secret = place / "secret.md"
    secret.write_text("The node's own file")
    path = str(place / "made.zip" if field.use == "made" else secret)
    given = [path] if field.name in {"paths", "receipts"} else path

    answer = ask(web, operation, {field.name: given, **({"id": fact.id} if field.use == "made" else {})})

    assert [secret] == [*place.iterdir()]
    assert [*temporary.iterdir()] == []
    if field.use != "made":
        assert answer.status_code in {400, 403}
        verb = "refers to a private key" if field.use == "private" else "names"
        assert f"{field.name} {verb}" in answer.json()["detail"]


def test_every_field_described_as_a_file_is_declared_as_one() -> None:
    said = {
        (operation.name, name)
        for operation in OPERATIONS
        if not issubclass(operation.request, Job)  # their paths lie in a workspace, and nothing travels
        for name, schema in build_request_schema(operation.request)["properties"].items()
        if name not in TreeJob.__struct_fields__
        if schema.get("items", schema).get("maxLength") == 4096
        or schema.get("description", "").startswith(("File", "Folder", "Write"))
    }

    assert said == {
        (operation.name, field.name) for operation in OPERATIONS for field in file_fields.file_fields(operation.request)
    }


def test_files_are_imported_from_a_multipart_form(web: Web, temporary: Path) -> None:
    files = [("paths", ("notes.md", NOTES)), ("paths", ("größe.md", b"# Size\n\nIt is large.\n"))]

    answer = web.ask("POST", "/v1/import", files=files, data={"project": "billing"}).json()

    assert [file["path"] for file in answer["files"]] == ["notes.md", "größe.md"]
    assert answer["project"] == "billing"
    assert answer["stored"] == 2
    assert {fact["source"] for fact in _facts(web, "billing")} == {"notes.md#billing", "größe.md#size"}
    assert [*temporary.iterdir()] == []


def _facts(web: Web, project: str) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = web.ask("GET", f"/v1/facts?project={project}").json()["facts"]
    return found


@pytest.mark.parametrize("name", ["../../../outside.md", "/etc/passwd", "..", "a\\..\\b.md", "x" * 300 + ".md"])
def test_file_name_is_echoed_but_never_used_as_a_path(web: Web, name: str, tmp_path: Path) -> None:
    before = {*tmp_path.rglob("*.md"), *tmp_path.parent.glob("*.md")}

    answer = web.ask("POST", "/v1/import", files=[("paths", (name, NOTES))], data={"format": "markdown"}).json()

    assert answer["stored"] == 1
    assert name == answer["files"][0]["path"]
    assert before == {*tmp_path.rglob("*.md"), *tmp_path.parent.glob("*.md")}


def test_messages_use_the_clients_file_name(web: Web, temporary: Path) -> None:
    answer = web.ask("POST", "/v1/import", files=[("paths", ("empty.jsonl", b"{"))]).json()

    assert answer["files"][0]["path"] == "empty.jsonl"
    assert str(temporary) not in json.dumps(answer)


def test_a_single_file_comes_back_as_it_is_and_several_as_parts(web: Web, temporary: Path) -> None:
    web.memory.store("Invoices leave on the 3rd")

    one = web.ask("POST", "/v1/ledger/export", json={"path": "ledger.zip"})
    several = web.ask("POST", "/v1/ledger/export", json={"path": "ledger"})
    lines = web.ask("POST", "/v1/export", json={"all_projects": True})

    assert one.headers["content-disposition"] == "attachment; filename*=UTF-8''ledger.zip"
    assert one.content.startswith(b"PK")
    told = message_from_bytes(b"content-type: " + several.headers["content-type"].encode() + b"\n\n" + several.content)
    names = [part.get_param("name", header="content-disposition") for part in told.walk()][1:]
    assert names == ["answer", "path/README.md", "path/checkpoints.jsonl", "path/format", "path/leaves.jsonl"]
    assert lines.headers["content-type"] == "application/jsonl"
    assert json.loads(lines.text)["content"] == "Invoices leave on the 3rd"
    assert [*temporary.iterdir()] == []


def test_files_are_bounded_in_number_and_size(web: Web, monkeypatch: pytest.MonkeyPatch, temporary: Path) -> None:
    monkeypatch.setattr(file_requests, "HTTP_PARTS_MAX", 2)
    many = web.ask("POST", "/v1/import", files=[("paths", (f"{number}.md", NOTES)) for number in range(3)])
    monkeypatch.setattr(file_requests, "HTTP_FILES_BYTES_MAX", 1_000)
    large = web.ask("POST", "/v1/import", files=[("paths", ("a.md", b"x" * 1_000))])
    monkeypatch.setattr(file_requests, "HTTP_CARRYING_MAX", 0)
    busy = web.ask("POST", "/v1/import", files=[("paths", ("a.md", NOTES))])

    assert [answer.status_code for answer in (many, large, busy)] == [413, 413, 503]
    assert [*temporary.iterdir()] == []


def test_one_key_cannot_use_all_file_transfer_slots(web: Web, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file_requests, "HTTP_CARRYING_MAX", 4)
    greedy = web.key(name="greedy", scopes=["read"]).secret

    async def run() -> tuple[list[httpx2.Response], list[httpx2.Response]]:
        waiting = asyncio.Semaphore(0)
        goes_on = asyncio.Event()

        async def slow() -> AsyncIterator[bytes]:
            yield b"{"
            waiting.release()
            await goes_on.wait()
            yield b"}"

        async def post_export(key: str, body: AsyncIterator[bytes] | bytes) -> httpx2.Response:
            return await web.ask_async("POST", "/v1/export", key=key, content=body)

        held = [asyncio.create_task(post_export(greedy, slow())) for _ in range(2)]
        for _ in held:
            await waiting.acquire()
        meanwhile = [await post_export(greedy, b"{}"), await post_export(web.secret, b"{}")]
        goes_on.set()
        return meanwhile, [*(await asyncio.gather(*held)), await post_export(greedy, b"{}")]

    (refused, beside), after = web.memory._runner.run(run())

    assert refused.status_code == 429
    assert refused.headers["retry-after"] == "1"
    assert [answer.status_code for answer in (beside, *after)] == [200, 200, 200, 200]


@pytest.mark.parametrize("part", [("request", None), ("format", None), ("paths", "")])
def test_in_memory_part_of_a_body_is_bounded(
    web: Web, part: tuple[str, str | None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "HTTP_BODY_BYTES_MAX", 1_000)
    name, file = part
    said = "" if file is None else f'; filename="{file}"'
    body = f'--x\r\nContent-Disposition: form-data; name="{name}"{said}\r\n\r\n{" " * 1_001}\r\n--x--'

    answer = web.ask("POST", "/v1/import", content=body, headers={"content-type": "multipart/form-data; boundary=x"})

    assert answer.status_code == 413
    assert answer.json()["kind"] == "too_large"


def test_file_operation_refuses_other_content_types(web: Web) -> None:
    answer = web.ask("POST", "/v1/export", content=b"{}", headers={"content-type": "text/plain"})

    assert answer.status_code == 415


def test_downloads_have_no_store_and_nosniff_headers(web: Web) -> None:
    web.memory.store("Invoices leave on the 3rd")

    answers = [
        web.ask("POST", "/v1/export", json={}),
        web.ask("POST", "/v1/export", json={"output": "facts.jsonl"}),
        web.ask("POST", "/v1/ledger/export", json={"path": "ledger"}),
    ]

    assert {
        (answer.headers.get("cache-control"), answer.headers.get("x-content-type-options")) for answer in answers
    } == {("no-store", "nosniff")}


def test_a_key_without_the_scope_sends_no_files(web: Web) -> None:
    reader = web.key(name="reader", scopes=["read"]).secret

    answer = web.ask("POST", "/v1/import", key=reader, files=[("paths", ("a.md", NOTES))])

    assert answer.status_code == 403


@pytest.mark.parametrize(
    ("content_type", "body", "told"),
    [
        ("multipart/form-data", b"", "no boundary"),
        ("multipart/form-data; boundary=x", b"--xnothing", "cannot parse the multipart body"),
        ("multipart/form-data; boundary=x", b"--x\r\n\r\n\r\n--x--", "no name"),
        (
            "multipart/form-data; boundary=x",
            b'--x\r\nContent-Disposition: form-data; name="request"\r\n\r\n{}',
            "is truncated",
        ),
        (
            "multipart/form-data; boundary=x",
            b'--x\r\nContent-Disposition: form-data; name="request"\r\n\r\n[]\r\n--x--',
            "not a JSON object",
        ),
        (
            "multipart/form-data; boundary=x",
            b'--x\r\nContent-Disposition: form-data; name="format"; filename="a"\r\n\r\n[]\r\n--x--',
            "'format' does not accept a file",
        ),
    ],
)
def test_malformed_multipart_body_is_refused(web: Web, content_type: str, body: bytes, told: str) -> None:
    answer = web.ask("POST", "/v1/import", content=body, headers={"content-type": content_type})

    assert answer.status_code == 400
    assert told in answer.json()["detail"]


def test_deeply_nested_request_part_is_refused(web: Web) -> None:
    nested = b'{"paths":' + b"[" * 10_000 + b"]" * 10_000 + b"}"

    answer = web.ask("POST", "/v1/import", files={"request": (None, nested)})

    assert answer.status_code == 400
    assert "paths[0] cannot be a list" in answer.json()["detail"]


def test_aborted_upload_leaves_no_files(web: Web, temporary: Path) -> None:
    head = b'--x\r\nContent-Disposition: form-data; name="paths"; filename="a.md"\r\n\r\nhalf'
    messages = iter([{"type": "http.request", "body": head, "more_body": True}, {"type": "http.disconnect"}])
    sent: list[Any] = []
    headers = [
        (b"authorization", f"Bearer {web.secret}".encode()),
        (b"content-type", b"multipart/form-data; boundary=x"),
        (b"host", b"localhost"),
    ]
    scope = {"type": "http", "method": "POST", "path": "/v1/import", "raw_path": b"/v1/import", "query_string": b""}

    async def receive() -> Any:
        return next(messages)

    async def send(message: Any) -> None:
        sent.append(message)

    web.memory._runner.run(web.site({**scope, "headers": headers, "extensions": {}}, receive, send))

    assert sent[0]["status"] == 503
    assert [*temporary.iterdir()] == []


def test_no_tool_takes_a_path() -> None:
    tools = [
        (operation.mcp, field)
        for operation in OPERATIONS
        if operation.mcp
        for field in file_fields.file_fields(operation.request)
    ]

    assert tools
    assert all(field.name in tool.hidden for tool, field in tools)


def test_broken_upload_is_a_client_error(web: Web) -> None:
    web.ask("POST", "/v1/init", json={})

    answer = web.ask("POST", "/v1/vote-ledger/verify", files={"receipts": ("mine.receipts", b"{" * 30)})

    assert answer.status_code == 422
    assert answer.json()["kind"] == "corrupt"
    assert "mine.receipts" in answer.json()["detail"]


def test_only_abandoned_upload_folders_are_removed(web: Web, temporary: Path) -> None:
    left = temporary / "cortex-files-left"
    link = temporary / "cortex-files-link"
    elsewhere = temporary.parent / "mine"
    for folder in (left, elsewhere):
        folder.mkdir()
        (folder / "notes.md").write_bytes(NOTES)
    link.symlink_to(elsewhere)

    with file_requests.create_private_folder() as used:
        for folder in (left, used):
            os.utime(folder, (0, 0))
        web.ask("POST", "/v1/import", files=[("paths", ("a.md", NOTES))])
        remaining = {*temporary.iterdir()}

    assert {used, link} == remaining
    assert (elsewhere / "notes.md").exists()


def test_plain_download_of_an_invalid_backup_fails(web: Web) -> None:
    fields = {"target": "copy.db"}
    assert web.ask("POST", "/v1/backup", json=fields).content.startswith(b"SQLite format 3")
    with closing(web.memory.sql()) as connection:
        connection.execute("CREATE TABLE foreign_notes (text)")

    refusal = web.ask("POST", "/v1/backup", json=fields)
    parts = web.ask("POST", "/v1/backup", json=fields, headers={"accept": "multipart/mixed"})

    assert refusal.is_error
    assert "foreign_notes" in refusal.json()["detail"]
    assert b"will refuse this backup" in parts.content
    assert b"SQLite format 3" in parts.content
