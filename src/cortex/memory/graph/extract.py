"""Rule-based extraction of entities and relations, from spelling, capitalisation and explicit `meta` fields.

The result depends only on the fact's own text, tags and `meta`. It never depends on other facts, or on the project's
name, which may change. The rules prefer missing a name to inventing one, so an ambiguous word is not a name.
"""

import re
from collections import defaultdict
from collections.abc import Iterator
from itertools import chain
from typing import Any, NamedTuple

import msgspec

from cortex.base import limits
from cortex.memory.graph import name_patterns, sentences, word_lists
from cortex.memory.graph.sentences import BREAK, Name, Row, Sentence

# Limits on the text that is scanned, and on the results for one fact.
EXTRACTED_CHARS_MAX = 64 << 10
ENTITIES_PER_FACT_MAX = 64
RELATIONS_PER_FACT_MAX = 64

# Entity kinds, most specific first. Custom kinds declared by callers rank before all of these.
KINDS = (
    "person", "organization", "project", "package", "file", "url", "symbol", "date", "name", "tag",
)  # fmt: skip
_RANKS = {kind: rank for rank, kind in enumerate(KINDS)}

_PREPOSITIONS = frozenset(
    {"of", "for", "in", "on", "at", "with", "to", "from", "by", "about", "into", "against", "than", "as", "via", "per"}
)
_LIST_SEPARATORS = ([BREAK], ["and"], [BREAK, "and"], ["and", "the"], [BREAK, "the"])
_SINGULAR = frozenset({"is", "was", "has", "wrote", "built"})
_PERSONAL_PRONOUNS = ("he", "she", "his", "her")
_FIELD_LABEL = re.compile(r"(?<=\n)([\w-]+): ")
_BOLD_LINE = re.compile(r"^\*\*([^*\n]{1,100})\*\*:?$", re.MULTILINE)
_SHOUTED_WORDS = 4
_TITLE_WORDS = 5
_NOUN_CAPITAL_SIGNS = 2
_STATED_MAX = ENTITIES_PER_FACT_MAX

TOGETHER = "mentioned_with"

# The phrases of each predicate. A leading `<` means that the phrase has subject and object swapped.
_PHRASES = {
    "uses": "uses, use, used, is using, are using, is built with, was built with, is written in, is implemented with",
    "<uses": "is used by, are used by, used by",
    "depends_on": "depends on, depend on, relies on, rely on, requires, require, is based on, runs on, run on,"
    " is built on",
    "<depends_on": "is required by, are required by",
    "part_of": "is part of, are part of, belongs to, belong to, is a part of, is a component of, is a module of",
    "<part_of": "includes, contains, consists of",
    "works_at": "works at, works for, work at, work for, is employed by, is employed at",
    "works_on": "works on, work on, is working on, are working on, worked on, maintains, maintain",
    "<works_on": "is maintained by, are maintained by, maintained by",
    "owns": "owns, own, is owner of, is the owner of",
    "<owns": "is owned by, are owned by, owned by",
    "replaces": "replaces, replace, replaced, has replaced, supersedes, superseded",
    "<replaces": "is replaced by, was replaced by, replaced by, is superseded by, was superseded by, superseded by",
    "is_a": "is a, is an, is a kind of, is an instance of",
    "located_in": "is located in, is in, are in, lives in, live in, is based in, are based in, resides in,"
    " is defined in,"
    " are defined in, is implemented in, is declared in, is stored in, are stored in, is hosted in",
    "calls": "calls, call, invokes, invoke",
    "<calls": "is called by, called by, is invoked by",
    "imports": "imports, import",
    "<imports": "is imported by, imported by",
    "fixed_by": "is fixed by, was fixed by, were fixed by, fixed by",
    "<fixed_by": "fixes, fixed",
    "created_by": "is created by, was created by, created by, is written by, was written by, written by, was made by,"
    " made by, was built by, built by, authored by, was founded by, was designed by, designed by",
    "<created_by": "created, creates, wrote, built, authored, founded, designed, invented",
}
_MEANINGS = {
    phrase.strip(): (predicate.lstrip("<"), predicate.startswith("<"))
    for predicate, phrases in _PHRASES.items()
    for phrase in phrases.split(",")
}
PREDICATES = tuple(dict.fromkeys(predicate.lstrip("<") for predicate in _PHRASES))

