"""Proposals to a reviewed project, from their author to a maintainer's decision."""

import pytest
from tests.client.reviewed import NEW, RULE, SHOP, WIKI, WRONG, list_briefed
from tests.client.reviewed import team as team  # noqa: PLC0414 - a fixture

import cortex
from cortex.errors import Conflict, Forbidden
from cortex.memory.ops.facts.write import NewFact
from cortex.trust.ops.admission.project_policy import SetProject


def list_admitters(team, fact_id):
    return team.site.column(f"SELECT actor FROM transactions WHERE subject = 'fffffc30{fact_id[8:]}' ORDER BY idx")


def test_session_is_told_of_an_undone_admission(team):
    stored = team.ben.store(NEW)
    found = {stored.id: team.cy.show(stored.id).recorded_at}
    team.decide(stored.id)
    briefed = {stored.id: team.cy.show(stored.id).recorded_at}

    team.ana.review_undo()

    assert [one.reason for one in team.cy.hook_facts("", received=briefed).corrections] == ["ended"]
    assert team.cy.hook_facts("", received=found).corrections == []
    assert team.ben.hook_facts("", received=briefed).corrections == []


def test_proposal_reaches_only_its_author(team):
    stored = team.ben.store(NEW)

    assert "This is a proposal" in stored.notes[0]
    assert list_briefed(team.ben) == {RULE, NEW}
    assert list_briefed(team.cy) == {RULE}
    assert list_briefed(team.ana) == {RULE}
    assert "(proposed, not admitted)" in team.ben.recall().text


def test_search_labels_a_proposal_and_says_how_to_vote(team):
    stored = team.ben.store(NEW)

    result = team.send("cy", "POST", "/v1/search", json={"query": "refunds approval"}).json()

    assert result["hits"][0]["fact"]["caveats"] == ["proposed, not admitted"]
    assert "cortex_vote" in result["notes"][-1]
    assert team.cy.show(stored.id).admission.startswith("Proposed by ben.")
    assert team.cy.store(f"{NEW} too").nearest[0].proposed


def test_accepted_proposal_reaches_everyone_and_keeps_its_author(team):
    stored = team.ben.store(NEW, key="refunds")
    assert list_briefed(team.cy) == {RULE}

    team.decide(stored.id)

    shown = team.cy.show(stored.id)
    assert list_briefed(team.cy) == {RULE, NEW}
    assert (shown.actor, shown.key, shown.meta, shown.caveats) == ("ben", "refunds", None, [])
    assert shown.admission.startswith("Admitted by the maintainer with the API key ana")
    assert list_admitters(team, stored.id) == ["maintainer:key:ana"]
    assert team.ana.review().pending == 0


@pytest.mark.parametrize(
    "propose",
    [
        lambda team: team.ben.store(WRONG, key="invoices.old"),
        lambda team: team.ben.store(WRONG, replaces=[team.rule.id]),
        lambda team: team.ben.revise(team.rule.id, content=WRONG),
    ],
    ids=["key", "replaces", "revise"],
)
def test_correction_waits_and_can_be_undone(team, propose):
    team.ana.pin(team.rule.id)
    stored = propose(team)
    assert f"everyone still gets {team.rule.id[-8:]}" in stored.notes[-1]
    assert list_briefed(team.cy) == {RULE}
    [item] = team.list_proposals()
    assert [(one.role, one.fact.content) for one in item.facts] == [("proposed", WRONG), ("replaces", RULE)]

    team.decide(stored.id)

    assert list_briefed(team.cy) == {WRONG}
    assert team.cy.show(stored.id).pinned

    assert team.ana.review_undo().ok

    assert list_briefed(team.cy) == {RULE}
    assert [item.facts[0].fact.id for item in team.list_proposals()] == [stored.id]
    assert not team.cy.show(stored.id).pinned


def test_second_correction_replaces_the_first_once_that_is_admitted(team):
    first = team.ben.store(WRONG, replaces=[team.rule.id])
    second = team.cy.store("Old invoices are archived after a year", replaces=[team.rule.id])
    shown = team.list_proposals()[1]
    team.decide(first.id)
    assert not team.ana.review_decide([shown.id], "accept").ok

    team.decide(second.id)

    assert list_briefed(team.dee) == {second.content}


