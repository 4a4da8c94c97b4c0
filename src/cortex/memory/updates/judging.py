"""Decide which of its neighbours a fact repeats, and which it may update. Pure."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cortex.memory.updates import signals, status, weights, wording
from cortex.memory.updates.neighbours import Neighbour
from cortex.memory.updates.reading import BRIEFING_SCORE_MIN, STATUS
from cortex.memory.updates.texts import ComparedText
from cortex.memory.updates.weights import WORDS
from cortex.memory.updates.wording import Wording
from cortex.retrieval.embed import model_files
from cortex.settings.project_detection import USER

LINKS_MAX = 3
OUTCOME_LINKS_MAX = 3
# So many facts that share a long run of words are boilerplate.
FORMULA_FACTS = 5
# How many later neighbours are judged again when a fact arrives after them.
REJUDGED_MAX = 4

# The least likeness of the most alike sentences of a session and another text.
_OUTCOME_LIKENESS_MIN = {WORDS: 0.3, model_files.ENGLISH.version: 0.44, model_files.MULTILINGUAL.version: 0.58}
# Puts those likenesses on the scale of the other scores.
_OUTCOME_SCORE_SLOPE = 14
# A minor text needs this score to be a later fact.
_MINOR_SCORE_MIN = 0.5
# Penalties to the log-odds for each minor text of a pair, and for a later section of a document.
_MINOR_PENALTY = 2.0
_SECTION_PENALTY = 1.5
# A text that is hardly nearer to one fact than to three others updates none of them, unless they are nearly the same.
_MARGIN_MIN = 0.03
# Two tools for one job are on one subject, even where the model does not know them.
_RIVAL_TOOLS_ABOVE_MIN = 1.0
_NEARLY_SAME = 0.85
_FORMULA_LIKENESS_MIN = 0.4
# Search shows a link with this score, and briefings do not.
_DOUBTFUL_SCORE = BRIEFING_SCORE_MIN - 0.1
_EVERYDAY_VERBS = Wording(
    "run runs running take takes took move moved keep keeps kept make makes made set sets add added change changed"
    " switch switched happen happens work works live lives send sends sent return returns support supports"
).terms


class Link(NamedTuple):
    """An earlier text that a fact may update, with the log-odds."""

    earlier: ComparedText
    score: float


class Judgement(NamedTuple):
    """The repeats and links of one fact. `boilerplate` has it and the facts with the same form, or is empty."""

    text: ComparedText
    repeats: list[ComparedText]
    links: list[Link]
    boilerplate: list[ComparedText]


def judge(text: ComparedText, neighbours: Sequence[Neighbour], model: str) -> Judgement:
    """Compare a fact with its neighbours. Sets its `group`, so that the next facts of a round see it."""
    if text.project != USER:
        return _judge_among(text, neighbours, model)
    # One project at a time, so that a project that a reader may not see changes none of the links of another.
    whole = _judge_among(text, [one for one in neighbours if one.text.project == USER], model)
    for name in sorted({one.text.project for one in neighbours} - {USER}):
        part = _judge_among(text, [one for one in neighbours if one.text.project in {USER, name}], model)
        whole.repeats.extend(old for old in part.repeats if old.project == name)
        whole.links.extend(link for link in part.links if link.earlier.project == name)
    return whole


def _judge_among(text: ComparedText, neighbours: Sequence[Neighbour], model: str) -> Judgement:
    method = model if text.codes else WORDS
    near = _list_comparable(text, neighbours, method)
    earlier = [one for one in near if one.text.order < text.order and one.text.until >= text.since]
    observed = [one for one in earlier if text.is_outcome or one.text.is_outcome]
    least = _OUTCOME_LIKENESS_MIN[method]
    links = [
        Link(old, round(weights.LINKS[method].score_min + _OUTCOME_SCORE_SLOPE * (likeness - least), 2))
        for old, likeness in observed[:OUTCOME_LINKS_MAX]
        if likeness >= least
    ]
    if text.is_outcome:
        return Judgement(text, [], links, [])
    statements = _list_distinct(text.wording, [one for one in earlier if not one.text.is_outcome])
    repeats = [one.text for one in statements if _is_repeat(text, one, method)]
    if repeats:
        text.group = repeats[0].group = repeats[0].group or repeats[0].id
        return Judgement(text, repeats, links, [])
    links += sorted(_score_links(text, statements, method), key=lambda link: -link.score)[:LINKS_MAX]
    return Judgement(text, [], links, _find_boilerplate(text, near))


def list_affected(text: ComparedText, neighbours: Sequence[Neighbour], model: str) -> list[ComparedText]:
    """The nearest facts with a later date. If they were judged before this one arrived, that has to be done again."""
    floor = weights.LINKS[model if text.codes else WORDS].floor
    later = [one for one in neighbours if one.text.order > text.order and one.likeness >= floor]
    return [one.text for one in sorted(later, key=lambda one: -one.likeness)[:REJUDGED_MAX]]


def _list_comparable(text: ComparedText, neighbours: Sequence[Neighbour], method: str) -> list[Neighbour]:
    """The neighbours that `text` could follow, the nearest first."""
    floor = weights.LINKS[method].floor
    is_observation = text.is_outcome or text.is_lesson

    def can_follow(old: ComparedText) -> bool:
        if old.id == text.id or old.trait == STATUS or not old.is_linked_at_all:
            return False
        # Captured text is unconfirmed, so it must not enter a briefing as the update of a stored fact.
        if is_observation and not (old.is_outcome or old.is_lesson):
            return False
        # A session that ended with a lesson only repeats it. After more turns it may correct it.
        if text.is_outcome and old.is_lesson and old.since == text.since and old.content in text.content:
            return False
        if (text.document is not None and text.document == old.document) or wording.are_numbered_apart(
            text.wording, old.wording
        ):
            return False
        # Within a file, the key says which value holds, and a briefing says where `user` has another.
        return text.key is None or (text.file, text.key) != (old.file, old.key)

    kept = [one for one in neighbours if one.likeness >= floor and can_follow(one.text)]
    return sorted(kept, key=lambda one: (round(one.likeness, 3), one.text.order), reverse=True)


def _list_distinct(new: Wording, earlier: Sequence[Neighbour]) -> list[Neighbour]:
    """The nearest few and those that name a rival tool. One wording stands for all, or repeats would fill the list."""
    distinct: list[Neighbour] = []
    seen: set[str] = set()
    tools = new.tools
    for one in earlier:
        names = {one.text.group or one.text.id, one.text.wording.text.lower()}
        is_candidate = len(distinct) < signals.CANDIDATES or (tools and wording.name_rival_tools(new, one.text.wording))
        if is_candidate and seen.isdisjoint(names):
            distinct.append(one)
        seen |= names
        if len(distinct) >= signals.CANDIDATES and not tools:
            break
    return distinct


def _is_repeat(new: ComparedText, neighbour: Neighbour, method: str) -> bool:
    old = neighbour.text
    # Values under two keys are values of two things.
    if new.is_lesson != old.is_lesson or (new.key and old.key and not (new.document or old.document)):
        return False
    if new.project != old.project and USER not in {new.project, old.project}:
        return False
    if max(len(new.content), len(old.content)) > wording.COMPARED_CHARS:
        return False
    # Paraphrases are told by the cosines of the English model.
    cosine = neighbour.likeness if method == model_files.ENGLISH.version else None
    return wording.is_repeat(new.wording, old.wording, cosine, are_preferences=new.type == old.type == "preference")


def _score_links(new: ComparedText, statements: list[Neighbour], method: str) -> Iterator[Link]:
    floor, score_min, fitted = weights.LINKS[method]
    # Versions that differ in a number alone are one rival, and the latest of them is the one to follow.
    versions = {one.text.wording.terms: one for one in sorted(statements, key=lambda one: one.text.order)}
    statements = [one for one in statements if versions[one.text.wording.terms] is one]
    for old, likeness in statements:
        rivals = [(other.wording, each) for other, each in statements if other is not old and other.trait is None]
        are_rivals = wording.name_rival_tools(new.wording, old.wording)
        if len(rivals) >= 3 and likeness - rivals[2][1] < _MARGIN_MIN and likeness < _NEARLY_SAME and not are_rivals:
            continue
        if method == model_files.ENGLISH.version and old.wording.is_foreign:
            continue
        values = signals.read_link_signals(new.wording, old.wording, likeness, rivals, floor)
        score = sum(weight * each for weight, each in zip(fitted, values, strict=True))
        if are_rivals and not wording.has_other_subject(new.wording, old.wording):
            score = max(score, score_min + _RIVAL_TOOLS_ABOVE_MIN)
        score -= _MINOR_PENALTY * (bool(new.trait) + bool(old.trait)) + _SECTION_PENALTY * bool(new.document)
        if not are_rivals and _is_doubtful(new, old):
            score = min(score, _DOUBTFUL_SCORE)
        if score >= (_MINOR_SCORE_MIN if new.trait else score_min):
            yield Link(old, round(score, 2))


def _is_doubtful(new: ComparedText, old: ComparedText) -> bool:
    """Whether a link has too little to go by.

    That is an everyday verb as the only common word; or no sign of change between two facts of one date, or between a
    `user` fact and a project's with one common term.
    """
    ours, theirs = new.wording, old.wording
    if not new.codes and (common := ours.terms & theirs.terms) and common <= _EVERYDAY_VERBS:
        return True
    if ours.tells_of_change or (ours.numbers - theirs.numbers and theirs.numbers - ours.numbers):
        return False
    if not ours.value_kinds.isdisjoint(theirs.value_kinds):
        return False
    shared = len(ours.terms & theirs.terms)
    if new.since == old.since:
        return not (ours.names.difference(theirs.words) and theirs.names.difference(ours.words))
    return not new.codes and new.project == USER != old.project and shared < 2


def _find_boilerplate(text: ComparedText, near: Sequence[Neighbour]) -> list[ComparedText]:
    """The text and its neighbours that share a long run of words, if they are enough and none states a rule."""

    def may_be_form(one: ComparedText) -> bool:
        is_chosen_type = one.type in {"decision", "error"} or one.is_lesson
        return not is_chosen_type and status.may_fade(one.content, one.type, one.key, None)

    alike = [one for one, likeness in near if likeness >= _FORMULA_LIKENESS_MIN and may_be_form(one)]
    if len(alike) < FORMULA_FACTS - 1 or not may_be_form(text) or not text.wording.phrases:
        return []
    # Only texts with most of the words in common can share ten in a row, and that is quicker to tell.
    words = set(text.wording.words)
    alike = [one for one in alike if len(words.intersection(one.wording.words)) >= wording.FORMULA_WORDS - 2]
    sharing = [text, *(one for one in alike if not text.wording.phrases.isdisjoint(one.wording.phrases))]
    # Repeats and versions that differ in a number are no form.
    if len({one.wording.terms for one in sharing}) < FORMULA_FACTS:
        return []
    return [one for one in sharing if not status.sounds_lasting(one.content)]
