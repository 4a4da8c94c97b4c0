"""The agent names and projects that an API key may use."""

from typing import Any

import pytest

from web import Web

AS_ANN = {"cortex-agent": "ann"}
AS_BOB = {"cortex-agent": "bob"}


def store_fact(web: Web, key: str, **headers: Any) -> Any:
    fact = {"content": f"by {key[-4:]} as {headers}", "project": "billing"}
    return web.ask("POST", "/v1/facts", key=key, json=fact, headers=headers).json()


def test_agent_with_its_own_keys_cannot_be_impersonated(web: Web) -> None:
    own = web.key(name="laptop", scopes=["write"], agent="ann").secret
    team = web.key(name="team", scopes=["write"]).secret
    named = web.key(name="ann", scopes=["write"]).secret

    assert store_fact(web, own)["actor"] == "ann"
    assert store_fact(web, own, **AS_BOB)["detail"] == "cannot act as 'bob': this API key is bound to the agent 'ann'"
    assert store_fact(web, team, **AS_BOB)["actor"] == "bob"
    for key, headers in ((team, AS_ANN), (named, {})):
        assert (
            store_fact(web, key, **headers)["detail"]
            == "cannot act as agent ann: that name is bound to another API key"
        )
    fact = web.ask("GET", "/v1/facts", key=team, params={"project": "billing"}).json()["facts"][0]["id"]
    vote = web.ask("POST", f"/v1/facts/{fact}/votes", key=team, json={"vote": 1, "agent": "ann"})
    assert vote.status_code == 403
    assert vote.json()["detail"].startswith("cannot act as agent ann: that name is bound")


@pytest.mark.parametrize("project", ["board", "nowhere"])
def test_inaccessible_project_is_forbidden_even_if_missing(web: Web, project: str) -> None:
    web.ask("POST", "/v1/facts", json={"content": "We buy Initech", "project": "board"})
    key = web.key(name="billing", scopes=["write"], projects=["billing*"]).secret

    answers = [
        web.ask("GET", "/v1/search", key=key, params={"query": "buy", "project": project}),
        web.ask("GET", f"/v1/projects/{project}/facts", key=key),
        web.ask("POST", "/v1/facts", key=key, json={"content": "x", "project": project}),
    ]

    told = f"this API key has no access to the project {project!r}"
    assert [(answer.status_code, answer.json()["detail"], answer.json()["hint"]) for answer in answers] == [
        (403, told, "the key has access to billing*")
    ] * 3
    assert web.ask("GET", "/v1/projects", key=key).json() == {"projects": [], "current": None}
