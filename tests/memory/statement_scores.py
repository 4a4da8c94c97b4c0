"""Precision and recall of folding and of the audit on model-labelled pairs. Run it to print them.

The pairs were written before the rules. No rule was tuned on the "held-out" split.
"""

import json
import sys
import tempfile
from pathlib import Path

import cortex
from cortex.memory.statements.identity import are_identical

PAIRS = [json.loads(line) for line in Path(__file__).with_name("statement_pairs.jsonl").read_text("utf-8").splitlines()]
LABELS = {"duplicate": "same", "contradiction": "conflict"}


def score(guesses: dict[int, str], label: str, split: str) -> tuple[int, int, int]:
    """Return the numbers of true positives, predicted positives and actual positives for a label."""
    indexes = [index for index, pair in enumerate(PAIRS) if pair["split"] == split]
    guessed = {index for index in indexes if guesses.get(index) == label}
    labelled = {index for index in indexes if PAIRS[index]["label"] == label}
    return len(guessed & labelled), len(guessed), len(labelled)


def fold_pairs() -> dict[int, str]:
    return {index: "same" for index, pair in enumerate(PAIRS) if are_identical(pair["one"], pair["other"])}


def audit_pairs(folder: Path, *, vectors: bool) -> dict[int, str]:
    """Store each pair in a separate project, and return the labels that an audit assigns."""
    with cortex.open(folder / f"{vectors}.db", embedder_kind="local" if vectors else "none") as memory:
        for index, pair in enumerate(PAIRS):
            memory.store(pair["one"], project=f"p{index}")
            memory.store(pair["other"], project=f"p{index}")
        if vectors:
            memory.embed()
        findings = memory.audit(all_projects=True, kinds=list(LABELS)).findings
    return {int(each.project[1:]): LABELS[each.kind] for each in findings}


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        words, vectors = (audit_pairs(Path(folder), vectors=each) for each in (False, True))
    for name, guesses in {"folding": fold_pairs(), "audit by words": words, "audit with vectors": vectors}.items():
        for split in ("tuning", "held-out"):
            for label in sorted(set(guesses.values())):
                correct, guessed, labelled = score(guesses, label, split)
                print(f"{name:18} {split:8} {label:8} precision {correct}/{guessed}, recall {correct}/{labelled}")


if __name__ == "__main__":
    sys.exit(main())
