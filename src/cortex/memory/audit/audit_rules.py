"""The audit rules, which find secrets, contradictions, duplicates, junk and stale facts.

The rules run on facts, or on entries of other memory files. Each is reduced to an `AuditedText`, which holds no secret
and nothing that depends on the database that it came from.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import Literal, NamedTuple

from msgspec import Struct

from cortex.base import limits, rule_scopes, times
from cortex.base.sensitive import credentials, match
from cortex.memory.audit import junk
from cortex.memory.facts import application_data, fact_secrets
from cortex.memory.statements.judge import JudgedText, compute_digest
from cortex.memory.statements.related_pairs import StoredVector, find_related
from cortex.memory.updates import guessing, status, weights
from cortex.memory.updates.reading import BRIEFING_SCORE_MIN, TOGETHER_SECONDS
from cortex.memory.updates.wording import Wording, measure_overlap
from cortex.settings.project_detection import USER

FLAW_SHOWN_CHARS = 100
FLAW_OLD_DAYS = 180

Kind = Literal["secret", "contradiction", "duplicate", "junk", "stale", "update"]
KINDS: tuple[Kind, ...] = ("secret", "contradiction", "duplicate", "junk", "stale", "update")

_OPPOSITE = "they say the opposite in the same words"
_OTHER_VALUE = "they give different values for the same thing"
_IDENTICAL = "they say the same, word for word"
_PROBABLY_SAME = "they say nearly the same: compare them"

# Fact types that describe a moment in time. It is normal for them to be about the past.
_TRANSIENT_TYPES = frozenset({"episode", "task"})

_NEIGHBOURS_MAX = 16
_FACTS_PER_TERM = 60
_WHY = "they are possibly related: if the first, which is newer, is an update, let it replace the second"


class AuditedText(Struct, frozen=True, kw_only=True):
    """The summary of a fact that the audit compares.

    `holds`: the fact is valid now. `confirmed`: another agent agreed. `apart`: briefings set it apart because its
    author is unvouched. If `believed` is false, the revision is checked only for secrets.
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
    # The file that the fact was imported from. Importing the file again confirms, updates or ends the fact.
    document: str | None
    standing: float
    # The kind and position of a credential in the fact. The credential is redacted in the other fields.
    secret: str | None
    junk: str | None
    type: str
    # The start of the content. It is empty for dialogue turns and episodes, because repetition is normal there.
    text: str
    digest: str
    vector: StoredVector | None
    # The document or the file of records that the fact came from.
    imported_from: str | None = None
    is_lesson: bool = False
    is_private: bool = False
    git_date: str | None = None
    scopes: rule_scopes.Scopes = rule_scopes.EVERYWHERE


class AuditFinding(Struct, frozen=True, kw_only=True):
    """A problem and the statements involved. `may_go` lists candidates for removal, most likely first.

    If `all_go` is true, all statements in `may_go` are removed. Otherwise a person chooses one.
    """

    kind: Kind
    why: str
    about: tuple[AuditedText, ...]
    may_go: tuple[AuditedText, ...]
    all_go: bool = True
    # True if the fact is stale because the code that it cites changed.
    by_code: bool = False
    # A minor finding is only counted, unless the caller asks for its kind.
    is_minor: bool = False


def make_audited_text(
    *,
    id: str,  # noqa: A002  # named after the fact's field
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
    is_record: bool = False,
    stored_project: str | None = None,
    standing: float = 1.0,
    vector: StoredVector | None = None,
    locate: match.Locate = match.describe_place,
) -> AuditedText:
    """Summarise one fact for the audit. `texts` holds all its text fields, by name.

    If it `is_record`, its key is only its id in an imported file, which does not name a subject. `stored_project` is
    the project that an entry of a file names, whereas its `project` is a label.
    """
    digest = compute_digest(texts["content"])  # before redaction, which makes different secrets look the same
    secret = next(_find_secrets(stored_project or project, texts, locate), None)
    if secret is not None:
        texts = {name: match.redact(text, credentials.find(text)) for name, text in texts.items()}
    content = texts["content"]
    kind = texts["type"]
    key = texts.get("key")
    thread = texts.get("thread")
    key = None if is_record else key
    text = content[: limits.LIKENESS_CHARS].strip()
    is_statement = thread is None and kind not in application_data.TYPES
    may_be_junk = not document and kind not in (*_TRANSIENT_TYPES, *application_data.TYPES)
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
        junk=_explain_junk(text, kind, key, thread) if may_be_junk else None,
        type=kind,
        text=text if holds and is_statement and kind != "episode" else "",
        digest=digest,
        vector=vector,
    )


