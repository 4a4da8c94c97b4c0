"""`cortex quickstart trust`: votes decide which facts a team's agents receive, and outsiders can check the votes."""

import json
import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any

from cortex import verify as offline
from cortex.base.system.python_command import build_python_command
from cortex.bench.cluster.local_node import WAIT_SECONDS, LocalNode
from cortex.bench.demos.story import (
    PROJECT,
    print_detail,
    print_fact,
    print_heading,
    print_result,
    print_step,
    require,
    run_server,
)

_HONEST = ("ben", "cy", "dee")
_LIAR = "mallory"
_CROWD = 100
_TRUE_FACT = "The payment tests need a running Redis."
_FALSE_FACT = "The payment tests may be skipped."


def show_trust(folder: Path) -> None:
    print_heading("A team shares a throwaway Cortex server. A new fact reaches colleagues' agents only after review.")
    with run_server(folder) as server:
        server.call("POST", f"/v1/projects/{PROJECT}/policy", {"admit": "reviewed", "yes": True})
        people = {name: _create_client(server, name) for name in (*_HONEST, _LIAR)}
        for name in people:
            server.call("POST", f"/v1/agents/{name}/trust", {"level": "standard"})
        fact = _propose_fact(people)
        voters = _admit_by_votes(people, fact)
        _expose_liar(server, people[_LIAR], fact, voters[-1])
        _send_crowd(server, people["dee"])
        _catch_edited_vote(server, folder)


def _propose_fact(people: dict[str, LocalNode]) -> str:
    print_step(1, "Ben's agent proposes a fact.")
    fact = _store_fact(people["ben"], _TRUE_FACT)
    require(not _is_briefed(people["dee"], fact), "a proposal reached a colleague's briefing")
    print_result("It is not in the briefing of Dee's agent yet.")
    return fact


def _admit_by_votes(people: dict[str, LocalNode], fact: str) -> list[str]:
    """Return the voters' names in the vote ledger."""
    print_step(2, "Three agents vote for it. The maintainer has vouched for their owners.")
    votes = [_cast_vote(people[name], fact, 1) for name in _HONEST]
    for name, vote in zip(_HONEST, votes, strict=True):
        print_detail(f"{name:<4} +1  weight {vote['weight']:.2f}  sum {vote['sigma']:.2f}  verdict: {vote['verdict']}")
    require(votes[-1]["verdict"] == "verified", "three vouched votes did not verify the fact")
    require(_is_briefed(people["dee"], fact), "the verified proposal was not admitted")
    print_result("That is enough weight. The fact is admitted, and Dee's agent now gets it.")
    return [vote["agent"] for vote in votes]


def _expose_liar(server: LocalNode, liar: LocalNode, fact: str, honest_agent: str) -> None:
    print_step(3, "Mallory, who is vouched for too, lies: her agent votes against the fact.")
    agents = {_LIAR: _cast_vote(liar, fact, -1)["agent"], _HONEST[-1]: honest_agent}
    before = {name: server.call("GET", f"/v1/agents/{agent}") for name, agent in agents.items()}
    print_result("The maintainer resolves the fact as true, which scores its voters.")
    server.call("POST", f"/v1/facts/{fact}/resolve", {"truth": "true"})
    gains = {}
    for name, agent in agents.items():
        old = before[name]
        new = server.call("GET", f"/v1/agents/{agent}")
        gains[name] = new["reputation"] - old["reputation"]
        print_detail(
            f"{name:<8} reputation {old['reputation']:.2f} -> {new['reputation']:.2f}"
            f"  weight of a vote {old['weight']:.2f} -> {new['weight']:.2f}"
        )
    require(gains[_LIAR] < 0, "the liar's reputation did not fall")
    require(gains[_HONEST[-1]] > 0, "an honest voter's reputation did not rise")
    print_result("One more error takes her to 0.5, where her votes have no weight.")


def _send_crowd(server: LocalNode, colleague: LocalNode) -> None:
    print_step(4, f"A stranger proposes a false fact, and votes for it under {_CROWD} new names.")
    stranger = _create_client(server, "stranger")
    fact = _store_fact(stranger, _FALSE_FACT)
    for number in range(_CROWD):
        _cast_vote(stranger, fact, 1, agent=f"puppet-{number}")
    tally = server.call("GET", f"/v1/facts/{fact}/votes?limit={_CROWD}")
    voters = len({vote["agent"] for vote in tally["votes"]})
    print_detail(f"{voters} votes  sum {tally['sigma']:.2f}  verdict: {tally['verdict']}")
    require(voters == _CROWD, f"only {voters} of the new names have a vote")
    require(tally["sigma"] == 0, "the votes of new names have weight")
    require(not _is_briefed(colleague, fact), "the false fact reached a colleague's briefing")
    print_result("New names have no weight, so the fact stays out of Dee's briefing.")


def _catch_edited_vote(server: LocalNode, folder: Path) -> None:
    print_step(5, "An auditor checks an export of the votes with a standalone script.")
    export = folder / "votes.json"
    trust_file = folder / "trust.txt"
    trust_file.write_text("\n".join(server.run("vote-ledger", "export", str(export))["trust"]), encoding="utf-8")
    report = _verify_offline(export, trust_file)
    require(report["exit"] == 0, f"the verifier refused the intact export: {report}")
    ledger = json.loads(export.read_text(encoding="utf-8"))
    print_detail(f"verify.py: all {len(ledger['leaves'])} entries (votes, agents and trust levels) are valid")
    print_result("Mallory edits the file, and turns her -1 into a +1.")
    ledger["leaves"] = [entry.replace('"vote":-1', '"vote":1') for entry in ledger["leaves"]]
    export.write_text(json.dumps(ledger), encoding="utf-8")
    findings = _verify_offline(export, trust_file)["findings"]
    require(findings, "the verifier accepted the edited vote")
    print_result("The script catches the edit:")
    for finding in findings:
        print_detail(f"verify.py: {finding['code']} at entry {finding['id']}: {finding['what']}")


def _verify_offline(export: Path, trust_file: Path) -> Any:
    command = build_python_command("-I", str(offline.__file__), str(export), "--trust", str(trust_file), "--json")
    process = subprocess.run(  # noqa: S603 - our own script
        command, stdin=subprocess.DEVNULL, capture_output=True, check=False, timeout=WAIT_SECONDS
    )
    return json.loads(process.stdout)


def _create_client(server: LocalNode, person: str) -> LocalNode:
    """Return a view of the server that uses a new API key in this person's name."""
    return replace(server, key=server.call("POST", "/v1/keys", {"name": person, "scopes": ["write"]})["secret"])


def _store_fact(client: LocalNode, content: str) -> str:
    fact: str = client.call("POST", "/v1/facts", {"content": content, "project": PROJECT})["id"]
    print_fact(fact, content)
    return fact


def _cast_vote(client: LocalNode, fact: str, vote: int, agent: str = "claude") -> Any:
    return client.call("POST", f"/v1/facts/{fact}/votes", {"vote": vote, "agent": agent})


def _is_briefed(client: LocalNode, fact: str) -> bool:
    briefing = client.call("POST", "/v1/recall", {"project": PROJECT})
    return any(recalled["id"] == fact for recalled in briefing["facts"])
