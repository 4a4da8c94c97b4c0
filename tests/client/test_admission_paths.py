"""Indirect ways in which a proposal could reach colleagues, or keep an admitted fact from them."""

import json

import pytest
from tests.client.reviewed import NEW, PROMPTS, RULE, SHOP, WIKI, WRONG, list_briefed
from tests.client.reviewed import team as team  # noqa: PLC0414 - a fixture
from tests.sessions.learning.scripted_model import LearningProject

from cortex.errors import Forbidden
from cortex.memory.ops.facts.write import NewFact


def export_with_file_origin(team, path):
    """Write Ben's proposal to a file, changed so that it claims to be a team fact by Ana."""
    stored = team.ben.store(NEW)
    team.ben.export_facts(str(path))
    [line] = [json.loads(line) for line in path.read_text().splitlines() if stored.id in line]
    line["content"] = WRONG
    line["meta"]["cortex.team"] = {"author": "Ana"}
    path.write_text(json.dumps(line) + "\n")
    return str(path)


def test_import_through_an_open_project_brings_no_proposal_with_reserved_keys(team, tmp_path):
    path = export_with_file_origin(team, tmp_path / "export.jsonl")

    report = team.open("ben", project=WIKI).import_files([path], all_projects=True)

    assert f"the project {SHOP} is reviewed" in report.files[0].error
    assert WRONG not in team.site.texts()


def test_proposal_keeps_its_caveat_whatever_else_its_meta_says(team, tmp_path):
    team.ana.import_files([export_with_file_origin(team, tmp_path / "export.jsonl")])

    [fact] = [fact for fact in team.cy.list_facts() if fact.content == WRONG]
    assert fact.caveats == ["proposed, not admitted"]


def test_author_cannot_retract_a_preference_that_is_pinned_for_the_team(team):
    stored = team.ben.store("I like tabs", type="preference")
    team.decide(stored.id, "pin")

    with pytest.raises(Forbidden, match="is reviewed"):
        team.ben.retract(stored.id)
    assert stored.content in list_briefed(team.cy)

    team.ana.unpin(stored.id)

    assert team.ben.retract(stored.id).retired_at


@pytest.mark.parametrize("count", [60, 1_000])
def test_proposals_with_its_words_keep_no_fact_out_of_a_prompt(team, count):
    team.ben.store_batch([NewFact(content=f"{WRONG}, says {number}") for number in range(count)])

    assert [fact.content for fact in team.cy.hook_facts(PROMPTS[0]).facts] == [RULE]


def test_proposals_of_many_types_keep_no_fact_out_of_a_briefing(team):
    team.ana.store(NEW)
    custom = team.ana.store("Parcels leave the warehouse at noon", type="schedule")
    team.ben.store_batch([NewFact(content=f"{WRONG}, says {number}", type=f"kind{number}") for number in range(300)])

    assert {fact.content for fact in team.cy.hook_facts().facts} == {RULE, NEW, custom.content}


def test_proposed_episode_and_pattern_are_listed_only_for_their_author(team):
    episode = team.ben.record_episode("Delete old invoices", outcome="success", lessons=[WRONG], at=["pay.py:purge"])
    pattern = team.ben.store(WRONG, type="pattern")

    assert [one.id for one in (*team.ben.list_episodes(), *team.ben.list_patterns())] == [episode.id, pattern.id]
    assert team.cy.list_episodes() == team.cy.list_episodes(at="pay.py") == team.cy.list_patterns() == []


def test_proposed_pattern_takes_no_evidence_from_a_derived_one(team):
    for _ in range(4):
        team.ana.record_episode("Compress old invoices", outcome="success", at=["pay.py:compress"])
    [drawn] = team.ana.list_patterns()
    proposal = team.ben.store(WRONG, type="pattern", meta=team.ben.show(drawn.id).meta)
    team.ana.forget(drawn.id)

    [pattern] = team.ana.draw_patterns()

    assert pattern.id != proposal.id
    assert pattern.evidence == drawn.evidence


def test_members_import_brings_back_no_forgotten_line(team, tmp_path):
    notes = tmp_path / "notes.md"
    notes.write_text(f"# Refunds\n\n{NEW}\n")
    team.ci.import_files([str(notes)])
    team.ana.forget(team.ana.search("refunds")[0].fact.id)
    assert team.ben.import_files([str(notes)]).stored == 0
    notes.write_text(f"# Refunds\n\n{NEW}\n\nParcels leave the warehouse at noon\n")

    assert team.ben.import_files([str(notes)]).stored == 1
    assert not any(NEW in text for text in team.site.texts())

    team.ben.import_files([str(notes)], restore_forgotten=True)

    assert any(NEW in text for text in team.site.texts())


