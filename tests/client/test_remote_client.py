"""The remote client: parity with a local database, and network failures."""

import asyncio
import os
import re
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

import cortex
from cortex.admin.database_file import ReadStatus
from cortex.admin.health import ReadHealth
from cortex.client import client as remote_client
from cortex.client.client import Client
from cortex.memory.ops.facts.write import ReviseFact, StoreFact
from cortex.ops.client import responses
from cortex.ops.operation import Request
from cortex.server.problems import encode_problem
from cortex.settings import Settings, load
from cortex.trust.ops.ledger.ledger import ExportLedger
from cortex.trust.ops.people.api_keys import CreateKey
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.vote_checker import NewVote
from cortex.trust.votes.receipts import receipt_file
from nodes import Node, run_server

VOTE = "00000000-0000-7000-8000-00000000000a"
BAD_GATEWAY = 502, {}, b"<html>Bad Gateway</html>"
BUSY = 503, {}, b'{"kind": "unavailable", "detail": "no majority", "retry_after_ms": 1}'


@pytest.fixture
def node(shared_node: Node) -> Node:
    return shared_node


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    return tmp_path


def settings(home: Path, **flags: Any) -> Settings:
    return load(flags={"key": "ctx_x", "project": "here", **flags}, environ={"HOME": str(home)}, cwd=home)


def call(chosen: Settings, request: Request[Any]) -> Any:
    async def ask() -> Any:
        async with Client(chosen) as client:
            return await client.call(request)

    return asyncio.run(ask())


