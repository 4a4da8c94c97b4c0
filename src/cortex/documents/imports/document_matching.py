"""Matching of the facts that a file no longer contains with the new entries that are their edited versions."""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Sequence
from itertools import accumulate
from typing import Any

from cortex.documents.formats import document_names, likeness
from cortex.documents.formats.items import Item
from cortex.documents.formats.notes import front_matter
from cortex.documents.formats.records import columns
from cortex.documents.stored import file_parts
from cortex.memory.model import Fact

# Only this many new entries and missing facts of a file are compared by their words.
IMPORT_COMPARED_MAX = 2_000
# Each missing fact is compared with the entries that share the most words with it.
_CANDIDATES = 8


class NewEntries:
    """The entries of a file that have no fact yet, by everything that can identify an earlier version."""

    def __init__(self) -> None:
        self.compared: list[Item] = []
        self._by_identity: dict[int, Item | None] = {}

    def add(self, item: Item) -> None:
        is_kept = len(self.compared) < IMPORT_COMPARED_MAX
        if is_kept:
            self.compared.append(item)
        for identity in _list_item_identities(item):
            self._by_identity.setdefault(hash(identity), item if is_kept else None)

    def match(self, gone: Sequence[Fact], name: str, kept_threads: set[str | None]) -> dict[str, Item | None]:
        """Map the ids of the replaced facts to their new versions, if these are in memory.

        `kept_threads` holds the thread of each unchanged entry, or None for one without a thread.
        """
        matched = {
            fact.id: self._by_identity[known]
            for fact in gone
            for known in map(hash, _list_fact_identities(fact, name, kept_threads))
            if known in self._by_identity
        }
        taken = set(map(id, matched.values()))
        facts = [fact for fact in gone if fact.id not in matched and not is_section(fact)][:IMPORT_COMPARED_MAX]
        items = [item for item in self.compared if id(item) not in taken and not is_section(item)]
        similar = dict(_pair_similar(facts, items, name))
        # If nothing else links the two versions of the file, it may be a different export under the same name.
        is_same_file = kept_threads or matched or len(similar) == len(facts) == len(items)
        return matched | similar if is_same_file else matched


class RepeatedEntries:
    """The entries that have the text of an exported fact, but not its id. They count as its duplicates."""

    def __init__(self) -> None:
        self.by_fact_id: dict[str, Item] = {}
        self.rewritten_ids: set[str] = set()
        self._accepted: set[str] = set()

    def note_accepted(self, parts: Sequence[tuple[Item, object]]) -> None:
        """Record which of them passed the checks for secrets and for the user's decisions."""
        if self.by_fact_id:
            self._accepted.update(item.where for item, _ in parts)

    def list_displaced(self) -> list[Item]:
        """Return those whose fact was rewritten by the same import. They remain to be stored."""
        items = [item for fact_id, item in self.by_fact_id.items() if fact_id in self.rewritten_ids]
        return [item for item in items if item.where in self._accepted]


def is_section(entry: Fact | Item) -> bool:
    return document_names.find_document(entry.key, entry.source) is not None


def get_origin(entry: Fact | Item) -> dict[str, Any]:
    """Return what `meta` records about an entry in the database or file that it came from."""
    return origin if isinstance(origin := (entry.meta or {}).get("imported"), dict) else {}


def find_record_id(fact: Fact) -> str | None:
    """Return the record id in the `meta` of a fact without a key, where earlier Cortex versions left it."""
    if fact.key is not None and "recorded_at" not in get_origin(fact):
        return None
    meta = fact.meta or {}
    for values in (get_origin(fact), meta.get("mem0"), meta.get("mcp-memory-service"), meta.get("claude-mem"), meta):
        if isinstance(values, dict) and (name := columns.find_id_column(tuple(values))):
            return str(values[name])
    return None


def _list_item_identities(item: Item) -> Iterator[Hashable]:
    if is_section(item):
        yield "body", _extract_body(item)
        yield from (("above", source) for source in accumulate(str(item.source).split("/"), "{}/{}".format))
    else:
        yield "text", item.content, item.thread, item.valid_from
        yield "undated text", item.content, item.thread
    if item.previous is not None and item.thread != item.previous.thread:
        yield "text as a row", item.previous.content
        yield from _list_item_identities(item.previous)
    if item.former is not None:
        yield "former text", item.former.content
    if item.row is not None:
        yield "row", item.row
    if item.thread is not None and item.seq is not None:
        yield "turn", item.thread, item.seq


