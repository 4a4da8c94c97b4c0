"""The runner that plays each story with each kind of agent, and scores the hooks' output on day 31."""

import re
import statistics
import time
from collections.abc import Container, Mapping
from contextlib import nullcontext
from pathlib import Path
from typing import Annotated, Literal, NamedTuple

import msgspec
from msgspec import Meta, Struct, structs

from cortex.base import times, token_count
from cortex.base.progress import Progress
from cortex.base.system import files
from cortex.base.system.git_program import find_git
from cortex.bench import machine
from cortex.bench.figures import Machine, Task
from cortex.bench.month import story
from cortex.bench.month.story import (
    AGENTS,
    AgentKind,
    HookTexts,
    PlayOrder,
    PlayRecord,
    Story,
    StoryQuestion,
    StoryStore,
    has_marker,
    read_story,
)
from cortex.bench.probe_process import measure
from cortex.bench.steps import Options, StepCounter, make_temporary_folder
from cortex.errors import Invalid, Unavailable
from cortex.sessions.kept import kept_sessions

BENCH_MONTH_SECONDS = 3_600
BENCH_MONTH_BYTES = 64 << 20

STORIES = Path(__file__).parent.parent / "data" / "month"
_QUICK_QUESTIONS = 3

type _Place = Literal["start", "prompt"]
type _Noise = Literal["status", "junk", "repeat"]

_QUOTED = r'"(?:[^"\\\n]|\\.)*"'
# Matches `[7f3a9c2e decision 2d] "text"` anywhere in a line.
_FACT = re.compile(rf'\[([0-9a-f]{{8}})\b(?:{_QUOTED}|[^]"\n])*\][^"\[\n]*({_QUOTED})')
_ESCAPE = re.compile(r"\\(.)")
# The version given to captured text that matches only an `outdated` marker. Such markers do not identify a version.
_EARLIER = 0


class ReviewScore(Struct, frozen=True, kw_only=True):
    """The effort needed for an error-free review of the month, and the scores before and after that review."""

    items: int
    keystrokes: int
    right: int
    any_outdated_before: Annotated[
        int, Meta(description="Questions that were shown an outdated fact on their subject.")
    ]
    any_outdated: int
    briefing_repeats_before: Annotated[int, Meta(description="The highest number of repeats in one briefing.")]
    briefing_repeats: int


class MonthScore(Struct, frozen=True, kw_only=True):
    """One story played by one kind of agent. `right` and `only_outdated` count questions."""

    story: str
    origin: str
    agent: AgentKind
    embedder: str | None
    sessions: int
    facts: Annotated[int, Meta(description="Distinct facts that the agent stored.")]
    replaced: Annotated[int, Meta(description="Updates for which the agent ended the outdated fact.")]
    questions: int
    right: int
    pointed: Annotated[int, Meta(description="Other questions, whose answer is behind a pointer.")]
    only_outdated: int
    outdated_alone: Annotated[int, Meta(description="Prompts that showed an outdated fact without its correction.")]
    lines: int
    noise_lines: int
    captured_lines: int
    start_tokens: Annotated[float, Meta(description="Mean per session.")]
    prompt_tokens: Annotated[float, Meta(description="Mean per prompt.")]
    problems: Annotated[list[str], Meta(description="Failed hooks and tool calls.")]
    review: ReviewScore | None = None


class MonthResult(Struct, frozen=True, kw_only=True):
    """The result of the suite."""

    suite: str
    started_at: str
    seconds: float
    machine: Machine
    runs: list[MonthScore]


def run(options: Options, progress: Progress) -> MonthResult:
    """Play the story `options.data`, or all bundled stories. Raises Invalid for an invalid story or agent."""
    started_at = times.now()
    started = time.monotonic()
    agents = [agent for agent in AGENTS if options.agent in {"", agent}]
    if not agents:
        raise Invalid(f"unknown agent {options.agent!r}", f"choose one of {', '.join(AGENTS)}")
    paths = [Path(options.data)] if options.data else sorted(STORIES.glob("*.json"))
    stories = [_shorten_story(read_story(paths[0]))] if options.quick else list(map(read_story, paths))
    orders = [PlayOrder(story=story, agent=agent) for story in stories for agent in agents]
    counter = StepCounter(progress, len(orders))
    scores = []
    with (
        files.create_file(Path(options.results)) if options.results else nullcontext() as results,
        make_temporary_folder(BENCH_MONTH_BYTES * len(orders)) as folder,
    ):
        described = machine.describe(folder, quick=options.quick)
        for number, order in enumerate(orders):
            play_story(order, folder / str(number))
            score, questions = ask_questions(folder / str(number))
            if order.agent == "noisy":
                score = structs.replace(score, review=review_story(folder / str(number), questions))
            scores.append(score)
            if results is not None:
                heading = {"story": score.story, "agent": score.agent}
                results.writelines(msgspec.json.encode(heading | structs.asdict(one)) + b"\n" for one in questions)
            counter.step()
    seconds = round(time.monotonic() - started, 1)
    return MonthResult(suite=options.suite, started_at=started_at, seconds=seconds, machine=described, runs=scores)


