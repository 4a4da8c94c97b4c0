"""The tags and ids of the facts that hooks capture.

An id is derived from the captured text. A forgotten fact keeps its id, so its text is not captured again.
"""

import itertools
from collections.abc import Callable
from typing import Any

from msgspec import Struct

from cortex.base import ids, times
from cortex.db.connect import Tx, query_value
from cortex.memory.gate.time_view import compute_effective_now
from cortex.memory.model import Fact
from cortex.memory.state_records import Table
from cortex.memory.statements.identity import are_identical, identify_statement
from cortex.sessions.kept.kept_sessions import KEY_PREFIX

LESSON_TAG = "unconfirmed"
RULE_TAG = "from-prompt"
# Tags a prompt sentence that may be a rule. Its fact is stored as expired until a person accepts it.
CANDIDATE_TAG = "candidate"
FOLLOWED_CLIENTS = ("claude-code", "codex")
# For a fact imported from a client's note, this `meta` key holds the source file.
ORIGIN_KEY = "memory_note"
# For a lesson, this `meta` key holds the fact key of its session's episode.
SESSION_KEY = "lesson_of"
# For a rule or a candidate, this one holds that of the session that stated it last.
STATED_IN_KEY = "stated_in"
# A hook dates a rule within this time of the prompt from which it took it.
SAME_PROMPT_SECONDS = 10

# An SQL condition on revision `r`. Requiring one second of validity excludes facts that a user tagged "candidate".
IS_CANDIDATE = (
    f"""(r.valid_until IS NOT NULL AND instr(r.tags, '"{CANDIDATE_TAG}"') > 0"""
    " AND unixepoch(r.valid_until) - unixepoch(r.valid_from) <= 1)"
)

_PROJECT = "SELECT p.name FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?"
_CURRENT_TEXT = (
    "SELECT content FROM revision WHERE fact_id = ? AND retired_at IS NULL AND (valid_until IS NULL OR valid_until > ?)"
)
_LESSONS = (
    "SELECT r.fact_id FROM revision AS r JOIN project AS p ON p.id = r.project_id"
    f" WHERE r.number = 1 AND p.name = ? AND r.meta ->> '$.{SESSION_KEY}' = ?"
)


class SharedLesson(Struct, frozen=True):
    """The link from a shared lesson to its episode, which only release 0.4.0 and earlier ones used."""

    private_id: str
    shared_id: str
    session_key: str


_SHARED_LESSONS: Table[str, SharedLesson] = Table("shared_lesson", ("private_id",), SharedLesson)


def list_session_lessons(tx: Tx, episode: Fact) -> list[str]:
    """Return the ids of the lessons that were captured from an episode's session."""
    return [str(fact_id) for (fact_id,) in tx.execute(_LESSONS, (episode.project, episode.key))]


def is_from_session(tags: list[str], key: str | None) -> bool:
    """Check whether a fact may be an episode, a lesson or a rule that the hooks saved."""
    return LESSON_TAG in tags or RULE_TAG in tags or (key or "").startswith(KEY_PREFIX)


def is_candidate(fact: Fact) -> bool:
    if CANDIDATE_TAG not in fact.tags or fact.valid_until is None:
        return False
    return fact.valid_until <= times.add_seconds(fact.valid_from, seconds=1)


def count_candidates(tx: Tx) -> dict[str, int]:
    rows: Any = tx.execute(
        "SELECT p.name, count(*) FROM revision AS r JOIN project AS p ON p.id = r.project_id"
        f" WHERE r.retired_at IS NULL AND {IS_CANDIDATE} GROUP BY p.id"
    )
    return dict(rows)


def is_waiting_candidate(tx: Tx, fact_id: str) -> bool:
    """Check whether a candidate rule exists, and was not accepted, discarded or forgotten."""
    waiting = f"SELECT 1 FROM revision AS r WHERE r.fact_id = ? AND r.retired_at IS NULL AND {IS_CANDIDATE}"
    return query_value(tx, waiting, (fact_id,)) is not None


def make_memory_tag(client: str) -> str:
    return f"memory:{client}"


def find_own_tag(agent: str) -> str | None:
    """Return the tag for notes that an agent's client already loads itself. `agent` is e.g. `codex@laptop`."""
    return next((make_memory_tag(client) for client in FOLLOWED_CLIENTS if agent.startswith(client)), None)


def is_used(tx: Tx, fact_id: str) -> bool:
    return query_value(tx, "SELECT 1 FROM fact WHERE id = ?", (fact_id,)) is not None


def choose_lesson_id(tx: Tx, project: str, text: str) -> str:
    return choose_statement_id(tx, "lesson", project, text, str)


def choose_statement_id(tx: Tx, kind: str, project: str, text: str, read_statement: Callable[[str], str]) -> str:
    """Return the id of a lesson or candidate. `read_statement` returns the part of a text that identifies it.

    The usual id ignores case, so a statement about `-D` gets another if one about `-d` has it.
    """
    statement = read_statement(text)
    usual_id = _choose_id(tx, kind, project, statement)
    variant_id = ids.uuid8(f"{usual_id}\n{identify_statement(statement)}")
    first = query_value(tx, "SELECT content FROM revision WHERE fact_id = ? AND number = 1", (usual_id,))
    is_taken = first is not None and not are_identical(read_statement(str(first)), statement)
    return variant_id if is_taken or is_used(tx, variant_id) else usual_id


def _choose_id(tx: Tx, kind: str, project: str, text: str) -> str:
    """Derive an id from the text. Include the project only to resolve a collision, since it may be renamed."""
    fact_id = ids.uuid8(f"{kind}\n{_normalize(text)}")
    if query_value(tx, _PROJECT, (fact_id,)) in (None, project):
        return fact_id
    return ids.uuid8(f"{kind}\n{project}\n{_normalize(text)}")


def choose_rule_id(tx: Tx | None, project: str, text: str) -> str:
    """Return a rule's existing or future id. If the user restates a rule that has ended, it gets a new id.

    `tx` is None if there is no private database yet.
    """
    fact_ids = (ids.uuid8(f"rule\n{project}\n{_normalize(text)}\n{number}") for number in itertools.count())
    return next(one for one in fact_ids if tx is None or not is_used(tx, one) or is_in_force(tx, one, text))


def is_in_force(tx: Tx, fact_id: str, text: str) -> bool:
    """Check whether a fact has this text, and has not ended or been removed."""
    current = query_value(tx, _CURRENT_TEXT, (fact_id, compute_effective_now(tx, times.now())))
    return are_identical(str(current or ""), text)


def _normalize(text: str) -> str:
    """Return the text from which an id is derived. Forgotten facts keep their ids, so this must never change."""
    return " ".join(text.casefold().split()).rstrip(".!")
