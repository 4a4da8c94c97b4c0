"""A memory to show: half a year of a small company whose agents remember, vote and change their minds."""

import dataclasses
import json
from datetime import timedelta
from pathlib import Path
from typing import Any

from cortex.app import App
from cortex.base import times
from cortex.ops.agents.agents import AddAgent
from cortex.ops.facts.graph import RelateEntities
from cortex.ops.facts.write import ReviseFact, StoreFact
from cortex.ops.ledger.ledger import MakeCheckpoint
from cortex.ops.node.database_file import InitNode
from cortex.ops.votes.ballots import CastVote

STORY = json.loads((Path(__file__).parent / "demonstration.json").read_text())
PROJECT = "harbor/api"


class Past:
    """The wall clock of the memory while it is made."""

    def __init__(self) -> None:
        self.start = times.parse(times.now())
        self.at = times.now()

    def __call__(self) -> str:
        return self.at

    def ago(self, days: float) -> None:
        """Let it be so many days ago."""
        self.at = times.canonical(self.start - timedelta(days=days))


async def furnish(app: App) -> dict[str, str]:
    """Fill an empty memory. Returns the ids of its facts by their texts."""
    clock = Past()
    app = App(dataclasses.replace(app.context, clock=clock))
    clock.ago(180)
    await app.call(InitNode())
    for name, trust in STORY["agents"].items():
        await app.call(AddAgent(name=name, trust=trust))
    made: dict[str, str] = {}
    for told in STORY["facts"]:
        clock.ago(told["days_ago"])
        if "relation" in told:
            subject, predicate, thing = told["relation"]
            await app.call(RelateEntities(subject=subject, predicate=predicate, object=thing, project=PROJECT))
        else:
            made[told["content"]] = await _remember(app, clock, told)
    clock.ago(1)
    text = next(text for text in made if "20%" in text)
    await _as(app, "codex").call(ReviseFact(id=made[text], content=text.replace("20%", "50%")))
    await app.call(MakeCheckpoint())
    return made


async def _remember(app: App, clock: Past, told: dict[str, Any]) -> str:
    names = ("content", "project", "type", "key", "tags")
    stored = await _as(app, told["author"]).call(StoreFact(**{name: told[name] for name in names}))
    voters = [(agent, 1) for agent in told["for"]] + [(agent, -1) for agent in told["against"]]
    for place, (agent, vote) in enumerate(voters):
        clock.ago(told["days_ago"] - 0.2 - place / 10)
        await app.call(CastVote(id=stored.id, vote=vote, agent=agent, reason=STORY["reasons"][agent]))
    return stored.id


def _as(app: App, actor: str) -> App:
    return App(dataclasses.replace(app.context, caller=dataclasses.replace(app.context.caller, actor=actor)))
