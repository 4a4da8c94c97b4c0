"""Splitting of episodes into turns to match against a prompt, and selection of the passage to show."""

from typing import NamedTuple

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.memory import kept_sessions
from cortex.memory.model import Fact
from cortex.memory.prompts.terms import TermReader

# Two passages of this length fit in the budget of a prompt hook.
OUTCOME_PASSAGE_CHARS = 340

_DIGEST = compile_lazily(r"(?:^|, )[0-9a-f]{7,40} ")
_SENTENCE_END = compile_lazily(r"(?<=[.!?。])\s+")


class OutcomeTurn(NamedTuple):
    """One turn of an episode. `asked` is the user's prompt, which is matched but never shown."""

    prose: str
    commits: str
    asked: str


def split_turns(fact: Fact) -> list[OutcomeTurn]:
    """Split an episode into turns. An episode that was not written by a hook is a single turn."""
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
    """Format a turn with its commits. A long turn is reduced to the sentences with the most `wanted` terms."""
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
    prompt_keys, earlier_keys = read_keys(reader, prompt), read_keys(reader, earlier)

    def count_shared(turn: OutcomeTurn) -> int:
        keys = read_keys(reader, " ".join(turn))
        return 2 * len(keys & prompt_keys) + len(keys & earlier_keys)

    return format_turn(max(split_turns(fact), key=count_shared), reader, prompt_keys | earlier_keys)


def read_keys(reader: TermReader, text: str) -> set[str]:
    return {term.key for term in reader.read_fact(text) if not term.everyday}


def _assign(texts: list[str], turns: int) -> list[str]:
    """Assign one text to each turn if the counts match. Otherwise give every turn all the texts."""
    return texts if len(texts) == turns else [", ".join(texts)] * turns
