"""Secrets are refused on every write path. Personal data is flagged, or refused if a setting says so."""

import json
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from tests.conftest import MemoryFactory

from cortex.base.sensitive import credentials
from cortex.base.sensitive.match import Match
from cortex.documents.imports.import_files import ImportFiles
from cortex.errors import Sensitive
from cortex.ledger.fact_fields import list_fields_of_type
from cortex.memory.ops.facts.audit import AuditFacts
from cortex.memory.ops.facts.graph import RelateEntities
from cortex.memory.ops.facts.projects import RenameProject
from cortex.memory.ops.facts.write import NewFact, ReviseFact, StoreFact, StoreFacts
from cortex.memory.ops.search.recall import Recall
from cortex.ops.operation import Request
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.votes.ballots import CastVote, CastVotes
from cortex.trust.ops.votes.fact_votes import ReadVotes
from cortex.trust.ops.votes.resolve import ResolveFact
from cortex.trust.ops.votes.submit_event import SubmitEvent
from cortex.trust.ops.votes.vote_checker import NewVote
from memory_harness import Memory

SECRET = "hunter2"
TOLD = f"the password of staging is {SECRET}"


def read_raw_bytes(memory: Memory) -> str:
    """All that the file holds, its write-ahead log too."""
    return "".join(path.read_bytes().decode("latin-1") for path in memory.path.parent.glob(f"{memory.path.name}*"))


@pytest.mark.parametrize(
    "request_",
    [
        StoreFact(content=TOLD),
        StoreFact(content="how to log in", meta={"login": {"password": SECRET}}),
        StoreFact(content="how to log in", source=f"postgres://app:{SECRET}@db/app"),
        StoreFact(content="how to log in", tags=["fine", f"password={SECRET}"]),
        StoreFact(content="how to log in", project=f"password={SECRET}"),
        StoreFacts(facts=[NewFact(content="fine"), NewFact(content=TOLD)]),
        RelateEntities(subject="staging", predicate="has the password", object=f"password={SECRET}"),
    ],
    ids=lambda request_: type(request_).__name__,
)
def test_a_fact_with_a_secret_is_refused_and_leaves_no_trace(memory: Memory, request_: Request[Any]) -> None:
    with pytest.raises(Sensitive) as caught:
        memory.call(request_)

    assert "password" in caught.value.message
    assert "say where it is stored" in caught.value.hint
    assert SECRET not in str(caught.value)
    assert SECRET not in read_raw_bytes(memory)


@pytest.mark.parametrize("name", list_fields_of_type("text", "line", "json"))
def test_every_text_field_is_scanned(memory: Memory, name: str) -> None:
    given = {"tags": [TOLD], "meta": {"note": TOLD}}.get(name, TOLD)

    with pytest.raises(Sensitive, match=f"the {name} appears to contain a secret"):
        memory.call(StoreFact(**{"content": "how to log in", name: given}))


def test_secrets_in_stored_names_are_refused(memory: Memory) -> None:
    secret = f"password={SECRET}"
    fact = memory.store("fine")

    for request in (StoreFact(content="how to log in"), ReviseFact(id=fact.id, content="how to log in")):
        with pytest.raises(Sensitive, match="the agent's name appears to contain a secret"):
            memory.call(request, actor=secret)
    with pytest.raises(Sensitive, match="the new name appears to contain a secret"):
        memory.call(RenameProject(old="work", new=secret))

    assert SECRET not in read_raw_bytes(memory)


@pytest.mark.parametrize("blank", ["\n", "\t", "\r\n"])
def test_secret_after_a_newline_in_meta_is_refused_and_audited(memory: Memory, blank: str) -> None:
    hidden = StoreFact(content="CI runs on AWS at night", meta={"env": f"region eu{blank}{'AK'}IAJ5Q7ABCDWXYZ2345"})

    with pytest.raises(Sensitive, match="the meta appears to contain a secret: AWS access key"):
        memory.call(hidden)
    memory.call(replace(hidden, allow_secret=True))
    assert [finding.kind for finding in memory.call(AuditFacts()).findings] == ["secret"]


@pytest.mark.parametrize("long", [{"content": "a word " * 2_000}, {"content": "x", "meta": {"paths": ["a/b"] * 2_000}}])
def test_long_fact_is_scanned_off_the_event_loop(
    memory: Memory, monkeypatch: pytest.MonkeyPatch, long: dict[str, Any]
) -> None:
    find = credentials.find
    threads = set[threading.Thread]()

    def record_thread(text: str) -> tuple[Match, ...]:
        threads.add(threading.current_thread())
        return find(text)

    monkeypatch.setattr(credentials, "find", record_thread)
    fact = memory.call(StoreFact(**long))
    memory.call(ReviseFact(id=fact.id, **long, tags=["long"]))

    assert threads
    assert threading.current_thread() not in threads


