"""The share of a question's evidence that is in the text which a model gets, from `recall` and from two baselines."""

import re
import statistics
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from cortex.base import limits
from cortex.base.quoting import quote_lines, read_quoted
from cortex.bench import figures
from cortex.bench.figures import Figure
from cortex.bench.retrieval.collection import Collection, Question
from cortex.client.api import SyncCortex
from cortex.memory.index.full_text import STOP_WORDS
from cortex.memory.model import Fact
from cortex.memory.recall import chat

BUDGETS = (800, 2_000, 6_000)
RECALL = "recall"
TOP_HITS = "top hits"
USER_HITS = "hits among the user's messages"

_TARGET_BUDGET = 2_000
_LOSS_TARGET = figures.at_most(0.02)
_ALL = "evidence"
_ASSISTANT = "assistant's evidence"
_WORD = re.compile(r"[^\W_]+")
_SENTENCE_END = re.compile(r"\n|(?<=[^\W\d][.!?])\s")


def measure_evidence(memory: SyncCortex, collection: Collection) -> Iterator[Figure]:
    """Ask the questions of a collection whose parts are the users of `memory`."""
    turns = {(document.part, document.id): document.text for document in collection.documents}
    shares: dict[tuple[str, int, str], list[float]] = defaultdict(list)
    for question in collection.questions:
        evidence = [turns[question.part, turn_id] for turn_id in question.relevant]
        for method, budget, text in _write_texts(memory, question):
            share = score_text(text, evidence, question.answer)
            shares[_ALL, budget, method].append(share)
            if all(turn.startswith("assistant: ") for turn in evidence):
                shares[_ASSISTANT, budget, method].append(share)
    means = {key: statistics.fmean(values) for key, values in shares.items()}
    for (group, budget, method), mean in sorted(means.items()):
        yield figures.make_figure(f"{method}: {group} in {budget:,} tokens", "", [mean])
    baseline = max(means[_ALL, _TARGET_BUDGET, method] for method in (TOP_HITS, USER_HITS))
    loss = round(baseline - means[_ALL, _TARGET_BUDGET, RECALL], 4)
    name = f"better baseline minus {RECALL}: {_ALL} in {_TARGET_BUDGET:,} tokens"
    yield figures.make_figure(name, "", [loss], _LOSS_TARGET)


def score_text(text: str, evidence: Sequence[str], answer: str) -> float:
    """Return the share of the evidence turns whose answering sentences are all in one quotation of the text."""
    quotations = [_join_words(read_quoted(line[line.index('"') :])) for line in text.split("\n") if '"' in line]
    count = 0
    for turn in evidence:
        needed = [_join_words(part) for part in _find_answering_parts(turn.partition(": ")[2], answer)]
        count += any(all(part in quotation for part in needed) for quotation in quotations)
    return count / len(evidence)


def _find_answering_parts(turn: str, answer: str) -> list[str]:
    """Return few sentences that have all of the answer's words in a turn.

    If the turn has under half of those words, the answer is inferred from an unknown part, so all of it is needed.
    """
    words = _collect_words(answer) - STOP_WORDS
    missing = words & _collect_words(turn)
    if not missing or 2 * len(missing) < len(words):
        return [turn]
    sentences = _SENTENCE_END.split(turn)
    parts = []
    while missing:
        parts.append(max(sentences, key=lambda sentence: len(missing & _collect_words(sentence))))
        missing -= _collect_words(parts[-1])
    return parts


def _collect_words(text: str) -> set[str]:
    return set(_WORD.findall(text.lower()))


def _join_words(text: str) -> str:
    return f" {' '.join(_WORD.findall(text))} "


def _write_texts(memory: SyncCortex, question: Question) -> Iterator[tuple[str, int, str]]:
    user = memory.for_user(question.part)
    baselines = {
        TOP_HITS: user.search(question.text, top_k=limits.TOP_K_MAX),
        USER_HITS: user.search(question.text, top_k=limits.TOP_K_MAX, meta={"role": "user"}),
    }
    for budget in BUDGETS:
        yield RECALL, budget, user.recall(question.text, max_tokens=budget).text
        for method, hits in baselines.items():
            yield method, budget, _pack_whole((hit.fact for hit in hits), budget)


def _pack_whole(facts: Iterable[Fact], room: int) -> str:
    """Quote each fact that still fits in `room` tokens, with its date."""
    lines = []
    for fact in facts:
        line = f"\n- [{fact.valid_from[:10]}] {quote_lines(fact.content)}"
        if (tokens := chat.estimate(line)) <= room:
            lines.append(line)
            room -= tokens
    return "".join(lines)
