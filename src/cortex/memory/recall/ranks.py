"""The order of a briefing without a query: pins, the user's repeats, facts that guide work, then episodes."""

from collections.abc import Callable, Iterable

from cortex.base import rule_scopes
from cortex.memory.gate.labels import has_state
from cortex.memory.model import Fact
from cortex.sessions.kept import kept_sessions, turns
from cortex.sessions.kept.captured import LESSON_TAG
from cortex.sessions.learned.records import LEARNED_TAG

RANKS = {"preference": 0, "decision": 1, "error": 2, "pattern": 3, "task": 4, "knowledge": 6, "episode": 8}
RANK_OTHER = 5
_RANK_REPEATED = -1

# True if revision `r` is a section of an imported document. The index `revision_briefing` uses this expression.
IS_SECTION = "(instr(ifnull(r.key, ''), '#') > 0 AND instr(ifnull(r.source, ''), '#') > 0)"
# The same, without the facts whose key and source merely contain a `#`, such as `issue#7` and a link to a comment.
IS_DOCUMENT_PART = f"({IS_SECTION} AND substr(r.key, 1, instr(r.key, '#')) = substr(r.source, 1, instr(r.source, '#')))"

# The threads of imported agent sessions, and of Codex's list of prompts. Their turns are found only by a query.
_AGENT_THREADS = (turns.THREAD_PREFIX, "prompts:")
_IS_IN_AGENT_THREAD = " OR ".join(f"ifnull(r.thread, '') GLOB '{prefix}*'" for prefix in _AGENT_THREADS)
IS_AGENT_TURN = f"(({_IS_IN_AGENT_THREAD}) AND ifnull(r.meta ->> '$.speaker', '') IN ('user', 'assistant'))"


def is_in_agent_thread(fact: Fact) -> bool:
    return (fact.thread or "").startswith(_AGENT_THREADS)


def is_document_part(fact: Fact) -> bool:
    document = find_document(fact)
    return document is not None and str(fact.source).startswith(f"{document}#")


def share_document(one: Fact, other: Fact) -> bool:
    return is_document_part(one) and (one.project, find_document(one)) == (other.project, find_document(other))


def group_by_document[T](items: Iterable[T], get_fact: Callable[[T], Fact]) -> list[list[T]]:
    """Gather the sections of each document at the place of its first one. Any other fact is a group by itself."""
    groups: dict[tuple[str, str | None] | int, list[T]] = {}
    for place, item in enumerate(items):
        fact = get_fact(item)
        groups.setdefault((fact.project, find_document(fact)) if is_document_part(fact) else place, []).append(item)
    return list(groups.values())


def find_document(fact: Fact) -> str | None:
    name, is_section, _ = (fact.key or "").partition("#")
    return name if is_section and "#" in (fact.source or "") else None


def read_line(section: Fact) -> int:
    line = (section.meta or {}).get("line")
    return line if isinstance(line, int) else 0


def is_rule_section(fact: Fact) -> bool:
    """Check whether a fact is a part of a rule file that binds the reader."""
    if not is_document_part(fact) or is_included(fact):
        return False
    return rule_scopes.is_binding(str(find_document(fact)), is_imported=rule_scopes.META_KEY in (fact.meta or ()))


def is_episode(fact: Fact) -> bool:
    """Check whether a fact reports a piece of work. Imported dialogue turns have the same type but do not count."""
    return fact.type == kept_sessions.TYPE and fact.thread is None


def is_session(fact: Fact) -> bool:
    return kept_sessions.is_saved_session(fact.type, fact.key)


def is_unconfirmed(fact: Fact) -> bool:
    """Check whether a hook captured the text from an agent's reply. Such text may just repeat a tool's output."""
    return is_session(fact) or LESSON_TAG in fact.tags


def is_learned(fact: Fact) -> bool:
    return LEARNED_TAG in fact.tags


def is_unaccepted(fact: Fact) -> bool:
    """Check whether a fact was learned, and no person has accepted it yet."""
    return is_learned(fact) and fact.confidence == "inferred"


def is_repeated(fact: Fact) -> bool:
    """Check whether the user had to say a fact of a briefing more than once."""
    return has_state(fact, "repeated")


def is_proposed(fact: Fact) -> bool:
    return has_state(fact, "proposed")


def is_included(fact: Fact) -> bool:
    """Check whether a fact belongs to a project that the reader's project includes."""
    return has_state(fact, "included")


def is_standing(fact: Fact) -> bool:
    """Check whether a fact applies to every task."""
    return fact.pinned or is_repeated(fact) or fact.type == "preference"


def rank_fact(fact: Fact) -> tuple[bool, int, int]:
    """Return a fact's sort key. Within a type, verified facts come first, and sections and then proposals last."""
    if is_repeated(fact):
        return not fact.pinned, _RANK_REPEATED, 0
    rank = RANKS.get(fact.type, RANK_OTHER)
    if is_proposed(fact):
        return True, rank, 2
    if fact.verdict == "verified":
        return not fact.pinned, rank, -1
    return not fact.pinned, rank, find_document(fact) is not None