def test_batch_error_names_the_offending_fact(memory: Memory) -> None:
    with pytest.raises(
        Sensitive, match=r"facts\[1\]: the content appears to contain a secret: password at character 28"
    ):
        memory.call(StoreFacts(facts=[NewFact(content="fine"), NewFact(content=TOLD)]))


def test_allow_secret_does_not_affect_duplicate_detection(memory: Memory) -> None:
    allowed = memory.call(StoreFact(content=TOLD, allow_secret=True))
    related = RelateEntities(subject="staging", predicate="has the password", object=f"password={SECRET}")
    assert memory.call(replace(related, allow_secret=True)).content.endswith(SECRET)
    plain = memory.call(StoreFact(content="fine"))
    again = memory.call(StoreFact(content="fine", allow_secret=True))

    assert allowed.content == TOLD
    assert again.id == plain.id
    assert again.duplicate is True


def test_revision_scans_only_changed_fields(memory: Memory) -> None:
    fact = memory.call(StoreFact(content=TOLD, allow_secret=True))

    assert memory.call(ReviseFact(id=fact.id, tags=["staging"])).tags == ["staging"]
    with pytest.raises(Sensitive):
        memory.call(ReviseFact(id=fact.id, content=f"{TOLD}!"))
    assert memory.call(ReviseFact(id=fact.id, content=f"{TOLD}!", allow_secret=True)).revision == 3


@pytest.mark.parametrize(
    "asked",
    [
        lambda fact: CastVote(id=fact, vote=-1, reason=TOLD),
        lambda fact: CastVotes(votes=[NewVote(id=fact, vote=1), NewVote(id=fact, vote=-1, reason=TOLD)]),
        lambda fact: ResolveFact(id=fact, truth="false", reason=TOLD),
        lambda fact: SubmitEvent(kind="resolve", event={"fact": fact}, sigs=["0" * 128], reason=TOLD, salt="0" * 32),
    ],
    ids=["vote", "vote_batch", "resolve", "submit_event"],
)
def test_vote_with_a_secret_in_its_reason_is_refused_without_a_trace(
    memory: Memory, asked: Callable[[str], Request[Any]]
) -> None:
    fact = memory.store("fine").id

    with pytest.raises(Sensitive, match="the reason appears to contain a secret: password at character 28"):
        memory.call(asked(fact))

    assert SECRET not in read_raw_bytes(memory)
    memory.call(CastVote(id=fact, vote=-1, reason=TOLD, allow_secret=True))
    assert [vote.reason for vote in memory.call(ReadVotes(id=fact)).votes] == [TOLD]


def test_import_skips_secrets_and_reports_their_location(memory: Memory, tmp_path: Path) -> None:
    lines = tmp_path / "facts.jsonl"
    lines.write_text("".join(json.dumps({"content": text}) + "\n" for text in ("one", TOLD, "ask ana@acme.io")))

    report = memory.call(ImportFiles(paths=[str(lines)]))

    (skip,) = report.files[0].skips
    assert report.stored == 2
    assert report.skipped == 1
    assert report.personal == 1
    assert skip.where == "line 2"
    assert "password at line 2, character 41" in skip.reason
    assert SECRET not in skip.reason
    assert memory.call(ImportFiles(paths=[str(lines)], allow_secret=True)).stored == 1


@pytest.mark.parametrize("before", ["", "of the build " * 12], ids=["short", "long"])
def test_secret_in_a_heading_is_redacted_in_reports(memory: Memory, tmp_path: Path, before: str) -> None:
    token = "ghp_" + "aB3dE5fG7hJ9kL1mN3pQ5rS7tU9vW1xY3zA5"
    notes = tmp_path / "notes.md"
    notes.write_text(f"# Notes\n\n## Token {before}{token}\n\nCI pushes with it.\n")

    report = memory.call(ImportFiles(paths=[str(notes)]))
    audit = memory.call(AuditFacts(paths=[str(notes)]))

    (skip,) = report.files[0].skips
    (finding,) = audit.findings
    assert skip.where == finding.facts[0].id
    assert skip.where.startswith(f"line 3 (# Notes > ## Token {before}[GitHub token")
    assert token[:8] not in f"{report}{audit}"


