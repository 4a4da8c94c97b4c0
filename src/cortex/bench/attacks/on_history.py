"""Attacks that remove or add entries: rows 9 to 13, 15 to 20 and 27 to 29 of the table of attacks."""

import dataclasses
import shutil
from collections.abc import Callable
from functools import partial

from cortex.app import App
from cortex.base import times
from cortex.bench import fixture
from cortex.bench.attacks import forgeries
from cortex.bench.attacks.attacker import EDIT, LOG_KEY, REHASHED, WITNESS_KEYS, Attack, Attacker, AttackStep
from cortex.trust.ops.votes.ballots import CastVote
from cortex.trust.ops.votes.log import InitVoteLog
from cortex.trust.votes.events import Signed
from cortex.trust.votes.keys import agent_keys

_TABLES = (
    "vote_log", "vote_ledger", "vote_tree", "vote_merkle_roots", "vote_agent", "vote_key", "vote_current", "vote_tally",
    "vote_judged", "vote_seal", "vote_checkpoints", "vote_reason",
)  # fmt: skip
_SIGNED = (LOG_KEY, WITNESS_KEYS)
_OLD_KINDS = ("vote", "resolve", "trust", "policy", "agent", "key", "admin")


def _delete_vote(at: Attacker) -> None:
    at.remove(at.target, renumber=False)


def _delete_and_renumber(at: Attacker) -> None:
    at.remove(at.target, renumber=True)


def _replace_vote(at: Attacker) -> None:
    """Delete a vote, and keep the log's size by appending a vote that the server signs for eve."""
    _delete_and_renumber(at)
    at.append(forgeries.sign_custody_vote(at))


def _drop_last_entries(count: int) -> AttackStep:
    def run(at: Attacker) -> None:
        for number in range(at.log.size, at.log.size - count, -1):
            at.remove(number, renumber=False)

    return run


def _cut_to_checkpoint(at: Attacker) -> None:
    """Roll the log and the server's own state back to the second-to-last checkpoint."""
    at.sql.execute("DELETE FROM vote_checkpoints WHERE id = (SELECT max(id) FROM vote_checkpoints)")
    at.seal_state()
    _drop_last_entries(at.log.size - at.read_value("SELECT sealed_size FROM vote_seal"))(at)


def _swap_in_backup(at: Attacker) -> None:
    at.close()
    shutil.copy(at.built.early, at.path)
    at.reopen()


def _empty_tables(at: Attacker) -> None:
    at.edit(*(f"DELETE FROM {table}" for table in _TABLES))


def _start_new_log(at: Attacker) -> None:
    _empty_tables(at)
    at.close()
    fixture.run(at.path, lambda app: app.call(InitVoteLog()), home=at.folder / "another home")
    at.reopen()


def _replace_last_vote(at: Attacker) -> None:
    """Replace bob's last vote with one that the server signs for eve, so that the log keeps its size."""
    at.remove(at.log.size, renumber=False)
    at.append(forgeries.sign_custody_vote(at))


def _edit_before_restore(at: Attacker) -> None:
    """Append a genuine restore event, then change an earlier entry."""
    at.append(forgeries.sign_restore_event(at))
    at.recompute(WITNESS_KEYS)
    at.update_entry(at.target, "timestamp = substr(timestamp, 1, 20) || '500000Z'")


def _drop_promised_vote(at: Attacker) -> None:
    """Accept a vote by cay and issue its receipt, then continue with a database that lacks the vote."""
    home = at.folder / "home"
    other = at.folder / "other.db"
    shutil.copytree(at.built.home, home)
    shutil.copy(at.path, other)
    shutil.copy(f"{at.path}.key", f"{other}.key")
    fixture.run(other, partial(_cast_vote_as_cay, at), home=home)
    at.receipts = sorted((home / "agents" / agent_keys.get_log_folder(at.built.origin)).glob("*.receipts"))


async def _cast_vote_as_cay(at: Attacker, app: App) -> None:
    now = at.log.ts
    app = App(dataclasses.replace(app.context, clock=lambda: times.to_stored(now)))
    await app.call(CastVote(id=at.built.facts["jet"], vote=1, agent="cay"))


def _replace_promised_vote(at: Attacker) -> None:
    _drop_promised_vote(at)
    at.append(forgeries.sign_custody_vote(at))


def _append_event(make_event: Callable[[Attacker], Signed]) -> AttackStep:
    return lambda at: at.append(make_event(at))


def _replay_event(kind: str) -> AttackStep:
    return lambda at: at.append(at.read_signed_event(at.find_last_event(kind)))


ATTACKS = (
    Attack("9", "an entry deleted", _delete_vote),
    Attack("10-12", "an entry deleted, the rest renumbered", _delete_and_renumber),
    Attack("10-12", "an entry deleted, the rest renumbered, another at the end", _replace_vote),
    *(Attack("13", f"a forged event: {kind}", _append_event(partial(forgeries.forge_admin_event, kind=kind)))
      for kind in forgeries.KINDS),
    *(Attack("13", (
f"an event by a stranger's key: {kind}"
), _append_event(partial(forgeries.sign_as_stranger, kind=kind)))
      for kind in forgeries.KINDS),
    Attack("13", "a resolution that was signed for another log", _append_event(forgeries.sign_for_other_log)),
    *(Attack("16" if kind == "vote" else "13", f"an old event again: {kind}", _replay_event(kind))
      for kind in _OLD_KINDS),
    Attack("13", "a trusted agent without the admin key", _append_event(forgeries.sign_self_trusted_agent)),
    Attack("13", "an agent whose name differs by case alone", _append_event(forgeries.sign_lookalike_agent)),
    Attack("13", "an untrusted agent that nobody asked for", _append_event(forgeries.sign_new_agent), allowed=True),
    Attack("15", "a forged vote", _append_event(forgeries.forge_vote)),
    Attack("15", "a forged vote by a stranger's key", _append_event(forgeries.sign_stranger_vote)),
    Attack("15", "a vote of an agent that does not exist", _append_event(forgeries.sign_unknown_agent_vote)),
    Attack("15", "a vote by the key of another agent", _append_event(forgeries.sign_other_key_vote)),
    Attack("15", (
"a vote that the server signed for its agent"
), _append_event(forgeries.sign_custody_vote), allowed=True),
    Attack("17", "the tail deleted under a checkpoint", _drop_last_entries(2)),
    Attack("18", "cut back to a checkpoint", _cut_to_checkpoint, levels=(EDIT, REHASHED)),
    Attack("19", "an old backup in the place of the file", _swap_in_backup, levels=(EDIT,)),
    Attack("19", "the tables emptied", _empty_tables, levels=(EDIT,)),
    Attack("19", "another log begun in the place of this one", _start_new_log, levels=(EDIT,)),
    Attack("19", "an entry changed in a log that was restored since", _edit_before_restore, levels=_SIGNED),
    Attack("20", "an agent's last ballot dropped", _drop_last_entries(1)),
    Attack("27", "another history of the same size", _replace_last_vote),
    Attack("28", "a revoked key used later", _append_event(forgeries.sign_revoked_key_vote)),
    Attack("28", "a rotated key used later", _append_event(forgeries.sign_rotated_key_vote)),
    Attack("28", "the key of a revoked agent used later", _append_event(forgeries.sign_revoked_agent_vote)),
    Attack("29", "a promised vote swallowed", _drop_promised_vote, levels=(EDIT,)),
    Attack("29", "a promised vote swallowed for another one", _replace_promised_vote, levels=_SIGNED),
)  # fmt: skip
