"""The words of a fact, and the texts that have them in any inflection."""

from typing import NamedTuple

from cortex.db.connect import Tx
from cortex.memory.facts import lookup
from cortex.memory.index import full_text, languages, unspaced
from cortex.memory.index.full_text import list_stems, stem_word
from cortex.memory.model import Fact
from cortex.memory.projects import projects
from cortex.memory.updates.wording import FILLERS

# If search does not know a language's endings, as with Turkish, a word's last letters count as its ending.
_ENDING_CHARS = 3
_STEM_CHARS_MIN = 6
_HOLDERS = (
    f"SELECT {lookup.COLUMNS} {lookup.FROM} WHERE r.retired_at IS NULL"
    " AND r.id IN (SELECT rowid FROM revision_fts WHERE revision_fts MATCH ?)"
)


class Keyword(NamedTuple):
    """A word or a pair of unspaced characters. Any word that begins with `prefix` is a form of it."""

    word: str
    prefix: str | None

    def occurs_in(self, text: str) -> bool:
        if unspaced.contains_any(self.word):
            return self.word in text
        stems = list_stems(text)
        has_form = self.prefix is not None and f" {stem_word(self.prefix)}" in " ".join(["", *stems])
        return has_form or stem_word(self.word) in stems

    def find_holders(self, tx: Tx, project: str) -> list[Fact]:
        numbers = (projects.find_number(tx, project) or 0,)
        expression = full_text.match_word(self.word, numbers)
        if self.prefix is not None:
            expression = full_text.match_phrases([f'"{self.word}"', f'"{self.prefix}" *'], numbers, full_text.FACTS)
        return list(map(lookup.decode_fact, tx.execute(_HOLDERS, (expression,))))


def list_keywords(text: str) -> list[Keyword]:
    terms, pairs = full_text.list_terms(text)
    latin = languages.detect_latin(full_text.list_words(text), full_text.STOP_WORDS)
    keywords = [Keyword(pair, None) for pair in pairs]
    for word in unspaced.list_spaced_parts(terms):
        prefix = languages.find_stem(word, latin)
        if prefix is None and len(word) > languages.STEM_CHARS_MIN and word.isalpha():
            prefix = word[: max(_STEM_CHARS_MIN, len(word) - _ENDING_CHARS)]
        if len(word) > 1 and word not in FILLERS:
            keywords.append(Keyword(word, prefix))
    return keywords