def test_personal_data_is_flagged_with_its_position(memory: Memory) -> None:
    fact = memory.call(StoreFact(content="Invoices go to ana@acme.io", meta={"phone": "+34 612 345 678"}))

    assert fact.personal == ["content: mail address at character 16", "meta: phone number at character 11"]
    lines = "Ana\n+34 612 345 678\nDE89 3704 0044 0532 0130 00"
    assert memory.call(StoreFact(content="How to pay Ana", meta={"card": lines})).personal == [
        "meta: phone number at character 15",
        "meta: bank account at character 32",
    ]
    assert memory.call(StoreFact(content="Invoices go to Ana")).personal == []
    assert memory.call(StoreFact(content="VAT", source="ann@corp.de")).personal == [
        "source: mail address at character 1"
    ]


def test_revision_flags_personal_data_in_changed_fields(memory: Memory) -> None:
    fact = memory.call(StoreFact(content="Invoices go to ana@acme.io"))

    assert memory.call(ReviseFact(id=fact.id, tags=["billing"])).personal == []
    for _ in range(2):  # the second changes nothing
        revised = memory.call(ReviseFact(id=fact.id, content="Invoices go to bob@acme.io"))
        assert revised.revision == 3
        assert revised.personal == ["content: mail address at character 16"]


def test_personal_data_is_refused_if_configured(memory_factory: MemoryFactory) -> None:
    memory = memory_factory(store_personal="refuse")

    with pytest.raises(Sensitive, match="mail address at character 16") as caught:
        memory.call(StoreFact(content="Invoices go to ana@acme.io", allow_secret=True))

    assert "ana@" not in str(caught.value)
    assert memory.call(Recall()).facts == []


def test_secret_in_an_agent_name_is_refused(memory: Memory) -> None:
    fact = memory.store("fine").id
    token = "ghp_" + "aB3dE5fG7hJ9kL1mN3pQ5rS7tU9vW1xY3zA5"

    for request in (CastVote(id=fact, vote=1, agent=token), AddAgent(name=token)):
        with pytest.raises(Sensitive, match="the agent's name appears to contain a secret"):
            memory.call(request)


@pytest.mark.parametrize("sentence", ["I got in with user admin and password hunter2", "pw abc123", "密码是846291"])
def test_a_password_in_a_sentence_is_refused_in_a_fact_and_in_a_reason(memory: Memory, sentence: str) -> None:
    fact = memory.store("The staging database is closed to agents")

    for request in (StoreFact(content=sentence), CastVote(id=fact.id, vote=-1, reason=sentence)):
        with pytest.raises(Sensitive, match="password at character"):
            memory.call(request)


# Each file has the same secret in two entries, on the lines with a label.
_FILES_WITH_SECRETS = {
    "a.md": "---\ntitle: T\n---\n# A\n<!--\nx\n-->\nText\n\n{0}\n## B\n\n\nMore\n{0}\n",
    "a.rst": "Alpha\n=====\n\nText\n\n\n{0}\n\nBeta\n====\n\nMore\n\n{0}\n",
    "a.org": "#+title: T\n* A\nText\n\n\n{0}\n* B\nMore\n{0}\n",
    "a.adoc": "= T\n\n== A\n// x\nText\n\n{0}\n\n== B\n\nMore\n{0}\n",
    "a.html": "<html><body>\n<h1>A</h1>\n<p>Text</p>\n\n<p>{0}</p>\n<h1>B</h1>\n\n\n<p>{0}</p></body></html>\n",
    "a.txt": "Intro\n\nText\n{0}\n\nMore\nand more\n{0}\n",
    "a.csv": 'content,tags\nfine,a\n"Text\n{0}",b\n"More\n\n{0}",c\n',
    "a.jsonl": '{{"content": "fine"}}\n{{"content": "Text\\n\\n\\n{0}"}}\n{{"content": "More\\n{0}"}}\n',
    "a.json": '[\n{{"type": "error",\n"content": "Text\\n{0}"}},\n{{"type": "error",\n"content": "More {0}"}}\n]\n',
    "a.yaml": "- type: error\n  content: |\n    Text\n    {0}\n- type: error\n  content: More {0}\n",
}


@pytest.mark.parametrize(("encoding", "newline"), [("utf-8", "\n"), ("utf-16", "\r\n")])
@pytest.mark.parametrize("name", _FILES_WITH_SECRETS)
def test_import_names_the_line_of_the_file(
    memory: Memory, tmp_path: Path, name: str, encoding: str, newline: str
) -> None:
    text = _FILES_WITH_SECRETS[name].format(TOLD)
    (tmp_path / name).write_text(text, encoding=encoding, newline=newline)

    report = memory.call(ImportFiles(paths=[str(tmp_path / name)]))

    lines = enumerate(text.split("\n"), 1)
    places = [f"line {number}, character {line.index(SECRET) + 1}" for number, line in lines if SECRET in line]
    assert [skip.reason.partition(" at ")[2] for skip in report.files[0].skips if skip.loss] == places
