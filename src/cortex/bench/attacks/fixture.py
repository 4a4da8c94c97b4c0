"""Sample vote ledgers to attack, built with normal operations, and the external evidence about them."""

import dataclasses
import hashlib
import random
import shutil
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any

from cortex.admin.database_file import Backup
from cortex.app import App
from cortex.base import limits, times
from cortex.bench import fixture
from cortex.ledger import checkpoint, verified_state
from cortex.ledger.verified_state import VerifiedState
from cortex.memory.ops.facts.write import ForgetFact, RetractFact, ReviseFact, StoreFact
from cortex.trust.ops.agents.admin_key import RotateAdmin
from cortex.trust.ops.agents.agents import AddAgent, ShowAgent
from cortex.trust.ops.agents.keys import AddAgentKey, RotateAgentKey
from cortex.trust.ops.agents.trust_level import RevokeAgent, TrustAgent
from cortex.trust.ops.ledger.ledger import VerifyLedger
from cortex.trust.ops.votes.ballots import CastVote, CastVotes
from cortex.trust.ops.votes.exports import ExportVotes
from cortex.trust.ops.votes.history_and_proofs import ProveVote
from cortex.trust.ops.votes.log import InitVoteLog, MakeVoteCheckpoint, VerifyVotes
from cortex.trust.ops.votes.policies import SetPolicy
from cortex.trust.ops.votes.resolve import ResolveFact
from cortex.trust.ops.votes.vote_checker import NewVote
from cortex.trust.votes.keys import agent_keys
from cortex.trust.witnesses import cosignature
from cortex.trust.witnesses.cosignature import WitnessSigner

START = "2026-03-02T09:00:00.000000Z"
# These agents hold their own keys. The server holds eve's.
OWN_KEYS = ("ann", "bob", "cay", "dan", "gil", "hal")
# These agents' receipts have inclusion proofs. The other agents have only promises.
PROVED = ("ann", "bob", "dan", "gil")
# A threshold that is never reached, so that only the script creates checkpoints.
_NEVER = 1_000_000
_CROWD = 8


@dataclass(frozen=True)
class BuiltLedger:
    """A database with a vote ledger, its keys and receipts in `home`, and the evidence kept outside it.

    `facts` maps names to ids. `early` is a backup from before the last day. `saved` is the last checkpoint, `kept` the
    owner's saved verification state, and `trust` an outsider's trust file. `target` is the agent whose vote is
    attacked.
    """

    path: Path
    home: Path
    origin: str
    facts: dict[str, str]
    early: Path
    saved: str
    kept: VerifiedState
    trust: str
    target: str
    witnesses: tuple[WitnessSigner, ...]

    @property
    def receipts(self) -> list[Path]:
        return sorted((self.home / "agents" / agent_keys.get_log_folder(self.origin)).glob("*.receipts"))

    def copy(self, folder: Path) -> Path:
        folder.mkdir(parents=True, exist_ok=True)
        shutil.copy(self.path, folder / self.path.name)
        shutil.copy(f"{self.path}.key", folder / f"{self.path.name}.key")
        return folder / self.path.name


def build(folder: Path, *, seed: int = 0, crowd_facts: int = 0) -> BuiltLedger:
    """Build a ledger with every kind of event, finalized verdicts, and three checkpoints cosigned by two witnesses.

    First, eight more agents vote on `crowd_facts` extra facts. The seed determines the order in which agents vote.
    """
    folder.mkdir(parents=True, exist_ok=True)
    script = _Script(folder, seed)
    never = {"checkpoint_leaves": _NEVER, "checkpoint_seconds": _NEVER}
    return fixture.run(script.path, lambda app: script.run(app, crowd_facts), home=script.home, **never)


