"""The three jobs of the `applications` suite: measuring, writing questions for a reader, and scoring verdicts."""

from pathlib import Path

from cortex.base.progress import Progress
from cortex.bench.applications import questions, suite, verdicts
from cortex.bench.figures import Benchmark
from cortex.bench.steps import Options
from cortex.errors import Invalid

_MEASURING = frozenset({"against", "data", "facts", "users", "postgres"})
_WRITING = frozenset({"results", "data", "conversations", "sample", "seed", "budgets", "learn"})
_SCORING = frozenset({"questions", "labels"})
OPTIONS = _MEASURING | _WRITING | _SCORING


def run(options: Options, progress: Progress) -> Benchmark | verdicts.AnswerScore:
    passed = {name for name in OPTIONS if getattr(options, name)}
    if passed == _SCORING:
        return verdicts.score_verdicts(Path(options.questions), Path(options.labels))
    if options.results and passed <= _WRITING:
        return questions.write_questions(options)
    if passed <= _MEASURING:
        return suite.run(options, progress)
    raise Invalid(
        f"cannot run the applications suite with {' '.join(f'--{name}' for name in sorted(passed))}",
        "to write questions, pass --data and --results; to score answers, pass only --questions and --labels",
    )
