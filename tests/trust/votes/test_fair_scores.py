"""An error costs a voter some weight, once, and a new agent name does not bring it back."""

import pytest
from tests.trust.votes.voting_team import TOOLS
from tests.trust.votes.voting_team import team as team  # noqa: PLC0414 - a fixture

from cortex.memory.ops.facts.read import ShowFact
from cortex.memory.ops.review.model import DecideReview, ListReview, UndoReview
from cortex.memory.ops.search.recall import Recall
from cortex.trust.ops.agents.agents import AddAgent, ShowAgent
from cortex.trust.ops.agents.signing import get_admin_key_file
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.policies import SetPolicy
from cortex.trust.ops.votes.resolve import ResolveFact

PEOPLE = ("ben", "cy", "dee")
TEXT = "Old invoices are deleted after a year"
OTHER = "Refunds need the approval of a second person"
STANDARD_WEIGHT = pytest.approx(1.099, abs=0.001)


@pytest.fixture(autouse=True)
def _reviewed(team):
    team.review()
    for person in PEOPLE:
        team.vouch(person)


def propose(team, text=TEXT):
    return team.send("eve", "/v1/facts", {"content": text, "project": "work"}).json()["id"]


def admit_by_votes(team):
    """Return the fact's id, and the agents that admitted it."""
    fact_id = propose(team)
    return fact_id, [team.vote(person, TOOLS[0], fact_id)["agent"] for person in PEOPLE]


def read_points(team, agents):
    views = [team.site.call(ShowAgent(name=agent)) for agent in agents]
    return [(round(view.evidence_for), round(view.evidence_against)) for view in views]


def decide(team, action, **fields):
    items = team.site.call(ListReview(kinds=["unconfirmed"])).items
    outcome = team.site.call(DecideReview(items=[item.id for item in items], action=action, **fields))
    assert outcome.ok, outcome
    return outcome


def split_votes(team):
    """Return a proposal's id, and the agents that voted for and against it."""
    fact_id = propose(team)
    return fact_id, [team.vote("ben", TOOLS[0], fact_id, 1)["agent"], team.vote("cy", TOOLS[0], fact_id, -1)["agent"]]


def test_one_error_lowers_a_weight_without_ending_it(team):
    fact_id, _ = admit_by_votes(team)

    team.site.call(ResolveFact(id=fact_id, truth=False))

    assert team.vote("ben", TOOLS[0], propose(team, OTHER))["weight"] == pytest.approx(0.405, abs=0.001)


def test_three_right_votes_restore_the_consensus(team):
    team.site.call(ResolveFact(id=admit_by_votes(team)[0], truth=False))
    for text in ("Parcels need a label", "Coupons cannot be combined", "Backups run at night"):
        fact_id = propose(team, text)
        for person in PEOPLE:
            team.vote(person, TOOLS[0], fact_id)
    decide(team, "accept")
    fact_id = propose(team, OTHER)

    votes = [team.vote(person, TOOLS[0], fact_id) for person in PEOPLE]

    assert "These votes have admitted the proposal." in votes[-1]["notes"]
    assert team.vote("ben", TOOLS[1], fact_id)["weight"] == STANDARD_WEIGHT


@pytest.mark.parametrize(("level", "expected"), [("standard", "untrusted"), ("trusted", "standard")])
def test_new_name_gives_no_fresh_start(team, level, expected):
    team.trust("ben", level)
    team.site.call(ResolveFact(id=admit_by_votes(team)[0], truth=False))
    fact_id = propose(team, OTHER)

    vote = team.vote("ben", "fresh", fact_id)
    team.trust("ben", level)

    assert vote["level"] == expected
    assert any("the agents of ben have lost reputation" in note for note in vote["notes"])
    assert team.vote("ben", "fresh", fact_id)["weight"] < team.vote("ben", TOOLS[0], fact_id)["weight"]
    team.trust(vote["agent"], level)
    assert team.vote("ben", "fresh", fact_id)["level"] == level


def test_repeated_vote_is_scored_once(team):
    fact_id, agents = admit_by_votes(team)
    team.vote("ben", TOOLS[0], fact_id)

    assert team.site.call(ResolveFact(id=fact_id, truth=False)).judged == 3

    assert read_points(team, agents) == [(0, 1)] * 3
    team.site.call(ResolveFact(id=fact_id, truth=True))
    assert read_points(team, agents) == [(1, 0)] * 3