# Words that do not affect the relation.
_FILLERS = frozenset(
    {
        "the", "a", "an", "our", "its", "their", "his", "her", "my", "your", "now", "also", "currently", "mostly",
        "directly", "still", "already", "both", "mainly", "primarily", "always", "internally", "just", "either",
    }
)  # fmt: skip
WORDS_MAX = 8
# These predicates apply only if the name ends the phrase. In "is a Django app", Django is not the object.
WHOLE_OBJECTS = frozenset({"is_a", "owns", "created_by", "fixed_by", "works_at"})


class Mentioned(NamedTuple):
    """An entity mentioned in one fact. `stated` is true if the caller declared it in `meta`."""

    name: str
    kind: str
    stated: bool


class Related(NamedTuple):
    """A relation between two entities of a fact, given by their indexes in `mentions`."""

    subject: int
    predicate: str
    object: int


class Extracted(NamedTuple):
    """The entities and relations of one fact, in the order in which they were found."""

    mentions: tuple[Mentioned, ...]
    relations: tuple[Related, ...]


def rank_kind(kind: str, *, stated: bool) -> int:
    """Rank an entity kind. If an entity has several kinds, the one with the lowest rank is shown."""
    return _RANKS.get(kind, -1) - (len(KINDS) if stated else 0)


def extract(content: str, tags: list[str], meta: str | None) -> Extracted:
    collector = _Collector()
    readable = _collect_stated(collector, meta)
    # Skip a tag that repeats an entity's kind. A "person" entity would relate every person to every other.
    kinds = {mention.kind for mention in collector.mentions if mention.stated}
    for tag in tags:
        if not kinds or name_patterns.clean_name(tag.lower()) not in kinds:
            collector.add_entity(tag, "tag")
    if content not in readable:
        _collect_from_text(collector, *_split_section(content, meta))
    return Extracted(tuple(collector.mentions), tuple(collector.relations))


def format_relation(subject: str, predicate: str, object_: str) -> str:
    return f"{subject} {predicate.replace('_', ' ')} {object_}"


class _Collector:
    """The distinct entities and relations found so far, up to the limits."""

    def __init__(self) -> None:
        self.mentions: list[Mentioned] = []
        self.relations: dict[Related, None] = {}
        self._places: dict[str, int] = {}

    def add_entity(self, raw_name: str, kind: str, *, stated: bool = False) -> int | None:
        """Add an entity and return its index. Return None if the name is invalid or the limit is reached."""
        name = name_patterns.clean_name(raw_name)
        if name is None:
            return None
        key = name_patterns.make_comparison_key(name)
        place = self._places.get(key)
        if place is None:
            if len(self.mentions) == ENTITIES_PER_FACT_MAX or not key.strip():
                return None
            place = self._places[key] = len(self.mentions)
            self.mentions.append(Mentioned(name, kind, stated))
            return place
        before = self.mentions[place]
        if rank_kind(kind, stated=stated) < rank_kind(before.kind, stated=before.stated):
            self.mentions[place] = Mentioned(before.name, kind, stated)
        return place

    def add_relation(self, subject: int | None, predicate: str, object_: int | None, *, swapped: bool) -> None:
        """Add a relation between two entity indexes, unless one is missing or they are equal."""
        if subject is None or object_ is None or subject == object_:
            return
        if len(self.relations) < RELATIONS_PER_FACT_MAX:
            ends = (object_, subject) if swapped else (subject, object_)
            self.relations[Related(ends[0], predicate, ends[1])] = None


# Entities and relations that callers declare in `meta`. Malformed declarations are ignored.


def _collect_stated(collector: _Collector, meta: str | None) -> set[str]:
    """Collect the declarations in `meta`. Return the sentences that would only repeat a declared relation."""
    if meta is None or not ('"entit' in meta or '"relation' in meta):
        return set()
    fields: dict[str, Any] = msgspec.json.decode(meta)
    for entry in _iter_objects(fields.get("entities")):
        _collect_stated_entity(collector, entry.get("name"), entry.get("kind"))
    # Imports from other memory systems use these keys.
    _collect_stated_entity(collector, fields.get("entity"), fields.get("entity_type"))
    readable = set()
    for entry in _iter_objects(fields.get("relations")):
        readable |= _collect_stated_relation(
            collector, entry.get("subject"), entry.get("predicate"), entry.get("object")
        )
    for entry in _iter_objects([fields.get("relation")]):
        readable |= _collect_stated_relation(collector, entry.get("from"), entry.get("type"), entry.get("to"))
    return readable