def _find_secrets(project: str, texts: Mapping[str, str], locate: match.Locate) -> Iterator[str]:
    in_application = fact_secrets.is_application_data(project, texts["type"], texts.get("thread"))
    for name, text in texts.items():
        for credential in fact_secrets.find_secrets(name, text, in_application=in_application):
            place = locate(text, credential)
            yield f"the {name} holds what looks like a credential: {credential.kind} at {place}"


def _explain_junk(text: str, kind: str, key: str | None, thread: str | None) -> str | None:
    if reason := junk.explain_junk(text, named=key is not None or thread is not None):
        return reason
    return junk.TEMPORARY if status.is_status(text, kind, key, thread) else None


def audit(statements: Sequence[AuditedText], now: str) -> Iterator[AuditFinding]:
    true_now = [each for each in statements if each.holds]
    yield from _report_secrets(statements)
    yield from (
        AuditFinding(kind="junk", why=each.junk, about=(each,), may_go=(each,)) for each in true_now if each.junk
    )
    yield from _report_similar([each for each in true_now if each.text and not each.junk])
    yield from _report_key_conflicts([each for each in statements if each.believed], now)
    yield from _report_stale(true_now, times.parse(now))


def _report_secrets(statements: Sequence[AuditedText]) -> Iterator[AuditFinding]:
    """Yield one finding for each fact with a secret, however many of its revisions contain one."""
    reported: set[tuple[str, str]] = set()
    for each in statements:
        if each.secret and (each.project, each.id) not in reported:
            reported.add((each.project, each.id))
            why = each.secret if each.believed else f"in its history, {each.secret}"
            yield AuditFinding(kind="secret", why=why, about=(each,), may_go=(each,))


def _report_similar(statements: Sequence[AuditedText]) -> Iterator[AuditFinding]:
    """Yield the contradictions and duplicates of each project, in the order of `statements`."""
    projects: dict[str, list[int]] = defaultdict(list)
    # Sorting by text makes candidates and groups independent of when and where the facts were stored.
    for place in sorted(range(len(statements)), key=lambda place: statements[place].text):
        projects[statements[place].project].append(place)
    groups = []
    for places in projects.values():
        for why, pairs in _judge_pairs([statements[place] for place in places]).items():
            groups += [(sorted(places[at] for at in members), why) for members in _group(pairs)]
    for places, why in sorted(groups):
        group = tuple(statements[place] for place in places)
        if why == _PROBABLY_SAME:
            yield _report_duplicates(group)
        else:
            yield AuditFinding(kind="contradiction", why=why, about=group, may_go=group[::-1], all_go=False)


def _judge_pairs(texts: Sequence[AuditedText]) -> dict[str, list[tuple[int, int]]]:
    """Return the index pairs of the texts that repeat or contradict each other, by reason."""
    statements = [JudgedText(each.text, each.digest) for each in texts]
    pairs = defaultdict(list)
    for first, second, grade in find_related(statements, [each.vector for each in texts]):
        both = texts[first], texts[second]
        # Facts with different keys describe different things.
        if grade == "related" or all(each.key and not each.document for each in both):
            continue
        if have_separate_scopes(*both):
            continue
        if grade != "identical" and any(each.type in _TRANSIENT_TYPES for each in both):
            continue
        if grade != "conflicting":
            why = _PROBABLY_SAME
        elif statements[first].is_negated != statements[second].is_negated:
            why = _OPPOSITE
        else:
            why = _OTHER_VALUE
        pairs[why].append((first, second))
    return pairs


