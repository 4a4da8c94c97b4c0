"""The tags and ids of the facts that hooks capture.

An id is derived from what was captured. Forgetting keeps a fact's id, so no other record is needed to keep it gone.
"""

import itertools
from typing import Any, NamedTuple

from cortex import ids, times
from cortex.db.connect import Tx, value
from cortex.memory.time_view import effective_now

LESSON_TAG = "unconfirmed"
RULE_TAG = "from-prompt"
# A sentence of a prompt that may be a rule. Its fact has ended from the start, until a person accepts it.
CANDIDATE_TAG = "candidate"
FOLLOWED_CLIENTS = ("claude-code", "codex")
# The key in `meta` under which the fact of a client's note names its file.
ORIGIN_KEY = "memory_note"
# The key in `meta` under which a lesson has the fact key of its session's episode.
SESSION_KEY = "lesson_of"

_PROJECT = "SELECT p.name FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?"
_CURRENT_TEXT = (
    "SELECT content FROM revision WHERE fact_id = ? AND retired_at IS NULL AND (valid_until IS NULL OR valid_until > ?)"
)
_LESSONS = (
    f"SELECT r.fact_id, p.name, r.meta ->> '$.{SESSION_KEY}' AS session, r.content FROM revision AS r"
    " JOIN project AS p ON p.id = r.project_id WHERE r.number = 1 AND typeof(session) = 'text'"
)


class CapturedLesson(NamedTuple):
    """A lesson as it was captured, and the fact key of the episode that may quote it."""

    id: str
    project: str
    session_key: str
    text: str


def list_lessons(tx: Tx) -> list[CapturedLesson]:
    """The lessons that are not forgotten, including retracted ones."""
    rows: Any = tx.execute(_LESSONS)
    return [CapturedLesson(*row) for row in rows]


def is_forgotten_lesson(tx: Tx, project: str, text: str) -> bool:
    """Whether the project had this lesson, and it was erased."""
    fact_id = choose_lesson_id(tx, project, text)
    has_text = value(tx, "SELECT 1 FROM revision WHERE fact_id = ? AND content IS NOT NULL", (fact_id,))
    return is_used(tx, fact_id) and not has_text


def memory_tag(client: str) -> str:
    """The tag of the facts from a client's memory folder."""
    return f"memory:{client}"


def find_own_tag(agent: str) -> str | None:
    """The tag of the notes that an agent's client loads by itself, by a name such as `codex@laptop`."""
    return next((memory_tag(client) for client in FOLLOWED_CLIENTS if agent.startswith(client)), None)


def is_used(tx: Tx, fact_id: str) -> bool:
    """Whether a fact has this id, even a retracted or forgotten one."""
    return value(tx, "SELECT 1 FROM fact WHERE id = ?", (fact_id,)) is not None


def choose_lesson_id(tx: Tx, project: str, text: str) -> str:
    """The id of a lesson. It depends on the project's name only if another project has the lesson, as names change."""
    fact_id = ids.uuid8(f"lesson\n{_normalize(text)}")
    if value(tx, _PROJECT, (fact_id,)) in (None, project):
        return fact_id
    return ids.uuid8(f"lesson\n{project}\n{_normalize(text)}")


def choose_rule_id(tx: Tx | None, project: str, text: str) -> str:
    """The id that a rule has or will get. A rule that the user states again after it has ended gets a new one.

    `tx` is None if there is no private file yet.
    """
    plain = _normalize(text)

    def fits(fact_id: str) -> bool:
        if tx is None or not is_used(tx, fact_id):
            return True
        current = value(tx, _CURRENT_TEXT, (fact_id, effective_now(tx, times.now())))
        return _normalize(str(current or "")) == plain

    return next(filter(fits, (ids.uuid8(f"rule\n{project}\n{plain}\n{number}") for number in itertools.count())))


def _normalize(text: str) -> str:
    return " ".join(text.casefold().split()).rstrip(".!")
