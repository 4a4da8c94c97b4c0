"""Print the precision and recall of call graphs, and each wrong edge: score_calls.py [LANGUAGE...]"""

import sys

from cortex.bench.code.accuracy import list_languages, score_language

for language in sys.argv[1:] or list_languages():
    score = score_language(language)
    for outcome in score.outcomes:
        for label, calls in (("missing", outcome.missing), ("extra", outcome.extra)):
            for caller, callee in sorted(calls):
                print(f"  {outcome.name}: {label} {caller} -> {callee}")
    print(f"{language}: {len(score.outcomes)} cases, precision {score.precision:.3f}, recall {score.recall:.3f}")
