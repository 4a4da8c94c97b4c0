"""Scoring of the hooks' output for a question against the story's labels."""

import re
from collections.abc import Container, Mapping
from typing import Annotated, Literal, NamedTuple

from msgspec import Meta, Struct

from cortex.base import token_count
from cortex.bench.month.records import HookTexts
from cortex.bench.month.story import Story, StoryQuestion, StoryStore, has_marker

type _Place = Literal["start", "prompt"]
type _Noise = Literal["status", "junk", "repeat"]

_QUOTED = r'"(?:[^"\\\n]|\\.)*"'
# Matches `[7f3a9c2e decision 2d] "text"` anywhere in a line.
_FACT = re.compile(rf'\[([0-9a-f]{{8}})\b(?:{_QUOTED}|[^]"\n])*\][^"\[\n]*({_QUOTED})')
_ESCAPE = re.compile(r"\\(.)")
# The version given to captured text that matches only an `outdated` marker. Such markers do not identify a version.
_EARLIER = 0


class ShownLine(Struct, frozen=True, kw_only=True):
    """One fact in the output of a hook."""

    place: _Place
    id: str
    text: str
    is_captured: Annotated[bool, Meta(description="Saved by a hook, such as an outcome or a lesson.")]
    current: Annotated[list[str], Meta(description="The subjects whose latest version this line states.")]
    outdated: Annotated[list[str], Meta(description="The subjects for which this line states an earlier version.")]
    noise: _Noise | None


class JudgedQuestion(Struct, frozen=True, kw_only=True):
    """The result for one question, with the lines that the hooks showed in its session."""

    prompt: str
    subject: str
    result: Literal["right", "only outdated", "nothing"]
    is_pointed: Annotated[bool, Meta(description="No line has the answer, but a pointer leads to it.")]
    outdated_alone: Annotated[
        list[str], Meta(description="The subjects for which the prompt hook showed only an outdated version.")
    ]
    start_tokens: int
    prompt_tokens: int
    lines: list[ShownLine]
    at_start: str
    at_prompt: str


class _Statement(NamedTuple):
    subject: str
    version: int


class LineJudge:
    """A judge that identifies stored facts by id and label, and captured text by the questions' marker strings."""

    def __init__(self, story: Story, labels: Mapping[str, StoryStore]) -> None:
        self._labels = labels
        self._latest = story.find_latest_versions()
        self._right: dict[str, list[str]] = {}
        self._outdated: dict[str, list[str]] = {}
        for question in story.questions:
            self._right.setdefault(question.subject, []).extend(question.right)
            self._outdated.setdefault(question.subject, []).extend(question.outdated)

    def judge_question(self, question: StoryQuestion, texts: HookTexts) -> JudgedQuestion:
        seen: set[_Statement | str] = set()
        at_start = self._judge_output("start", texts.at_start, seen, pointers=())
        at_prompt = self._judge_output("prompt", texts.at_prompt, seen, pointers=texts.opened)
        lines = at_start + at_prompt
        is_right = any(question.subject in line.current and has_marker(line.text, question.right) for line in lines)
        is_outdated = any(question.subject in line.outdated for line in lines)
        corrected = {subject for line in at_prompt for subject in line.current}
        return JudgedQuestion(
            prompt=question.prompt,
            subject=question.subject,
            result="right" if is_right else "only outdated" if is_outdated else "nothing",
            is_pointed=not is_right and any(has_marker(text, question.right) for text in texts.opened.values()),
            outdated_alone=sorted({subject for line in at_prompt for subject in line.outdated} - corrected),
            start_tokens=token_count.count(texts.at_start),
            prompt_tokens=token_count.count(texts.at_prompt),
            lines=lines,
            at_start=texts.at_start,
            at_prompt=texts.at_prompt,
        )

    def _judge_output(
        self, place: _Place, output: str, seen: set[_Statement | str], *, pointers: Container[str]
    ) -> list[ShownLine]:
        """Judge one hook's output. `seen` holds the statements and texts that the session has been shown."""
        facts = [
            (fact_id, _ESCAPE.sub(r"\1", quoted[1:-1]).replace("&lt;", "<"))
            for fact_id, quoted in _FACT.findall(output)
        ]
        # A pointer's label names a subject, and states nothing about it.
        statements = [[] if fact_id in pointers else self._find_statements(fact_id, text) for fact_id, text in facts]
        # An outdated fact needs its correction next to it, so showing the correction again does not count as a repeat.
        for subject, version in (statement for stated in statements for statement in stated):
            if version != self._latest[subject]:
                seen.discard(_Statement(subject, self._latest[subject]))
        lines = []
        for (fact_id, text), stated in zip(facts, statements, strict=True):
            contents: list[_Statement | str] = [*stated] or [text]
            label = self._labels.get(fact_id)
            noise: _Noise | None = "repeat" if seen.issuperset(contents) else None
            if label is not None and label.subject is None:
                noise = "status" if label.role == "status" else "junk"
            seen.update(contents)
            lines.append(
                ShownLine(
                    place=place,
                    id=fact_id,
                    text=text,
                    is_captured=label is None,
                    current=[subject for subject, version in stated if version == self._latest[subject]],
                    outdated=[subject for subject, version in stated if version != self._latest[subject]],
                    noise=noise,
                )
            )
        return lines

    def _find_statements(self, fact_id: str, text: str) -> list[_Statement]:
        if (label := self._labels.get(fact_id)) is not None:
            return [_Statement(label.subject, label.version)] if label.subject and label.version else []
        statements = []
        for subject, right in self._right.items():
            if has_marker(text, right):
                statements.append(_Statement(subject, self._latest[subject]))
            elif has_marker(text, self._outdated[subject]):
                statements.append(_Statement(subject, _EARLIER))
        return statements
