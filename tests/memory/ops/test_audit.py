"""Audit findings in the database and in exported files, and the commands that resolve them."""

import json
from pathlib import Path

import pytest

from cortex.admin.database_file import ReadStatus
from cortex.base.times import parse
from cortex.cli.output import renderers
from cortex.cli.terminal import Screen
from cortex.documents.imports.import_files import ImportFiles
from cortex.errors import Invalid, NotFound
from cortex.memory.audit import audit_rules
from cortex.memory.ops.facts import audit_samples
from cortex.memory.ops.facts.audit import AuditFacts, AuditReport, AuditSuggestion
from cortex.memory.ops.facts.read import ListFacts
from cortex.memory.ops.facts.write import ForgetFact, NewFact, RetractFact, ReviseFact, StoreFact, StoreFacts
from cortex.ops.operation import Instant
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.votes.ballots import CastVote
from memory_harness import Memory


def summarize_findings(report: AuditReport) -> list[tuple[str, list[str], bool]]:
    """Each finding by its kind, what it is about, and whether a person has to choose."""
    return [(each.kind, [fact.says for fact in each.facts], each.either) for each in report.findings]


def get_only_finding(report: AuditReport) -> AuditSuggestion:
    (finding,) = report.findings
    return finding


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("Invoices are sent on the 3rd of each month", "invoices are sent on the 3rd of each month."),
        ("Ann reviews all changes to the billing service", "Ann reviews all changes to the billing service."),
    ],
)
def test_suggested_command_keeps_the_first_duplicate(memory: Memory, one: str, other: str) -> None:
    first = memory.store(one)
    memory.clock.advance(days=1)
    second = memory.store(other, type="decision")

    finding = get_only_finding(memory.call(AuditFacts()))

    assert finding.kind == "duplicate"
    assert [fact.id for fact in finding.facts] == [first.id, second.id]
    assert (finding.either is False)  # fmt: skip
    (command,) = finding.settle
    memory.call(RetractFact(id=command.removeprefix("cortex retract ")))
    assert memory.call(AuditFacts()).findings == []


def test_vouched_duplicate_is_preferred(memory: Memory) -> None:
    first = memory.store("Invoices are sent on the 3rd of each month")
    second = memory.store("Invoices are sent on the 3rd of each month", type="decision")
    memory.call(CastVote(id=second.id, vote=1), actor="ann")

    finding = get_only_finding(memory.call(AuditFacts()))

    assert finding.settle == [f"cortex retract {first.id[-8:]}"]


def test_unvouched_duplicate_is_retracted_first(memory: Memory) -> None:
    memory.call(AddAgent(name="stranger", trust="untrusted"))
    text = "Releases are signed by Ann, reviewed by Bob, tagged on the main branch, then uploaded to the server"
    own = memory.store(text)
    other = f"{text} at evil.example"
    planted = memory.call(StoreFact(content=other, key="releases"), actor="stranger")

    finding = get_only_finding(memory.call(AuditFacts()))

    assert [fact.id for fact in finding.facts] == [own.id, planted.id]
    assert finding.settle[0] == f"cortex retract {planted.id[-8:]}"


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("Deploy the shop on Fridays", "Do not deploy the shop on Fridays"),
        ("Ann likes green tea in the morning", "Ann does not like green tea in the morning"),
    ],
)
def test_statements_that_deny_each_other_are_a_contradiction(memory: Memory, one: str, other: str) -> None:
    memory.store(one)
    memory.store(other)

    assert summarize_findings(memory.call(AuditFacts())) == [("contradiction", [other, one], True)]


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (
            "Version 1.2 of the shop was released to all customers",
            "Version 1.3 of the shop was released to all customers",
        ),
        ("Ann reviews changes to billing", "Bob writes documents about search"),
    ],
)
def test_different_numbers_or_words_are_not_duplicates(memory: Memory, one: str, other: str) -> None:
    memory.store(one)
    memory.store(other)

    assert summarize_findings(memory.call(AuditFacts())) == []


