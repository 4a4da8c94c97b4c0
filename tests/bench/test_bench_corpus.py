"""The benchmark corpus is deterministic and resembles real facts and queries."""

import hashlib
from collections import Counter

import pytest

from cortex.bench import corpus


def words_of(text: str) -> list[str]:
    return text.rstrip(".").lower().split()


def test_facts_are_identical_on_every_machine() -> None:
    made = "\n".join(f"{text.project} {text.content}" for text in corpus.generate_facts(1_000))

    digest = hashlib.sha256(made.encode()).hexdigest()

    assert digest == "1b46253dcd9df1c89c4f2627b33a256f9685b4323836ee97a6979532e1cdb135"


def test_smaller_corpus_is_a_prefix_of_a_larger_one() -> None:
    larger = list(corpus.generate_facts(50))

    smaller = list(corpus.generate_facts(20))

    assert larger[:20] == smaller


def test_another_label_gives_other_facts() -> None:
    facts = set(corpus.generate_facts(50))

    others = set(corpus.generate_facts(50, label="others"))

    assert set() == facts & others


def test_facts_have_8_to_30_words_and_cover_every_project() -> None:
    facts = list(corpus.generate_facts(500))

    sizes = {len(words_of(text.content)) for text in facts}

    assert min(sizes) == 8
    assert max(sizes) == 30
    assert {corpus.make_project_name(number) for number in range(corpus.PROJECTS)} == {text.project for text in facts}


def test_word_frequencies_are_skewed() -> None:
    facts = [set(words_of(text.content)) for text in corpus.generate_facts(2_000)]

    standing = Counter(word for words in facts for word in words)

    assert 0.4 < standing["the"] / 2_000 < 0.6
    assert 0.01 < standing["error"] / 2_000 < 0.05
    assert sum(count <= 20 for count in standing.values()) > len(standing) / 2


def test_queries_have_3_to_8_words_and_are_deterministic() -> None:
    known = [text.content for text in corpus.generate_facts(200)]

    queries = corpus.generate_queries(300, known)

    sizes = {len(query.split()) for query in queries}
    assert min(sizes) == 3
    assert max(sizes) == 8
    assert queries == corpus.generate_queries(300, known)


@pytest.mark.parametrize("size", [3, 5, 8])
def test_queries_contain_words_from_the_corpus(size: int) -> None:
    known = [text.content for text in corpus.generate_facts(200)]
    vocabulary = {word for content in known for word in words_of(content)}

    asked = [query.split() for query in corpus.generate_queries(300, known) if len(query.split()) == size]

    assert all(vocabulary & set(words) for words in asked)


def test_frequent_queries_match_many_facts() -> None:
    facts = [set(words_of(text.content)) for text in corpus.generate_facts(1_000)]

    queries = corpus.generate_frequent_queries(50)

    found = [sum(bool(words & set(query.split())) for words in facts) for query in queries]
    assert queries == corpus.generate_frequent_queries(50)
    assert min(found) > 50
