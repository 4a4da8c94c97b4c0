"""The speakers in a project's dialogues, their roles, and those that a query asks about.

Every turn starts with its speaker's name. A query with that name is therefore similar to everything that person said,
on any subject. So the name is removed before embedding and used as a prior instead.
"""

import json
import re
from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Literal

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.db.connect import Tx
from cortex.memory.index import full_text, unspaced

SPEAKER_WORDS_MAX = 3
# The number of distinct turn prefixes that a search examines.
SPEAKERS_MAX = 2_000

# Both expressions must match the index `revision_speaker` exactly, or SQLite will not use it.
SPEAKER = "substr(content, 1, instr(substr(content, 1, 42), ': ') - 1)"
IS_TURN = "thread IS NOT NULL AND seq IS NOT NULL AND retired_at IS NULL"

_TURNS = f"FROM revision INDEXED BY revision_speaker WHERE {IS_TURN}"
# This query skips from one name to the next in the index, so its cost does not depend on the number of turns.
_SPEAKERS = f"""
    WITH RECURSIVE speaker (project, name) AS (
        SELECT value, (SELECT min({SPEAKER}) {_TURNS} AND project_id = value AND {SPEAKER} > '') AS first
        FROM ({{projects}}) WHERE first IS NOT NULL
        UNION ALL
        SELECT project, (SELECT min({SPEAKER}) {_TURNS} AND project_id = project AND {SPEAKER} > name)
        FROM speaker WHERE name IS NOT NULL LIMIT {SPEAKERS_MAX}
    )
    SELECT DISTINCT name FROM speaker
    WHERE (SELECT 1 {_TURNS} AND project_id = project AND {SPEAKER} = name LIMIT 1 OFFSET 1)
"""

# A name also ends where text in a language without spaces begins: "Anaの趣味".
_SPACED_LETTER = r"(?=\w)[\x00-\u0dff\u10a0-\u10ff\u1200-\u137f\u1e00-\u1fff]"

# Chat roles are also ordinary words, so they count as speakers only before one of these verbs. "What did the user say"
# has a speaker, but "the user table" and "Claude Code hooks" do not. This also applies to "developer", although
# `classify_speaker` gives it no role because it can be either side.
_SPEAKS = r"(?= (?:answer|ask|like|mention|prefer|recommend|repl|said|say|suggest|tell|think|told|want|write|wrote))"
# Copied chats label the user's turns with these words. In a query, though, "you" means the assistant.
_PRONOUNS = frozenset({"you", "me"})

Role = Literal["user", "assistant", "program"]

_MODELS = "chatgpt|gpt|claude|gemini|bard|copilot|codex|grok|llama|mistral|deepseek|qwen|openai|anthropic"
_ASSISTANTS = "assistant|ai|model|bot|chatbot|llm"
# These patterns match a lowercase name with punctuation replaced by spaces: `gpt 4o mini`, `user agent`.
_USER = compile_lazily(r"(?:end ?|human )?(?:user|human|prompter)(?: ?(?:message|agent|input|prompt|query|said))?")
_ASSISTANT = compile_lazily(
    rf"(?:ai ?|virtual |coding |github |google )?(?:{_ASSISTANTS}|agent)(?: ?(?:message|response|answer|reply|said))?"
    rf"|(?:github |google |meta |openai |anthropic )?(?:{_MODELS}|chat gpt)"
    r"(?: ?\d.*| (?:ai|code|cli|chat|said|opus|sonnet|haiku|pro|flash)\b.*)?"
)
_PROGRAM = compile_lazily(r"(?:system|tool|function)(?: ?(?:message|prompt|call|result|output))?")
_SEPARATORS = compile_lazily(r"\s*\(.*\)|[\W_]+")
# Matches a speaker label: `user: `, `**User:** `, `[user] `, or `## User` on a line of its own.
_LABEL = compile_lazily(r"\s*(?:[\[<]([^\]>\n]{1,40})[\]>]|([^:：\n]{1,40})[:：\n])")

_VERBS = (
    "sa(?:y|id)|tell|told|mention|recommend|suggest|advis|propos|explain|describ|answer|repl[yi]|list|g[ia]ve|provid"
    "|wr[io]te|draft|creat|generat|show|shar|cho+se|pick|f(?:i|ou)nd|c[ao]me up|ma[dk]e|outlin|warn|fix|chang|add"
)
_PAST = (
    r"(?!need\b)\w+[^\We]ed|said|told|gave|given|wrote|written|made|chose|chosen|found|came|put|ran|sent|built|did|were"
)
_NAME = rf"(?:{_ASSISTANTS}|agent|{_MODELS})"
# Compiled on the first dialogue search. "Can you recommend …" is excluded: it does not ask about the past.
_ABOUT_ASSISTANT = (
    rf"\b(?:(?:did|didn['’]t|have|had|were) you\b|you(?:['’]ve|['’]d| have| had| \w+ly| also| once)? (?:{_PAST})\b"
    r"|your (?:\w+ )?(?:answer|reply|response|advice|recommendation|suggestion|explanation|example|list|tip|draft)"
    rf"|{_NAME} (?:{_VERBS})|(?:did|does|has|according to|by|from) (?:the )?(?:assistant|{_MODELS})\b"
    rf"|(?:assistant|ai|{_MODELS})['’]s"
    r"|(?:was|were) (?:i |we )?(?:told|advised|recommended|suggested)"
    r"|(?:our|the|that) (?:previous|last|earlier) (?:chat|conversation|discussion))"
)
# "We" often includes the assistant, and "how do I …" asks for advice, so neither indicates a role.
_ABOUT_USER = (
    r"\b(?:(?<!how do )(?<!how can )(?<!should )i|my|mine"
    rf"|(?:user|human)(?:['’]s| (?:ask|like|prefer|want|{_VERBS})\w*))\b"
)


