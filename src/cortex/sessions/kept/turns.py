"""The turns of kept conversations: facts in the private database with a prompt and the agent's final answer.

The gate withholds them from every reader that does not admit them. They have indexes of their own, and no entities or
links, so they change nothing in the ranking of other facts.
"""

from typing import TYPE_CHECKING, Any, NamedTuple

from cortex.base import ids
from cortex.db.connect import Tx, query_integer, query_value
from cortex.errors import Invalid

if TYPE_CHECKING:
    from cortex.memory.model import Fact

# The migration that creates their index repeats this name.
TYPE = "cortex.turn"
# An SQL condition on a revision aliased `r`.
IS_NO_TURN = f"r.type <> '{TYPE}'"
THREAD_PREFIX = "session:"

RETENTION_DAYS = 365
# Beyond this, a project's oldest turns are erased.
PROJECT_TURNS_MAX = 50_000
# A longer text loses its middle.
PROMPT_CHARS_MAX = 6_000
ANSWER_CHARS_MAX = 4_000

# This `meta` key holds the length of the prompt, with which the content begins.
PROMPT_LENGTH_KEY = "prompt_chars"
# This one holds the time of the answer, and so tells whether the transcript has a later one.
ANSWERED_KEY = "answered_at"
# This one holds the turn's first id. A replacement gets another.
ORIGIN_KEY = "cortex.first_id"
_BEFORE_ANSWER = "\n\n→ "
GAP = "[…]"


class TurnText(NamedTuple):
    prompt: str
    answer: str

    def join(self) -> str:
        return f"{self.prompt}{_BEFORE_ANSWER}{self.answer}" if self.answer else self.prompt


def read_text(turn: Fact) -> TurnText:
    length = (turn.meta or {}).get(PROMPT_LENGTH_KEY)
    if not isinstance(length, int):
        return TurnText(turn.content, "")
    return TurnText(turn.content[:length], turn.content[length + len(_BEFORE_ANSWER) :])


def identify_successor(turn_id: str) -> str:
    return ids.uuid8(f"turn after\n{turn_id}")


def find_latest_id(tx: Tx, turn_id: str) -> str:
    """Return the id of a turn's latest replacement, or its own. That fact may be erased or missing."""
    while query_value(tx, "SELECT 1 FROM fact WHERE id = ?", (successor := identify_successor(turn_id),)):
        turn_id = successor
    return turn_id


def name_thread(session: str) -> str:
    return f"{THREAD_PREFIX}{session}"


def find_threads(tx: Tx, project: str, episode_key: str) -> list[str]:
    """Return the kept conversation of an episode, whose fact key has only the end of its session's id."""
    rows: Any = tx.execute(
        "SELECT DISTINCT r.thread FROM project AS p CROSS JOIN revision AS r INDEXED BY revision_thread"
        f" ON r.project_id = p.id WHERE p.name = ?1 AND r.thread GLOB '{THREAD_PREFIX}*'"
        " AND substr(r.thread, -length(?2)) = ?2 AND r.seq IS NULL",
        (project, episode_key.partition(" ")[2] or None),
    )
    return [thread for (thread,) in rows]


def cut_middle(text: str, max_chars: int) -> str:
    """Keep the beginning and the end of a long text, where its subject and its conclusion are. No word is split."""
    if len(text) <= max_chars:
        return text
    half = max(1, (max_chars - len(GAP)) // 2 - 1)
    start, end = text[:half], text[-half:]
    return f"{start.rpartition(' ')[0] or start} {GAP} {end.partition(' ')[2] or end}"


def has_kept_turns(tx: Tx) -> bool:
    return query_value(tx, "SELECT 1 FROM turn_fts_docsize LIMIT 1") is not None


def count_turns(tx: Tx, project_id: int | None = None) -> int:
    """Count the turns of a project, or all of them, from an index alone. A hook may meet an older database."""
    if project_id is not None:
        return query_integer(tx, "SELECT count(*) FROM revision WHERE project_id = ? AND type = ?", (project_id, TYPE))
    return query_integer(tx, "SELECT count(*) FROM turn_fts_docsize") if tx.table_exists("main", "turn_fts") else 0


def count_kept(tx: Tx, project: str) -> tuple[int, int]:
    """Return the number of a project's kept sessions, and that of their turns."""
    sessions, turns = tx.execute(
        "SELECT count(DISTINCT r.thread), count(*) FROM project AS p CROSS JOIN revision AS r ON r.project_id = p.id"
        " WHERE p.name = ? AND r.type = ?",
        (project, TYPE),
    ).get
    return sessions, turns


def list_opening_prompts(tx: Tx, project: str, limit: int) -> list[str]:
    """Return the first prompt of each of the latest conversations."""
    rows: Any = tx.execute(
        "SELECT substr(r.content, 1, r.meta ->> ?), min(r.valid_from) AS began FROM project AS p"
        " CROSS JOIN revision AS r ON r.project_id = p.id WHERE p.name = ? AND r.type = ?"
        " GROUP BY r.thread ORDER BY began DESC LIMIT ?",
        (f'$."{PROMPT_LENGTH_KEY}"', project, TYPE, limit),
    )
    return [prompt for prompt, _ in rows if prompt]


def refuse_turn(fact_type: object) -> None:
    """Raise Invalid if a caller would write, change or copy a turn."""
    if fact_type == TYPE:
        raise Invalid(
            f"cannot store or change a turn of a kept conversation (type {TYPE})",
            "a turn can only be shown or forgotten; store a decision from it as a new fact",
        )
