"""The filter that spares an erasure from splitting every text into words."""

from itertools import pairwise

import pytest

from cortex.memory.facts.text_lines import PhraseFilter, split_words

TEXTS = [
    "We pay 1,200.50 if load >= 3 && <b>ready_now</b>",
    "Die Straße zur ﬁrma führt am Café vorbei",
    "Я переехала в Казань",
    "我的iPhone15很好",
    "मेरी बहन दिल्ली में रहती है",
    "Он сказал: «да»—и ушёл 𐐨𐐩 домой",
]


@pytest.mark.parametrize("text", TEXTS)
def test_no_text_with_the_phrase_is_rejected(text):
    words = split_words(text)
    phrases = [words[start : start + length] for start in range(len(words)) for length in (1, 2, 5)]

    assert [phrase for phrase in phrases if not PhraseFilter([phrase]).may_match(text)] == []


def test_text_without_a_phrase_is_rejected():
    phrases = PhraseFilter([split_words("I moved to Porto"), split_words("Я переехала в Казань")])

    assert not phrases.may_match("To Porto, I moved")
    assert not phrases.may_match("В Казань я переехала")


def test_phrase_is_found_among_more_letters_than_fit_a_byte():
    words = [chr(code) + chr(code + 1) for code in range(ord("가"), ord("가") + 400, 2)]
    phrases = PhraseFilter(list(pairwise(words)))

    assert [pair for pair in pairwise(words) if not phrases.may_match(", ".join(pair))] == []
