"""The tags and ids of the facts that hooks capture.

An id is derived from what was captured. Forgetting keeps a fact's id, so no other record is needed to keep it gone.
"""

import itertools
from typing import Any, NamedTuple

from cortex.base import ids, times
from cortex.db.connect import Tx, value
from cortex.memory.model import Fact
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

# Of a revision aliased `r`. A fact that a user tags "candidate" lasts longer than that.
IS_CANDIDATE = (
    f"""(r.valid_until IS NOT NULL AND instr(r.tags, '"{CANDIDATE_TAG}"') > 0"""
    " AND unixepoch(r.valid_until) - unixepoch(r.valid_from) <= 1)"
)

_PROJECT = "SELECT p.name FROM fact AS f JOIN project AS p ON p.id = f.project_id WHERE f.id = ?"
_CURRENT_TEXT = (
    "SELECT content FROM revision WHERE fact_id = ? AND retired_at IS NULL AND (valid_until IS NULL OR valid_until > ?)"
)
_SHARED = "shared lesson "
_IS_SHARED = "SELECT 1 FROM hub_state WHERE name = ?"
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


class SharedLesson(NamedTuple):
    """The tie between a shared lesson and its episode. It holds no text, which a forget elsewhere would not reach."""

    private_id: str
    shared_id: str
    session_key: str


def list_lessons(tx: Tx) -> list[CapturedLesson]:
    """The lessons that are not forgotten, including retracted ones."""
    rows: Any = tx.execute(_LESSONS)
    return [CapturedLesson(*row) for row in rows]


def is_forgotten_lesson(tx: Tx, project: str, text: str) -> bool:
    """Whether the project had this lesson, and it was erased. Sharing erases it too, but it lives on."""
    fact_id = choose_lesson_id(tx, project, text)
    has_text = value(tx, "SELECT 1 FROM revision WHERE fact_id = ? AND content IS NOT NULL", (fact_id,))
    return is_used(tx, fact_id) and not has_text and not value(tx, _IS_SHARED, (_SHARED + fact_id,))


def list_shared_lessons(tx: Tx) -> list[SharedLesson]:
    """The lessons that were moved to the shared file, and not forgotten from this machine since."""
    rows: Any = tx.execute("SELECT name, value FROM hub_state WHERE name GLOB ?", (f"{_SHARED}*",))
    return [SharedLesson(name.removeprefix(_SHARED), *text.split(" ", 1)) for name, text in rows]


def add_shared_lesson(tx: Tx, lesson: SharedLesson) -> None:
    """Record in the private file where a lesson went."""
    text = f"{lesson.shared_id} {lesson.session_key}"
    tx.execute("INSERT OR REPLACE INTO hub_state VALUES (?, ?)", (_SHARED + lesson.private_id, text))


def remove_shared_lesson(tx: Tx, lesson: SharedLesson) -> None:
    """Drop the record, after which the lesson counts as forgotten."""
    tx.execute("DELETE FROM hub_state WHERE name = ?", (_SHARED + lesson.private_id,))


def is_candidate(fact: Fact) -> bool:
    """Whether a fact is a candidate for a rule that nobody has accepted."""
    if CANDIDATE_TAG not in fact.tags or fact.valid_until is None:
        return False
    return fact.valid_until <= times.later(fact.valid_from, seconds=1)


def count_candidates(tx: Tx) -> dict[str, int]:
    """How many candidates wait in each project that has some."""
    rows: Any = tx.execute(
        "SELECT p.name, count(*) FROM revision AS r JOIN project AS p ON p.id = r.project_id"
        f" WHERE r.retired_at IS NULL AND {IS_CANDIDATE} GROUP BY p.id"
    )
    return dict(rows)


def find_waiting_candidate(tx: Tx, project: str, text: str) -> str | None:
    """The id of the project's candidate with this text, unless it was accepted, discarded or forgotten."""
    fact_id = choose_candidate_id(tx, project, text)
    waiting = f"SELECT 1 FROM revision AS r WHERE r.fact_id = ? AND r.retired_at IS NULL AND {IS_CANDIDATE}"
    return fact_id if value(tx, waiting, (fact_id,)) else None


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
    """The id that a lesson has or will get."""
    return _choose_id(tx, "lesson", project, text)


def choose_candidate_id(tx: Tx, project: str, text: str) -> str:
    """The id that a candidate for a rule has or will get."""
    return _choose_id(tx, "candidate", project, text)


def _choose_id(tx: Tx, kind: str, project: str, text: str) -> str:
    """The id depends on the project's name only if another project has the same text, since names change."""
    fact_id = ids.uuid8(f"{kind}\n{_normalize(text)}")
    if value(tx, _PROJECT, (fact_id,)) in (None, project):
        return fact_id
    return ids.uuid8(f"{kind}\n{project}\n{_normalize(text)}")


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