@dataclass(frozen=True)
class Speakers:
    """All speakers of the searched projects, the speakers in the query, and the query without their names.

    `asked_role` says whether the query asks about the user's or the assistant's statements.
    """

    known: frozenset[str]
    named: frozenset[str]
    subject: str
    asked_role: Role | None = None


def has_any_turns(tx: Tx) -> bool:
    """Check whether any project has a dialogue. Takes microseconds."""
    return tx.execute(f"SELECT 1 {_TURNS} LIMIT 1").fetchone() is not None


def list_speakers(tx: Tx, numbers: tuple[int, ...] | None) -> frozenset[str]:
    """Find the speakers of these projects (None: all). A speaker is a name that starts at least two turns."""
    rows: Any
    if numbers is None:
        rows = tx.execute(_SPEAKERS.format(projects="SELECT id AS value FROM project"))
    else:
        rows = tx.execute(_SPEAKERS.format(projects="SELECT value FROM json_each(?)"), (json.dumps(numbers),))
    return frozenset(name for (name,) in rows if _is_name(name))


def find_speakers(known: frozenset[str], question: str) -> Speakers:
    named, subject = _take_names(question, known)
    return Speakers(known, named, subject if named and _has_subject(subject) else question, find_asked_role(question))


def build_name_pattern(name: str) -> str:
    if unspaced.contains_any(name):
        return re.escape(name)
    # "Will" is a name only with its capital letter.
    word = re.escape(name) if name.lower() in full_text.STOP_WORDS else f"(?i:{re.escape(name)})"
    return rf"(?<!{_SPACED_LETTER}){word}(?:['’]s?)?(?!{_SPACED_LETTER})"


def _is_name(name: str) -> bool:
    return len(name.split()) <= SPEAKER_WORDS_MAX and name.isprintable() and any(map(str.isalpha, name))


def _take_names(question: str, known: frozenset[str]) -> tuple[frozenset[str], str]:
    """Return the speakers that a query mentions by full or first name. Also return the rest of the query."""
    named: set[str] = set()
    lower = question.lower()
    forms: dict[str, set[str]] = {}
    for name in sorted(known):
        for form in _list_forms(name):
            if form.lower() in lower and form.lower() not in _PRONOUNS:
                forms.setdefault(form, set()).add(name)
    # Try the longest form first, so that "Ana Lopez" does not match Ana Berg.
    for form in sorted(forms, key=len, reverse=True):
        is_role = form.lower() == "developer" or classify_speaker(form) is not None
        question, count = re.subn(build_name_pattern(form) + (_SPEAKS if is_role else ""), "", question)
        if count:
            named.update(*(names for other, names in forms.items() if other.lower() == form.lower()))
    return frozenset(named), " ".join(question.split())


def _list_forms(name: str) -> Iterable[str]:
    yield name
    first, *rest = name.split()
    is_person = rest and all(word.istitle() for word in (first, *rest))
    if is_person and first.isalpha() and first.lower() not in full_text.STOP_WORDS:
        yield first


def _has_subject(question: str) -> bool:
    parsed = full_text.parse(question, None)
    return parsed is not None and not full_text.STOP_WORDS.issuperset(parsed.terms)


@lru_cache(maxsize=1_024)
def classify_speaker(name: str) -> Role | None:
    words = " ".join(_SEPARATORS().sub(" ", name.lower()).split())
    if _USER().fullmatch(words):
        return "user"
    if _ASSISTANT().fullmatch(words):
        return "assistant"
    return "program" if _PROGRAM().fullmatch(words) else None


def read_role(start: str, stated: object) -> Role | None:
    if isinstance(stated, str) and (role := classify_speaker(stated[:64])):
        return role
    label = _LABEL().match(start)
    return classify_speaker(label[1] or label[2]) if label else None


def find_asked_role(question: str) -> Role | None:
    if re.search(_ABOUT_ASSISTANT, question, re.IGNORECASE):
        return "assistant"
    return "user" if re.search(_ABOUT_USER, question, re.IGNORECASE) else None
