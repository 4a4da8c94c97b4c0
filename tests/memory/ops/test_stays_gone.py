"""Restores and imports do not revive revoked, retracted or forgotten data."""

import hashlib
import json
from pathlib import Path

import pytest

import cortex
from cortex import backup as maintenance
from cortex import settings
from cortex.base.progress import ignore_progress
from cortex.dispatch import catalog

TEXT = "The API listens on port 8080 in Vienna."
FILES = {
    "s.md": f"# Port\n{TEXT}\n",
    "s.txt": f"{TEXT}\n",
    "s.csv": f"content,key\n{TEXT},port\n",
    "s.jsonl": json.dumps({"content": TEXT}) + "\n",
    "s.yaml": f"- content: {TEXT}\n",
}


def fact_id(memory):
    (fact,) = memory.list_facts()
    return fact.id


def list_current(memory):
    return [fact.content for fact in memory.list_facts()]


# What takes the imported fact away, by the operation's name.
REMOVALS = {
    "fact.retract": lambda memory: memory.retract(fact_id(memory)),
    "fact.forget": lambda memory: memory.forget(fact_id(memory)),
    "transfer.end_documents": lambda memory: memory.end_documents(names=[memory.documents().documents[0].name]),
}
# These write the same ledger entries as one of REMOVALS.
BULK_REMOVALS = {"fact.retract_many", "fact.forget_many", "fact.forget_tagged", "project.delete", "review.decide"}
BULK_REMOVALS |= {"user.retract", "user.delete", "user.erase", "user.erase_messages"}
TESTED_ELSEWHERE = {"key.revoke", "agent.revoke", "agent.trust", "vfs.forget", "message.forget", "message.expire"}
TESTED_ELSEWHERE |= {"people.remove", "people.allow", "project.set", "project.include", "key.update"}
TESTED_ELSEWHERE |= {"people.add", "people.set"}
TESTED_ELSEWHERE |= {"project.subscribe", "project.unsubscribe", "agent.rotate", "admin.rotate"}
NAMED_IN_THE_REPORT = {"workspace.delete", "event.submit", "vote.resolve", "policy.set"}
# These revoke and erase nothing, or change state that a restore is meant to roll back.
ROLLED_BACK = {
    "admin.lock", "admin.unlock", "agent.add", "agent.key", "cluster.init", "cluster.join", "cluster.leave",
    "cluster.rejoin", "cluster.settle", "cluster.token", "code.index", "code.stop", "command.run", "command.set",
    "command.unset", "edge.invalidate", "episode.record", "fact.revise", "fact.store", "fact.store_batch",
    "hub.admit", "node.repair_clock", "fact.pin", "fact.unpin", "review.propose", "review.undo",
    "fact.move", "fact.unretract", "message.learn", "team.link", "team.update", "transfer.update_followed",
    "user.add", "user.store", "user.revise", "user.learn_reply",
    "flush.resolve", "flush.run", "hub.set", "hub.sync", "hub.unset", "key.create", "ledger.checkpoint",
    "ledger.export", "ledger.prove", "lock.release", "lock.take", "memory.embed", "memory.relate", "node.init",
    "node.reindex", "pattern.draw", "policy.confirm_clock", "private.enable",
    "private.share", "project.rename", "session.abandon",
    "session.clean", "session.extend", "session.merge", "session.resolve", "session.start", "session.update",
    "session.use", "transfer.import", "vfs.copy", "vfs.create_file", "vfs.delete", "vfs.drop", "vfs.edit",
    "vfs.move", "vfs.restore", "vfs.snapshot", "vfs.update_file", "vfs.watch", "vfs.write", "vote.cast",
    "vote.cast_batch", "vote_ledger.checkpoint", "vote_ledger.export", "vote_ledger.init", "vote_ledger.prove",
    "vote_ledger.resubmit", "workspace.create", "workspace.fork", "workspace.import",
}  # fmt: skip


