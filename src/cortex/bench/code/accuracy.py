"""Precision and recall of call edges on the model-labelled cases."""

from cortex.bench.code import call_cases
from cortex.bench.figures import Figure, at_least, make_figure
from cortex.bench.task import Task


def probe(task: Task) -> list[Figure]:
    """Score every language that has cases; a quick run scores Python only."""
    results = []
    for language in ["python"] if task.quick else call_cases.list_languages():
        score = call_cases.score_language(language)
        precision, recall = (0.95, 0.92) if language == "python" else (0.9, 0.85)
        results.append(make_figure(f"calls in {language}: precision", "", [score.precision], at_least(precision)))
        results.append(make_figure(f"calls in {language}: recall", "", [score.recall], at_least(recall)))
    return results
