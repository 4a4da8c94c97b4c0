"""The quotes of learned facts, and the reversal of a run's records.

A learned fact has its quote in its `meta`, so forgetting the fact erases the quote. The other records of `cortex learn`
hold no text, and `memory/state_records.py` declares them.
"""

import msgspec

from cortex.base.result import Result
from cortex.db.connect import Tx
from cortex.memory.model import Fact
from cortex.memory.state_records import (
    ASSESSMENTS,
    JUDGED_FACTS,
    LEARN_RUNS,
    READ_TURNS,
    USER_REPEATS,
    LearnRecord,
    LearnRun,
    ReadTurn,
    Table,
)

LEARNED_TAG = "learned"
# The `meta` key of a learned fact's `Quote`.
QUOTE_KEY = "cortex.learned"

# A longer fact is shortened in a request, and the model cannot mark it.
SHOWN_CHARS_MAX = 600


class Quote(Result, frozen=True, kw_only=True, omit_defaults=True):
    """The user's words from which a fact was learned. `doubt` says why the fact had to wait in the review."""

    text: str
    at: str
    client: str
    doubt: str | None = None


def read_quote(fact: Fact) -> Quote | None:
    try:
        return msgspec.convert((fact.meta or {}).get(QUOTE_KEY), Quote)
    except msgspec.ValidationError:
        return None


def read_doubt(fact: Fact) -> str | None:
    quote = read_quote(fact)
    return quote.doubt if quote else None


def list_run_records[K, R: LearnRecord](tx: Tx, kind: Table[K, R], run_id: str) -> dict[K, R]:
    return {key: record for key, record in kind.read_all(tx).items() if record.run == run_id}


def revert_run(tx: Tx, run: LearnRun) -> None:
    """Remove a run's assessments and repeats, make its turns unread, and record that it is undone."""
    for fact_id in list_run_records(tx, ASSESSMENTS, run.run):
        ASSESSMENTS.delete(tx, fact_id)
    for fact_id in list_run_records(tx, JUDGED_FACTS, run.run):
        JUDGED_FACTS.delete(tx, fact_id)
    for key in list_run_records(tx, USER_REPEATS, run.run):
        USER_REPEATS.delete(tx, key)
    for turn_id in list_run_records(tx, READ_TURNS, run.run):
        READ_TURNS.write(tx, turn_id, ReadTurn(run=run.run, state="undone"))
    LEARN_RUNS.write(tx, run.run, msgspec.structs.replace(run, is_undone=True))
