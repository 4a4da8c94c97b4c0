"""Demo data: six months of a small company whose agents store facts, vote and revise them."""

import dataclasses
import json
import os
import subprocess
from datetime import timedelta
from pathlib import Path
from typing import Any

from cortex.admin.database_file import InitNode
from cortex.app import App
from cortex.base import times
from cortex.memory.ops.facts.graph import RelateEntities
from cortex.memory.ops.facts.write import RetractFact, ReviseFact, StoreFact
from cortex.server.authentication import Authenticator
from cortex.trust.ops.admission.project_policy import SetProject
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.ledger.ledger import MakeCheckpoint
from cortex.trust.ops.people.api_keys import CreateKey
from cortex.trust.ops.votes.ballots import CastVote

STORY = json.loads((Path(__file__).parent / "demonstration.json").read_text())
PROJECT = "harbor/api"


class FakeClock:
    """A clock that can be set to the past while the demo data is created."""

    def __init__(self) -> None:
        self.start = times.parse(times.now())
        self.at = times.now()

    def __call__(self) -> str:
        return self.at

    def set_days_ago(self, days: float) -> None:
        self.at = times.to_stored(self.start - timedelta(days=days))


async def populate_database(app: App) -> dict[str, str]:
    """Fill an empty database. Return the id of each fact by its text."""
    clock = FakeClock()
    app = App(dataclasses.replace(app.context, clock=clock))
    clock.set_days_ago(180)
    await app.call(InitNode())
    for name, trust in STORY["agents"].items():
        await app.call(AddAgent(name=name, trust=trust))
    fact_ids: dict[str, str] = {}
    for fact in STORY["facts"]:
        clock.set_days_ago(fact["days_ago"])
        if "relation" in fact:
            subject, predicate, target = fact["relation"]
            await app.call(RelateEntities(subject=subject, predicate=predicate, object=target, project=PROJECT))
        else:
            fact_ids[fact["content"]] = await _store_with_votes(app, clock, fact)
    clock.set_days_ago(1)
    for edit in STORY["edits"]:
        text = next(text for text in fact_ids if edit["old"] in text)
        content = text.replace(edit["old"], edit["new"])
        await _act_as(app, edit["author"]).call(ReviseFact(id=fact_ids[text], content=content))
    await app.call(RetractFact(id=fact_ids[STORY["retracted"]]))
    await app.call(MakeCheckpoint())
    return fact_ids


def commit_documents(folder: Path) -> list[str]:
    """Create a repository with the story's documents, each committed by its author. Return their paths."""
    subprocess.run(["git", "init", "-q", str(folder)], check=True)
    subprocess.run(["git", "remote", "add", "origin", f"git@git.example.org:{PROJECT}.git"], cwd=folder, check=True)
    clock = FakeClock()
    for document in STORY["documents"]:
        path = folder / document["path"]
        path.parent.mkdir(exist_ok=True)
        path.write_text("\n".join(f"# {heading}\n\n{text}\n" for heading, text in document["sections"].items()))
        clock.set_days_ago(document["days_ago"])
        environment = os.environ | {"GIT_AUTHOR_DATE": clock(), "GIT_COMMITTER_DATE": clock()}
        git = ["git", "-C", str(folder), "-c", f"user.name={document['author']}", "-c", "user.email=team@example.org"]
        subprocess.run([*git, "add", "."], check=True)
        subprocess.run([*git, "commit", "-qm", f"Add {path.name}"], env=environment, check=True)
    return [document["path"] for document in STORY["documents"]]


async def add_proposals(app: App, fact_ids: dict[str, str]) -> None:
    """Require review in the project, and let two colleagues propose facts and vote with their API keys."""
    await app.call(SetProject(project=PROJECT, admit="reviewed", yes=True))
    colleagues = {proposal["author"]: await _add_colleague(app, proposal["author"]) for proposal in STORY["proposals"]}
    for proposal in STORY["proposals"]:
        replaces = [fact_ids[proposal["replaces"]]] if "replaces" in proposal else []
        request = StoreFact(content=proposal["content"], project=PROJECT, replaces=replaces)
        stored = await colleagues[proposal["author"]].call(request)
        for name, reason in proposal["votes"].items():
            await colleagues[name].call(CastVote(id=stored.id, vote=1, reason=reason))


async def _add_colleague(app: App, name: str) -> App:
    key = await app.call(CreateKey(name=name, scopes=["write"], agent=name))
    await app.call(AddAgent(name=name, trust="trusted"))
    authenticator = Authenticator(app)
    admitted = authenticator.admit({"authorization": f"Bearer {key.secret}"})
    return App(authenticator.build_context(admitted, {}, "rest"))


async def _store_with_votes(app: App, clock: FakeClock, fact: dict[str, Any]) -> str:
    names = ("content", "project", "type", "key", "tags")
    stored = await _act_as(app, fact["author"]).call(StoreFact(**{name: fact[name] for name in names}))
    voters = [(agent, 1) for agent in fact["for"]] + [(agent, -1) for agent in fact["against"]]
    for index, (agent, vote) in enumerate(voters):
        clock.set_days_ago(fact["days_ago"] - 0.2 - index / 10)
        await app.call(CastVote(id=stored.id, vote=vote, agent=agent, reason=STORY["reasons"][agent]))
    return stored.id


def _act_as(app: App, actor: str) -> App:
    return App(dataclasses.replace(app.context, caller=dataclasses.replace(app.context.caller, actor=actor)))