class _Script:
    """The sequence of operations that fills the ledger."""

    def __init__(self, folder: Path, seed: int) -> None:
        self.path = folder / "memory.db"
        self.home = folder / "home"
        self.early = folder / "early.db"
        self._random, self._at = random.Random(seed), START  # noqa: S311  # not used for secrets
        self._facts: dict[str, str] = {}
        self._witnesses = tuple(
            WitnessSigner(f"witness.example/{name}", hashlib.sha256(name.encode()).digest()) for name in ("one", "two")
        )

    async def run(self, app: App, crowd_facts: int) -> BuiltLedger:
        self._app = App(dataclasses.replace(app.context, clock=lambda: self._at))
        self._origin = (await self._app.call(InitVoteLog())).origin
        await self._play_first_day(crowd_facts)
        await self._make_checkpoint()
        await self._play_changes()
        await self._make_checkpoint()
        await self._app.call(Backup(target=str(self.early)))
        await self._play_last_day()
        saved = await self._make_checkpoint()
        await self._prove_receipts()
        for report in (await self._app.call(VerifyVotes()), await self._app.call(VerifyLedger())):
            assert report.ok, f"an untampered ledger must verify, but found {report.findings[:1]}"
        return BuiltLedger(
            path=self.path,
            home=self.home,
            origin=self._origin,
            facts=self._facts,
            early=self.early,
            saved=saved,
            kept=verified_state.load(self.home, self.path),
            trust=await self._build_trust_file(),
            target=self._random.choice(("ann", "bob", "dan")),
            witnesses=self._witnesses,
        )

    async def _play_first_day(self, crowd_facts: int) -> None:
        """Register the agents, and cast votes that reach verdicts on two facts."""
        for name in OWN_KEYS:
            await self._app.call(AddAgent(name=name, trust="trusted" if name == "dan" else None))
        await self._add_crowd_votes(crowd_facts)
        for name in ("sky", "sea", "ice", "rye", "tea", "elm", "oak", "fig", "jet"):
            self._facts[name] = (await self._app.call(StoreFact(content=f"a fact by the name of {name}"))).id
        await self._cast_votes("sky", {"ann": 1, "bob": 1, "dan": 1, "cay": -1}, reason="I have seen it")
        await self._cast_votes("sea", {"ann": -1, "bob": -1, "dan": -1})
        await self._cast_votes("ice", {"gil": 1, "hal": 1, "eve": 1})
        await self._cast_votes("rye", {"ann": 1, "cay": 1})
        await self._cast_votes("tea", {"bob": 1, "cay": 1}, reason="it will be forgotten")
        await self._cast_votes("elm", {"ann": 1})
        await self._cast_votes("oak", {"ann": 1, "bob": -1})

    async def _play_changes(self) -> None:
        """Let the verdicts become final, then change facts, keys, trust, rules and the admin key."""
        self._advance_clock(days=2)
        phone = self.path.with_name("phone.key")
        public = (await self._app.call(AddAgentKey(name="ann", out=str(phone)))).public
        assert public is not None
        await self._app.call(CastVote(id=self._facts["ice"], vote=1, key=str(phone), agent="ann"))
        bob = agent_keys.get_agent_path(self.home, self._origin, "bob")
        shutil.copy(bob, bob.with_suffix(".old"))
        await self._app.call(RotateAgentKey(name="bob"))
        await self._cast_votes("ice", {"bob": -1})
        await self._app.call(ReviseFact(id=self._facts["rye"], content="rye, in other words"))
        await self._cast_votes("rye", {"ann": 1})
        await self._app.call(ForgetFact(id=self._facts["tea"]))
        await self._app.call(RetractFact(id=self._facts["elm"]))
        gil = (await self._app.call(ShowAgent(name="gil"))).keys[0].public
        await self._app.call(RevokeAgent(name="gil", public=gil))
        await self._app.call(RevokeAgent(name="hal"))
        await self._app.call(TrustAgent(name="eve", level="standard"))
        # With this penalty a voter loses all weight, so that a later verdict depends on the rules that attacks change.
        await self._app.call(SetPolicy(parameters={"resolve": 3}))
        await self._app.call(RotateAdmin())
        await self._app.call(SetPolicy(parameters={"contested": 2}))
        await self._app.call(ResolveFact(id=self._facts["oak"], truth="true", reason="the admin was there"))

    async def _play_last_day(self) -> None:
        """Cast the last day's votes, which affect no reputation yet."""
        self._advance_clock(days=1)
        await self._cast_votes("jet", {"ann": -1, "bob": 1, "dan": -1, "eve": -1}, reason="it is not so")
        await self._cast_votes("fig", {"ann": 1, "bob": 1, "dan": 1, "eve": -1})
        # Add more votes after the attacked one. Some have only promises, and some have inclusion proofs.
        for fact, vote in (("fig", {"cay": -1}), ("rye", {"ann": -1}), ("ice", {"bob": 1})):
            await self._cast_votes(fact, vote)

    async def _add_crowd_votes(self, facts: int) -> None:
        """Cast many votes by agents whose keys the server holds."""
        names = [f"crowd-{number}" for number in range(_CROWD)] if facts else []
        votes = []
        for number in range(facts):
            fact = (await self._app.call(StoreFact(content=f"one of many, number {number}"))).id
            votes += [NewVote(id=fact, vote=1, agent=name) for name in names]
        for first in range(0, len(votes), limits.VOTES_BATCH_MAX):
            self._advance_clock(seconds=1)
            await self._app.call(CastVotes(votes=votes[first : first + limits.VOTES_BATCH_MAX]))
        for name in names:
            await self._app.call(TrustAgent(name=name, level="standard"))

    async def _cast_votes(self, fact: str, votes: dict[str, int], reason: str | None = None) -> None:
        """Cast votes in a seeded random order. Only the first vote carries the reason."""
        order: list[tuple[str, Any]] = list(votes.items())
        self._random.shuffle(order)
        for agent, vote in order:
            self._advance_clock(seconds=1)
            await self._app.call(CastVote(id=self._facts[fact], vote=vote, agent=agent, reason=reason))
            reason = None

    async def _make_checkpoint(self) -> str:
        self._advance_clock(seconds=1)
        head = await self._app.call(MakeVoteCheckpoint())
        note = cosign_note(head.note, self._witnesses)
        await self._app.context.database.write(
            lambda tx: tx.execute("UPDATE vote_checkpoints SET note = ? WHERE tree_size = ?", (note, head.size))
        )
        return note

    async def _prove_receipts(self) -> None:
        rows: Iterable[Any] = await self._app.context.database.read(
            lambda tx: tx.execute("SELECT event_id, agent_id FROM vote_ledger WHERE kind = 'vote'").fetchall()
        )
        for event_id, agent in rows:
            if agent in PROVED:
                await self._app.call(ProveVote(vote=event_id))

    async def _build_trust_file(self) -> str:
        """Return an outsider's trust file, which names the log's key, its first entry and both witnesses."""
        exported = await self._app.call(ExportVotes(path=str(self.path.with_name("first.json"))))
        lines = [f"witness w{at} {witness.vkey}" for at, witness in enumerate(self._witnesses)]
        return "\n".join([*exported.trust, *lines, "group both all w0 w1", "quorum both", ""])

    def _advance_clock(self, **units: float) -> None:
        self._at = times.to_stored(times.parse(self._at) + timedelta(**units))


def cosign_note(note: str, witnesses: Iterable[WitnessSigner]) -> str:
    seconds = times.to_micros(START) // 1_000_000
    checkpoint.parse(note)
    return cosignature.add_lines(note, [cosignature.cosign(note, witness, seconds) for witness in witnesses])