def play_story(order: PlayOrder, folder: Path) -> None:
    """Play the month in a new folder, which then holds the user's home and repository.

    The worker process keeps its scratch files in the parent folder.
    """
    if find_git() is None:
        raise Unavailable("cannot play a story: git is not installed", "install git and run the suite again")
    folder.mkdir()
    (folder / story.ORDER).write_bytes(msgspec.json.encode(order))
    _run_probe("play month", folder)


def ask_questions(folder: Path) -> tuple[MonthScore, list[JudgedQuestion]]:
    order = story.read_order(folder)
    played = msgspec.json.decode((folder / story.PLAYED).read_bytes(), type=PlayRecord)
    _run_probe("ask month", folder)
    texts = msgspec.json.decode((folder / story.ASKED).read_bytes(), type=list[HookTexts])
    judge = LineJudge(order.story, played.labels)
    questions = [judge.judge_question(*pair) for pair in zip(order.story.questions, texts, strict=True)]
    lines = [line for question in questions for line in question.lines]
    score = MonthScore(
        story=order.story.name,
        origin=order.story.origin,
        agent=order.agent,
        embedder=played.embedder,
        sessions=len(order.story.sessions),
        facts=len(played.labels),
        replaced=played.replaced,
        questions=len(questions),
        right=sum(question.result == "right" for question in questions),
        pointed=sum(question.is_pointed for question in questions),
        only_outdated=sum(question.result == "only outdated" for question in questions),
        outdated_alone=sum(bool(question.outdated_alone) for question in questions),
        lines=len(lines),
        noise_lines=sum(line.noise is not None for line in lines),
        captured_lines=sum(line.is_captured for line in lines),
        start_tokens=round(statistics.fmean(question.start_tokens for question in questions), 1),
        prompt_tokens=round(statistics.fmean(question.prompt_tokens for question in questions), 1),
        problems=played.problems + [problem for text in texts for problem in text.problems],
    )
    return score, questions


def review_story(folder: Path, before: list[JudgedQuestion]) -> ReviewScore:
    _run_probe("review month", folder)
    items, keystrokes = msgspec.json.decode((folder / story.REVIEWED).read_bytes(), type=tuple[int, int])
    score, after = ask_questions(folder)

    def count_outdated(questions: list[JudgedQuestion]) -> int:
        return sum(any(one.subject in line.outdated for line in one.lines) for one in questions)

    def count_repeats(questions: list[JudgedQuestion]) -> int:
        # The last session's episode may mention a fact, but that does not count as a repeat.
        briefings = ([one for one in question.lines if one.place == "start"] for question in questions)
        return max(sum(one.noise == "repeat" and kept_sessions.CLIENT not in one.text for one in b) for b in briefings)

    return ReviewScore(
        items=items,
        keystrokes=keystrokes,
        right=score.right,
        any_outdated_before=count_outdated(before),
        any_outdated=count_outdated(after),
        briefing_repeats_before=count_repeats(before),
        briefing_repeats=count_repeats(after),
    )


def _run_probe(probe: str, folder: Path) -> None:
    folder = folder.resolve()
    task = Task(probe=probe, folder=str(folder.parent), quick=False, mode=folder.name, seconds=BENCH_MONTH_SECONDS)
    if failure := measure(task).failed:
        raise Unavailable(f"cannot play the story: {failure}")


def _shorten_story(story: Story) -> Story:
    """Reduce a story to a few questions and, for each, the session that first states its answer."""
    questions = story.questions[:_QUICK_QUESTIONS]
    latest = story.find_latest_versions()
    wanted = {(question.subject, latest[question.subject]) for question in questions}
    sessions = []
    for session in story.sessions:
        stated = {(store.subject, store.version) for turn in session.turns for store in turn.stores}
        if not wanted.isdisjoint(stated):
            sessions.append(session)
            wanted -= stated
    return structs.replace(story, sessions=sessions, questions=questions)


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