def _iter_objects(entries: object) -> Iterator[dict[str, Any]]:
    if isinstance(entries, list):
        yield from (entry for entry in entries[:_STATED_MAX] if isinstance(entry, dict))


def _collect_stated_entity(collector: _Collector, name: object, kind: object) -> None:
    if isinstance(name, str):
        clean_kind = name_patterns.clean_name(kind.lower()) if isinstance(kind, str) else None
        has_kind = clean_kind is not None and len(clean_kind) <= limits.TYPE_CHARS_MAX
        collector.add_entity(name, clean_kind if has_kind and clean_kind is not None else "name", stated=has_kind)


def _collect_stated_relation(collector: _Collector, subject: object, predicate: object, object_: object) -> set[str]:
    if not (isinstance(subject, str) and isinstance(predicate, str) and isinstance(object_, str)):
        return set()
    meaning = normalize_predicate(predicate) if len(predicate) <= limits.TYPE_CHARS_MAX else None
    if meaning is None:
        return set()
    collector.add_relation(
        collector.add_entity(subject, "name"), meaning[0], collector.add_entity(object_, "name"), swapped=meaning[1]
    )
    return {format_relation(subject, predicate, object_), f"{subject} {predicate} {object_}"}


# Entities and relations in the text.


def _split_section(content: str, meta: str | None) -> tuple[list[str], str]:
    """Return an imported section's own headings, including bold lines, and its text. Other facts have no headings.

    The outer headings and the keys of the front matter are left out, because they would link unrelated names.
    """
    if meta is None or '"path"' not in meta:
        return [], content
    fields = msgspec.json.decode(meta)
    if isinstance(front_matter := fields.get("front_matter"), dict):
        content = _FIELD_LABEL.sub(lambda label: "" if label[1] in front_matter else label[0], content)
    path = fields.get("path")
    if not path or not isinstance(path, list):
        return [], content
    first_line = content.partition("\n")[0]
    headings = " > ".join(map(str, path))
    before, label, _ = f"{first_line}:".partition(f"{headings}:")
    if not label or (before and not before.endswith((" > ", "] "))):
        return [], content
    text = content[len(before) + len(label) :][:EXTRACTED_CHARS_MAX]
    return [str(path[-1]), *_BOLD_LINE.findall(text)[:ENTITIES_PER_FACT_MAX]], _BOLD_LINE.sub("", text)


def _parse_sentences(text: str) -> list[Sentence]:
    return [sentence for sentence in sentences.read_sentences(text[:EXTRACTED_CHARS_MAX]) if sentence.items]


def _parse_heading(heading: str, body: list[Sentence]) -> list[Sentence]:
    """Parse a heading. In title case, its capitals do not indicate names: "Root Cause" looks like "Ada Lovelace".

    A name is then kept only if its spelling shows it, or if the body uses it as a name.
    """
    parsed = _parse_sentences(heading)
    lowercase = {word for word in heading.split() if word.isalpha() and word.islower()}
    if not lowercase.issubset(word_lists.PLAIN_WORDS):
        return parsed
    if body and body[0].items[0] in _PERSONAL_PRONOUNS:  # it can only refer to the heading
        return parsed
    confirmed = {
        name.name
        for sentence in body
        for place, name in _list_capitalised_names(sentence)
        if not _has_name_spelling(name.name) and (not name.unsure or _acts_like_a_name(sentence.items, place))
    }
    for sentence in parsed:
        for place, name in reversed(_list_capitalised_names(sentence)):
            words = name.name.split()
            if confirmed.isdisjoint((name.name, words[0], words[-1])):
                sentence.items[place : place + 1] = [
                    Name(word, "name") if _has_name_spelling(word) and not heading.isupper() else word.lower()
                    for word in words
                ]
    return parsed