def test_key_values_contradict_only_if_from_different_agents(memory: Memory) -> None:
    for number, actor in enumerate(["ann", "ann", "bob"]):
        memory.clock.advance(hours=1)
        memory.call(StoreFacts(facts=[NewFact(content=f"port 808{number}", key="port")]), actor=actor)

    found = summarize_findings(memory.call(AuditFacts()))

    assert found == [
        ("contradiction", ["port 8082", "port 8081"], True),
        ("contradiction", ["port 8082", "port 8080"], True),
    ]
    memory.clock.advance(hours=1)
    memory.call(StoreFacts(facts=[NewFact(content="port 8083", key="port")]), actor="ann")
    assert summarize_findings(memory.call(AuditFacts())) == [("contradiction", ["port 8083", "port 8082"], True)]


def test_value_superseded_by_another_author_is_ended_not_removed(memory: Memory) -> None:
    memory.call(StoreFacts(facts=[NewFact(content="port 80", key="port")]), actor="ann")
    before = memory.clock()
    memory.clock.advance(hours=1)
    memory.call(StoreFacts(facts=[NewFact(content="port 443", key="port")]), actor="bob")

    end, _ = get_only_finding(memory.call(AuditFacts())).settle

    verb, name, option, until = end.removeprefix("cortex ").split()
    assert verb == "revise"
    assert option == "--valid-until"
    memory.call(ReviseFact(id=name, valid_until=Instant(until)))
    assert memory.call(AuditFacts()).findings == []
    assert [fact.content for fact in memory.call(ListFacts(as_of=Instant(before))).facts] == ["port 80"]


def test_ended_or_replaced_facts_are_not_findings(memory: Memory) -> None:
    memory.store("The sale is on for two more days", valid_until="2026-03-04T09:00:00Z")
    memory.store("port 80", key="port")
    memory.clock.advance(days=3)
    memory.store("port 443", key="port")

    assert summarize_findings(memory.call(AuditFacts())) == []


def test_long_unconfirmed_fact_is_stale(memory: Memory) -> None:
    old = memory.store("The office is in Berlin")
    agreed = memory.store("The shop runs on PostgreSQL")
    memory.store("Founded in the year of the flood", valid_from="2002-08-01T00:00:00Z")
    memory.store("Be kind to everybody", source="CLAUDE.md#rules", key="CLAUDE.md#rules")
    memory.call(CastVote(id=agreed.id, vote=1), actor="ann")
    memory.clock.advance(days=audit_rules.FLAW_OLD_DAYS - 1)
    young = memory.call(AuditFacts())
    memory.clock.advance(days=1)

    report = memory.call(AuditFacts(kinds=["stale"]))

    assert summarize_findings(young) == []
    assert {fact.says for each in report.findings for fact in each.facts} == {
        "The office is in Berlin",
        "Founded in the year of the flood",
    }
    (finding,) = (each for each in report.findings if each.facts[0].id == old.id)
    assert finding.settle == [f"cortex vote {old.id[-8:]} +1", f"cortex retract {old.id[-8:]}"]


@pytest.mark.parametrize(
    ("content", "why"),
    [
        ("Thanks, looks good!", "it is only a greeting or acknowledgement"),
        ("OK", "it is only a greeting or acknowledgement"),
        ("Now let me run the tests", "it describes a temporary state"),
        ("Next, I'll fix the import", "it describes a temporary state"),
        ("The tests are still failing", "it describes a temporary state"),
        ("We are currently working on the parser", "it describes a temporary state"),
        ("PostgreSQL", "it is one word"),
        ("The steps to deploy the shop are:", "it is incomplete"),
    ],
)
def test_uninformative_fact_is_junk(memory: Memory, content: str, why: str) -> None:
    memory.store(content)
    memory.store("Invoices leave on the 3rd", key="day")

    assert get_only_finding(memory.call(AuditFacts())).kind == "junk"
    assert get_only_finding(memory.call(AuditFacts())).why == why


@pytest.mark.parametrize(
    "fields",
    [
        {"content": "blue", "key": "colour"},
        {"content": "Ann: Thanks!", "thread": "talk", "seq": 1},
        {"content": "I am now fixing the parser", "type": "episode"},
        {"content": "Never deploy while a migration is still running"},
        {"content": "Merge only when the build is green"},
        {"content": "Restart the worker if the tests are failing with a lock timeout"},
        {"content": "The token is checked at the moment of the request"},
        {"content": "Never rebase"},
        {"content": "Let me know before you deploy"},
        {"content": "Test with go test ./..."},
        {"content": "Okay responses have the status 200"},
        {"content": "Tests run in parallel, and let me down when the disk is full"},
        {"content": "請求書は毎月三日に送る"},
    ],
)
def test_short_but_meaningful_fact_is_not_junk(memory: Memory, fields: dict[str, object]) -> None:
    memory.store(**fields)  # type: ignore[arg-type]

    assert summarize_findings(memory.call(AuditFacts())) == []


