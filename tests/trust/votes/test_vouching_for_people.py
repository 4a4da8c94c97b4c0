"""An admin vouches for a person or a group in one step, and takes it back."""

import pytest
from tests.sign_in.people_tokens import issue_token, name_agent
from tests.trust.votes.voting_team import TOOLS
from tests.trust.votes.voting_team import team as team  # noqa: PLC0414 - a fixture

import cortex
from cortex.errors import Conflict, Locked, NotFound
from cortex.trust.ops.agents.agents import ListAgents
from cortex.trust.ops.agents.signing import get_admin_key_file
from cortex.trust.ops.agents.trust_level import TrustAgent
from cortex.trust.ops.agents.vouching import AGENTS_PER_PERSON_MAX
from cortex.trust.ops.people.api_keys import RevokeKey
from cortex.trust.ops.people.people import RemovePerson


@pytest.fixture
def fact(team):
    return team.site.store("Invoices are sent on the 3rd").id


def list_levels(team):
    return {agent.name.rpartition("@")[0]: agent.level for agent in team.site.call(ListAgents()).agents}


@pytest.mark.parametrize("admit", ["open", "reviewed"])
def test_key_holder_is_vouched_for_in_one_step(team, fact, admit):
    team.review(admit)
    team.add_key("ben")

    team.trust("ben")
    vote = team.vote("ben", TOOLS[0], fact)

    assert vote["level"] == "standard"
    assert vote["notes"] == []
    assert team.count(fact) == 1
    assert list_levels(team) == {"all-agents@ben": "standard", "claude-code@ben": "standard"}
    assert team.vote("cy", TOOLS[0], fact)["level"] == "untrusted"


def test_earlier_vote_counts_once_it_is_cast_again(team, fact):
    team.secrets["cy"] = issue_token(team.site.db, "cy").secret
    team.vote("cy", TOOLS[0], fact)

    change = team.trust("cy@acme.example")

    assert f"{name_agent('claude-code', 'cy')} is now standard" in change.notes
    assert "1 earlier vote will have weight only if cast again" in change.notes
    assert team.count(fact) == 0
    team.vote("cy", TOOLS[0], fact)
    assert team.count(fact) == 1


def test_taking_back_lowers_present_and_future_agents(team, fact):
    team.review()
    team.vouch("ben")
    team.vote("ben", TOOLS[0], fact)

    team.trust("ben", "untrusted")

    assert team.count(fact) == 0
    assert [team.vote("ben", tool, fact)["level"] for tool in TOOLS[:2]] == ["untrusted", "untrusted"]
    team.trust("ben")
    assert [team.vote("ben", tool, fact)["level"] for tool in TOOLS] == ["standard"] * 3


def test_lowered_agent_stays_lowered(team, fact):
    team.vouch("ben")
    team.trust(team.vote("ben", TOOLS[0], fact)["agent"], "untrusted")

    team.trust("ben")

    assert team.vote("ben", TOOLS[0], fact)["level"] == "untrusted"


def test_agent_with_the_name_of_a_key_has_priority(team, fact):
    team.vote("ben", "", fact)

    change = team.trust("ben")

    assert change.agent == "ben"
    assert "person:ben" in change.notes[-1]
    assert team.vote("ben", TOOLS[0], fact)["level"] == "untrusted"
    team.trust("person:ben")
    assert team.vote("ben", TOOLS[1], fact)["level"] == "standard"
    assert team.vote("ben", "", fact)["agent"] == "ben"


def test_vote_from_before_the_vouching_can_be_withdrawn(team, fact):
    team.vote("ben", TOOLS[0], fact, -1)
    team.trust("ben")

    assert team.vote("ben", TOOLS[0], fact, 0)["agent"] == TOOLS[0]


def test_bound_key_is_vouched_for_by_its_name(team, fact):
    team.add_key("builds", agent="ci")
    team.trust("builds")

    vote = team.vote("builds", "", fact)

    assert (vote["agent"], vote["level"]) == ("ci", "standard")


def test_agents_of_one_person_are_limited(team, fact):
    team.vouch("ben")
    votes = [{"id": fact, "vote": 1, "agent": f"tool-{number}"} for number in range(AGENTS_PER_PERSON_MAX + 1)]

    counted = team.send("ben", "/v1/votes/batch", {"votes": votes}).json()["votes"]
    team.trust("ben")

    assert [vote["level"] for vote in counted] == ["standard"] * AGENTS_PER_PERSON_MAX + ["untrusted"]
    assert any("stays untrusted" in note for note in counted[0]["notes"])
    assert list_levels(team)[f"tool-{AGENTS_PER_PERSON_MAX}@ben"] == "untrusted"


def test_locked_admin_key_is_reported(team, fact):
    origin = team.vouch("ben").origin
    get_admin_key_file(team.site.settings, origin).lock("a long passphrase")

    vote = team.vote("ben", TOOLS[0], fact)

    assert vote["level"] == "untrusted"
    assert "admin key is locked" in vote["notes"][-1]
    with pytest.raises(Locked):
        team.trust("ben")


def test_replaced_key_stays_vouched_for(team, fact):
    team.vouch("ben")
    team.site.call(RevokeKey(id="ben"))
    with pytest.raises(Conflict, match="has no access"):
        team.trust("ben")

    team.add_key("ben")

    assert team.vote("ben", TOOLS[0], fact)["level"] == "standard"


def test_removed_person_can_only_be_lowered(team, fact):
    team.secrets["cy"] = issue_token(team.site.db, "cy").secret
    team.trust("cy@acme.example")
    team.vote("cy", TOOLS[0], fact)
    team.site.call(RemovePerson(person="cy@acme.example"))

    with pytest.raises(Conflict, match="has no access"):
        team.trust("cy@acme.example", "trusted")
    team.trust("cy@acme.example", "untrusted")

    assert team.count(fact) == 0


def test_unknown_person_is_refused(team):
    with pytest.raises(NotFound, match="unknown person"):
        team.trust("person:nobody")


def test_restore_does_not_bring_vouching_back(team, fact, tmp_path):
    team.vouch("ben")
    team.vote("ben", TOOLS[0], fact)
    backup = team.site.back_up(tmp_path / "backup.db")
    team.trust("ben", "untrusted")

    team.site.restore(backup)

    assert list_levels(team) == {"all-agents@ben": "untrusted", "claude-code@ben": "untrusted"}


def test_group_with_a_path_is_vouched_for_through_a_server(team, tmp_path):
    with cortex.open(team.site.url, key=team.site.make_key(scopes=["admin"]), home=tmp_path / "lead") as memory:
        change = memory.trust_agent("group:/acme/Web Team", "standard")

    assert change.agent.startswith("all-of-group@acme-Web-Team.")
    assert "check its spelling" in change.notes[-1]


def test_write_key_cannot_vouch(team):
    assert team.send("ben", "/v1/agents/ben/trust", {"level": "standard"}).status_code == 403
    assert team.site.call(TrustAgent(name="ben", level="standard")).level == "standard"