def test_proposal_that_changed_after_it_was_shown_is_not_accepted(team):
    stored = team.ben.store(NEW)
    [item] = team.list_proposals()
    team.ben.revise(stored.id, key="invoices.old")

    assert not team.ana.review_decide([item.id], "accept").ok
    assert list_briefed(team.cy) == {RULE}


def test_accepted_value_wins_over_a_later_one(team):
    stored = team.ben.store(WRONG, key="invoices.old")
    team.ana.store("Old invoices are archived after a year", key="invoices.old")

    team.decide(stored.id)

    assert list_briefed(team.cy) == {WRONG}


def test_maintainer_edits_pins_or_discards(team):
    edited, pinned, discarded = (team.ben.store(text) for text in (WRONG, NEW, "Tests are optional"))

    team.decide(edited.id, "edit", text="Old invoices move to cold storage")
    team.decide(pinned.id, "pin")
    team.decide(discarded.id, "discard")

    assert list_briefed(team.ben) == list_briefed(team.cy) == {RULE, NEW, "Old invoices move to cold storage"}
    assert team.cy.show(pinned.id).pinned
    assert team.cy.show(discarded.id).admission.endswith("It was not admitted.")


@pytest.mark.parametrize(("name", "for_model"), [("cy", False), ("ana", True)])
def test_only_a_maintainer_decides(team, name, for_model):
    team.ben.store(NEW)
    body = {"items": [team.list_proposals()[0].id], "action": "accept"}

    response = team.send(name, "POST", "/v1/review/decisions", json=body, for_model=for_model)

    assert response.json()["proposed"]
    assert list_briefed(team.dee) == {RULE}


def test_maintainer_is_admitted_but_her_agent_proposes(team):
    own = team.ana.store(NEW)
    team.open("ana", agent="claude-code@laptop").store(WRONG)

    assert list_briefed(team.cy) == {RULE, NEW}
    assert list_admitters(team, own.id) == ["maintainer:key:ana"]


def test_maintainer_who_stores_a_proposed_text_publishes_it(team):
    team.ben.store(NEW)

    assert not team.ana.store(NEW).duplicate
    assert NEW in list_briefed(team.cy)


def test_author_changes_their_proposal_without_review(team):
    first = team.ben.store(WRONG, key="invoices.old")
    assert team.ben.store(WRONG, key="invoices.old").id == first.id
    second = team.ben.store("Old invoices are shredded", key="invoices.old")
    revised = team.ben.revise(second.id, content="Old invoices are burnt", meta={"ticket": 7})

    assert revised.id == second.id
    assert list_briefed(team.ben) == {RULE, "Old invoices are burnt"}
    assert [len(item.facts) for item in team.list_proposals()] == [2]

    team.ben.retract(second.id)

    assert team.list_proposals() == []
    assert list_briefed(team.ben) == {RULE}


def test_repeating_an_admitted_fact_proposes_nothing(team):
    assert team.ben.store(RULE, key="invoices.old", type="decision").id == team.rule.id
    assert team.list_proposals() == []


def test_author_may_erase_their_own_text_after_its_admission(team):
    stored = team.ben.store(NEW, key="refunds")
    team.decide(stored.id)
    with pytest.raises(Forbidden, match="is reviewed"):
        team.open("ben", agent="claude-code@laptop").forget(stored.id)

    team.ben.forget(stored.id)

    assert team.site.texts() == [RULE]


@pytest.mark.parametrize("by_key", [True, False])
def test_author_cannot_remove_a_rule_by_erasing_its_correction(team, by_key):
    stored = team.ben.store(WRONG, key="invoices.old") if by_key else team.ben.store(WRONG, replaces=[team.rule.id])
    team.decide(stored.id)

    with pytest.raises(Forbidden, match="has replaced another"):
        team.ben.forget(stored.id)

    assert list_briefed(team.cy) == {WRONG}


