"""The time of the whole `cortex vote-ledger verify` command, on votes that were cast on stored facts."""

import os
import shutil
import subprocess
from collections import defaultdict
from pathlib import Path
from types import MappingProxyType

import msgspec

from cortex.app import App
from cortex.base import limits
from cortex.base.system.python_command import build_python_command
from cortex.bench import corpus, figures, fixture
from cortex.bench.clock import Lap
from cortex.bench.figures import Figure
from cortex.bench.task import Task
from cortex.bench.votes.cast import list_fact_ids
from cortex.bench.votes.fixture import AGENTS
from cortex.errors import Unavailable
from cortex.ops.agents.agents import AddAgent
from cortex.ops.verification.votes_log import VoteVerification
from cortex.ops.votes.ballots import CastVotes
from cortex.ops.votes.vote_checker import NewVote

_VOTES = 10_000
_VOTES_QUICK = 70
_ROUNDS = 7
_TARGET_MS = 100

# The options of each level. The first one runs without the record of an earlier verification.
_LEVELS = MappingProxyType(
    {
        "first": (),
        "repeated": (),
        "hashes only": ("--no-signatures", "--no-policy", "--no-text"),
        "incremental": ("--incremental",),
    }
)


def probe(task: Task) -> list[Figure]:
    """Time each level in a new process. The command itself reports how much of that time its checks took."""
    size = _VOTES_QUICK if task.quick else _VOTES
    folder = task.path / "verify-command"
    folder.mkdir()
    fixture.run(folder / "memory.db", lambda app: _cast_votes(app, size))
    walls: dict[str, list[float]] = defaultdict(list)
    checks: dict[str, list[float]] = defaultdict(list)
    for _ in range(1 if task.quick else _ROUNDS):
        _forget_verifications(folder)
        for level, options in _LEVELS.items():
            with Lap() as lap:
                report = _run_verify(folder, options)
            walls[level].append(lap.wall_ms)
            checks[level].append(sum(report.pass_ms.values()))
    results = []
    for level in _LEVELS:
        name = f"vote-ledger verify of {size:,} votes, {level}"
        results += [
            figures.make_figure(f"{name}: whole command", "ms", walls[level]),
            figures.make_figure(f"{name}: checks", "ms", checks[level], figures.below(_TARGET_MS)),
        ]
    return results


async def _cast_votes(app: App, count: int) -> None:
    await fixture.store(app, corpus.generate_facts(count // AGENTS, label="votes"))
    facts = await app.context.database.read(list_fact_ids)
    agents = [f"agent-{number}" for number in range(AGENTS)]
    for agent in agents:
        await app.call(AddAgent(name=agent, trust="standard"))
    votes = [NewVote(id=fact, vote=1, agent=agent) for fact in facts for agent in agents]
    for first in range(0, len(votes), limits.VOTES_BATCH_MAX):
        await app.call(CastVotes(votes=votes[first : first + limits.VOTES_BATCH_MAX]))


def _forget_verifications(folder: Path) -> None:
    records = folder / "home" / "verified"
    if records.exists():
        shutil.rmtree(records)


def _run_verify(folder: Path, options: tuple[str, ...]) -> VoteVerification:
    command = build_python_command("-m", "cortex", "vote-ledger", "verify", "--json", *options)
    paths = {"CORTEX_DB": str(folder / "memory.db"), "CORTEX_HOME": str(folder / "home")}
    done = subprocess.run(command, env=os.environ | paths, capture_output=True, check=False)  # noqa: S603
    if done.returncode:
        raise Unavailable(f"vote-ledger verify failed: {(done.stderr or done.stdout).decode(errors='replace').strip()}")
    return msgspec.json.decode(done.stdout, type=VoteVerification)
