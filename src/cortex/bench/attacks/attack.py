"""The definition of an attack: edits to a ledger's database, before and after its derived data is recomputed."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from cortex.bench.attacks.attacker import LEVELS, Attacker

AttackStep = Callable[[Attacker], None]


def do_nothing(at: Attacker) -> None:
    """Leave the database unchanged."""


@dataclass(frozen=True)
class Attack:
    """One attack. `row` is its row number in the design's table of attacks, or a topic.

    `run` is applied first. Then the attacker recomputes what its level allows, and `after` is applied. `bundle`
    modifies the exported bundle. `crowded` attacks need a ledger with a complete vote batch and stored tree nodes.
    `allowed` attacks are changes that no verifier has to detect.
    """

    row: str
    name: str
    run: AttackStep = do_nothing
    after: AttackStep = do_nothing
    levels: tuple[str, ...] = LEVELS
    bundle: Callable[[Path], None] | None = None
    crowded: bool = False
    allowed: bool = False


def make_sql_step(*statements: str) -> AttackStep:
    return lambda at: at.edit(*statements)