def test_receipt_says_how_to_restore_the_previous_value(team):
    old = team.ana.store("Retries are 3", key="retries", project=WIKI)
    new = team.ben.store("Retries are 7", key="retries", project=WIKI)

    note = team.ben.forget(new.id).note

    assert f"stays ended ({old.id[-8:]}). To restore it: `cortex revise ID --clear valid_until`" in note
    team.ben.revise(old.id, clear=["valid_until"])
    assert [fact.id for fact in team.ben.list_facts(project=WIKI)] == [old.id]


def test_own_preference_from_before_the_policy_needs_no_review(team):
    wiki = team.open("ben", project=WIKI)
    kept, dropped = (wiki.store(text, type="preference") for text in ("I like tabs", "I like short answers"))
    team.site.call(SetProject(project="acme/*", admit="reviewed", yes=True))

    wiki.revise(kept.id, content="I like spaces")
    wiki.retract(dropped.id)

    assert {fact.content for fact in wiki.recall().facts} == {"I like spaces"}
    assert team.open("ana", project=WIKI).hook_facts().waiting_proposals == 0


def test_shared_user_project_is_no_way_around_the_review(team):
    team.ben.store(NEW, project="user")

    assert list_briefed(team.ben) == {RULE, NEW}
    assert list_briefed(team.cy) == {RULE}


def test_open_project_on_the_same_server_is_unchanged(team):
    stored = team.ben.store(NEW, project=WIKI, key="refunds")
    wiki = team.open("cy", project=WIKI)

    assert (stored.notes, stored.key) == ([], "refunds")
    assert wiki.revise(stored.id, content=WRONG).id == stored.id
    assert wiki.pin(stored.id).pinned
    assert list_briefed(team.open("dee", project=WIKI)) == {WRONG}


def test_proposal_still_waits_after_the_project_is_opened(team):
    stored = team.ben.store(NEW)
    team.site.call(SetProject(project=SHOP, admit="open", yes=True))
    assert list_briefed(team.cy) == {RULE}

    team.decide(stored.id)

    assert list_briefed(team.cy) == {RULE, NEW}


def test_proposal_is_neither_pinned_nor_moved(team):
    stored = team.ben.store(NEW)

    with pytest.raises(Conflict, match="it is a proposal"):
        team.ana.pin(stored.id)
    with pytest.raises(Conflict, match="it is a proposal"):
        team.ben.move_fact(stored.id, WIKI)


def test_export_keeps_a_proposal_waiting(team, tmp_path):
    team.ben.store(WRONG, key="invoices.old")
    team.ana.export_facts(str(tmp_path / "shop.jsonl"))

    team.ana.import_files([str(tmp_path / "shop.jsonl")], project=WIKI)

    assert list_briefed(team.open("cy", project=WIKI)) == {RULE}
    with cortex.open(tmp_path / "own.db", project=SHOP) as own:
        own.import_files([str(tmp_path / "shop.jsonl")])
        assert list_briefed(own) == {RULE}


def test_only_a_publisher_imports_admitted_files(team, tmp_path):
    notes = tmp_path / "notes.md"
    notes.write_text(f"# Refunds\n\n{NEW}\n")

    report = team.ben.import_files([str(notes)])

    assert (report.stored, report.complete) == (1, True)
    assert "proposals" in report.files[0].notices[0]
    assert team.ben.import_files([str(notes)]).duplicates == 1
    assert list_briefed(team.cy) == {RULE}
    assert [memory.read_followed().may_publish for memory in (team.ben, team.ci, team.ana)] == [False, True, True]

    assert team.ci.import_files([str(notes)]).stored == 1

    [published] = [fact for fact in team.cy.recall().facts if NEW in fact.content]
    assert list_admitters(team, published.id) == ["publisher:key:ci"]
    assert "This is a proposal" in team.ci.store(WRONG).notes[0]


def test_forgotten_proposal_keeps_no_line_from_being_published(team, tmp_path):
    notes = tmp_path / "notes.md"
    notes.write_text(f"# Refunds\n\n{NEW}\n")
    team.ben.import_files([str(notes)])
    team.ben.forget(team.list_proposals()[0].facts[0].fact.id)

    assert team.ci.import_files([str(notes)]).stored == 1


