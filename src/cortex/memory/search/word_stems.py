"""The stems by which two texts are compared word for word."""

from cortex.memory.index.full_text import stem_word
from cortex.memory.search.near_duplicates import extract_words


def extract_stems(text: str) -> set[str]:
    return set(map(stem_word, extract_words(text)))
