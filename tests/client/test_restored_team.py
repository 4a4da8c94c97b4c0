"""A restore of a team's server keeps its corrections, each in the state that the review gave it."""

from tests.client.reviewed import NEW, RULE, WIKI, WRONG, list_briefed
from tests.client.reviewed import team as team  # noqa: PLC0414 - a fixture
from tests.sync.hub.sites import Site

from cortex.backup.restore_database import restore
from cortex.base.progress import ignore_progress


def back_up(team):
    return team.site.back_up(team.root / "backup.db")


def test_proposal_accepted_since_stays_admitted(team):
    proposal = team.ben.store(WRONG, replaces=[team.rule.id])
    backup = back_up(team)
    team.decide(proposal.id)

    team.site.restore(backup)

    assert list_briefed(team.cy) == {WRONG}
    assert team.list_proposals() == []


def test_newer_accepted_correction_keeps_its_author_and_admission(team):
    backup = back_up(team)
    proposal = team.ben.store(WRONG, key="invoices.old")
    team.decide(proposal.id)
    admission = team.cy.show(proposal.id).admission

    team.site.restore(backup)

    assert list_briefed(team.cy) == {WRONG}
    assert "ana" in admission
    assert team.cy.show(proposal.id).admission == admission
    assert team.ana.verify().ok
    assert team.cy.show(proposal.id).actor == proposal.actor


def test_edited_proposal_stays_unadmitted(team):
    proposal = team.ben.store(WRONG, replaces=[team.rule.id])
    backup = back_up(team)
    team.ben.revise(proposal.id, content=NEW)

    team.site.restore(backup)

    assert list_briefed(team.cy) == {RULE}
    assert [item.facts[0].fact.content for item in team.list_proposals()] == [NEW]


def test_discarded_proposal_stays_out(team):
    proposal = team.ben.store(WRONG)
    backup = back_up(team)
    team.decide(proposal.id, "discard")

    team.site.restore(backup)

    assert list_briefed(team.ben) == {RULE}


def test_disputed_fact_stays_out(team):
    for name in ("ben", "cy", "dee"):
        team.ana.trust_agent(name, level="standard")
    backup = back_up(team)
    for member in (team.ben, team.cy, team.dee):
        member.vote(team.rule.id, -1, reason="They are kept as they are")
    assert list_briefed(team.dee) == set()

    team.site.restore(backup)

    assert list_briefed(team.dee) == set()
    team.ana.revise(team.rule.id, clear=["valid_until"])
    assert list_briefed(team.dee) == {RULE}


def test_corrections_are_not_doubled_by_a_device(team):
    writer = team.open("ben", project=WIKI)
    olds = [writer.store(f"The {name} is in room 1", key=name) for name in ("printer", "scanner")]
    device = Site(team.root / "device", project=WIKI).join(team.site)
    device.sync()
    backup = back_up(team)
    writer.store("The printer is in room 2", key="printer")
    device.sync()
    unsynced = writer.store("The scanner is in room 3", replaces=[olds[1].id])

    team.site.restore(backup)
    assert [fact.content for fact in writer.list_facts()] == ["The scanner is in room 3"]
    device.sync()
    device.close()

    texts = sorted(fact.content for fact in writer.list_facts())
    assert texts == ["The printer is in room 2", "The scanner is in room 3"]
    assert unsynced.id in team.site.column("SELECT fact_id FROM recalled_revision")  # no clone offers it again


def test_report_names_a_proposal_whose_vote_against_is_dropped(team):
    proposal = team.ben.store(WRONG)
    backup = back_up(team)
    team.cy.vote(proposal.id, -1, reason="It is the other way round")

    report = restore(team.site.settings, backup, ignore_progress)

    (note,) = (note for note in report.notes if note.startswith("dropped 1 newer vote"))
    assert note.endswith(proposal.id)