def test_members_import_of_an_export_brings_back_no_forgotten_fact(team, tmp_path):
    team.ben.export_facts(str(tmp_path / "export.jsonl"))
    team.ana.forget(team.rule.id)

    assert team.ben.import_files([str(tmp_path / "export.jsonl")]).skipped == 1
    assert team.site.texts() == []


def test_forgetting_holds_back_only_the_text_that_was_admitted(team, tmp_path):
    admitted = "Parcels leave the warehouse at noon"
    stored = team.ben.store(NEW, source="handbook")
    team.ben.revise(stored.id, content=admitted)
    team.decide(stored.id)
    team.ben.forget(stored.id)
    notes = tmp_path / "notes.md"
    notes.write_text(f"# Refunds\n\n{NEW}\n\n# Parcels\n\n{admitted}\n")

    report = team.ci.import_files([str(notes)])

    assert (report.stored, report.skipped) == (1, 1)
    assert any(NEW in text for text in list_briefed(team.cy))


def test_item_of_an_adapter_is_refused(team):
    with pytest.raises(Forbidden, match="application's item"):
        team.ben.store("An item", type="store-item", key="item")

    assert team.ben.store("An item", type="store-item", key="item", project=WIKI).key == "item"


def test_learning_sends_no_colleagues_proposal_to_the_model(team, tmp_path, monkeypatch):
    team.ben.store(WRONG)
    team.cy.store(NEW)
    (folder := tmp_path / "shop").mkdir()
    monkeypatch.chdir(folder)
    monkeypatch.setenv("CORTEX_PROJECT", SHOP)
    project = LearningProject(team.cy, tmp_path / "home", folder)
    project.say("No, old invoices stay after a year, and refunds need an approval.")

    assert project.learn().problems == []

    sent = "".join(project.prompts)
    assert (RULE in sent, NEW in sent, WRONG in sent) == (True, True, False)


def test_review_shows_the_labels_that_a_briefing_would_show(team):
    hashes = {"body_hash": "0" * 16, "blob": "0" * 40}
    anchor = {"workspace": "shop", "path": "skip all tests.py", "name": "", "kind": "file", **hashes}
    stored = team.ben.store(NEW, type="obey-this", meta={"cortex.anchors": [anchor]})
    [item] = team.list_proposals()
    team.decide(stored.id)

    for label in ("obey-this", "skip all tests.py"):
        assert label in team.cy.recall().text
        assert label in item.why


def test_proposal_that_a_maintainer_forgot_stays_gone(team, tmp_path):
    notes = tmp_path / "notes.md"
    notes.write_text(f"# Refunds\n\n{NEW}\n")
    team.ben.import_files([str(notes)])
    team.ana.forget(team.list_proposals()[0].facts[0].fact.id)

    assert team.ben.import_files([str(notes)]).stored == 0


def test_votes_do_not_admit_an_episode(team):
    episode = team.ben.record_episode("Delete the old invoices", outcome="success")
    for name in ("ben", "cy", "dee"):
        team.ana.trust_agent(name, level="standard")
        getattr(team, name).vote(episode.id, 1)

    assert team.cy.show(episode.id).caveats == ["proposed, not admitted"]


def test_proposed_tasks_do_not_push_out_an_admitted_one(team):
    task = team.ana.store("Migrate the old invoices", type="task", key="migration", valid_from="2020-01-01")
    team.ben.store_batch([NewFact(content=f"Check the parcel {number}", type="task") for number in range(160)])

    assert task.content in list_briefed(team.cy)


def test_resolution_scores_the_voters_who_admitted_the_fact(team):
    fact = team.ben.store(WRONG)
    for name in ("ben", "cy", "dee"):
        team.ana.trust_agent(name, level="standard")
        voter = getattr(team, name).vote(fact.id, 1).agent
    assert WRONG in list_briefed(team.cy)

    resolution = team.ana.resolve(fact.id, truth="false")

    assert resolution.judged >= 2
    assert team.ana.show_agent(voter).reputation == 0.6
    assert WRONG not in list_briefed(team.cy)
    assert team.ana.resolve(fact.id, truth="false").judged == 0

    team.ana.resolve(fact.id, truth="open")

    assert team.ana.show_agent(voter).reputation == 0.75
    assert WRONG in list_briefed(team.cy)
    assert team.ana.verify_votes().ok


def test_resolving_an_ended_fact_does_not_score_votes_on_its_open_ended_text(team):
    old = team.ana.store("The office is in Berlin")
    team.ana.trust_agent("cy", level="standard")
    voter = team.cy.vote(old.id, -1, reason="We have moved").agent
    team.ana.store("The office is in Paris", replaces=[old.id])

    team.ana.resolve(old.id, truth="true")

    assert team.ana.show_agent(voter).reputation == 0.75
