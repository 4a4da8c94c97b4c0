"""A server whose people vote through API keys and sign-ins."""

import asyncio
from contextlib import ExitStack

import httpx2
import pytest
from tests.sign_in.people_tokens import PUBLIC_URL
from tests.sync.hub.sites import Site

from cortex.base import times
from cortex.memory.gate.project_access import EVERYWHERE
from cortex.server.request_info import AGENT
from cortex.trust.admission import people, policy
from cortex.trust.ops.agents.trust_level import AgentChange, Level, TrustAgent
from cortex.trust.votes import vote_target

TOOLS = ("claude-code@laptop", "codex@laptop", "cursor@laptop")


class VotingTeam:
    """The project `work` is open until `review` is called. A person gets an API key when first named."""

    def __init__(self, site: Site, client: httpx2.Client) -> None:
        self.site = site
        self.client = client
        self.secrets: dict[str, str] = {}

    def add_key(self, name: str, **fields) -> None:
        self.secrets[name] = self.site.make_key(name=name, **fields)

    def trust(self, name: str, level: Level = "standard") -> AgentChange:
        return self.site.call(TrustAgent(name=name, level=level))

    def vouch(self, person: str) -> AgentChange:
        self.add_key(person)
        return self.trust(person)

    def review(self, admit: policy.Admit = "reviewed") -> None:
        rule = policy.AdmissionRule(pattern="work", admit=admit, set_at=times.now(), set_by="lead")
        asyncio.run(self.site.app.context.database.write(lambda tx: policy.save_rule(tx, rule)))

    def send(self, person: str, path: str, body: dict | None = None, agent: str = "") -> httpx2.Response:
        if person not in self.secrets:
            self.add_key(person)
        headers = {"authorization": f"Bearer {self.secrets[person]}", AGENT: agent}
        return self.client.request("GET" if body is None else "POST", self.site.url + path, json=body, headers=headers)

    def vote(self, person: str, agent: str, fact_id: str, vote: int = 1, **fields) -> dict:
        response = self.send(person, f"/v1/facts/{fact_id}/votes", {"vote": vote, **fields}, agent)
        assert response.is_success, response.text
        return response.json()

    def vote_vouched(self, person: str, agent: str, fact_id: str, vote: int = 1, **fields) -> dict:
        """Vouch for the single agent that this vote is counted under, and vote."""
        first = self.vote(person, agent, fact_id, vote)
        if first["level"] == "untrusted":
            self.trust(first["agent"])
        return self.vote(person, agent, fact_id, vote, **fields)

    def count(self, fact_id: str, vote: int = 1, besides: str | None = None) -> int:
        def read(tx):
            digest = vote_target.find_target(tx, fact_id, EVERYWHERE).digest
            return people.count_people(tx, fact_id, digest, vote, besides=besides)

        return asyncio.run(self.site.app.context.database.read(read))


@pytest.fixture
def team(tmp_path):
    with ExitStack() as cleanup:
        site = Site(tmp_path / "server", "node", serve_public_url=PUBLIC_URL).serve()
        cleanup.callback(site.close)
        yield VotingTeam(site, cleanup.enter_context(httpx2.Client(trust_env=False, timeout=60)))
