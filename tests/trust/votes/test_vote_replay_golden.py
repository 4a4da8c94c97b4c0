"""Replay output is byte-identical across runs and Python versions."""

import hashlib
import random
from pathlib import Path

import vote_replay
from vote_kit import VoteLog

from cortex.ledger.checkpoint import encode_base64
from cortex.trust.votes.policy import Policy

SEED = 20_261_121
EVENTS = 1_500
# The default of earlier releases, whose ledgers must give the same tables as they did.
POLICY = Policy(resolve=3)
# SHA-256 of the dump of all consensus tables, leaves included.
EXPECTED = "8fffb8ab969384e136ffcf96aca003ad96b6aa8bb5a7f6c4475139a6b8b7789b"


def _busy_log(folder: Path) -> VoteLog:
    """Half a year of votes by agents of all levels, with everything else that a log can hold."""
    folder.mkdir()
    (folder / "node.key").write_text(f"cortex-node-key/v1 {encode_base64(b'n' * 32)}\n")
    (folder / "node.key").chmod(0o600)
    chance = random.Random(SEED)
    log = VoteLog(folder, policy=POLICY)
    names = [*log.agents(5), *log.agents(2, "trusted", "t"), *log.agents(4, "untrusted", "u")]
    for number in range(EVENTS):
        log.wait(minutes=chance.randrange(360))
        name = chance.choice(names)
        fact = chance.randrange(60)
        log.vote(name, fact, chance.choice((1, 1, 1, 1, -1, 0)), author=chance.choice(names))
        if number % 97 == 50:
            log.resolve(fact, chance.choice((-1, 0, 1)))
        if number % 211 == 100:
            log.rotate(name, number)
        if number % 301 == 200:
            log.trust(name, chance.choice(("untrusted", "standard", "trusted")))
    log.policy(Policy(resolve=3, rule="linear"))
    log.vote(names[0], 1)
    log.rotate_admin()
    log.policy(POLICY)
    log.confirm_restore()
    log.trust(names[1], "revoked")
    return log


def test_replay_matches_the_golden_hash(tmp_path: Path) -> None:
    log = _busy_log(tmp_path / "log")

    held = vote_replay.dump(log.tx)
    again = vote_replay.dump(vote_replay.replay(vote_replay.read_events(log.tx, log.origin)))

    assert held == again
    assert hashlib.sha256(held).hexdigest() == EXPECTED