def test_vote_repeated_after_an_accept_is_scored_once(team):
    fact_id, agents = split_votes(team)
    decide(team, "accept")
    team.vote("ben", TOOLS[0], fact_id)

    team.site.call(ResolveFact(id=fact_id, truth=True))

    assert read_points(team, agents) == [(1, 0), (0, 1)]


def test_later_vote_does_not_undo_the_admitting_one(team):
    fact_id, agents = admit_by_votes(team)
    team.vote("ben", TOOLS[0], fact_id, -1)
    team.vote("cy", TOOLS[0], fact_id)
    team.vote("cy", TOOLS[0], fact_id, 0)

    team.site.call(ResolveFact(id=fact_id, truth=False))

    assert read_points(team, agents) == [(1, 1), (0, 1), (0, 1)]


def test_resolution_does_not_sign_with_an_agents_own_key(team):
    team.site.call(AddAgent(name="auditor"))
    fact_id = propose(team)
    team.site.call(CastVote(id=fact_id, vote=1, agent="auditor"))
    decide(team, "accept")
    team.site.call(CastVote(id=fact_id, vote=1, agent="auditor"))

    resolution = team.site.call(ResolveFact(id=fact_id, truth=False))

    assert "auditor voted before and after the admission" in resolution.notes[-1]
    assert team.site.column("SELECT vote FROM vote_ledger WHERE agent_id = 'auditor' AND kind = 'vote'") == [1, 1]


@pytest.mark.parametrize(
    ("action", "expected"), [("accept", [(1, 0), (0, 1)]), ("pin", [(1, 0), (0, 1)]), ("discard", [(0, 1), (1, 0)])]
)
def test_decision_scores_the_voters_until_it_is_undone(team, action, expected):
    _, agents = split_votes(team)

    decide(team, action)

    assert read_points(team, agents) == expected
    assert team.site.call(UndoReview()).ok
    assert read_points(team, agents) == [(0, 0), (0, 0)]
    assert not team.site.call(ListReview(kinds=["unconfirmed"])).items[0].facts[0].fact.resolved


def test_edit_scores_nobody(team):
    _, agents = split_votes(team)

    decide(team, "edit", text="Old invoices are compressed after a year")

    assert read_points(team, agents) == [(0, 0), (0, 0)]


def test_accepted_fact_can_still_be_disputed(team):
    fact_id, _ = split_votes(team)
    decide(team, "accept")
    assert TEXT in team.site.call(Recall()).text

    for person, tool in (("ben", TOOLS[0]), ("ben", TOOLS[1]), ("dee", TOOLS[0])):
        team.vote(person, tool, fact_id, -1)

    assert TEXT not in team.site.call(Recall()).text


def test_decision_holds_with_a_locked_admin_key(team):
    fact_id, agents = split_votes(team)
    get_admin_key_file(team.site.settings, team.site.call(SetPolicy()).origin).lock("a long passphrase")

    outcome = decide(team, "accept")

    assert "nobody was scored" in outcome.notes[-1]
    assert team.site.call(ShowFact(id=fact_id)).caveats == []
    assert read_points(team, agents) == [(0, 0), (0, 0)]


def test_admin_of_some_projects_scores_nobody(team):
    _, agents = split_votes(team)
    team.add_key("ana", scopes=["admin"], projects=["work"])
    [item] = team.send("ana", "/v1/review", {"kinds": ["unconfirmed"]}).json()["items"]

    outcome = team.send("ana", "/v1/review/decisions", {"items": [item["id"]], "action": "accept"}).json()

    assert outcome["ok"]
    assert "nobody was scored" in outcome["notes"][-1]
    assert read_points(team, agents) == [(0, 0), (0, 0)]


def test_earlier_policy_stays_until_the_admin_changes_it(team):
    advice = "cortex vote-ledger policy --set resolve=1"
    assert advice in team.site.call(SetPolicy(parameters={"resolve": 3})).notes[-1]
    _, agents = split_votes(team)

    assert advice in decide(team, "discard").notes[-1]

    assert read_points(team, agents) == [(0, 0), (0, 0)]
    assert team.site.call(SetPolicy(parameters={"resolve": 1})).notes == []