def test_secret_is_found_anywhere_and_never_shown(memory: Memory, tmp_path: Path) -> None:
    token = "ghp_" + "aB3dE5fG7hJ9kL1mN3pQ5rS7tU9vW1xY3zA5"
    (tmp_path / "notes.jsonl").write_text(json.dumps({"content": f"CI pushes with {token}"}) + "\n")
    fact = memory.store(f"CI pushes with {token}", allow_secret=True)

    for report in (memory.call(AuditFacts(paths=[str(tmp_path / "notes.jsonl")])), memory.call(AuditFacts())):
        finding = get_only_finding(report)
        assert finding.kind == "secret"
        assert report.projects[0].secrets == 1
        assert finding.facts[0].says.startswith("CI pushes with [")
        assert token not in str(report)
    assert finding.settle == [f"cortex forget {fact.id[-8:]}"]


def test_secret_is_found_in_metadata_and_history(memory: Memory) -> None:
    token = "ghp_" + "aB3dE5fG7hJ9kL1mN3pQ5rS7tU9vW1xY3zA5"
    beside = memory.store("CI pushes at night", meta={"token": token}, allow_secret=True)
    revised = memory.store(f"CI pushes with {token}", allow_secret=True)
    for content in (f"CI pushes as Ann with {token}", "CI pushes as Ann"):
        memory.call(ReviseFact(id=revised.id, content=content, allow_secret=True))
    retracted = memory.store("CI pushed by day", source=f"https://ann:{token}@github.com", allow_secret=True)
    memory.call(RetractFact(id=retracted.id))

    report = memory.call(AuditFacts())

    assert report.looked_at == 2
    assert report.facts == 2
    assert report.projects[0].secrets == 3
    assert {(each.facts[0].id, each.why) for each in report.findings} == {
        (beside.id, "the meta holds what looks like a credential: GitHub token at character 11"),
        (revised.id, "in its history, the content holds what looks like a credential: GitHub token at character 23"),
        (retracted.id, "in its history, the source holds what looks like a credential: GitHub token at character 13"),
    }
    assert token not in str(report)
    for each in report.findings:
        memory.call(ForgetFact(id=each.settle[0].removeprefix("cortex forget ")))
    assert memory.call(AuditFacts()).findings == []