def have_separate_scopes(one: AuditedText, other: AuditedText) -> bool:
    return bool(one.document and other.document) and not rule_scopes.share_scope(one.scopes, other.scopes)


def _group(pairs: Sequence[tuple[int, int]]) -> Iterator[list[int]]:
    """Group each statement with its direct relatives. Grouping transitively would join unrelated statements."""
    partners: dict[int, list[int]] = defaultdict(list)
    for first, other in sorted(pairs):
        partners[first].append(other)
    taken: set[int] = set()
    for first, others in partners.items():
        group = [first, *(other for other in others if other not in taken)]
        if first not in taken and len(group) > 1:
            taken.update(group)
            yield group


def _report_duplicates(group: Sequence[AuditedText]) -> AuditFinding:
    """Propose removing all duplicates but the best one. Unless they are identical, a person has to choose."""
    best = max(reversed(group), key=_rank_duplicate)
    others = tuple(each for each in group if each is not best)
    about = (best, *others)
    if all(each.digest == best.digest and each.until == best.until for each in others):
        return AuditFinding(kind="duplicate", why=_IDENTICAL, about=about, may_go=others)
    return AuditFinding(kind="duplicate", why=_PROBABLY_SAME, about=about, may_go=(*others, best), all_go=False)


def _rank_duplicate(each: AuditedText) -> tuple[bool, float, bool, bool, int, int]:
    """Return the sort key that decides which duplicate to keep.

    The criteria are, in order: a vouched author, standing, confirmation, a fact key, more words, and age.
    """
    named = each.key is not None
    return (
        not each.apart,
        each.standing,
        each.confirmed,
        named,
        len(each.text.split()),
        -times.to_micros(each.recorded_at),
    )


def _report_key_conflicts(statements: Sequence[AuditedText], now: str) -> Iterator[AuditFinding]:
    """Report fact key values that another agent replaced. Ignore values that expired or that their author replaced."""
    holding: Mapping[tuple[str, str], AuditedText] = {
        (each.project, each.key): each for each in statements if each.holds and each.key is not None
    }
    for each in statements:
        if each.holds or each.document or each.since > now or (each.until is not None and each.until <= now):
            continue
        newer = holding.get((each.project, each.key or ""))
        if newer is not None and newer.actor != each.actor and newer.digest != each.digest:
            why = f"{newer.actor} and {each.actor} stored different values for the key {each.key}"
            yield AuditFinding(kind="contradiction", why=why, about=(newer, each), may_go=(each, newer), all_go=False)


def _report_stale(statements: Sequence[AuditedText], now: datetime) -> Iterator[AuditFinding]:
    for each in statements:
        days = (now - times.parse(each.recorded_at)).days
        if days >= FLAW_OLD_DAYS and not (each.confirmed or each.document or each.junk):
            why = f"it is {days} days old and has not been confirmed since"
            yield AuditFinding(kind="stale", why=why, about=(each,), may_go=(each,), all_go=False)


# The audit's search for facts that a later fact may update. It applies the rule that links facts to the audited facts
# themselves. The stored links would not do: those of the shared database are chosen without the private facts, and none
# lead from a server's facts to its client's.


class _Dated(NamedTuple):
    """An audited fact in the form that `guessing` compares."""

    fact: AuditedText
    wording: Wording
    since: str
    order: str


# A text, the earlier texts near it with their likeness, and the name of the method that measured it.
_Neighbourhood = tuple[_Dated, list[tuple[_Dated, float]], str]


