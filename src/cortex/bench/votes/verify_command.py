"""The time of the whole `cortex vote-ledger verify` command, on votes that were cast on stored facts."""

import shutil
import subprocess
import time
from collections import defaultdict
from types import MappingProxyType

import msgspec

from cortex.app import App
from cortex.base import limits, resident
from cortex.base.system.python_command import build_python_command
from cortex.bench import corpus, figures, fixture
from cortex.bench.clock import Lap
from cortex.bench.commands import LOCAL_IMPORT, START_SECONDS_MAX, BenchUser
from cortex.bench.figures import Figure, Task
from cortex.bench.votes.cast import list_fact_ids
from cortex.bench.votes.fixture import AGENTS
from cortex.errors import Unavailable
from cortex.trust.ops.agents.agents import AddAgent
from cortex.trust.ops.verification.votes_log import VoteVerification
from cortex.trust.ops.votes.ballots import CastVotes
from cortex.trust.ops.votes.vote_checker import NewVote

_VOTES = 10_000
_VOTES_QUICK = 70
_ROUNDS = 7
_TARGET_MS = 100
_RATIO_TARGETS = MappingProxyType({"repeated": figures.at_most(0.35), "incremental": figures.at_most(0.15)})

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
    """Time each level in a new process and through the resident one, in turns. The command itself times its checks."""
    size = _VOTES_QUICK if task.quick else _VOTES
    folder = task.path / "verify-command"
    folder.mkdir()
    fixture.run(folder / "memory.db", lambda app: _cast_votes(app, size))
    walls: dict[str, list[float]] = defaultdict(list)
    checks: dict[str, list[float]] = defaultdict(list)
    forwarded: dict[str, list[float]] = defaultdict(list)
    # Each user has a home, so that neither reuses the other's verifications.
    alone = BenchUser(folder, folder / "alone", has_resident=False)
    served = BenchUser(folder, folder / "served", has_resident=True)
    try:
        _await_forwarding(served)
        for _ in range(1 if task.quick else _ROUNDS):
            _forget_verifications(alone)
            _forget_verifications(served)
            for level, options in _LEVELS.items():
                with Lap() as lap:
                    output = _run_verify(alone, options).stdout
                walls[level].append(lap.wall_ms)
                checks[level].append(sum(msgspec.json.decode(output, type=VoteVerification).pass_ms.values()))
                with Lap() as lap:
                    _run_verify(served, options)
                forwarded[level].append(lap.wall_ms)
    finally:
        resident.stop(served.home)
    results = []
    for level in _LEVELS:
        name = f"vote-ledger verify of {size:,} votes, {level}"
        results += [
            figures.make_figure(f"{name}: whole command", "ms", walls[level]),
            figures.make_figure(f"{name}: checks", "ms", checks[level], figures.below(_TARGET_MS)),
            figures.make_figure(f"{name}: with resident", "ms", forwarded[level]),
            figures.make_ratio_figure(
                f"{name}: with resident against without", forwarded[level], walls[level], _RATIO_TARGETS.get(level)
            ),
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


def _await_forwarding(user: BenchUser) -> None:
    """Repeat the command until the resident process runs it. The first run starts that process."""
    deadline = time.monotonic() + START_SECONDS_MAX
    while LOCAL_IMPORT.search(_run_verify(user, (), PYTHONPROFILEIMPORTTIME="1").stderr):
        if time.monotonic() > deadline:
            raise Unavailable(f"the resident process did not handle the command within {START_SECONDS_MAX} s")


def _forget_verifications(user: BenchUser) -> None:
    records = user.home / "verified"
    if records.exists():
        shutil.rmtree(records)


def _run_verify(user: BenchUser, options: tuple[str, ...], **variables: str) -> subprocess.CompletedProcess[bytes]:
    command = build_python_command("-m", "cortex", "vote-ledger", "verify", "--json", *options)
    return user.run(command, b"", CORTEX_DB=str(user.root / "memory.db"), CORTEX_EMBEDDER_KIND="none", **variables)
