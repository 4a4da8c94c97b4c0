"""Admission by votes, its record for outsiders, and reviewed projects as clones and earlier releases see them."""

import json

import pytest
from tests.client.connected import laptop as laptop  # noqa: PLC0414 - a fixture
from tests.client.reviewed import NEW, RULE, SHOP, WRONG, list_briefed
from tests.client.reviewed import team as team  # noqa: PLC0414 - a fixture

import cortex
import forked
from cortex import settings, verify
from cortex.settings.connections import update_connections
from cortex.sync.rounds.loop import MemberLoop
from cortex.trust.ops.admission.project_policy import SetProject
from hook_timeouts import PATIENT_CORTEX


def vote_as_members(team, fact_id, vote):
    """Let Ben, Cy and Dee vote, and return the last reply."""
    for name in ("ben", "cy", "dee"):
        team.ana.trust_agent(name, level="standard")
    return [member.vote(fact_id, vote, reason="I checked") for member in (team.ben, team.cy, team.dee)][-1]


def test_votes_admit_a_proposal_for_good(team):
    stored = team.ben.store(NEW, key="refunds")

    assert "These votes have admitted the proposal." in vote_as_members(team, stored.id, 1).notes

    shown = team.ana.show(stored.id)
    assert (shown.actor, shown.key, shown.verdict) == ("ben", "refunds", "verified")
    team.dee.vote(stored.id, 0)
    assert list_briefed(team.ana) == {RULE, NEW}


def test_votes_admit_a_proposal_on_a_cluster_member(team):
    ctx = team.site.app.context
    ctx.sync.attach(MemberLoop(ctx, "first", list))
    stored = team.ben.store(NEW)

    vote_as_members(team, stored.id, 1)

    assert list_briefed(team.ana) == {RULE, NEW}


def test_votes_replace_a_fact_only_once_it_is_disputed(team):
    stored = team.ben.store(WRONG, key="invoices.old")
    vote_as_members(team, stored.id, 1)
    assert list_briefed(team.ana) == {RULE}
    assert "Only a maintainer can admit it" in team.cy.show(stored.id).admission

    vote_as_members(team, team.rule.id, -1)

    assert list_briefed(team.ana) == {WRONG}


def export_logs(team):
    accepted = team.ben.store(WRONG)
    team.decide(accepted.id)
    voted = team.ben.store(NEW)
    vote_as_members(team, voted.id, 1)
    paths = team.root / "ledger.zip", team.root / "votes.zip"
    team.ana.export_ledger(str(paths[0]))
    team.ana.export_votes(str(paths[1]))
    return accepted, voted, paths


def trace(path, fact):
    report = verify.verify_path(path, fact=fact.id[-8:])
    assert report.exit_code == 0, str(report)
    lines = [line.partition(": ")[2] for line in report.notes if line.startswith("--  fact ")]
    return [line.partition(" (entry")[0].partition(", ")[0] for line in lines]


def test_outsider_can_tell_who_admitted_a_fact(team):
    waiting = team.cy.store("Tests are optional")
    accepted, voted, (ledger, votes) = export_logs(team)

    assert trace(ledger, waiting) == ["stored by cy"]
    assert trace(ledger, accepted) == ["stored by ben", "revised by ana", "admitted by maintainer:key:ana"]
    assert trace(ledger, voted) == ["stored by ben", "revised by server:votes", "admitted by server:votes"]
    assert [line.split("@")[1] for line in trace(votes, voted)] == ["ben", "cy", "dee"]
    assert trace(ledger, team.rule) == ["stored by ana", "its project was made reviewed"]
    assert trace(votes, accepted) == ["this log has no entry about it"]


def test_connect_uploads_proposals(team, laptop):
    update_connections(settings.load(), lambda _: [])
    team.cy.store(WRONG)
    laptop.ask(SHOP, "store", WRONG)

    code, output = laptop.run(SHOP, "connect", team.site.url, "--key", team.keys["ben"], "--yes")

    assert code == 0, output
    assert "proposals" in output
    assert list_briefed(team.dee) == {RULE}
    assert WRONG in laptop.run(SHOP, "recall")[1]
    assert len(team.list_proposals()) == 3


@pytest.mark.parametrize(("scope", "is_told"), [("admin", True), ("write", False)])
def test_start_hook_tells_a_maintainer_of_proposals(laptop, scope, is_told):
    laptop.acme.call(SetProject(project=SHOP, admit="reviewed", yes=True))
    with cortex.open(laptop.acme.url, key=laptop.acme.make_key(name="ben"), project=SHOP) as ben:
        ben.store(NEW)
    key = laptop.acme.make_key(name="ana", scopes=[scope])
    laptop.ask(SHOP, "connect", laptop.acme.url, "--key", key, "--no-upload", "--yes")
    event = {"hook_event_name": "SessionStart", "session_id": "s", "source": "startup", "cwd": str(laptop.home / SHOP)}

    done = forked.run(
        [*PATIENT_CORTEX, "hook", "claude-code", "SessionStart"],
        input=json.dumps(event),
        capture_output=True,
        text=True,
        check=True,
    )

    assert ("1 proposal to decide" in done.stdout) == is_told
    assert NEW not in done.stdout


def test_policy_for_an_unconnected_name_is_refused(laptop):
    code, output = laptop.run(SHOP, "project", "set", "acne/shop", "--admit", "reviewed", "--yes")

    assert code == 2
    assert "not connected to a server" in output