def _has_name_spelling(word: str) -> bool:
    """Check for one word that title case does not explain: `JWT`, `PostgreSQL`, `EC2`."""
    return len(word) > 1 and " " not in word and (word.isupper() or sentences.is_name_anywhere(word))


def _collect_from_text(collector: _Collector, headings: list[str], text: str) -> None:
    body = _parse_sentences(text)
    parsed = [sentence for heading in headings for sentence in _parse_heading(heading, body)] + body
    if next(_iter_names(parsed), None) is None:
        return
    _demote_doubtful_names(parsed)
    if next(_iter_names(parsed), None) is None:
        return
    _expand_short_names(parsed)
    triples = [triple for sentence in parsed if not sentence.question for triple in _find_triples(sentence.items)]
    for subject, predicate, object_ in triples:
        _infer_kinds_from_relation(subject, predicate, object_)
    places = {name: collector.add_entity(name.name, name.kind) for name in _iter_names(parsed)}
    for subject, predicate, object_ in triples:
        collector.add_relation(places[subject], predicate, places[object_], swapped=False)


def _iter_names(parsed: list[Sentence]) -> Iterator[Name]:
    return (item for sentence in parsed for item in sentence.items if isinstance(item, Name))


def _demote_doubtful_names(parsed: list[Sentence]) -> None:
    """Turn capitalised names back into plain words if capitalisation alone is too weak as evidence."""
    signs = word_lists.NOUN_CAPITAL_WORDS.intersection(chain.from_iterable(sentence.items for sentence in parsed))
    nouns_capital = len(signs) >= _NOUN_CAPITAL_SIGNS
    for sentence in parsed:
        titled = _is_titled(sentence)
        for place, name in _list_capitalised_names(sentence):
            _infer_kind(name, sentence.items, place)
            if titled or sentences.is_number(name.name) or (nouns_capital and _can_be_noun(name)):
                sentence.items[place] = name.name.lower()
    names = list(_iter_names(parsed))
    if not any(name.unsure for name in names):
        return
    sure = {name_patterns.make_comparison_key(name.name) for name in names if not name.unsure}
    sure |= {word for name in names if name.words > 1 for word in name_patterns.make_comparison_key(name.name).split()}
    for sentence in parsed:
        for place, name in _list_capitalised_names(sentence):
            known = not name.unsure or name_patterns.make_comparison_key(name.name) in sure
            if not known and not _acts_like_a_name(sentence.items, place):
                sentence.items[place] = name.name.lower()


def _list_capitalised_names(sentence: Sentence) -> list[tuple[int, Name]]:
    return [(place, item) for place, item in enumerate(sentence.items) if isinstance(item, Name) and item.capital]


def _can_be_noun(name: Name) -> bool:
    """Check whether a name could be an ordinary noun in a language that capitalises nouns."""
    return name.words == 1 and not (name.name.isupper() or sentences.is_name_anywhere(name.name))


def _is_titled(sentence: Sentence) -> bool:
    """Check whether a sentence is in title case or all capitals. If so, its capitals do not indicate names."""
    if sentence.titled or sentence.lower:
        return sentence.titled
    capitals = [item for item in sentence.items if isinstance(item, Name) and item.capital]
    words = sum(name.words for name in capitals)
    if all(name.name.isupper() for name in capitals):
        return words > 1 and words + sum(isinstance(item, str) for item in sentence.items) >= _SHOUTED_WORDS
    return words >= _TITLE_WORDS and BREAK not in sentence.items


def _infer_kind(name: Name, items: Row, place: int) -> None:
    following = items[place + 1] if place + 1 < len(items) else None
    if not name.unsure and name.kind == "name" and following in word_lists.PROJECT_WORDS:
        name.kind = "project"
    if name.kind == "name" and following in word_lists.PERSON_VERBS:
        name.kind = "person"
    if place and name.kind == "name" and items[place - 1] in word_lists.PROJECT_WORDS:
        name.kind = "project"


def _acts_like_a_name(items: Row, place: int) -> bool:
    """Check whether a sentence's first word is used like a name. A common noun would need an article there."""
    words: list[str] = []
    several = False
    for item in items[place + 1 :]:
        if isinstance(item, Name):
            if words not in _LIST_SEPARATORS:
                return _match_predicate(words) is not None and (several or _is_singular(words[0]))
            words = []
            several = True
            continue
        if not words and item in word_lists.NAME_VERBS:
            return True
        if len(words) == WORDS_MAX:
            return False
        words.append(item)
    return False


