"""What does not belong in a memory: secrets, contradictions, duplicates, junk, what is old.

Looked for over facts, or over entries of other files. A statement is what is kept of a fact while many are
compared: a few words, not the text.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import Literal

from msgspec import Struct

from cortex.base import limits, times
from cortex.base.sensitive import credentials, match
from cortex.memory.checks import junk
from cortex.memory.search import near_duplicates
from cortex.memory.statements.comparison import ParsedStatement, Relation, compare_statements, parse_statement
from cortex.memory.statements.related_pairs import StoredVector, find_related
from cortex.memory.updates.wording import Wording

FLAW_SHOWN_CHARS = 100
FLAW_OLD_DAYS = 180
_TOGETHER_SECONDS = 0.1

Kind = Literal["secret", "contradiction", "duplicate", "junk", "stale", "update"]
KINDS: tuple[Kind, ...] = ("secret", "contradiction", "duplicate", "junk", "stale", "update")

_WHY_CONTRADICTION: dict[Relation, str] = {
    "denial": "they say the opposite in the same words",
    "other value": "they give different values for the same thing",
}

# Kinds of facts that are about a moment: that it has passed is no fault of theirs.
_OF_A_MOMENT = frozenset({"episode", "task"})


class AuditedText(Struct, frozen=True, kw_only=True):
    """What a fact says, who said it and when. `holds`: it is true now; `confirmed`: somebody agreed.

    `apart`: a briefing sets it apart, since nobody vouches for who wrote it.

    What is not `believed` any more is looked at for secrets alone.
    """

    id: str
    project: str
    shown: str
    key: str | None
    actor: str
    since: str
    until: str | None
    recorded_at: str
    believed: bool
    holds: bool
    confirmed: bool
    apart: bool
    # The file that it was read from. Importing that again confirms it, gives it another value, or ends it.
    document: str | None
    standing: float
    # What kind of credential it holds and where. The rest is without it.
    secret: str | None
    junk: str | None
    # Of a turn in a dialogue there are none: people repeat themselves.
    words: frozenset[str]
    said: int
    negations: int
    # None for a turn in a dialogue, an episode, a task and a long text.
    parsed: ParsedStatement | None
    vector: StoredVector | None


class AuditFinding(Struct, frozen=True, kw_only=True):
    """Something to settle: why, the statements that it is about, and which of them could go, the likeliest first.

    Where `all_go`, all of those that could go do; else a person says which one.
    """

    kind: Kind
    why: str
    about: tuple[AuditedText, ...]
    may_go: tuple[AuditedText, ...]
    all_go: bool = True
    # Whether it is stale because the code that it cites changed.
    by_code: bool = False
    # Whether it is only counted, unless its kind is asked for.
    is_minor: bool = False


def audited_text(
    *,
    id: str,  # noqa: A002 - as facts call it
    project: str,
    texts: Mapping[str, str],
    actor: str,
    since: str,
    until: str | None,
    recorded_at: str,
    holds: bool,
    believed: bool = True,
    confirmed: bool = False,
    apart: bool = False,
    document: str | None = None,
    standing: float = 1.0,
    vector: StoredVector | None = None,
) -> AuditedText:
    """What is kept of one fact. `texts` are all that it has, by name."""
    secret = next(_secrets(texts), None)
    if secret is not None:
        texts = {name: match.redact(text, credentials.find(text)) for name, text in texts.items()}
    content, kind, key, thread = texts["content"], texts["type"], texts.get("key"), texts.get("thread")
    text = content[: limits.LIKENESS_CHARS].strip()
    said = tuple(near_duplicates.tokens(text))
    words = frozenset(map(_stem, near_duplicates.words(text)))
    named = key is not None or thread is not None
    return AuditedText(
        id=id,
        project=project,
        shown=" ".join(content[: 2 * FLAW_SHOWN_CHARS].split())[:FLAW_SHOWN_CHARS],
        key=key,
        actor=actor,
        since=since,
        until=until,
        recorded_at=recorded_at,
        believed=believed,
        holds=holds,
        confirmed=confirmed,
        apart=apart,
        document=document,
        standing=standing,
        secret=secret,
        junk=None if kind in _OF_A_MOMENT or document else junk.why_junk(text, said, words, named=named),
        words=frozenset() if thread is not None or kind == "episode" else words,
        said=hash(said),
        negations=sum(map(said.count, near_duplicates.NEGATIONS.intersection(said))),
        parsed=parse_statement(text) if holds and thread is None and kind not in _OF_A_MOMENT else None,
        vector=vector,
    )


def _secrets(texts: Mapping[str, str]) -> Iterator[str]:
    for name, text in texts.items():
        for one in credentials.find(text):
            yield f"the {name} holds what looks like a credential: {one.kind} at {match.describe_place(text, one)}"


def _stem(word: str) -> str:
    """A word without the s of verbs and plurals: who "likes" something is denied by "does not like"."""
    return word[:-1] if len(word) > 3 and word.endswith("s") and not word.endswith("ss") else word


def audit(statements: Sequence[AuditedText], now: str) -> Iterator[AuditFinding]:
    """All that is to settle among statements, which are in order of time, the newest first."""
    true_now = [each for each in statements if each.holds]
    yield from _leaks(statements)
    yield from (
        AuditFinding(kind="junk", why=each.junk, about=(each,), may_go=(each,)) for each in true_now if each.junk
    )
    yield from _repeated([each for each in true_now if each.words and not each.junk])
    yield from _disputed([each for each in statements if each.believed], now)
    yield from _old(true_now, times.parse(now))


def report_links(
    statements: Sequence[AuditedText], links: Sequence[tuple[str, str]], found: Sequence[AuditFinding]
) -> Iterator[AuditFinding]:
    """A finding for each inferred link, given as the earlier and the later id, between two facts that hold."""
    holding = {each.id: each for each in statements if each.holds and each.words and not each.junk}
    duplicates, rivals = (
        {each.id: place for place, one in enumerate(found) if one.kind == kind for each in one.about}
        for kind in ("duplicate", "contradiction")
    )
    for earlier, later in links:
        if earlier in holding and later in holding and duplicates.get(earlier, -1) != duplicates.get(later, -2):
            why = "the first is later, on the same subject: if it updates the second, let it replace that"
            pair = holding[later], holding[earlier]
            is_minor = rivals.get(earlier, -1) == rivals.get(later, -2) or _were_stored_together(*pair)
            yield AuditFinding(kind="update", why=why, about=pair, may_go=(), is_minor=is_minor)


def _were_stored_together(later: AuditedText, earlier: AuditedText) -> bool:
    """Facts that came in one go seldom correct each other, unless the later one says that something changed."""
    apart = times.parse(later.since) - times.parse(earlier.since)
    return apart.total_seconds() < _TOGETHER_SECONDS and not Wording(later.shown).tells_of_change


def _leaks(statements: Sequence[AuditedText]) -> Iterator[AuditFinding]:
    """Secrets, once for each fact, however many of its revisions hold one."""
    told: set[tuple[str, str]] = set()
    for each in statements:
        if each.secret and (each.project, each.id) not in told:
            told.add((each.project, each.id))
            why = each.secret if each.believed else f"in its history, {each.secret}"
            yield AuditFinding(kind="secret", why=why, about=(each,), may_go=(each,))


def _repeated(statements: Sequence[AuditedText]) -> Iterator[AuditFinding]:
    """Groups of statements that say the same, and of those that cannot both hold."""
    relations = dict(_relate_near_duplicates(statements)) | dict(_relate_by_meaning(statements))
    for relation, why in _WHY_CONTRADICTION.items():
        for places in _group(relations, relation):
            group = tuple(statements[place] for place in places)
            yield AuditFinding(kind="contradiction", why=why, about=group, may_go=group[::-1], all_go=False)
    for places in _group(relations, "paraphrase"):
        yield _duplicates([statements[place] for place in places])


def _group(relations: Mapping[tuple[int, int], Relation], wanted: Relation) -> Iterator[list[int]]:
    """Each statement with those that relate to it directly: a chain of likenesses would join unrelated ones."""
    partners: dict[int, list[int]] = defaultdict(list)
    for one, other in sorted(pair for pair, relation in relations.items() if relation == wanted):
        partners[one].append(other)
    taken: set[int] = set()
    for one, others in partners.items():
        group = [one, *(other for other in others if other not in taken)]
        if one not in taken and len(group) > 1:
            taken.update(group)
            yield group


def _relate_near_duplicates(statements: Sequence[AuditedText]) -> Iterator[tuple[tuple[int, int], Relation]]:
    """Texts of any length in mostly the same words."""
    for one, other in _alike(statements):
        pair = statements[one], statements[other]
        if (pair[0].negations - pair[1].negations) % 2:
            if not _have_own_terms(*pair):
                yield (one, other), "denial"
        elif _numbers(pair[0]) == _numbers(pair[1]) and not _is_reversed(*pair):
            yield (one, other), "paraphrase"


def _relate_by_meaning(statements: Sequence[AuditedText]) -> Iterator[tuple[tuple[int, int], Relation]]:
    """Short statements of one project, by their vectors and their terms."""
    projects: dict[str, dict[int, ParsedStatement]] = defaultdict(dict)
    for place, each in enumerate(statements):
        if each.parsed is not None:
            projects[each.project][place] = each.parsed
    for parsed in projects.values():
        places = list(parsed)
        for one, other, relation in find_related(list(parsed.values()), [statements[at].vector for at in places]):
            pair = places[one], places[other]
            # Values under two keys are values of two things.
            if not all(statements[at].key and not statements[at].document for at in pair):
                yield pair, relation


def _duplicates(group: Sequence[AuditedText]) -> AuditFinding:
    """Of statements that say the same, all but one can go, unless they have words that the one lacks."""
    kept = max(reversed(group), key=_weight)
    others = tuple(each for each in group if each is not kept)
    nothing_lost = all(
        each.words <= kept.words and near_duplicates.likeness(each.words, kept.words) >= near_duplicates.ALIKE
        for each in others
    )
    if nothing_lost:
        exact = all(each.said == kept.said for each in others)
        why = "they say the same, word for word" if exact else "the first says all that is said"
    else:
        why = "they say nearly the same: compare them"
    may_go = others if nothing_lost else (*others, kept)
    return AuditFinding(kind="duplicate", why=why, about=(kept, *others), may_go=may_go, all_go=nothing_lost)


def _have_own_terms(one: AuditedText, other: AuditedText) -> bool:
    """Whether each has a term that the other lacks: "writes no XML" does not deny "writes CSV"."""
    if one.parsed is None or other.parsed is None:
        return False
    return bool(one.parsed.stems - other.parsed.stems and other.parsed.stems - one.parsed.stems)


def _is_reversed(one: AuditedText, other: AuditedText) -> bool:
    """Whether the same words say something else by their order or direction: "A calls B" and "B calls A"."""
    if one.parsed is None or other.parsed is None or one.parsed.stems != other.parsed.stems:
        return False
    return compare_statements(one.parsed, other.parsed, None) is None


def _weight(each: AuditedText) -> tuple[bool, float, bool, bool, int, int]:
    """What stays, the first reason counting most.

    What recall does not set apart; what agents vouched for; what has a name; what says most; what was there first.
    """
    named = each.key is not None
    return not each.apart, each.standing, each.confirmed, named, len(each.words), -times.micros(each.recorded_at)


def _numbers(statement: AuditedText) -> frozenset[str]:
    """Versions, dates and ports: where they differ, the same words say something else."""
    return frozenset(word for word in statement.words if any(map(str.isdigit, word)))


def _alike(statements: Sequence[AuditedText]) -> Iterator[tuple[int, int]]:
    """Pairs of places of near duplicates: each statement with those before it that it is like."""
    marked: dict[tuple[str, int], list[int]] = defaultdict(list)
    exact: dict[tuple[str, int], int] = {}
    for place, each in enumerate(statements):
        first = exact.setdefault((each.project, each.said), place)
        if first != place:
            yield first, place
            continue
        marks = [(each.project, mark) for mark in near_duplicates.marks_of(each.words)]
        hits = Counter(before for mark in marks for before in marked[mark][-limits.LIKENESS_BUCKET :])
        for before, _ in hits.most_common(limits.LIKENESS_CANDIDATES):
            if near_duplicates.likeness(each.words, statements[before].words) >= near_duplicates.ALIKE:
                yield before, place
        for mark in marks:
            marked[mark].append(place)


def _disputed(statements: Sequence[AuditedText], now: str) -> Iterator[AuditFinding]:
    """Values of a slot that somebody else's replaced. What ended, or gave way to a newer one of its own, is history."""
    holding: Mapping[tuple[str, str], AuditedText] = {
        (each.project, each.key): each for each in statements if each.holds and each.key is not None
    }
    for each in statements:
        if each.holds or each.document or each.since > now or (each.until is not None and each.until <= now):
            continue
        newer = holding.get((each.project, each.key or ""))
        if newer is not None and newer.actor != each.actor and newer.said != each.said:
            why = f"{newer.actor} and {each.actor} give the slot {each.key} different values"
            yield AuditFinding(kind="contradiction", why=why, about=(newer, each), may_go=(each, newer), all_go=False)


def _old(statements: Sequence[AuditedText], now: datetime) -> Iterator[AuditFinding]:
    for each in statements:
        days = (now - times.parse(each.recorded_at)).days
        if days >= FLAW_OLD_DAYS and not (each.confirmed or each.document or each.junk):
            why = f"it is {days} days old, and nobody confirmed it since"
            yield AuditFinding(kind="stale", why=why, about=(each,), may_go=(each,), all_go=False)
