"""A user's standing requests, such as "Always give prices in euros". They apply to queries that do not match them.

A request is recognized by its grammar, and only in English: an imperative with an adverbial such as "always", or one
that ends a habit, such as "Stop using emojis". The rules of a game or of one task have the same grammar. Once a model
has read a message, its request therefore stands only while a preference that was learned from it is current.
"""

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cortex.base.sentences import split_sentences
from cortex.memory.facts.application_data import MESSAGE_TYPE
from cortex.memory.gate import gated
from cortex.memory.gate.sources import FactSource
from cortex.memory.gate.time_view import TimeView
from cortex.memory.index import full_text
from cortex.memory.messages.rules import locate_in_time, split_speaker
from cortex.memory.model import Fact
from cortex.memory.updates.wording import Wording
from cortex.sessions.learned.messages import map_preferences

_CHECKED_MESSAGES_MAX = 1_000
# A longer message is probably pasted text.
_MESSAGE_BYTES_MAX = 2_500
# A later message may change a request if it is this short, and has this share of the request's words.
_CHANGE_BYTES_MAX = 400
_CHANGE_SHARE = 1 / 3
_CHANGES_PER_REQUEST = 2
# An ending with more words, such as "I am done with the tax report", must share one with the request's message.
_BARE_ENDING_TERMS_MAX = 2

_BEFORE_VERB = ("always", "never", "ever", "in future", "in the future")
_ANYWHERE = ("from now on", "going forward", "by default")
_CONDITIONS = ("whenever", "every time", "each time", "when i ask")
_CUES = (*_BEFORE_VERB, *_ANYWHERE, *_CONDITIONS, "stop", "switch back")
_CHANGES = ("instead", "no longer", "anymore", "any more", "actually", "forget", "stop", "switch", "change")
_ENDINGS = ("over", "done", "finished", "end", "enough", "quit")

_ADVERBIAL = re.compile(rf"\b(?:{'|'.join(_ANYWHERE)})\b|\b((?:{'|'.join(_CONDITIONS)})\b[^,]*)")
# The words that can come before an imperative's verb, as in "Oh, and could you please always".
_OPENING = (
    rf"(?:\W|(?:oh|ok|okay|and|but|also|so|please|just|do|don't|not|{'|'.join(_BEFORE_VERB)}|(?:can|could|would) you"
    r"|you (?:should|must)|i(?: want| need| would like|'d like) you to|(?:make sure|be sure|remember) (?:to|you))\b"
    r")*+"
)
# A condition or a reason may come first: "If I ask for a hotel, always", "I am Irish, so always".
_LEAD = r"(?:when|if|for|before|after) [^,]*,|.*?\b(?=(?:so|please) (?:always|never) )|"
_CLAUSE = re.compile(rf"(?P<lead>{_LEAD})(?P<opening>{_OPENING})(?P<command>(?P<verb>[a-z]+) .*)")
# A clause that begins with one of these words or forms has a subject, or is a report such as "Always wanted to go".
_FUNCTION_WORDS = full_text.STOP_WORDS - {"be"} | {"he", "she", "here", "mind", "let", "since"}
_INFLECTED = re.compile(r"(?:[^e]ed|[^su]s|\w{3}ing)$")
_ENDS_HABIT = re.compile(r"stop \w+ing\b|switch back\b")
# A unit, language or format, of which a reply can have only one.
_FINAL_CHOICE = re.compile(r" in \w+\W*$")


class StandingRequest(NamedTuple):
    """A message, and its sentences that state or change a request."""

    message: Fact
    sentences: list[str]


def find_requests(source: FactSource, view: TimeView) -> list[StandingRequest]:
    """Return the requests that no later one replaces, latest first, each after the messages that may change it."""
    requests = []
    replaced: set[frozenset[str]] = set()
    for message, subjects in _read_lasting(source, view):
        if sentences := [sentence for sentence, own in subjects.items() if replaced.isdisjoint(own)]:
            requests.append(StandingRequest(message, sentences))
        replaced.update(*subjects.values())
    if not requests:
        return []
    changes = _list_messages(source, view, _CHANGES, _CHANGE_BYTES_MAX)
    endings = _list_messages(source, view, _ENDINGS, _CHANGE_BYTES_MAX)
    # If a message that a model has read changed a request, it has replaced that request's preference.
    read = map_preferences(source.tx, requests[0].message.project, [message.id for message in changes + endings])
    unread = ([message for message in messages if message.id not in read] for messages in (changes, endings))
    return list(_add_changes(requests, *unread))


