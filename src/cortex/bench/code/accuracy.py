"""Precision and recall of call edges on the model-labelled cases, as figures."""

from cortex.bench.code import call_cases
from cortex.bench.figures import Figure, at_least, measured
from cortex.bench.task import Task


def probe(task: Task) -> list[Figure]:
    """Score every language that has cases; a quick run scores Python only."""
    found = []
    for language in ["python"] if task.quick else call_cases.list_languages():
        score = call_cases.score_language(language)
        precision, recall = (0.95, 0.92) if language == "python" else (0.9, 0.85)
        found.append(measured(f"calls in {language}: precision", "", [score.precision], at_least(precision)))
        found.append(measured(f"calls in {language}: recall", "", [score.recall], at_least(recall)))
    return found
