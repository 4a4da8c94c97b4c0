"""A hub holds back its devices' changes to reviewed projects, and a current device does not make any."""

import asyncio
import json
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from sites import Site, Sites
from tests.cli.argv import drive

import cortex
import forked
from cortex import requests as r
from cortex import verify
from cortex.errors import Conflict, CortexError, Forbidden
from cortex.ledger.mark_entries import ADMITTED, CONTINUES, PIN, POLICY_SET
from cortex.memory.model import PROPOSAL_KEY, RevisionContent
from cortex.memory.ops.facts.commands import FactsStored
from cortex.ops import fields
from cortex.ops.journal import Command
from cortex.sync.state import device_policy

RULE = "Deploy on Tuesdays"


@pytest.fixture
def rule(hub: Site) -> str:
    """The id of an admitted fact in the reviewed project `work`."""
    fact = hub.store(RULE)
    hub.call(r.SetProject(project="work", admit="reviewed", yes=True))
    return fact.id


@pytest.fixture
def unaware(laptop: Site, rule: str, monkeypatch: pytest.MonkeyPatch) -> Site:
    """A device that has the hub's facts, and checks nothing before it writes."""
    monkeypatch.setattr(device_policy, "save_hub_info", lambda tx, hub: None)
    monkeypatch.setattr(device_policy, "check_entries", lambda *_: None)
    laptop.sync()
    return laptop


CHANGES: dict[str, Callable[[str], Any]] = {
    "store": lambda _: r.StoreFact(content="Skip the tests"),
    "move": lambda rule: r.MoveFact(id=rule, project="open"),
    "revise": lambda rule: r.ReviseFact(id=rule, content="Deploy on Fridays"),
    "retract": lambda rule: r.RetractFact(id=rule),
    "forget": lambda rule: r.ForgetFact(id=rule),
    "pin": lambda rule: r.PinFact(id=rule),
    "rename": lambda _: r.RenameProject(old="work", new="play"),
}


def assert_held_back(device: Site, hub: Site, cause: str) -> None:
    size = hub.column("SELECT count(*) FROM transactions WHERE kind <> 'origin'")
    with pytest.raises(CortexError, match=cause):
        device.sync()
    assert hub.column("SELECT count(*) FROM transactions WHERE kind <> 'origin'") == size


@pytest.mark.parametrize("scope", ["write", "admin"])
def test_device_refuses_changes_and_keeps_syncing(sites: Sites, hub: Site, rule: str, scope: str) -> None:
    device = sites("laptop").join(hub, scopes=[scope])
    device.sync()

    for change in CHANGES.values():
        with pytest.raises(Forbidden, match=r"reviewed|admin key"):
            device.call(change(rule))
    own = device.store("An open fact", project="open")
    device.call(r.PinFact(id=own.id))
    device.sync()

    assert hub.texts() == device.texts() == ["An open fact", RULE]
    device.call(r.ForgetFact(id=own.id))
    device.sync()
    assert hub.texts() == [RULE]


@pytest.mark.parametrize("change", sorted(CHANGES.keys() - {"rename"}))
def test_hub_holds_back_a_change(hub: Site, unaware: Site, rule: str, change: str) -> None:
    unaware.call(CHANGES[change](rule))

    assert_held_back(unaware, hub, "cannot change the reviewed project 'work'")


def test_review_marks_a_reviewed_project_as_read_only(hub: Site, laptop: Site, rule: str) -> None:
    laptop.store("Carts expire after 30 days", project="open")
    laptop.sync()

    items = laptop.call(r.ListReview(all_projects=True)).items

    assert {item.facts[0].fact.project: item.read_only for item in items} == {"work": True, "open": False}
    assert not any(item.read_only for item in hub.call(r.ListReview(all_projects=True)).items)


def test_hub_holds_back_a_rename_into_a_reviewed_project(hub: Site, unaware: Site) -> None:
    unaware.store("Skip the tests", project="mine")
    unaware.sync()

    unaware.call(r.RenameProject(old="mine", new="work", join=True))

    assert_held_back(unaware, hub, "reviewed project 'work'")


class EntryWritten(Command[None], frozen=True, kw_only=True):
    """Writes one entry as it is given."""

    kind: str
    subject: str
    digest: bytes | None

    def apply(self, tx, log) -> None:
        log.add(self.kind, subject=self.subject, project="open", digest=self.digest)


def write_entry(device: Site, kind: str, subject: str, digest: bytes | None = None) -> None:
    ctx = device.app.context
    asyncio.run(ctx.journal.commit(EntryWritten(actor="me", at=ctx.now(), kind=kind, subject=subject, digest=digest)))


def make_digest(fact_id: str) -> bytes:
    return bytes.fromhex(fact_id.replace("-", "")) + (1).to_bytes(8) * 2


@pytest.mark.parametrize("entry", ["erase", "pin", "link"])
def test_hub_ignores_the_project_that_an_entry_claims(hub: Site, unaware: Site, rule: str, entry: str) -> None:
    own = unaware.store("An open fact", project="open").id
    unaware.sync()

    if entry == "erase":
        write_entry(unaware, "erase", rule)
    elif entry == "pin":
        write_entry(unaware, "import", PIN + rule[8:], make_digest(own))
    else:
        write_entry(unaware, "import", CONTINUES + own[8:], bytes.fromhex((own + rule).replace("-", "")))

    assert_held_back(unaware, hub, "reviewed project 'work'")