def _read_lasting(source: FactSource, view: TimeView) -> Iterator[tuple[Fact, dict[str, set[frozenset[str]]]]]:
    """Yield each message with its requests and their subjects, unless a model found that one does not last."""
    messages = _list_messages(source, view, _CUES, _MESSAGE_BYTES_MAX)
    parsed = [(message, dict(read_requests(split_speaker(message)[1]))) for message in messages]
    ids = [message.id for message, own in parsed if own]
    learned = map_preferences(source.tx, messages[0].project, ids) if ids else {}
    for message, own in parsed:
        terms = Wording(" ".join(learned.get(message.id, ()))).terms
        # The message is shown whole, so all its requests must last. The profile has those that do.
        if message.id not in learned or all(terms & Wording(sentence).terms for sentence in own):
            yield message, own


def read_requests(text: str) -> Iterator[tuple[str, set[frozenset[str]]]]:
    """Yield each sentence that is a request, with its subjects. A later request with one of them replaces it."""
    prose = "\n".join(text.split("```")[::2])
    lines = "\n".join(filter(_has_cue, prose.splitlines()))
    for sentence in filter(_has_cue, split_sentences(lines)):
        plain = sentence.lower().replace("’", "'")
        conditions = _ADVERBIAL.findall(plain)
        clause = _CLAUSE.match(_ADVERBIAL.sub("", plain))
        if clause is None or clause["verb"] in _FUNCTION_WORDS or _INFLECTED.search(clause["verb"]):
            continue
        if conditions or _has_cue(clause["opening"]) or _ENDS_HABIT.match(clause["command"]):
            command = " ".join([*conditions, clause["lead"], clause["command"]])
            is_prohibition = re.search(r"never|not|n't", clause["opening"])  # these add up
            wordings = [command] if is_prohibition else [command, _FINAL_CHOICE.sub("", command)]
            yield sentence, {terms for wording in wordings if (terms := Wording(wording).terms)}


def _has_cue(text: str) -> bool:
    return any(map(text.lower().__contains__, _CUES))


def _add_changes(
    requests: list[StandingRequest], messages: list[Fact], endings: list[Fact]
) -> Iterator[StandingRequest]:
    """Add messages such as "Use dollars instead of euros". Only a language model can tell whether they cancel one."""
    changes = [(fact, Wording(fact.content).terms) for fact in messages]
    for request in requests:
        terms = Wording(" ".join(request.sentences)).terms
        needed = max(1, _CHANGE_SHARE * len(terms))
        related = [(fact, shared) for fact, own in changes if (shared := len(terms & own)) >= needed]
        later = [pair for pair in related if locate_in_time(pair[0]) > locate_in_time(request.message)]
        for fact, _ in sorted(later, key=lambda pair: -pair[1])[:_CHANGES_PER_REQUEST]:
            yield StandingRequest(fact, [split_speaker(fact)[1]])
        if (ending := _find_ending(request.message, endings)) is not None:
            yield StandingRequest(ending, [split_speaker(ending)[1]])
        yield request


def _find_ending(request: Fact, endings: list[Fact]) -> Fact | None:
    """Find the message of a request's thread that may end its game or task, such as "The quiz is over"."""
    terms = Wording(split_speaker(request)[1]).terms
    bare = None
    for ending in reversed(endings):
        if ending.thread != request.thread or locate_in_time(ending) <= locate_in_time(request):
            continue
        own = Wording(split_speaker(ending)[1]).terms
        if own & terms:
            return ending
        if bare is None and len(own) <= _BARE_ENDING_TERMS_MAX:
            bare = ending
    return bare


def _list_messages(source: FactSource, view: TimeView, cues: Iterable[str], bytes_max: int) -> list[Fact]:
    """Return the user's own messages that have all the words of a cue, latest first."""
    tx, filters = source
    numbers = filters.find_project_numbers(tx)
    if not numbers:
        return []
    # With the project in each alternative, and no phrases, the index skips the other users' rows.
    alternatives = (full_text.match_phrases([cue.replace(" ", " AND ")], numbers, full_text.FACTS) for cue in cues)
    rows = (
        f"revision_fts AS f CROSS JOIN revision AS r ON r.id = f.rowid {gated.JOIN_PROJECT}"
        " AND f.revision_fts MATCH :match"
        f" AND octet_length(r.content) <= {bytes_max} AND r.type = '{MESSAGE_TYPE}' AND r.meta ->> '$.role' = 'user'"
    )
    latest = f"ORDER BY r.valid_from DESC, r.seq DESC, r.rev DESC LIMIT {_CHECKED_MESSAGES_MAX}"
    return gated.select_facts(source, view, rows, {"match": " OR ".join(f"({each})" for each in alternatives)}, latest)