@pytest.fixture
def memory(tmp_path, monkeypatch):
    monkeypatch.setenv("CORTEX_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("CORTEX_PROJECT", "here")
    monkeypatch.chdir(tmp_path)
    with cortex.open(tmp_path / "a.db") as opened:
        yield opened


def load(memory, name="s.md", text=None, **options):
    Path(name).write_text(FILES[name] if text is None else text)
    return memory.import_files([name], **options)


def restore(source="b.db", **options):
    return maintenance.restore(
        settings.load(flags={"db": Path("a.db").absolute()}), Path(source), ignore_progress, **options
    )


def test_every_writing_operation_is_classified():
    writing = {operation.name for operation in catalog.load_operations() if operation.effect == "write"}
    assert set() == writing - {*REMOVALS, *BULK_REMOVALS, *TESTED_ELSEWHERE, *NAMED_IN_THE_REPORT, *ROLLED_BACK}


@pytest.mark.parametrize("operation", REMOVALS)
def test_a_removal_survives_a_restore_and_an_import(memory, operation):
    load(memory)
    memory.backup("b.db")
    REMOVALS[operation](memory)

    restored = restore()

    assert len(restored.carried_over) == 1
    assert restored.exit_code == 0
    assert list_current(memory) == []
    assert load(memory).skipped == 1
    assert list_current(memory) == []
    restore(restore_forgotten=True)
    assert list_current(memory) == [f"Port: {TEXT}"]


def test_forgotten_fact_stays_gone_across_successive_restores(memory):
    memory.backup("b.db")
    load(memory)
    memory.backup("newer.db")
    memory.forget(fact_id(memory))
    memory.store("Something to rename.")
    memory.rename_project("here", "there")

    first = restore()
    assert load(memory).skipped == 1
    second = restore("newer.db")

    assert [change.kind for change in first.carried_over + second.carried_over] == ["forget", "forget"]
    assert list_current(memory) == []
    assert load(memory).skipped == 1


def test_an_api_key_keeps_its_expiry(memory):
    key = memory.create_key(name="guest", expires="90d")
    memory.backup("b.db")
    restore()
    assert [key.expires_at] == [each.expires_at for each in memory.keys().keys] != [None]


def test_revoked_credentials_stay_revoked_and_newer_facts_are_counted(memory):
    memory.create_key(name="leaver", scopes=["admin"])
    memory.add_agent("bob")
    memory.backup("b.db")
    memory.revoke_key(id="leaver")
    memory.revoke_agent("bob")
    memory.store("newer")

    restored = restore()

    assert [(each.kind, each.subject) for each in restored.carried_over] == [("api_key", "leaver"), ("trust", "bob")]
    assert restored.undone == []
    assert restored.dropped.facts == 1
    assert len(restore().carried_over) == 2


@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize("decision", ["revise", "retract", "forget"])
def test_removal_persists_until_the_imported_part_changes(memory, name, decision):
    load(memory, name)
    getattr(memory, decision)(fact_id(memory), **({"content": "It is 9090."} if decision == "revise" else {}))
    before = list_current(memory)

    report = load(memory, name)

    assert list_current(memory) == before
    assert report.exit_code == 0
    assert "here" in report.files[0].skips[0].reason
    load(memory, f"moved-{name}", FILES[name])
    assert not any("8080" in text for text in list_current(memory))
    assert load(memory, name, FILES[name].replace("8080", "7070")).stored == 1


def test_a_section_that_comes_back_is_imported_again(memory):
    load(memory)
    load(memory, text="# Other\nText.\n", end_missing=True)
    assert load(memory).stored == 1


def test_forgotten_part_leaves_no_plain_hash_and_can_be_reimported(memory):
    load(memory, "s.txt")
    memory.forget(fact_id(memory))
    memory.backup("b.db")

    for text in (TEXT, FILES["s.txt"]):
        assert hashlib.sha256(text.encode()).digest()[:8] not in Path("b.db").read_bytes()
    assert load(memory, "s.txt", restore_forgotten=True).stored == 1


def test_a_markdown_export_escapes_html_and_headings(memory):
    text = "# Title\n<script>x</script> &lt;\n> ## Quoted\n===\n```"
    memory.store(text)
    memory.export_facts(format="markdown", output="out")

    written = Path("out/here.md").read_text()

    assert not any(markup in written for markup in ("<script", "# Title", "> ## Q", "===", "```"))
    memory.import_files(["out"], project="other")
    assert [fact.content for fact in memory.list_facts(project="other")] == [text]
