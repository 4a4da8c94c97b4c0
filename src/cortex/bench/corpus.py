"""Seeded synthetic facts and queries, so that every run measures the same work.

Word frequencies follow the Zipf-Mandelbrot law: function words rank first, then software terms, then invented words.
Queries therefore mix rare words with words that appear in many facts, which are expensive for full-text search.
"""

import itertools
import random
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache

PROJECTS = 10
VOCABULARY_WORDS = 4_000

_FACT_WORDS = (8, 30)
_QUERY_WORDS = (3, 8)
_NOISE = 0.2
# Word frequency ranks, from just after the stop words down to words that appear in one fact in fifty.
_FREQUENT = slice(20, 160)
# This offset matches English text, in which about half of all words are function words.
_MANDELBROT = 2.7
_SEED = "cortex benchmark"


def _split_words(text: str) -> tuple[str, ...]:
    return tuple(text.split())


_FUNCTION_WORDS = _split_words(
    "the of and to a in is it that for was on are as with be at this by have from or had not but what all were when "
    "we there can an your which their if do will each about how up out them then she many some so these would other "
    "into has more her two like him see time could no make than first been its who now people my made over did down "
    "only way find use may long little very after called just where most know get through back much before go good "
    "new write our used me man too any day same right look think also around another came come work three must "
    "because does part even place well such here take why things help put years different away again off went old "
    "number every"
)
_WORK_WORDS = _split_words(
    "test user server deploy build file error branch release token config query table index cache key value request "
    "response client service queue worker job schedule invoice customer account payment order price report team "
    "review merge commit version library package module function class method field column row schema migration "
    "backup restore node cluster leader log metric alert limit timeout retry session login password secret role "
    "permission project task ticket sprint meeting decision preference default option setting flag feature bug fix "
    "patch latency memory disk network port host region zone bucket object event message topic stream batch vector "
    "model prompt agent tool editor plugin theme font layout button page form screen mobile browser"
)
_OPENINGS = (
    "when do we",
    "how does the",
    "what is the",
    "why was",
    "where is",
    "which",
    "who decided",
    "what did we say about",
    "is there",
)
_ONSETS = _split_words("b br c cl d dr f fl g gr h j k l m n p pl qu r s sk sl st t tr v w z")
_VOWELS = _split_words("a e i o u ai ea oo ou")
_CODAS = ("", "", "", "l", "m", "n", "r", "s", "t", "nd", "st")


@dataclass(frozen=True)
class Text:
    """A fact to be stored."""

    project: str
    content: str


def make_project_name(number: int) -> str:
    return f"project-{number}"


def generate_facts(count: int, *, label: str = "facts") -> Iterator[Text]:
    """Yield `count` facts spread over all projects. The same label gives the same facts."""
    source = _make_rng(label)
    words, weights = _build_vocabulary()
    for _ in range(count):
        chosen = source.choices(words, cum_weights=weights, k=source.randint(*_FACT_WORDS))
        yield Text(make_project_name(source.randrange(PROJECTS)), " ".join(chosen).capitalize() + ".")


def generate_queries(count: int, known: list[str], *, label: str = "queries") -> list[str]:
    """Return queries of 3 to 8 words. Each has shuffled words from one of the `known` facts, and sometimes noise."""
    source = _make_rng(label)
    words, weights = _build_vocabulary()
    return [_generate_query(source, source.choice(known), words, weights) for _ in range(count)]


def generate_frequent_queries(count: int) -> list[str]:
    """Return queries of 3 to 5 frequent words. These cost the most, because each word appears in many facts."""
    source = _make_rng("frequent queries")
    words, _ = _build_vocabulary()
    return [" ".join(source.sample(words[_FREQUENT], source.randint(3, 5))) for _ in range(count)]


def list_content_words(query: str) -> list[str]:
    """Return a query's words without the function words, unless it has no others."""
    words = query.split()
    return [word for word in words if word not in _FUNCTION_WORDS] or words


def _generate_query(source: random.Random, content: str, words: tuple[str, ...], weights: list[float]) -> str:
    size = source.randint(*_QUERY_WORDS)
    opening = source.choice(_OPENINGS).split()[: size - 2] if source.random() < 0.5 else []
    fact_words = list(dict.fromkeys(content.rstrip(".").lower().split()))
    content_words = [word for word in fact_words if word not in _FUNCTION_WORDS]
    # People mostly search with content words, so two thirds of the words are drawn from those.
    wanted = size - len(opening)
    taken = source.sample(content_words, min(wanted - wanted // 3, len(content_words)))
    rest = [word for word in fact_words if word not in taken]
    taken += source.sample(rest, min(wanted - len(taken), len(rest)))
    if source.random() < _NOISE:
        taken[-1] = source.choices(words, cum_weights=weights)[0]
    return " ".join([*opening, *taken])


@cache
def _build_vocabulary() -> tuple[tuple[str, ...], list[float]]:
    known = dict.fromkeys((*_FUNCTION_WORDS, *_WORK_WORDS))
    source = _make_rng("words")
    while len(known) < VOCABULARY_WORDS:
        known[_invent_word(source)] = None
    return tuple(known), list(itertools.accumulate(1 / (place + _MANDELBROT) for place in range(1, len(known) + 1)))


def _invent_word(source: random.Random) -> str:
    syllables = source.randint(2, 3)
    return "".join(source.choice(_ONSETS) + source.choice(_VOWELS) for _ in range(syllables)) + source.choice(_CODAS)


def _make_rng(label: str) -> random.Random:
    return random.Random(f"{_SEED}: {label}")  # noqa: S311  # seeded for repeatable runs
