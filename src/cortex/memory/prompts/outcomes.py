"""The parts of an episode that a prompt is matched against and that are shown: commit subjects and prose."""

import re
from collections.abc import Iterator

from cortex.db.connect import Tx
from cortex.memory import kept_sessions
from cortex.memory.prompts.terms import TermReader, extract_request
from cortex.quoting import abridge

# Three of these fit beside a prompt.
OUTCOME_PASSAGE_CHARS = 240

_DIGEST = re.compile(r"(^|, )[0-9a-f]{7,40} ")
_SENTENCE_END = re.compile(r"(?<=[.!?。])\s+")


def split_outcome(content: str) -> Iterator[str]:
    """Overlapping runs of sentences. In a short session the commit subjects, which name its topic, open each run."""
    commits, paragraphs = _parse(content)
    topic = f"{commits}: " if commits and len(paragraphs) == 1 and len(commits) < OUTCOME_PASSAGE_CHARS // 3 else ""
    if commits and not topic:
        paragraphs = [*paragraphs, commits]
    for paragraph in paragraphs:
        sentences = _SENTENCE_END.split(paragraph)
        for start in range(len(sentences)):
            end = start + 1
            while end < len(sentences) and len(topic + " ".join(sentences[start : end + 1])) <= OUTCOME_PASSAGE_CHARS:
                end += 1
            yield abridge(topic + "…" * (start > 0) + " ".join(sentences[start:end]), 2 * OUTCOME_PASSAGE_CHARS)
            if end == len(sentences):
                break


def choose_passage(tx: Tx, content: str, prompt: str, earlier: str) -> str:
    """The part of a later outcome that shares most words with the prompt and with the text that it follows."""
    reader = TermReader(tx, prompt)

    def read_keys(text: str) -> set[str]:
        return {term.key for term in reader.read_fact(text) if not term.everyday}

    asked, known = read_keys(extract_request(prompt)), read_keys(earlier)
    passages = {text: read_keys(text) for text in split_outcome(content)}
    return max(
        passages, key=lambda text: 2 * len(passages[text] & asked) + len(passages[text] & known), default=content
    )


def _parse(content: str) -> tuple[str, list[str]]:
    """The commit subjects, and a paragraph for each turn. An episode that no hook wrote is one paragraph."""
    if not content.startswith("Session in "):
        return "", [". ".join(line.rstrip(".") for line in content.splitlines() if line.strip())]
    commits, paragraphs = "", []
    for name, _, text in (line.partition(": ") for line in content.split("\n")[1:]):
        if name == kept_sessions.COMMITS:
            commits = _DIGEST.sub(r"\1", text)
        elif name != kept_sessions.FILES:
            paragraphs.append(text.strip("“”"))
    return commits, paragraphs
