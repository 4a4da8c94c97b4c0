"""Vouching for a sign-in group covers the agents of its members."""

import pytest
from tests.sign_in.oauth_flows import bearer

from cortex.trust.ops.agents.agents import ListAgents
from cortex.trust.ops.agents.trust_level import TrustAgent


@pytest.fixture
def vote(flow, provider):
    """A function that signs Ana in with these groups, votes, and returns the level of her agent."""
    fact = flow.memory.store("Invoices are sent on the 3rd", project="acme/shop").id

    def sign_in_and_vote(agent, groups):
        provider.accounts["ana"]["groups"] = groups
        body = {"vote": 1, "agent": agent}
        response = flow.http.post(f"/v1/facts/{fact}/votes", json=body, headers=bearer(flow.sign_in()))
        return response.raise_for_status().json()["level"]

    return sign_in_and_vote


def test_group_covers_only_present_members(flow, vote):
    flow.memory.call(TrustAgent(name="group:leads", level="trusted"))
    flow.memory.call(TrustAgent(name="group:seniors", level="standard"))

    assert vote("before", ["dev"]) == "untrusted"
    assert vote("during", ["dev", "seniors", "leads"]) == "trusted"
    assert vote("after", ["dev"]) == "untrusted"


def test_taking_back_reaches_former_members(flow, vote):
    vote("codex", ["dev", "leads"])
    flow.memory.call(TrustAgent(name="group:leads", level="standard"))
    assert vote("codex", ["dev"]) == "standard"

    flow.memory.call(TrustAgent(name="group:leads", level="untrusted"))

    assert {agent.level for agent in flow.memory.call(ListAgents()).agents} == {"untrusted"}


def test_level_of_a_person_overrides_their_group(flow, vote):
    flow.memory.call(TrustAgent(name="group:dev", level="standard"))
    assert vote("codex", ["dev"]) == "standard"

    flow.memory.call(TrustAgent(name="ana@acme.example", level="untrusted"))

    assert [vote(agent, ["dev"]) for agent in ("codex", "cursor")] == ["untrusted", "untrusted"]