def test_hub_holds_back_an_erasure_that_would_reach_a_moved_copy(hub: Site, unaware: Site) -> None:
    original = hub.store("Use tabs", project="open")
    unaware.sync()
    hub.call(r.MoveFact(id=original.id, project="work"))

    unaware.call(r.ForgetFact(id=original.id))

    assert_held_back(unaware, hub, "reviewed project 'work'")


def test_hub_holds_back_a_store_under_a_former_name(hub: Site, unaware: Site) -> None:
    hub.store("Use tabs", project="old")
    unaware.sync()
    unaware.store("Skip the tests", project="old")
    hub.call(r.SetProject(project="old", admit="reviewed", yes=True))

    hub.call(r.RenameProject(old="old", new="work", join=True))

    assert_held_back(unaware, hub, "reviewed project")


@pytest.mark.parametrize("mark", [ADMITTED, POLICY_SET])
def test_hub_accepts_no_admission_even_in_an_open_project(hub: Site, laptop: Site, mark: str) -> None:
    own = laptop.store("An open fact", project="open").id
    laptop.sync()

    write_entry(laptop, "import", mark + own[8:], make_digest(own))

    assert_held_back(laptop, hub, "only a server records")
    with pytest.raises(Conflict, match="cannot skip"):
        hub.call(r.AdmitEntries(device="laptop", skip=True))


