"""The turns of an episode, which a prompt is matched against, and the part of a turn that is shown."""

from typing import NamedTuple

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.memory import kept_sessions
from cortex.memory.model import Fact
from cortex.memory.prompts.terms import TermReader

# Two of these fit beside a prompt.
OUTCOME_PASSAGE_CHARS = 340

_DIGEST = compile_lazily(r"(?:^|, )[0-9a-f]{7,40} ")
_SENTENCE_END = compile_lazily(r"(?<=[.!?。])\s+")


class OutcomeTurn(NamedTuple):
    """The prose of one turn, and its topic. The user's prompt is matched, but never shown."""

    prose: str
    commits: str
    asked: str


def split_turns(fact: Fact) -> list[OutcomeTurn]:
    """The turns of an episode. One that no hook wrote is one turn."""
    if not fact.content.startswith("Session in "):
        return [OutcomeTurn(fact.content, "", "")]
    commits: list[str] = []
    texts = []
    for name, _, text in (line.partition(": ") for line in fact.content.split("\n")[1:]):
        if name == kept_sessions.COMMITS:
            commits = list(filter(None, _DIGEST().split(text)))
        elif name != kept_sessions.FILES:
            texts.append(text.strip("“”"))
    prompts = (fact.meta or {}).get("asked")
    asked = [str(prompt) for prompt in prompts] if isinstance(prompts, list) else []
    texts = texts or [""]
    return list(map(OutcomeTurn, texts, _assign(commits, len(texts)), _assign(asked, len(texts))))


def format_turn(turn: OutcomeTurn, reader: TermReader, wanted: set[str]) -> str:
    """A turn with its commits. Of a long one, the sentences that have most of the `wanted` terms."""
    sentences = _SENTENCE_END().split(turn.prose)
    runs = []
    for start in range(len(sentences)):
        end = start + 1
        while end < len(sentences) and len(" ".join(sentences[start : end + 1])) <= OUTCOME_PASSAGE_CHARS:
            end += 1
        runs.append("…" * (start > 0) + " ".join(sentences[start:end]))
        if end == len(sentences):
            break
    best = runs[0] if len(runs) == 1 else max(runs, key=lambda run: len(read_keys(reader, run) & wanted))
    return f"{best} Commits: {turn.commits}".strip() if turn.commits else best


def choose_later_passage(reader: TermReader, fact: Fact, prompt: str, earlier: str) -> str:
    """The part of a later episode that shares most terms with the prompt and with the text that it follows."""
    asked, known = read_keys(reader, prompt), read_keys(reader, earlier)

    def count_shared(turn: OutcomeTurn) -> int:
        keys = read_keys(reader, " ".join(turn))
        return 2 * len(keys & asked) + len(keys & known)

    return format_turn(max(split_turns(fact), key=count_shared), reader, asked | known)


def read_keys(reader: TermReader, text: str) -> set[str]:
    """The terms of a text that say something about its subject."""
    return {term.key for term in reader.read_fact(text) if not term.everyday}


def _assign(texts: list[str], turns: int) -> list[str]:
    """A text for each turn if there are as many; otherwise all of them for each."""
    return texts if len(texts) == turns else [", ".join(texts)] * turns