@contextmanager
def serve_responses(*answers: tuple[int, dict[str, str], bytes] | None) -> Iterator[tuple[str, list[Any]]]:
    """A server that gives these answers in turn, and ends the connection for None. With what it was asked."""
    asked: list[Any] = []
    left = list(answers)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.rfile.read(int(self.headers.get("content-length") or 0))
            asked.append((self.command, self.path, dict(self.headers)))
            answer = left.pop(0)
            if answer is None:
                self.close_connection = True
                return
            status, headers, body = answer
            self.send_response(status)
            for name, value in {"content-length": str(len(body)), **headers}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_PATCH = do_GET  # noqa: N815 - named for the methods

        def log_message(self, *told: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", asked
        finally:
            server.shutdown()
            thread.join()


def test_remote_memory_works_like_a_local_one(node: Node) -> None:
    async def use() -> tuple[Any, Any, Any]:
        async with cortex.Cortex(node.url, key=node.key, project="zürich/ä", agent="ana") as memory:
            fact = await memory.store("Invoices are sent on the 3rd", tags=["dates"])
            return fact, await memory.search("invoices"), await memory.show(fact.id)

    fact, hits, shown = asyncio.run(use())

    assert fact.project == "zürich/ä"
    assert fact.actor == "ana"
    assert fact.tags == ["dates"]
    assert [hit.fact.id for hit in hits] == [fact.id]
    assert fact.content == shown.content


def test_server_error_is_reraised_unchanged(node: Node) -> None:
    with cortex.open(node.url, key=node.key) as memory:
        fact = memory.store("one")
        with pytest.raises(cortex.RevisionConflict, match="revision") as caught:
            memory.revise(fact.id, content="two", if_revision=7)
        with pytest.raises(cortex.NotFound, match=r"unknown agent \.\."):
            memory.show_agent("..")

    assert caught.value.hint


def test_invalid_api_key_is_refused(node: Node) -> None:
    with cortex.open(node.url, key="ctx_none") as memory, pytest.raises(cortex.Unauthenticated):
        memory.status()


def test_local_only_operation_is_refused_with_a_hint(node: Node) -> None:
    with (
        cortex.open(node.url, key=node.key) as memory,
        pytest.raises(cortex.Invalid, match="cannot run over the network") as caught,
    ):
        memory.lock_admin()

    assert caught.value.hint == "run it on the server's machine, without a URL"


def test_unreachable_server_is_unavailable(home: Path) -> None:
    with pytest.raises(cortex.Unavailable, match=r"cannot connect to 127\.0\.0\.1:1"):
        call(settings(home, url="http://127.0.0.1:1"), ReadStatus())


def test_wrong_url_path_is_unavailable(home: Path, node: Node) -> None:
    with pytest.raises(cortex.Unavailable, match=r"not from Cortex \(status 404\)"):
        call(settings(home, url=f"{node.url}/elsewhere", key=node.key), ReadStatus())


def test_operation_unknown_to_the_server_is_unavailable(home: Path) -> None:
    problem = encode_problem(cortex.NotFound("there is no such route", reason="unsupported_operation"))

    with (
        serve_responses((404, {}, problem)) as (url, _),
        pytest.raises(cortex.Unavailable, match=r"does not support node\.status"),
    ):
        call(settings(home, url=url), ReadStatus())


@pytest.mark.parametrize(
    "answer",
    [
        (200, {}, b'{"version": 2}'),
        (500, {}, b'{"kind": "of tomorrow", "detail": "x"}'),
    ],
)
def test_incompatible_server_is_unavailable(home: Path, answer: Any) -> None:
    with serve_responses(answer) as (url, _), pytest.raises(cortex.Unavailable, match="version"):
        call(settings(home, url=url), ReadStatus())


@pytest.mark.parametrize("status", [200, 400])
def test_deeply_nested_response_is_unavailable(home: Path, status: int) -> None:
    body = b'{"unknown":' + b"[" * 1_000_000 + b"]" * 1_000_000 + b"}"

    with serve_responses((status, {}, body)) as (url, _), pytest.raises(cortex.Unavailable, match="not from Cortex"):
        call(settings(home, url=url), ReadStatus())


def test_deeply_nested_export_is_unavailable() -> None:
    with pytest.raises(cortex.Unavailable, match="cannot decode the server's export"):
        responses.decode_lines(b"[" * 100_000 + b"]" * 100_000, list)


def test_dropped_upload_points_to_a_proxy(home: Path) -> None:
    with serve_responses(None, None) as (url, _):
        with pytest.raises(cortex.Unavailable, match="a proxy may have closed the connection"):
            call(settings(home, url=url), ReviseFact(id="0" * 8, content="long " * 20_000))
        with pytest.raises(cortex.Unavailable) as small:
            call(settings(home, url=url), ReviseFact(id="0" * 8, content="short"))

    assert "proxy" not in str(small.value)


def test_api_key_is_not_sent_after_a_redirect(home: Path) -> None:
    with (
        serve_responses((200, {}, b"{}")) as (other, reached),
        serve_responses((307, {"location": f"{other}/v1/status"}, b"")) as (url, asked),
        pytest.raises(cortex.Unavailable, match="redirects to another address"),
    ):
        call(settings(home, url=url), ReadStatus())

    assert asked[0][2]["authorization"] == "Bearer ctx_x"
    assert reached == []


def test_only_safe_requests_are_retried_after_a_disconnect(home: Path) -> None:
    refused = 401, {}, b'{"kind": "unauthenticated", "detail": "no"}'
    requests = [ReadStatus(), StoreFact(content="once"), ReviseFact(id="0" * 8, content="twice")]

    with serve_responses(None, refused, None, refused, None, refused) as (url, asked):
        for request in requests[:2]:
            with pytest.raises(cortex.Unauthenticated):
                call(settings(home, url=url), request)
        with pytest.raises(cortex.Unavailable, match="did not respond") as caught:
            call(settings(home, url=url), requests[2])

    assert [method for method, _, _ in asked] == ["GET", "GET", "POST", "POST", "PATCH"]
    # By its name the node knows a change that it made already.
    names = [headers.get("idempotency-key") for _, _, headers in asked]
    assert names[2] == names[3] is not None
    assert {None} == {names[0], names[1], names[4]}
    assert caught.value.hint == "check whether the request took effect before retrying"


@pytest.mark.parametrize("sent", [ReadStatus(), StoreFact(content="once"), CastVote(id="0" * 8, vote=1)])
def test_reads_stores_and_votes_are_retried_during_a_failover(home: Path, sent: Request[Any]) -> None:
    final = 404, {}, encode_problem(cortex.NotFound("the last response"))

    with (
        serve_responses(BAD_GATEWAY, BUSY, final) as (url, asked),
        pytest.raises(cortex.NotFound, match="last response"),
    ):
        call(settings(home, url=url), sent)

    assert [asked[0]] * 3 == asked


@pytest.mark.parametrize(
    ("sent", "answer"),
    [
        (CreateKey(name="twice"), BAD_GATEWAY),
        (CreateKey(name="twice"), BUSY),
        (ReadStatus(), (503, {}, b'{"kind": "unavailable", "detail": "permanent"}')),
        (ReadStatus(), (503, {}, b'{"kind": "unavailable", "detail": "much later", "retry_after_ms": 60000}')),
    ],
)
def test_unsafe_or_futile_retry_is_not_sent(home: Path, sent: Request[Any], answer: Any) -> None:
    with serve_responses(answer, answer) as (url, asked), pytest.raises(cortex.Unavailable):
        call(settings(home, url=url), sent)

    assert len(asked) == 1


@pytest.mark.parametrize(("headers", "attempts"), [({}, 2), ({"set-cookie": "cortex-node=node1; path=/"}, 1)])
def test_other_writes_are_not_resent_through_a_balancer(headers: dict[str, str], attempts: int) -> None:
    healthy = 200, headers, b'{"status": "ok", "checks": []}'

    with serve_responses(healthy, None, BUSY) as (url, asked), cortex.open(url, key="ctx_x") as memory:
        memory.health()
        with pytest.raises(cortex.Unavailable):
            memory.create_key(name="once")

    assert [method for method, _, _ in asked[1:]] == ["POST"] * attempts


OVERLOADED = 503, {}, b'{"kind": "unavailable", "detail": "busy", "retry_after_ms": 1, "reason": "overloaded"}'
NOT_FOUND = 404, {}, encode_problem(cortex.NotFound("no such fact"))


@pytest.mark.parametrize("sent", [ReviseFact(id="4f3a9c2e", content="new"), CreateKey(name="once")])
def test_any_request_is_resent_after_a_refusal(home: Path, sent: Request[Any]) -> None:
    with serve_responses(OVERLOADED, OVERLOADED, NOT_FOUND) as (url, asked), pytest.raises(cortex.NotFound):
        call(settings(home, url=url), sent)

    assert len(asked) == 3


def test_lasting_overload_is_an_outage(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_client, "RETRY_BUSY_SECONDS", 0)

    with serve_responses(OVERLOADED) as (url, _), pytest.raises(cortex.Unavailable, match="busy") as raised:
        call(settings(home, url=url), ReadStatus())

    assert raised.value.reason == "outage"


def test_retries_end_with_the_error_of_the_proxy(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_client, "RETRY_PAUSES_SECONDS", (0, 0))

    with (
        serve_responses(*[BAD_GATEWAY] * 4) as (url, asked),
        pytest.raises(cortex.Unavailable, match=r"proxy .*status 502"),
    ):
        call(settings(home, url=url), ReadStatus())

    assert len(asked) == 3


@pytest.mark.parametrize(
    ("url", "warned"),
    [
        ("http://node.example", True),
        ("https://node.example", False),
        ("http://127.0.0.1:8484", False),
        ("http://[::1]:8484", False),
        ("http://localhost", False),
    ],
)
def test_unencrypted_api_key_triggers_a_warning(home: Path, url: str, warned: bool) -> None:
    assert warned == (Client(settings(home, url=url)).warning is not None)


def test_db_and_url_are_mutually_exclusive(node: Node) -> None:
    with pytest.raises(cortex.Invalid, match="embedder"), cortex.open(node.url, embedder=object()):  # type: ignore[arg-type]
        pass


def test_files_are_read_and_written_on_the_client(node: Node, home: Path) -> None:
    (home / "notes.md").write_text("# Zahlung\n\nRechnungen gehen am 3. raus.\n")
    with cortex.open(node.url, key=node.key, project="files") as memory:
        imported = memory.import_files(["notes.md", "missing.md"])
        exported = memory.export_facts(output="facts.jsonl")
        folder = memory.export_ledger("ledger")
        copy = memory.backup("copy.db")
        checked = memory.verify_external("ledger")

    assert [(file.path, file.stored) for file in imported.files] == [("notes.md", 1), ("missing.md", 0)]
    assert "file 'missing.md' does not exist" in imported.files[1].error
    assert exported.facts == 1
    assert exported.path == str(home / "facts.jsonl")
    assert 'notes.md#zahlung"' in (home / "facts.jsonl").read_text()
    assert sorted(found.name for found in Path(folder.path).iterdir()) == [
        "README.md",
        "checkpoints.jsonl",
        "format",
        "leaves.jsonl",
    ]
    assert checked.status == "valid"
    assert copy.bytes == (home / "copy.db").stat().st_size
    assert {(home / name).stat().st_mode & 0o777 for name in ("facts.jsonl", "copy.db")} == {0o600}


def test_facts_of_a_deleted_file_are_ended_on_the_server(node: Node, home: Path) -> None:
    notes = home / "notes.md"
    notes.write_text("# Day\n\nInvoices leave on the 3rd.\n")
    with cortex.open(node.url, key=node.key, project="deleted") as memory:
        memory.import_files(["notes.md"])
        notes.unlink()
        report = memory.import_files(["notes.md"], end_missing=True)
        left = memory.list_facts()

    assert report.ended == 1
    assert report.files[0].error is None
    assert report.files[0].path == "notes.md"
    assert left == []


def test_external_files_are_audited_without_the_server(home: Path) -> None:
    (home / "mem0.json").write_text('{"results": [{"id": "1", "memory": "Hello!"}]}')
    with cortex.open("http://127.0.0.1:1") as memory:
        report = memory.audit(["mem0.json"])

    assert [finding.kind for finding in report.findings] == ["junk"]


def test_download_never_overwrites_or_leaves_a_file_on_error(node: Node, home: Path) -> None:
    (home / "taken.zip").write_text("mine")
    with cortex.open(node.url, key=node.key) as memory:
        with pytest.raises(cortex.Conflict, match=r"taken\.zip already exists"):
            memory.export_ledger("taken.zip")
        with pytest.raises(cortex.NotFound):
            memory.export_ledger("other.zip", origin="none")
        with pytest.raises(cortex.Invalid, match="the export has no destination"):
            memory.export_facts()

    assert [found.name for found in home.iterdir()] == ["taken.zip"]
    assert (home / "taken.zip").read_text() == "mine"


@pytest.mark.parametrize("name", ["other", "path/../x", "path/a/b", "stream"])
def test_server_cannot_write_unrequested_files(home: Path, name: str) -> None:
    body = f'--x\r\nContent-Disposition: form-data; name="{name}"\r\n\r\nbad\r\n--x--\r\n'.encode()
    headers = {"content-type": "multipart/mixed; boundary=x"}

    with (
        serve_responses((200, headers, body)) as (url, _),
        pytest.raises(cortex.Unavailable, match="was not requested"),
    ):
        call(settings(home, url=url), ExportLedger(path=str(home / "ledger")))

    assert [*home.iterdir()] == []


def test_truncated_response_leaves_no_file(home: Path) -> None:
    body = b'--x\r\nContent-Disposition: form-data; name="path"\r\n\r\nhalf of it'
    headers = {"content-type": "multipart/mixed; boundary=x"}

    with serve_responses((200, headers, body)) as (url, _), pytest.raises(cortex.Unavailable):
        call(settings(home, url=url), ExportLedger(path=str(home / "ledger.zip")))

    assert [*home.iterdir()] == []


def test_unhealthy_server_is_reported_like_a_local_database(home: Path) -> None:
    body = b'{"status":"failed","checks":[{"name":"database","status":"failed","found":"cannot be read"}]}'

    with serve_responses((503, {}, body)) as (url, _):
        health = call(settings(home, url=url), ReadHealth())

    assert health.ok is False
    assert health.checks[0].found == "cannot be read"


def test_agent_private_key_never_leaves_the_client(node: Node, home: Path) -> None:
    with cortex.open(node.url, key=node.key, project="voting", agent="clerk") as memory:
        fact = memory.store("Invoices leave on the 3rd", meta={"page": 3, "share": 0.5}, tags=["b", "a"])
        added = memory.add_agent("reviewer")
        vote = memory.vote(fact.id, 1, agent="reviewer", reason="read it in the contract", vote_id=VOTE)
        again = memory.vote(fact.id, 1, agent="reviewer", reason="read it in the contract", vote_id=VOTE)
        second = memory.add_agent_key("reviewer", out="device.key")
        other = memory.vote(fact.id, -1, key="device.key")
        rotated = memory.rotate_agent_key("reviewer")
        batch = memory.vote_batch([NewVote(id=fact.id, vote=1, agent="reviewer"), NewVote(id=fact.id, vote=1)]).votes
        shown = memory.show_agent("reviewer")
        report = memory.verify_votes()

    key = Path(added.key_path)
    assert added.change == "registered"
    assert added.level == "standard"
    assert added.custody == "agent"
    assert key.is_relative_to(home)
    assert list(node.db.parent.rglob("reviewer*")) == []
    assert vote.repeated is False
    assert again.repeated is True
    assert vote.entry == again.entry
    assert {each.custody for each in (vote, other, batch[0])} == {"agent"}
    assert batch[1].custody == "server"
    assert [held.ended for held in shown.keys] == ["rotated", None, None]
    assert {held.public for held in shown.keys if held.ended is None} == {second.public, rotated.public}
    assert report.ok
    kept = receipt_file.read_ballots(key.with_suffix(".receipts"))
    assert [receipt.idx for receipt in kept.values()] == [vote.entry, other.entry, batch[0].entry]
    assert all(receipt.promise and receipt.proof for receipt in kept.values())


def test_project_scoped_agent_votes_with_its_own_signing_key(node: Node) -> None:
    with cortex.open(node.url, key=node.key, project="examined", agent="clerk") as memory:
        fact = memory.store("The seal was unbroken")
        memory.add_agent("examiner")
        key = memory.create_key(name="examiner", scopes=["write"], projects=["examined"], agent="examiner")

    with cortex.open(node.url, key=key.secret, agent="examiner") as memory:
        vote = memory.vote(fact.id, 1, reason="looked at it")

    assert vote.agent == "examiner"
    assert vote.custody == "agent"


def test_rejected_signing_key_leaves_no_file(node: Node, home: Path) -> None:
    with cortex.open(node.url, key=node.key) as memory:
        memory.add_agent("taken")
        with pytest.raises(cortex.Conflict):
            memory.add_agent("taken", key_out="mine.key")
        with pytest.raises(cortex.Forbidden, match="agent taken has no key on this machine"):
            memory.add_agent_key("taken", key="nowhere.key", out="mine.key")

    assert not (home / "mine.key").exists()


def test_tls_server_is_verified_with_the_configured_ca(home: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    folder = tmp_path_factory.mktemp("tls")
    certificate, key = _certificate(folder)

    with run_server(folder, CORTEX_SERVE_TLS_CERT=str(certificate), CORTEX_SERVE_TLS_KEY=str(key)) as node:
        trusting = settings(home, url=node.url, key=node.key, url_ca=str(certificate))
        status = call(trusting, ReadStatus())
        with pytest.raises(cortex.Unavailable, match="certificate verify failed"):
            call(settings(home, url=node.url, key=node.key), ReadStatus())

    assert node.url.startswith("https://")
    assert str(node.db) == status.path


def _certificate(folder: Path) -> tuple[Path, Path]:
    """A certificate for 127.0.0.1 that vouches for itself, and its private key."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "node")])
    now = datetime.now(UTC)
    made = (
        x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + timedelta(days=1))
        .add_extension(x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))]), critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .sign(key, hashes.SHA256())
    )
    places = folder / "cert.pem", folder / "key.pem"
    places[1].touch(0o600)
    places[0].write_bytes(made.public_bytes(serialization.Encoding.PEM))
    places[1].write_bytes(
        key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )
    return places


def test_refused_large_upload_reports_the_reason(node: Node, home: Path) -> None:
    (home / "large.txt").write_bytes(b"# Large\n\nIt is.\n" * (1 << 20))

    with cortex.open(node.url, key="ctx_none") as memory, pytest.raises(cortex.Unauthenticated):
        memory.import_files(["large.txt"], project="work")


def test_progress_shows_upload_and_waiting(node: Node, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_client, "CLIENT_QUIET_SECONDS", 0)
    (home / "notes.md").write_text("# Notes\n\nShort.\n")
    seen: list[tuple[int, int, str]] = []

    with cortex.open(node.url, key=node.key, progress=lambda *told: seen.append(told)) as memory:
        memory.import_files(["notes.md"], project="work")

    assert [told for told in seen if told[1]] == [(16, 16, "sending notes.md")]
    assert (0, 0, f"waiting for {node.url.removeprefix('http://')}") in seen


def test_documented_example_runs(node: Node, capsys: pytest.CaptureFixture[str]) -> None:
    text = (Path(__file__).parents[2] / "docs" / "reference" / "python.md").read_text()
    example = re.findall(r"```py\n(.*?)```", text, re.DOTALL)[0]

    exec(example.replace("http://127.0.0.1:8484", node.url).replace("ctx_…", node.key))

    assert capsys.readouterr().out == "Invoices are sent on the 3rd\n"


def test_stalled_server_times_out(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    with cortex.open(node.url, key=node.key) as memory:
        memory.status()
        os.kill(node.process, signal.SIGSTOP)
        try:
            with monkeypatch.context() as patched:
                patched.setattr(remote_client, "CLIENT_SILENCE_SECONDS", 0.2)
                patched.setattr(remote_client, "_paused_until", {})  # later tests' commands use this server too
                with pytest.raises(cortex.Unavailable, match="stopped responding"):
                    memory.status()
        finally:
            os.kill(node.process, signal.SIGCONT)
        memory.status()
