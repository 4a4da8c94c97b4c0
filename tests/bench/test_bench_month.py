"""The suite `month`: stories, scoring, and a short month through the real hooks and tools."""

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from probe_workers import WITHOUT_FRAMEWORKS, fork_workers
from tests.cli.argv import drive

import forked
from cortex.base import times
from cortex.bench import suites
from cortex.bench.month import suite
from cortex.bench.month.story import HookTexts, PlayOrder, Story, StoryStore, has_marker, read_story
from cortex.bench.month.suite import JudgedQuestion, LineJudge, MonthResult
from cortex.bench.steps import Options
from cortex.bench.table import lines
from cortex.errors import Invalid
from local_model import MODELS, needs_model

OLD = "The billing service deploys every Tuesday morning."
NEW = "The billing service deploys every Thursday, after the standup."
STORES = {
    "00000001": {"text": OLD, "type": "decision", "role": "fact", "subject": "deploy", "version": 1},
    "00000002": {"text": "The linter is ruff.", "role": "fact", "subject": "linter", "version": 1},
    "00000003": {"text": "Currently working on the Thursday report.", "type": "task", "role": "status"},
    "00000004": {"text": NEW, "type": "decision", "role": "update", "subject": "deploy", "version": 2},
    "00000005": {"text": "Note: we lint with ruff.", "role": "repeat", "subject": "linter", "version": 1},
}