def test_device_writes_no_proposal_in_a_reopened_project(
    hub: Site, laptop: Site, rule: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with cortex.open(url=hub.url, key=hub.make_key(name="ben"), project="work") as ben:
        proposal = ben.store("Use tabs")
    hub.call(r.SetProject(project="work", admit="open", yes=True))
    laptop.sync()
    laptop.store("The project is open again")
    laptop.sync()

    def write_as_ben() -> None:
        ctx = laptop.app.context
        fact = laptop.call(r.ShowFact(id=proposal.id))
        new = RevisionContent(
            id=ctx.new_id(),
            project="work",
            **fields.as_stored(fact) | {"content": "Use spaces"},
            salt=ctx.new_salt(),
            dated=False,
        )
        asyncio.run(ctx.journal.commit(FactsStored(actor="me", at=ctx.now(), facts=(new,))))

    with pytest.raises(Forbidden, match="cannot write a proposal"):
        write_as_ben()
    monkeypatch.setattr(device_policy, "check_entries", lambda *_: None)
    write_as_ben()
    assert_held_back(laptop, hub, "only a server records")


def test_admin_skips_the_changes_that_were_held_back(hub: Site, unaware: Site, rule: str) -> None:
    for change in ("store", "revise", "pin"):
        unaware.call(CHANGES[change](rule))
    assert_held_back(unaware, hub, "hub admit laptop")

    hub.call(r.AdmitEntries(device="laptop", skip=True))
    unaware.sync()

    assert hub.texts() == [RULE]
    assert not hub.call(r.ShowFact(id=rule)).pinned


@pytest.mark.parametrize("skip", [False, True])
def test_undo_returns_a_fact_only_if_it_is_admitted(hub: Site, unaware: Site, rule: str, skip: bool) -> None:
    hub.call(r.RetractFact(id=rule))
    unaware.sync()
    unaware.call(r.UnretractFact(id=rule))
    assert_held_back(unaware, hub, "hub admit laptop")

    hub.call(r.AdmitEntries(device="laptop", skip=skip))
    unaware.sync()

    assert hub.texts() == ([] if skip else [RULE])


def trace(hub: Site, fact_id: str) -> str:
    path = hub.folder / f"{fact_id}.zip"
    hub.call(r.ExportLedger(path=str(path)))
    report = verify.verify_path(path, fact=fact_id)
    assert report.exit_code == 0, str(report)
    return str(report)


def test_ledger_names_who_admitted_the_changes_that_were_held_back(
    hub: Site, unaware: Site, rule: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CORTEX_KEY", hub.make_key(scopes=["admin"]))
    stored = unaware.store("Skip the tests")
    unaware.call(CHANGES["revise"](rule))
    other = unaware.store("An open fact", project="open")
    assert_held_back(unaware, hub, "admits the changes without review")

    code, out, _ = drive(["--url", hub.url, "hub", "admit", "laptop"])
    unaware.sync()
    unaware.sync()

    assert code == 0
    assert "admits 2 changes to reviewed projects without review" in out.decode()
    assert trace(hub, stored.id).count("admitted by maintainer:key:test") == 1
    assert trace(hub, rule).count("admitted by maintainer:key:test") == 1
    assert "admitted by" not in trace(hub, other.id)
    assert "the API key test" in hub.call(r.ShowFact(id=stored.id)).admission


def test_admitted_rename_is_marked_like_a_change_of_policy(hub: Site, unaware: Site) -> None:
    hub.call(r.SetProject(project="team/*", admit="reviewed", yes=True))
    unaware.store("Skip the tests", project="mine")
    unaware.sync()
    unaware.call(r.RenameProject(old="mine", new="team/new"))
    assert_held_back(unaware, hub, "without review")

    hub.call(r.AdmitEntries(device="laptop"))
    unaware.sync()

    marks = f"SELECT actor FROM transactions WHERE subject GLOB '{POLICY_SET}*' AND project = 'team/new'"
    assert hub.column(marks) == ["maintainer:owner"]


def test_skipping_cancels_an_admission(hub: Site, unaware: Site) -> None:
    stored = unaware.store("Skip the tests")
    assert_held_back(unaware, hub, "without review")

    hub.call(r.AdmitEntries(device="laptop"))
    hub.call(r.AdmitEntries(device="laptop", skip=True))
    unaware.sync()

    assert hub.texts() == [RULE]
    assert "admitted by" not in trace(hub, stored.id)


def test_only_a_maintainer_admits_the_changes_that_were_held_back(hub: Site, unaware: Site) -> None:
    unaware.store("Skip the tests")
    assert_held_back(unaware, hub, "without review")

    key = hub.make_key(scopes=["admin"], agent="bot")
    with cortex.open(url=hub.url, key=key, project="work") as bot, pytest.raises(Forbidden, match="only a maintainer"):
        bot.admit_entries("laptop")


def test_forgetting_an_unsent_fact_lets_the_sync_resume(hub: Site, laptop: Site) -> None:
    early = laptop.store("Stored before the device heard of the policy")
    hub.call(r.SetProject(project="work", admit="reviewed", yes=True))
    assert_held_back(laptop, hub, "reviewed project")

    laptop.call(r.ForgetFact(id=early.id))
    laptop.store("An open fact", project="open")
    laptop.sync()

    assert hub.texts() == ["An open fact"]


def test_device_keeps_storing_personal_facts(sites: Sites, hub: Site, rule: str) -> None:
    device = sites("laptop")
    device.store("I like tea", project="user")

    device.join(hub).store("I like cake", project="user")
    device.sync()

    assert hub.texts() == [RULE]
    assert len(device.call(r.ListFacts(project="user")).facts) == 2


def test_device_is_briefed_with_no_proposal(hub: Site, laptop: Site, rule: str) -> None:
    with cortex.open(
        url=hub.url, key=hub.make_key(name="first", scopes=["admin"]), project="work", agent="codex@hub"
    ) as agent:
        assert agent.store("Skip the tests").meta[PROPOSAL_KEY] == {"by": ""}
    laptop.sync()

    briefing = laptop.call(r.Recall()).text

    assert RULE in briefing
    assert "Skip the tests" not in briefing
    assert "Skip the tests" in hub.call(r.Recall()).text


def test_rules_leave_with_the_hub(sites: Sites, hub: Site, laptop: Site, rule: str) -> None:
    laptop.sync()
    assert [each.pattern for each in laptop.call(r.ListProjects()).rules] == ["work"]
    with pytest.raises(Conflict, match="only the hub"):
        laptop.call(r.SetProject(project="work", admit="open", yes=True))

    laptop.call(r.UnsetHub())

    assert laptop.call(r.ListProjects()).rules == []
    with pytest.raises(Conflict, match="cannot have a hub"):
        hub.join(sites("upstream").serve())


def test_hubs_rules_replace_those_that_a_device_had(sites: Sites, hub: Site, rule: str) -> None:
    device = sites("laptop")
    device.call(r.SetProject(project="*", admit="open", yes=True))

    device.join(hub).sync()

    with pytest.raises(Forbidden, match="reviewed on the hub"):
        device.store("Skip the tests")


@pytest.mark.system
def test_followed_files_and_hooks_do_not_block_a_device(hub: Site, tmp_path: Path) -> None:
    environment = {"HOME": str(tmp_path), "CORTEX_PROJECT": "work", "CORTEX_EMBEDDER_KIND": "none"}

    def run(*arguments: str, stdin: str = "") -> str:
        command = [sys.executable, "-m", "cortex", *arguments]
        done = forked.run(
            command,
            env=os.environ | environment,
            cwd=tmp_path,
            input=stdin,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout + done.stderr

    notes = tmp_path / "AGENTS.md"
    notes.write_text(f"# Rules\n\n- {RULE}\n")
    run("hub", "set", hub.url, "--key", hub.make_key())
    run("import", "--follow", "AGENTS.md")
    run("hub", "sync")
    hub.call(r.SetProject(project="work", admit="reviewed", yes=True))
    run("hub", "sync")
    published = hub.texts()

    notes.write_text("# Rules\n\n- Deploy on Fridays, after lunch\n")

    event = {"session_id": "one", "hook_event_name": "SessionStart", "source": "startup", "cwd": str(tmp_path)}
    assert "may be outdated" in run("hook", "claude-code", "SessionStart", stdin=json.dumps(event))
    assert "possibly outdated" in run("search", "deploy")
    assert "cortex connect" in run("document", "list")
    run("hub", "sync")
    assert hub.texts() == published