def report_updates(statements: Sequence[AuditedText], findings: Sequence[AuditFinding]) -> Iterator[AuditFinding]:
    """Yield the possible updates, most likely first. `statements` is newest first, and `findings` are the others."""
    duplicates = _number_groups(findings, "duplicate")
    rivals = _number_groups(findings, "contradiction")
    scores = dict(_score_pairs(statements))
    for later, earlier in sorted(scores, key=lambda pair: -scores[pair]):
        if duplicates.get(earlier.id, -1) != duplicates.get(later.id, -2):
            is_minor = rivals.get(earlier.id, -1) == rivals.get(later.id, -2) or _were_written_together(later, earlier)
            yield AuditFinding(kind="update", why=_WHY, about=(later, earlier), may_go=(), is_minor=is_minor)


def _were_written_together(later: AuditedText, earlier: AuditedText) -> bool:
    """Check whether two facts have nearly the same date and the later one reports no change. That is often a list."""
    interval = times.parse(later.since) - times.parse(earlier.since)
    return interval.total_seconds() < TOGETHER_SECONDS and not Wording(later.text).mentions_change


def _number_groups(findings: Sequence[AuditFinding], kind: str) -> dict[str, int]:
    return {each.id: place for place, one in enumerate(findings) if one.kind == kind for each in one.about}


def _score_pairs(statements: Sequence[AuditedText]) -> Iterator[tuple[tuple[AuditedText, AuditedText], float]]:
    projects: dict[str, list[_Dated]] = defaultdict(list)
    for place, fact in enumerate(reversed(statements)):
        if fact.holds and fact.text and not fact.junk and fact.type != "pattern":
            wording = Wording(fact.text, is_from_document=fact.document is not None)
            projects[fact.project].append(_Dated(fact, wording, fact.since, f"{fact.since}{place:09}"))
    for name, own in projects.items():
        # A fact about the user is recalled in every project.
        texts = own if name == USER else [*own, *projects.get(USER, ())]
        for new, near, method in _find_neighbourhoods(sorted(texts, key=lambda text: text.order)):
            if any(old.fact.digest == new.fact.digest for old, _ in near):
                continue
            comparable = [
                (old, likeness)
                for old, likeness in near
                if _can_follow(new.fact, old.fact)
                if guessing.fits_git_dates(new, old, new.fact.git_date, old.fact.git_date)
            ]
            if guess := guessing.guess_predecessor(new, comparable, method):
                old, score = guess
                if score >= BRIEFING_SCORE_MIN and name in (new.fact.project, old.fact.project):
                    yield (new.fact, old.fact), score


def _can_follow(new: AuditedText, old: AuditedText) -> bool:
    """The entries of one file do not update each other, and an unconfirmed lesson updates no stored fact."""
    is_same_file = new.imported_from is not None and new.imported_from == old.imported_from
    return not (is_same_file or have_separate_scopes(new, old)) and (old.is_lesson or not new.is_lesson)


def _find_neighbourhoods(texts: Sequence[_Dated]) -> Iterator[_Neighbourhood]:
    """Find each text's nearest predecessors, by vectors if it has one of a known model, and otherwise by words."""
    by_model: dict[str, list[tuple[_Dated, bytes]]] = defaultdict(list)
    by_term: dict[str, list[int]] = defaultdict(list)
    for place, text in enumerate(texts):
        vector = text.fact.vector
        terms = sorted(text.wording.terms)
        if vector is not None and vector.embedder in weights.LINKS:
            by_model[vector.embedder].append((text, vector.codes))
        else:
            shared = Counter(other for term in terms for other in by_term[term][: -_FACTS_PER_TERM - 1 : -1])
            near = [texts[other] for other, _ in shared.most_common(_NEIGHBOURS_MAX)]
            yield text, [(old, measure_overlap(text.wording, old.wording)) for old in near], weights.WORDS
        for term in terms:
            by_term[term].append(place)
    for model, embedded in by_model.items():
        from cortex.memory.statements import vector_neighbours  # loads NumPy

        vectors = vector_neighbours.decode_vectors([codes for _, codes in embedded])
        nearest = vector_neighbours.iter_predecessors(vectors, weights.LINKS[model].floor, _NEIGHBOURS_MAX)
        for (text, _), cosines in zip(embedded, nearest, strict=True):
            yield text, [(embedded[other][0], cosine) for other, cosine in cosines], model
