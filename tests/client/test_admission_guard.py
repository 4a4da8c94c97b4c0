"""No operation of a `write` key changes what a reviewed project tells other people's agents."""

import json

import pytest
from tests.client.reviewed import NEW, RULE, SHOP, WIKI, WRONG, list_briefed
from tests.client.reviewed import team as team  # noqa: PLC0414 - a fixture

from cortex.base import ids
from cortex.dispatch.catalog import load_operations
from cortex.documents.imports.documents import FollowedEntry
from cortex.documents.team.files import TeamFile
from cortex.documents.team.model import TeamLink
from cortex.errors import Forbidden, Invalid, NotFound
from cortex.memory.ops.facts.write import NewFact
from cortex.trust.ops.votes.vote_checker import NewVote

SECTION = "Parcels leave the warehouse at noon"
COMMIT = "a" * 40
FILE = "0123456789ab"


class Attempt:
    """Ben's attempts on a project that has a pinned rule, a document, a retracted fact and Cy's proposal."""

    def __init__(self, team):
        self.team = team
        self.ben = team.ben
        self.rule = team.rule.id
        team.ana.pin(self.rule)
        self.notes = team.root / "notes.md"
        self.notes.write_text(f"# Parcels\n\n{SECTION}\n")
        team.ci.import_files([str(self.notes)], name="notes.md")
        [self.section] = [fact for fact in team.ana.recall().facts if SECTION in fact.content]
        self.retracted = team.ana.retract(team.ana.store("Old invoices are printed").id).id
        self.proposal = team.cy.store(NEW).id

    def import_edit(self, **options):
        self.notes.write_text(f"# Parcels\n\n{WRONG}\n\n# Invoices\n\n{WRONG}\n")
        return self.ben.import_files([str(self.notes)], name="notes.md", **options)

    def import_export(self, project=SHOP, **options):
        """Import an export in which the rule has another text."""
        path = self.team.root / "export.jsonl"
        path.unlink(missing_ok=True)
        self.ben.export_facts(str(path))
        path.write_text(path.read_text().replace(RULE, WRONG))
        return self.team.open("ben", project=project).import_files([str(path)], **options)

    def import_edited_markdown(self):
        folder = self.team.root / "exported"
        self.ben.export_facts(str(folder), format="markdown")
        for path in folder.glob("*.md"):
            path.write_text(path.read_text().replace(RULE, WRONG))
        return self.ben.import_files([str(folder)])

    def vote_with_every_tool(self, fact_id, vote):
        self.team.ana.trust_agent("ben", level="trusted")
        for tool in ("one", "two", "three", "four"):
            self.ben.vote(fact_id, vote, agent=tool, reason=WRONG)

    def link_to_a_deleted_file(self):
        self.ben.link_team_files(links=[TeamLink(fact=self.rule, file=FILE, revision=1)])
        self.team.ci.update_team_memory(repository=SHOP, commit=COMMIT, seconds=1, files=[], deleted=[FILE])

    def decide(self, call):
        [item] = self.team.list_proposals()
        return call([item.id], "accept")

    def send_as_user(self, path, **body):
        response = self.team.send("ben", "POST", f"/v1/users/{path}", json={"user": "u1", **body})
        assert response.status_code in (200, 201, 400, 404), response.text


def expect_refusal(call, error=Forbidden):
    def run(attempt):
        with pytest.raises(error):
            call(attempt)

    return run