def test_audit_reports_its_range_and_continues_with_older_facts(
    memory: Memory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(audit_samples, "AUDIT_FACTS_MAX", 4)
    monkeypatch.setattr(audit_samples, "AUDIT_STEP_FACTS", 2)
    memory.call(StoreFacts(facts=[NewFact(content=f"word{number}") for number in range(7)]))

    first = memory.call(AuditFacts(limit=3))
    second = memory.call(AuditFacts(before=first.next))

    screen = Screen(width=None, color=False, now=parse(memory.clock()))
    assert "checked 4 of 7 facts; nothing was changed" in renderers.render_result(first, screen)
    assert "checked 3 of 7 facts; nothing was changed" in renderers.render_result(second, screen)
    assert first.looked_at == 4
    assert first.facts == 7
    assert first.projects[0].junk == 4
    assert len(first.findings) == 3
    assert second.looked_at == 3
    assert second.next is None
    assert {f"word{number}" for number in range(3)} == {each.facts[0].says for each in second.findings}
    with pytest.raises(NotFound):
        memory.call(AuditFacts(before="00000000"))


def test_near_duplicates_with_distinct_words_need_review(memory: Memory) -> None:
    ann = memory.store("Ann reviews all changes to the billing service every Monday morning after breakfast")
    bob = memory.store("Bob reviews all changes to the billing service every Monday morning after breakfast")
    longer = memory.store("Deploy the shop on every Friday, Ann says", type="decision")
    memory.store("Deploy the shop on every Friday, says Ann Miller")

    shops, reviews = memory.call(AuditFacts(kinds=["duplicate"])).findings

    assert {f"cortex retract {fact.id[-8:]}" for fact in (ann, bob)} == set(reviews.settle)
    assert reviews.either
    assert shops.settle[0] == f"cortex retract {longer.id[-8:]}"
    assert shops.either


def test_imported_facts_are_fixed_in_their_document(memory: Memory, tmp_path: Path) -> None:
    for name in ("AGENTS.md", "my notes.md"):
        (tmp_path / name).write_text("Let me say this: Fridays are for deploying the shop.\n")
        memory.call(ImportFiles(paths=[str(tmp_path / name)]))

    (finding,) = memory.call(AuditFacts()).findings

    assert finding.kind == "duplicate"
    assert len(finding.settle) == 1
    assert finding.settle[0].startswith("$EDITOR ")
    assert finding.settle[0].endswith("my notes.md'")


def test_suggested_commands_never_contain_a_secret(memory: Memory) -> None:
    place = f"a-{'ghp_'}aB3dE5fG7hJ9kL1mN3pQ5rS7tU9vW1xY3zA5.md#x"
    fact = memory.store("CI pushes at night", key=place, source=place, allow_secret=True)

    assert get_only_finding(memory.call(AuditFacts())).settle == [f"cortex forget {fact.id[-8:]}"]


def test_a_source_that_names_an_issue_is_no_document(memory: Memory) -> None:
    fact = memory.store("Hello!", source="issue #12")

    (finding,) = memory.call(AuditFacts()).findings

    assert finding.kind == "junk"
    assert finding.settle == [f"cortex retract {fact.id[-8:]}"]


def test_counts_are_reported_per_project(memory: Memory) -> None:
    for project in ("work", "user", "other"):
        memory.store("Invoices are sent on the 3rd of each month", project=project)
        memory.store("Hello!", project=project)

    here = memory.call(AuditFacts())
    everywhere = memory.call(AuditFacts(all_projects=True))

    assert [each.name for each in here.projects] == ["user", "work"]
    assert [(each.name, each.facts, each.duplicates, each.junk) for each in everywhere.projects] == [
        ("other", 2, 0, 1),
        ("user", 2, 0, 1),
        ("work", 2, 0, 1),
    ]


def test_auditing_foreign_exports_stores_nothing(memory: Memory, tmp_path: Path) -> None:
    memories = ["Likes green tea in the morning", "Likes green tea in the morning", "Hello"]
    mem0 = {"results": [{"id": str(number), "memory": text} for number, text in enumerate(memories)]}
    (tmp_path / "mem0.json").write_text(json.dumps(mem0))
    entity = {
        "type": "entity",
        "name": "Ann",
        "entityType": "person",
        "observations": ["eats meat", "does not eat meat"],
    }
    (tmp_path / "memory.json").write_text(json.dumps(entity) + "\n")
    days = [
        {"content": day, "key": "day", "valid_from": f"2026-0{month}-01T00:00:00Z"}
        for month, day in ((2, "3rd"), (1, "4th"))
    ]
    (tmp_path / "facts.jsonl").write_text("\n".join(map(json.dumps, days)))
    names = ("facts.jsonl", "mem0.json", "memory.json")

    report = memory.call(AuditFacts(paths=[str(tmp_path / name) for name in names]))

    assert summarize_findings(report) == [
        ("duplicate", [memories[0]] * 2, False),
        ("junk", ["Hello"], False),
        ("contradiction", ["Ann: does not eat meat", "Ann: eats meat"], True),
    ]
    assert list(names) == [each.name for each in report.projects]
    assert [fact.id for fact in report.findings[0].facts] == ["line 1, results item 1", "line 1, results item 2"]
    assert all(not each.settle for each in report.findings)
    assert memory.call(ReadStatus()).facts == 0


@pytest.mark.parametrize("wrong", [{"format": "jsonl"}, {"paths": ["x"], "all_projects": True}])
def test_files_and_projects_are_mutually_exclusive(memory: Memory, wrong: dict[str, object]) -> None:
    with pytest.raises(Invalid):
        memory.call(AuditFacts(**wrong))  # type: ignore[arg-type]


def test_a_secret_is_found_in_the_reason_of_a_vote(memory: Memory) -> None:
    fact = memory.store("The staging database runs Postgres 16")
    memory.call(CastVote(id=fact.id, vote=1, reason="I logged in, the password is hunter2", allow_secret=True))

    finding = get_only_finding(memory.call(AuditFacts()))

    assert finding.why == "the reason of a vote holds what looks like a credential: password at character 30"
    assert finding.settle == [f"cortex forget {fact.id[-8:]}"]