def _is_singular(verb: str) -> bool:
    return verb in _SINGULAR or verb.endswith(("s", "ed"))


def _expand_short_names(parsed: list[Sentence]) -> None:
    """Expand a single-word name if exactly one longer name in the same fact contains it."""
    longer: dict[str, set[str]] = defaultdict(set)
    for name in _iter_names(parsed):
        if name.capital and name.words > 1:
            words = name_patterns.make_comparison_key(name.name).split()
            longer[words[0]].add(name.name)
            longer[words[-1]].add(name.name)
    for name in _iter_names(parsed):
        full_names = (
            longer.get(name_patterns.make_comparison_key(name.name), ()) if name.capital and name.words == 1 else ()
        )
        if len(full_names) == 1:
            (name.name,) = full_names


def _find_triples(items: Row) -> Iterator[tuple[Name, str, Name]]:
    """Yield the (subject, predicate, object) triples of a sentence, from the words between adjacent names.

    A statement about a list of names (`A, B and C`) applies to each of them.
    """
    subjects: list[Name] = []
    objects: tuple[list[Name], str, bool] | None = None
    words: list[str] = []
    governed = False
    for place, item in enumerate(items):
        if not isinstance(item, Name):
            words.append(item)
            continue
        is_listed = bool(subjects) and words in _LIST_SEPARATORS and not item.possessive
        relation = None if is_listed or governed or not subjects else _find_predicate(words, items, place)
        if is_listed:
            subjects.append(item)
        else:
            objects = (subjects, *relation) if relation else None
            governed = bool(words) and words[-1] in _PREPOSITIONS
            subjects = [item]
        if objects is not None:
            yield from _expand_triples(objects, item)
        words = []


def _find_predicate(words: list[str], items: Row, place: int) -> tuple[str, bool] | None:
    """Return the predicate and direction that `words` express, if the name at `place` is their object."""
    name = items[place]
    relation = _match_predicate(words)
    if relation is None or not isinstance(name, Name) or name.possessive:
        return None
    following = items[place + 1] if place + 1 < len(items) else BREAK
    continues = isinstance(following, Name) or (following[0].isalpha() and following not in word_lists.PLAIN_WORDS)
    return None if continues and relation[0] in WHOLE_OBJECTS else relation


def _expand_triples(relation: tuple[list[Name], str, bool], object_: Name) -> Iterator[tuple[Name, str, Name]]:
    subjects, predicate, swapped = relation
    for subject in subjects:
        if "date" not in {subject.kind, object_.kind} and not subject.possessive:
            yield (object_, predicate, subject) if swapped else (subject, predicate, object_)


def _infer_kinds_from_relation(subject: Name, predicate: str, object_: Name) -> None:
    """Infer entity kinds from a relation. For example, `works_at` relates a person to an organization."""
    if predicate in {"works_at", "works_on"} and subject.kind == "name":
        subject.kind = "person"
    if predicate == "works_at" and object_.kind == "name":
        object_.kind = "organization"
    if predicate == "created_by" and object_.kind == "name":
        object_.kind = "person"


def _match_predicate(words: list[str]) -> tuple[str, bool] | None:
    """Return the predicate for the words between two names, and whether subject and object are swapped."""
    if not 0 < len(words) <= WORDS_MAX:
        return None
    if words[-1] in {"a", "an"} and words[0] == "is":
        significant = [word for word in words if word not in _FILLERS or word in {"a", "an"}]
        if len(significant) == 2:
            return "is_a", False
    return _MEANINGS.get(" ".join(word for word in words if word not in _FILLERS))


def normalize_predicate(predicate: str) -> tuple[str, bool] | None:
    """Map a caller's predicate to the vocabulary. Also return whether subject and object are swapped.

    An unknown predicate is kept in snake case. An invalid one gives None.
    """
    words = predicate.casefold().replace("_", " ").replace("-", " ").split()
    known = _MEANINGS.get(" ".join(words))
    if known is not None:
        return known
    own = "_".join(words)
    return None if not own or not own.isprintable() or own == TOGETHER else (own, False)