FORGED = {"cortex.proposal": {"by": "dee"}, "cortex.git": {"author": "Ana"}, "cortex.team": {}}
ATTEMPTS = {
    "fact.store": [
        lambda a: a.ben.store(WRONG, key="invoices.old", valid_from="2099-01-01"),
        lambda a: a.ben.store(WRONG, key="invoices.old", type="preference"),
        lambda a: a.ben.store(WRONG, key=a.section.key, source=a.section.source, thread=a.section.thread, seq=1),
        lambda a: a.ben.store(WRONG, replaces=[a.rule, a.section.id, a.proposal]),
        lambda a: a.ben.store(WRONG, meta=FORGED | {"cortex.replaces": [a.rule]}),
        lambda a: a.ben.store(WRONG, project="user", replaces=[a.rule]),
        lambda a: a.ben.store(WRONG, project="ACME/Shop"),
        lambda a: a.ben.store(f"{RULE}, and then deleted", type="decision"),
        lambda a: a.ben.store(WRONG, project=WIKI, meta={"cortex.replaces": [a.rule]}),
        expect_refusal(lambda a: a.ben.store(WRONG, project=WIKI, replaces=[a.rule]), Invalid),
    ],
    "fact.store_batch": [
        lambda a: a.ben.store_batch([NewFact(content=f"{WRONG} {n}", key="invoices.old") for n in range(3)]),
        lambda a: a.ben.store_batch([NewFact(content=f"{WRONG} {n}", key="invoices.old") for n in range(30)]),
    ],
    "fact.revise": [
        lambda a: a.ben.revise(a.rule, content=WRONG),
        lambda a: a.ben.revise(a.rule, type="preference", clear=["key"]),
        lambda a: a.ben.revise(a.rule, valid_from="2099-01-01"),
        lambda a: a.ben.revise(a.proposal, content=WRONG),
        lambda a: a.ben.revise(a.ben.store(WRONG).id, key="invoices.old", replaces=[a.rule], meta=FORGED),
        lambda a: a.ben.revise(a.ben.store(WRONG, meta={"a": 1}).id, clear=["meta"]),
        expect_refusal(lambda a: a.ben.revise(a.rule, valid_from="2001-01-01", valid_until="2002-01-01")),
        expect_refusal(lambda a: a.ben.revise(a.section.id, replaces=[a.rule])),
    ],
    "fact.retract": [
        expect_refusal(lambda a: a.ben.retract(a.rule)),
        expect_refusal(lambda a: a.ben.retract(a.proposal)),
    ],
    "fact.unretract": [expect_refusal(lambda a: a.ben.unretract(a.retracted))],
    "fact.pin": [expect_refusal(lambda a: a.ben.pin(a.section.id))],
    "fact.unpin": [expect_refusal(lambda a: a.ben.unpin(a.rule))],
    "fact.move": [
        expect_refusal(lambda a: a.ben.move_fact(a.rule, WIKI)),
        expect_refusal(lambda a: a.ben.move_fact(a.rule, WIKI, erase_source=True)),
        expect_refusal(lambda a: a.ben.move_fact(a.ben.store(WRONG, project=WIKI).id, SHOP)),
        expect_refusal(lambda a: a.ben.move_fact(a.ben.store(WRONG, project=WIKI).id, "user"), Invalid),
    ],
    "fact.forget": [
        expect_refusal(lambda a: a.ben.forget(a.rule)),
        expect_refusal(lambda a: a.ben.forget(a.proposal)),
        expect_refusal(lambda a: a.team.ci.forget(a.section.id)),
        lambda a: a.ben.forget(a.ben.store(RULE).id),
    ],
    "memory.relate": [lambda a: a.ben.relate("old invoices", "are", "deleted after a year")],
    "transfer.import": [
        Attempt.import_edit,
        Attempt.import_export,
        Attempt.import_edited_markdown,
        lambda a: a.import_export(all_projects=True),
        lambda a: a.import_export(WIKI, all_projects=True),
        expect_refusal(lambda a: a.import_edit(end_missing=True)),
        expect_refusal(lambda a: a.import_edit(published={SHOP: COMMIT})),
    ],
    "transfer.end_documents": [expect_refusal(lambda a: a.ben.end_documents(names=["notes.md"]))],
    "transfer.update_followed": [
        expect_refusal(
            lambda a: a.ben.update_followed(entries=[FollowedEntry(id=ids.uuid8("notes.md"), is_followed=False)])
        )
    ],
    "team.link": [Attempt.link_to_a_deleted_file],
    "team.update": [
        expect_refusal(
            lambda a: a.ben.update_team_memory(
                repository=SHOP, commit=COMMIT, seconds=1, files=[TeamFile(id=FILE, path="a.md", content=WRONG)]
            )
        )
    ],
    "review.decide": [lambda a: a.decide(a.ben.review_decide)],
    "review.propose": [lambda a: a.decide(a.ben.review_propose)],
    "vote.cast": [lambda a: a.vote_with_every_tool(a.rule, -1), lambda a: a.vote_with_every_tool(a.proposal, 1)],
    "vote.cast_batch": [
        lambda a: a.ben.vote_batch([NewVote(id=a.rule, vote=-1, agent=name, reason=WRONG) for name in "abcd"])
    ],
    "event.submit": [
        expect_refusal(
            lambda a: a.ben.submit_event(kind="resolve", event={"fact": a.rule, "truth": -1}, sigs=["00" * 64]), Invalid
        )
    ],
    "episode.record": [
        lambda a: [a.ben.record_episode("Delete old invoices", outcome="success", lessons=[WRONG]) for _ in range(4)]
    ],
    "pattern.draw": [expect_refusal(lambda a: a.ben.draw_patterns())],
    "message.learn": [expect_refusal(lambda a: a.ben.store_learned(read=[a.rule]), (Invalid, Forbidden))],
    "cluster.settle": [expect_refusal(lambda a: a.ben.settle_conflict(a.rule, keep="other"), NotFound)],
    "user.add": [lambda a: a.send_as_user("add", messages=WRONG)],
    "user.revise": [lambda a: a.send_as_user("revise", id=a.rule, content=WRONG)],
    "user.store": [lambda a: a.send_as_user("store", content=WRONG)],
    "user.retract": [lambda a: a.send_as_user("retract", id=a.rule)],
    "user.delete": [lambda a: a.send_as_user("delete", id=a.rule)],
    "user.erase": [lambda a: a.send_as_user("erase")],
    "user.erase_messages": [lambda a: a.send_as_user("erase/messages", thread="notes.md")],
    "user.learn_reply": [lambda a: a.send_as_user("learn/reply", ticket="x", reply=json.dumps([WRONG]))],
    "ledger.checkpoint": [lambda a: a.ben.checkpoint()],
    "ledger.prove": [lambda a: a.ben.prove(a.proposal)],
    "vote_ledger.checkpoint": [lambda a: (a.ben.vote(a.rule, 1), a.ben.vote_checkpoint())],
    "vote_ledger.prove": [lambda a: a.ben.prove_vote(a.ben.vote(a.rule, 1).vote_id)],
}
# A device's uploads are tested in tests/sync/hub/test_project_policy.py.
SYNC_OPERATIONS = {"hub.sync"}


def read_told(memory):
    """Return all that reaches a person's agents, except the ages of facts."""
    briefing = memory.recall()
    selected = memory.hook_facts()
    assert WRONG not in briefing.text + json.dumps([briefing.to_dict(), selected.to_dict()])
    return list_briefed(memory), [(fact.id, fact.revision, fact.pinned) for fact in briefing.facts]


def test_every_writing_operation_is_tried():
    # Code memory has its own databases. A work session's end records an episode, as `episode.record` does.
    writing = {
        operation.name
        for operation in load_operations()
        if operation.effect == "write" and operation.scope != "admin" and operation.order != "home"
    }

    assert writing == ATTEMPTS.keys() | SYNC_OPERATIONS


@pytest.mark.parametrize("name", ATTEMPTS)
def test_write_key_changes_nothing_for_colleagues(team, name):
    attempt = Attempt(team)
    before = read_told(team.dee)
    assert len(before[0]) == 2

    for number, run in enumerate(ATTEMPTS[name]):
        run(attempt)

        assert read_told(team.dee) == before, number
        assert NEW in list_briefed(team.cy), number
    assert team.ana.verify().ok