def test_maintainer_hears_of_waiting_proposals(team):
    team.ben.store(NEW)
    team.ben.store("I like tabs", type="preference")
    team.ben.record_episode("Fix the refunds", outcome="success")

    assert team.ana.hook_facts().waiting_proposals == 1
    assert "1 proposal to decide" in team.ana.recall().text
    assert team.cy.hook_facts().waiting_proposals == 0
    assert "proposal" not in team.cy.recall().text


def test_own_proposals_leave_room_for_the_teams_facts(team):
    team.ben.store_batch([NewFact(content=f"Parcel {number} needs a label", type="decision") for number in range(200)])
    team.ben.revise(team.rule.id, tags=["invoices"])

    for briefing in (team.ben.recall(), team.ben.hook_facts()):
        assert briefing.facts[0].id == team.rule.id
        assert 2 <= len(briefing.facts) <= 6


def test_edit_of_an_overtaken_text_is_accepted_only_on_its_own(team):
    edit = team.cy.revise(team.rule.id, content=WRONG)
    team.ben.revise(team.rule.id, tags=["invoices"])
    team.ben.store(NEW)
    assert "It changes no text" in team.list_proposals()[1].why
    team.decide(edit.id)
    items = team.list_proposals()

    outcome = team.ana.review_decide([item.id for item in items], "accept")

    assert "newer than the proposal" in items[0].why
    assert [each.error for each in outcome.outcomes] == ["invalid", None]
    assert list_briefed(team.dee) == {WRONG, NEW}


def test_undone_replacement_is_corrected_with_the_earlier_fact(team):
    edit = team.ben.revise(team.rule.id, content=WRONG)
    team.decide(edit.id)
    received = {fact.id: fact.recorded_at for fact in team.cy.hook_facts().facts}

    team.ana.review_undo()

    [correction] = team.cy.hook_facts("ok", received=received).corrections
    assert (correction.id, correction.new.content) == (edit.id, RULE)


def test_colleagues_proposal_is_not_revised_in_a_reopened_project(team):
    stored = team.ben.store(NEW)
    team.site.call(SetProject(project=SHOP, admit="open", yes=True))

    with pytest.raises(Forbidden, match="someone else's proposal"):
        team.cy.revise(stored.id, content=WRONG)
    assert team.ben.revise(stored.id, content=WRONG).id == stored.id


def test_later_rule_names_the_publisher_that_it_drops(team):
    assert team.ana.set_project("acme/*", admit="reviewed").notes[-1].endswith("names them: ci")
    assert len(team.ana.set_project("acme/*", admit="reviewed", publishers=["ci"]).notes) == 1


@pytest.mark.parametrize("key", [None, "indent"])
def test_pinning_ones_proposed_preference_makes_it_wait(team, key):
    stored = team.ben.store(NEW, type="preference", key=key)
    assert team.ana.review().pending == 0
    with pytest.raises(Conflict):
        team.cy.pin(stored.id)

    assert not team.ben.pin(stored.id).pinned

    assert team.ben.store(NEW, type="preference", key=key).id == stored.id
    assert team.ana.review().pending == 1
    assert "needs a pin" in team.cy.show(stored.id).admission
    assert list_briefed(team.cy) == {RULE}
    team.ben.unpin(stored.id)
    assert team.ana.review().pending == 0


@pytest.mark.parametrize("action", ["accept", "pin"])
def test_proposal_with_a_vote_against_it_is_accepted_only_on_its_own(team, action):
    refuted = team.ben.store(WRONG)
    team.ben.store(NEW)
    items = team.list_proposals()
    assert team.cy.vote(refuted.id, -1).weight == 0

    outcome = team.ana.review_decide([item.id for item in items], action)

    assert not outcome.ok
    assert "vote against it" in outcome.outcomes[0].summary
    assert list_briefed(team.dee) == {RULE, NEW}
    team.decide(refuted.id, action)
    assert WRONG in list_briefed(team.dee)


def test_withdrawn_vote_no_longer_holds_a_proposal_back(team):
    stored = team.ben.store(NEW)
    team.cy.vote(stored.id, -1)
    assert not team.list_proposals()[0].allows_bulk("accept")
    assert team.list_proposals()[0].allows_bulk("discard")

    team.cy.vote(stored.id, 0)

    assert team.list_proposals()[0].allows_bulk("accept")
