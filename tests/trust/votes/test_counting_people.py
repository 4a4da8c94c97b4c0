"""One person counts once, however many agents and keys they vote with."""

import pytest
from tests.sign_in.people_tokens import ISSUER, issue_token
from tests.sync.hub.sites import Site
from tests.trust.votes.voting_team import TOOLS
from tests.trust.votes.voting_team import team as team  # noqa: PLC0414 - a fixture

from cortex.errors import Forbidden
from cortex.memory.gate.audience import OWNER
from cortex.trust.access.grants import derive_person_id
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.people.api_keys import ListKeys, RevokeKey
from cortex.trust.ops.votes.ballots import CastVote


@pytest.fixture
def fact(team):
    return team.site.store("Invoices are sent on the 3rd").id


def test_three_tools_count_once(team, fact):
    team.review()

    votes = [team.vote_vouched("ben", tool, fact) for tool in TOOLS]

    assert votes[0]["agent"].startswith("claude-code@ben@")
    assert votes[-1]["verdict"] == "verified"
    assert team.count(fact) == 1
    assert team.count(fact, -1) == 0
    assert team.count(fact, besides="ben") == 0


def test_same_tool_of_two_people_counts_twice(team, fact):
    team.review()
    team.secrets["cy"] = issue_token(team.site.db, "cy").secret

    for person in ("ben", "cy", "first"):
        team.vote_vouched(person, TOOLS[0], fact)

    assert team.count(fact) == 3
    assert team.count(fact, besides=derive_person_id(ISSUER, "cy")) == 2
    assert team.count(fact, besides=OWNER) == 2


def test_unvouched_and_withdrawn_votes_count_for_nobody(team, fact):
    team.review()
    team.vote("ben", TOOLS[0], fact)
    team.vote_vouched("cy", TOOLS[0], fact)
    team.vote("cy", TOOLS[0], fact, 0)

    assert team.count(fact) == 0


def test_open_project_keeps_the_name(team, fact):
    vote = team.vote_vouched("ben", TOOLS[0], fact)

    assert vote["agent"] == TOOLS[0]
    assert team.count(fact) == 0


def test_replaced_key_and_its_grant_are_one_person(team, fact):
    team.review()
    before = team.vote_vouched("ben", TOOLS[0], fact)
    team.site.call(RevokeKey(id="ben"))
    team.add_key("ben")
    after = team.vote("ben", TOOLS[0], fact)
    (key,) = team.site.call(ListKeys()).keys
    team.secrets["grant"] = issue_token(team.site.db, "ben", parent_key=key.id).secret
    team.vote_vouched("grant", TOOLS[1], fact)

    assert after["agent"] == before["agent"]
    assert team.count(fact) == 1


def test_batch_cannot_name_a_colleague(team, fact):
    team.review()
    colleague = team.vote_vouched("cy", TOOLS[0], fact, -1)["agent"]

    refused = team.send("ben", "/v1/votes/batch", {"votes": [{"id": fact, "vote": 1, "agent": colleague}]})
    counted = team.send("ben", "/v1/votes/batch", {"votes": [{"id": fact, "vote": 1, "agent": f"x@{colleague}"}]})

    assert refused.status_code == 403
    assert "@ben@" in counted.json()["votes"][0]["agent"]
    assert team.count(fact) == 0


def test_lookalike_from_before_the_policy_counts_for_nobody(team, fact):
    team.vote_vouched("ben", "a@b@cy@12345678", fact)

    assert team.count(fact) == 0


def test_bound_agent_counts_only_while_it_is_bound(team, fact):
    team.vote_vouched("ben", "ci", fact)
    team.add_key("builds", agent="ci")
    assert team.count(fact) == 0

    team.vote("builds", "", fact)
    assert team.count(fact) == 1
    assert team.count(fact, besides="builds") == 0

    team.site.call(RevokeKey(id="builds"))
    assert team.count(fact) == 1

    team.vote("ben", "ci", fact)
    assert team.count(fact) == 0


def test_agent_of_two_keys_counts_for_nobody(team, fact):
    team.add_key("builds", agent="ci")
    team.add_key("tests", agent="ci")

    team.vote_vouched("builds", "", fact)

    assert team.count(fact, besides="tests") == 0


def test_device_votes_as_its_key(team, fact, tmp_path):
    team.site.call(AddAgent(name="ci", key_out=str(tmp_path / "ci.key")))
    team.add_key("builds", agent="ci")
    device = Site(tmp_path / "ben").join(team.site)
    device.sync()
    team.review()

    vote = device.call(CastVote(id=fact, vote=1, agent=TOOLS[0]))
    with pytest.raises(Forbidden, match="bound to another API key"):
        device.call(CastVote(id=fact, vote=1, key=str(tmp_path / "ci.key")))
    device.close()

    assert vote.agent.startswith("claude-code@ben@")
