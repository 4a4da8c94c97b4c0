"""Pure functions that decide which similar facts a fact repeats and which it may update."""

from collections.abc import Sequence
from typing import NamedTuple

from cortex.base import rule_scopes
from cortex.memory.embed import model_files
from cortex.memory.statements.identity import are_identical
from cortex.memory.updates import guessing, status, weights, wording
from cortex.memory.updates.neighbours import Neighbour
from cortex.memory.updates.reading import STATUS
from cortex.memory.updates.texts import ComparedText
from cortex.memory.updates.weights import WORDS
from cortex.settings.project_detection import USER

# If this many facts share a long run of words, they are boilerplate.
FORMULA_FACTS = 5
# When a backdated fact arrives, up to this many later-dated neighbours are judged again.
REJUDGED_MAX = 4

# A link to or from a minor text (probable status or boilerplate) needs this score.
_MINOR_SCORE_MIN = 0.5
_FORMULA_LIKENESS_MIN = 0.4


class Link(NamedTuple):
    """An earlier text that a fact may update, with the log-odds."""

    earlier: ComparedText
    score: float


class Judgement(NamedTuple):
    """A fact's duplicates and links. `boilerplate` lists all facts with its template, including this one."""

    text: ComparedText
    repeats: list[ComparedText]
    links: list[Link]
    boilerplate: list[ComparedText]


def judge(text: ComparedText, neighbours: Sequence[Neighbour], model: str) -> Judgement:
    """Compare a fact with its neighbours. It gets at most one link in each project."""
    if text.project != USER:
        return _judge_among(text, neighbours, model)
    # Judge one project at a time, so that a project hidden from a reader cannot affect the links of another.
    combined = _judge_among(text, [one for one in neighbours if one.text.project == USER], model)
    for name in sorted({one.text.project for one in neighbours} - {USER}):
        part = _judge_among(text, [one for one in neighbours if one.text.project in {USER, name}], model)
        combined.repeats.extend(old for old in part.repeats if old.project == name)
        combined.links.extend(link for link in part.links if link.earlier.project == name)
    return combined


def _judge_among(text: ComparedText, neighbours: Sequence[Neighbour], model: str) -> Judgement:
    method = model if text.codes else WORDS
    near = _list_comparable(text, neighbours, method)
    earlier = [one for one in near if one.text.order < text.order and one.text.until >= text.since]
    if repeats := [one.text for one in earlier if _is_repeat(text, one.text)]:
        return Judgement(text, repeats, [], [])
    if method == model_files.ENGLISH.version:
        earlier = [one for one in earlier if not one.text.wording.is_foreign]
    earlier = [one for one in earlier if guessing.fits_git_dates(text, one.text, text.git_date, one.text.git_date)]
    links = []
    if guess := guessing.guess_predecessor(text, earlier, method):
        link = Link(*guess)
        if link.score >= _MINOR_SCORE_MIN or not (text.trait or link.earlier.trait):
            links.append(link)
    return Judgement(text, [], links, _find_boilerplate(text, near))


def list_affected(text: ComparedText, neighbours: Sequence[Neighbour], model: str) -> list[ComparedText]:
    """Return the nearest later-dated facts that were judged without this fact and must be judged again."""
    floor = weights.LINKS[model if text.codes else WORDS].floor
    later = [one for one in neighbours if one.text.order > text.order and one.likeness >= floor]
    return [one.text for one in sorted(later, key=lambda one: -one.likeness)[:REJUDGED_MAX]]


def _list_comparable(text: ComparedText, neighbours: Sequence[Neighbour], method: str) -> list[Neighbour]:
    floor = weights.LINKS[method].floor

    def can_follow(old: ComparedText) -> bool:
        if old.id == text.id or old.trait == STATUS or not old.is_linked_at_all:
            return False
        # Captured text is unconfirmed, so a briefing must not show it as the update of a stored fact.
        if text.is_lesson and not old.is_lesson:
            return False
        if text.imported_from is not None and text.imported_from == old.imported_from:
            return False
        # Records share a template. Only an outcome can overturn another record.
        if text.is_record_detail and old.is_record_detail:
            return False
        if text.scopes != old.scopes and not _may_cross_scopes(text, old):
            return False
        # Within one database, the key decides which value is current. Briefings flag conflicts with `user` facts.
        return text.key is None or (text.file, text.key) != (old.file, old.key)

    comparable = [one for one in neighbours if one.likeness >= floor and can_follow(one.text)]
    return sorted(comparable, key=lambda one: (round(one.likeness, 3), one.text.order), reverse=True)


def _may_cross_scopes(new: ComparedText, old: ComparedText) -> bool:
    """Check whether texts with different scopes can be linked. A fact from no document may be about any folder."""
    if are_identical(new.content, old.content):  # as a repeat, one would hide the other from its folder
        return False
    return not (new.document and old.document) or rule_scopes.share_scope(new.scopes, old.scopes)


def _is_repeat(new: ComparedText, old: ComparedText) -> bool:
    # Facts with different keys describe different things.
    if new.is_lesson != old.is_lesson or (new.key and old.key and not (new.document or old.document)):
        return False
    if new.project != old.project and USER not in {new.project, old.project}:
        return False
    return new.is_complete and old.is_complete and are_identical(new.content, old.content)


def _find_boilerplate(text: ComparedText, near: Sequence[Neighbour]) -> list[ComparedText]:
    """Return the text and the neighbours that share a long run of words with it, if there are enough. Exclude rules."""

    def can_be_boilerplate(candidate: ComparedText) -> bool:
        is_chosen_type = candidate.type in {"decision", "error"} or candidate.is_lesson
        return not is_chosen_type and status.can_fade(candidate.content, candidate.type, candidate.key, None)

    alike = [one for one, likeness in near if likeness >= _FORMULA_LIKENESS_MIN and can_be_boilerplate(one)]
    if len(alike) < FORMULA_FACTS - 1 or not can_be_boilerplate(text) or not text.wording.phrases:
        return []
    # Check word overlap first, which is faster. Texts with ten consecutive words in common must share many words.
    words = set(text.wording.words)
    alike = [one for one in alike if len(words.intersection(one.wording.words)) >= wording.FORMULA_WORDS - 2]
    sharing = [text, *(one for one in alike if not text.wording.phrases.isdisjoint(one.wording.phrases))]
    # Repeats do not count as a template, nor do versions that differ only in a number.
    if len({one.wording.terms for one in sharing}) < FORMULA_FACTS:
        return []
    return [one for one in sharing if not status.sounds_lasting(one.content)]