def _list_fact_identities(fact: Fact, name: str, kept_threads: set[str | None]) -> Iterator[Hashable]:
    """Yield the identities under which a new entry replaces a fact. The most specific comes last."""
    if is_section(fact):
        body = _extract_body(fact)
        if body == fact.content:  # A heading without text gained subsections.
            yield "above", fact.source
        yield "body", body
        return
    if fact.thread is None:
        yield "text as a row", fact.content
    # A thread that is named after its file may be a different conversation by now.
    if fact.thread is not None and (fact.thread in kept_threads or not fact.thread.startswith(name)):
        yield "turn", fact.thread, fact.seq
    # The same text on another day is a new event, unless the rest of the file shows that its date was corrected.
    if kept_threads or is_undated(fact):
        yield "undated text", fact.content, fact.thread
    yield "text", fact.content, fact.thread, fact.valid_from
    provenance = (fact.meta or {}).get(file_parts.META_KEY)
    yield ("row", str(provenance.get("row"))) if isinstance(provenance, dict) else ("former text", fact.content)


def is_undated(fact: Fact) -> bool:
    return fact.valid_from == fact.recorded_at


def _pair_similar(facts: Sequence[Fact], items: Sequence[Item], name: str) -> Iterator[tuple[str, Item]]:
    """Pair facts and entries with mostly the same words, the most similar first, and then in their order."""
    words = [likeness.split_words(item.content) for item in items]
    old_words = [likeness.split_words(fact.content) for fact in facts]
    # Column names and values that most rows share do not show which row is which.
    common = _find_common_words(words) & _find_common_words(old_words)
    words, old_words = ([own - common or own for own in side] for side in (words, old_words))
    holders: dict[str, list[int]] = defaultdict(list)
    for position, own in enumerate(words):
        for word in own:
            holders[word].append(position)
    pairs = []
    for rank, (fact, own) in enumerate(zip(facts, old_words, strict=True)):
        shared = Counter(position for word in own for position in holders.get(word, ()))
        for position, count in shared.most_common(_CANDIDATES):
            score = 2 * count / (len(own) + len(words[position]))
            if score >= likeness.LIKENESS_MIN and _can_replace(items[position], fact, name):
                pairs.append((-score, rank, fact.id, position))
    taken: set[str | int] = set()
    for _, _, fact_id, position in sorted(pairs):
        if taken.isdisjoint((fact_id, position)):
            taken.update((fact_id, position))
            yield fact_id, items[position]


def _find_common_words(texts: Sequence[frozenset[str]]) -> set[str]:
    """Return the words that occur in several of the texts, and in more than half of them."""
    counts = Counter(word for words in texts for word in words)
    return {word for word, count in counts.items() if count > 1 and 2 * count > len(texts)}


def _can_replace(item: Item, fact: Fact, name: str) -> bool:
    """Check that nothing but the words sets them apart. Entries with different ids, people or dates are different."""
    has_id = fact.key.startswith(f"{name}#") if fact.key else find_record_id(fact) is not None
    if (has_id and item.record_id is not None) or item.origin is not None or item.thread != fact.thread:
        return False
    if fact.key is not None and not has_id and fact.key != item.key:
        return False
    if item.person and not fact.content.startswith(f"{item.person}: ") and file_parts.list_files(fact.meta):
        return False
    return item.valid_from in (None, fact.valid_from) or is_undated(fact)


def is_front_matter(fact: Fact) -> bool:
    """Detect front matter that was stored as text. Earlier versions did that unless it was YAML on line 1."""
    lines = fact.content.split("\n")
    return str(fact.key).endswith("#") and bool(front_matter.extract(lines).properties) and not any(lines)


def _extract_body(fact: Fact | Item) -> str:
    path = (fact.meta or {}).get("path")
    body = fact.content.partition(f"{path[-1]}:")[2].strip() if path and isinstance(path, list) else ""
    return body or fact.content