@pytest.fixture(autouse=True)
def _share_bytecode(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    """If writing bytecode is turned off, each run would compile everything again."""
    if sys.dont_write_bytecode:
        monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
        monkeypatch.setenv("PYTHONPYCACHEPREFIX", str(tmp_path_factory.getbasetemp() / "month-bytecode"))


@pytest.fixture(autouse=True)
def _fork_workers() -> Iterator[None]:
    with fork_workers(WITHOUT_FRAMEWORKS):
        yield


def build_story() -> dict[str, Any]:
    stores = [dict(store) for store in STORES.values()]
    first = {"prompt": "Schedule the billing deploy", "answer": OLD, "files": ["ci/deploy.yml"], "stores": stores[:3]}
    second = {"prompt": "Move the billing deploy", "answer": NEW, "commit": "Move the deploy", "stores": stores[3:]}
    question = {"prompt": "When does the billing service deploy?", "subject": "deploy"}
    return {
        "name": "shop",
        "origin": "Written by a language model.",
        "sessions": [
            {"day": 1, "client": "claude-code", "turns": [first]},
            {"day": 21, "client": "codex", "turns": [second]},
        ],
        "questions": [question | {"right": ["Thursday"], "outdated": ["Tuesday"]}],
    }


def write_story(folder: Path, story: dict[str, Any]) -> Path:
    (folder / "story.json").write_text(json.dumps(story))
    return folder / "story.json"


def show(*facts: str) -> str:
    """Hook output with stored facts, given by id, and captured texts."""
    shown = [(fact, STORES[fact]["text"]) if fact in STORES else ("cafe0000", fact) for fact in facts]
    return "\n".join(["Recalled facts", *(f'- [{id_} 2d key="a]"] {json.dumps(text)}' for id_, text in shown)])


def judge(at_start: str, at_prompt: str, **opened: str) -> JudgedQuestion:
    story = msgspec.convert(build_story(), Story)
    labels = msgspec.convert(STORES, dict[str, StoryStore])
    texts = HookTexts(at_start=at_start, at_prompt=at_prompt, opened=opened)
    return LineJudge(story, labels).judge_question(story.questions[0], texts)


@pytest.mark.parametrize(
    ("at_start", "at_prompt", "result", "alone"),
    [
        (["00000004"], [], "right", []),
        (["00000001"], [], "only outdated", []),
        (["00000004"], ["00000001"], "right", ["deploy"]),
        ([], ["00000004", "00000001"], "right", []),
        (["00000003"], ["00000002"], "nothing", []),
        ([], ['Outcome: moved "billing" from Tuesday to THURSDAY'], "right", []),
        ([], ["Outcome: deploys run on Tuesday"], "only outdated", ["deploy"]),
    ],
)
def test_question_is_judged_by_labels_and_markers(
    at_start: list[str], at_prompt: list[str], result: str, alone: list[str]
) -> None:
    judged = judge(show(*at_start), show(*at_prompt))

    assert result == judged.result
    assert alone == judged.outdated_alone


@pytest.mark.parametrize(("opened", "is_pointed"), [(NEW, True), (OLD, False)])
def test_pointer_is_judged_by_the_text_behind_it(opened: str, is_pointed: bool) -> None:
    judged = judge("", '- [cafe0000 2025-09-21, summary] "Is Tuesday or Thursday better?"', cafe0000=opened)

    assert judged.result == "nothing"
    assert judged.is_pointed == is_pointed
    assert [line.is_captured for line in judged.lines] == [True]


def test_fact_abridged_before_its_answer_is_not_right() -> None:
    assert judge('- [00000004 2d] "The billing service…"', "").result == "nothing"


def test_status_and_repeats_are_noise() -> None:
    judged = judge(show("00000002", "00000003", "00000004", "Outcome: tidied up"), show("00000005", "On Thursday"))

    assert [line.noise for line in judged.lines] == [None, "status", None, None, "repeat", "repeat"]
    assert [line.is_captured for line in judged.lines] == [False, False, False, True, False, True]


def test_correction_next_to_its_outdated_fact_is_not_a_repeat() -> None:
    judged = judge(show("00000004"), show("00000004", "00000001"))

    assert [line.noise for line in judged.lines] == [None, None, None]


def test_number_does_not_match_inside_a_longer_number() -> None:
    assert not has_marker("port 8080, 180 ms", ["80"])
    assert has_marker("port 8080, then 80.", ["80"])


@pytest.mark.parametrize(
    ("place", "value", "fault"),
    [
        ("name", "../shop", r"at `\$\.name`"),
        ("sessions.0.day", 31, r"<= 30 - at `\$\.sessions\[0\]\.day`"),
        ("sessions.0.day", 22, "day 21 follows day 22"),
        ("sessions.0.client", "vim", "Invalid enum value 'vim'"),
        ("sessions.0.turns.0.store", [], "no field .store.; did you mean stores"),
        ("sessions.0.turns.0.files", ["../x"], "not a relative path"),
        ("sessions.0.turns.0.files", ["/x"], "not a relative path"),
        ("sessions.0.turns.0.files", [".git/config"], "not a relative path"),
        ("sessions.0.turns.0.stores.0.subject", None, "needs a subject and a version"),
        ("sessions.0.turns.0.stores.0.role", "update", "comes before its fact"),
        ("sessions.1.turns.0.stores.0.version", 3, r"version 3 instead of 2 - at `\$\.sessions\[1\]"),
        ("questions.0.subject", "lunch", "no store has the subject 'lunch'"),
        ("questions.0.outdated", [], "`outdated` is empty"),
        ("questions.0.right", ["Friday"], "latest version contains no `right` string"),
        ("questions.0.right", ["billing"], "outdated version contains a `right` string"),
    ],
)
def test_invalid_story_is_refused(tmp_path: Path, place: str, value: object, fault: str) -> None:
    story = build_story()
    *parents, name = place.split(".")
    part: Any = story
    for key in parents:
        part = part[int(key) if key.isdigit() else key]
    part[name] = value

    with pytest.raises(Invalid, match=fault):
        read_story(write_story(tmp_path, story))


@pytest.mark.parametrize(
    ("options", "fault"),
    [
        (Options(suite="month", agent="lazy"), "unknown agent 'lazy'"),
        (Options(suite="month", data="missing.json"), "cannot read the story missing.json"),
        (Options(agent="tidy"), "does not accept --agent"),
    ],
)
def test_invalid_options_are_refused(options: Options, fault: str) -> None:
    with pytest.raises(Invalid, match=fault):
        suites.run(options)


def test_included_stories_are_valid_and_labelled_as_model_written() -> None:
    stories = [read_story(path) for path in suite.STORIES.glob("*.json")]

    assert {len(story.questions) for story in stories} == {19}
    assert all("language model" in story.origin for story in stories)


def test_documented_story_is_valid(tmp_path: Path) -> None:
    page = (Path(__file__).parents[2] / "docs" / "reference" / "accuracy.md").read_text()
    example = page.partition("### Your own story")[2].partition("```json")[2].partition("```")[0]

    assert read_story(write_story(tmp_path, json.loads(example))).name == "shop"


def run_command(folder: Path, story: dict[str, Any], *options: str) -> tuple[int, MonthResult]:
    code, output, _ = drive(["benchmark", "--json", "--suite=month", *options, f"--data={write_story(folder, story)}"])
    return code, msgspec.json.decode(output, type=MonthResult)


@needs_model
def test_month_is_played_with_three_agents(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_FOLDER", str(MODELS))
    for variable in ("CODEX_HOME", "CLAUDE_CONFIG_DIR", "GIT_DIR"):
        monkeypatch.setenv(variable, str(tmp_path / "own"))

    code, result = run_command(tmp_path, build_story(), f"--results={tmp_path / 'shown.jsonl'}")

    assert [(run.agent, run.facts, run.replaced, run.right, run.problems) for run in result.runs] == [
        ("noisy", 5, 0, 1, []),
        ("tidy", 3, 1, 1, []),
        ("silent", 0, 0, 0, []),
    ]
    assert code == 0
    noisy, tidy, silent = map(json.loads, (tmp_path / "shown.jsonl").read_text().splitlines())
    assert OLD in [line["text"] for line in noisy["lines"]]
    assert OLD not in [line["text"] for line in tidy["lines"]]
    assert all(line["is_captured"] for line in silent["lines"])
    assert "Move the deploy" in silent["at_start"]
    assert NEW not in silent["at_start"]
    assert "shop: 2 sessions, 1 questions. Written by a language model." in lines(result)
    assert not (tmp_path / "own").exists()


@pytest.mark.soak
def test_failed_tool_call_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    story = build_story()
    story["sessions"][1]["turns"][0]["stores"].append({"text": "word " * 300_000, "role": "junk"})

    code, result = run_command(tmp_path, story, "--quick", "--agent=noisy")

    (run,) = result.runs
    assert code == 1
    assert run.sessions == 1
    assert run.embedder is None
    assert [problem.partition(":")[0] for problem in run.problems] == ["cortex_store failed on 2025-09-21"]


@pytest.mark.parametrize("may_fork", [True, False])
def test_days_pass_for_every_process(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, may_fork: bool) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    story = msgspec.convert(build_story(), Story)

    suite.play_story(PlayOrder(story=story, agent="noisy", may_fork=may_fork), tmp_path / "month")
    score, (question,) = suite.ask_questions(tmp_path / "month")

    assert score.problems == []
    assert score.right == 1
    database = tmp_path / "month" / "home" / ".cortex" / "cortex.db"
    command = [sys.executable, "-m", "cortex", "list", "--json", "--all-projects", f"--db={database}"]
    facts = json.loads(forked.run(command, capture_output=True, check=True).stdout)["facts"]
    days = {(fact["type"], times.parse(fact["recorded_at"]).date().isoformat()) for fact in facts}
    assert {(kind, day) for kind in ("decision", "episode") for day in ("2025-09-01", "2025-09-21")} <= days
    assert " 29d" in question.at_start or " 30d" in question.at_start
    assert score == suite.ask_questions(tmp_path / "month")[0]


def test_answer_in_an_older_session_counts_as_pointed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    story = build_story()
    story["sessions"][1]["turns"][0]["answer"] = f"{NEW} The job deploy_billing does that."
    footer = {"prompt": "Make the footer blue", "answer": "The footer is blue now.", "files": ["footer.css"]}
    story["sessions"].append({"day": 30, "client": "claude-code", "turns": [footer]})
    story["questions"][0]["prompt"] = "When does deploy_billing run?"

    suite.play_story(PlayOrder(story=msgspec.convert(story, Story), agent="silent"), tmp_path / "month")
    score, _ = suite.ask_questions(tmp_path / "month")

    assert score.problems == []
    assert score.right == 0
    assert score.pointed == 1


@pytest.mark.soak
def test_failed_hook_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CORTEX_EMBEDDER_KIND", "none")
    suite.play_story(PlayOrder(story=msgspec.convert(build_story(), Story), agent="silent"), tmp_path / "month")
    (tmp_path / "month" / "home" / ".cortex" / "cortex.db").write_text("not a database")

    score, _ = suite.ask_questions(tmp_path / "month")

    assert {problem.partition(":")[0] for problem in score.problems} == {"a hook failed"}
