"""The stems by which two texts are compared word for word."""

from cortex.memory.index.stemming import stem_word
from cortex.memory.search.near_duplicates import extract_words


def extract_stems(text: str) -> set[str]:
    return set(map(stem_word, extract_words(text)))
