"""Score the import of saved articles against a clone of scrapinghub/article-extraction-benchmark."""

import argparse
import gzip
import hashlib
import json
import re
import runpy
import tempfile
from collections.abc import Callable
from pathlib import Path

import cortex
from cortex.memory.model import Fact

LINK_TARGET = re.compile(r"\]\(https?://[^\s)]*\)")


def is_held_out(page_id: str) -> bool:
    return hashlib.sha256(page_id.encode()).digest()[0] % 2 == 1


def read_displayed(fact: Fact) -> str:
    return LINK_TARGET.sub(" ", fact.content)


def read_body(fact: Fact) -> str:
    """Return a fact's displayed text without the title and headings in front of it."""
    text = read_displayed(fact)
    if "\n" in text:
        return text.partition("\n")[2]
    headings = (fact.meta or {}).get("path") or [""]
    return text.partition(f"{headings[-1]}: ")[2]


def import_pages(benchmark: Path, page_ids: list[str], form: str) -> dict[str, list[Fact]]:
    """Import each page into a project of its own, and return the stored facts in the page's order."""
    facts = {}
    with tempfile.TemporaryDirectory() as scratch, cortex.open(Path(scratch, "home", "cortex.db")) as memory:
        for number, page_id in enumerate(page_ids):
            path = Path(scratch, f"page-{number}.html")
            path.write_bytes(gzip.decompress((benchmark / "html" / f"{page_id}.html.gz").read_bytes()))
            report = memory.import_files([str(path)], project=path.stem, format=form)
            stored = memory.list_facts(project=path.stem, limit=report.stored) if report.stored else []
            facts[page_id] = sorted(stored, key=lambda fact: ((fact.meta or {}).get("line", 0), fact.id))
    return facts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("benchmark", type=Path)
    parser.add_argument("--tuning", action="store_true", help="score the half that was used for tuning")
    parser.add_argument("--format", default="html")
    args = parser.parse_args()
    evaluate = runpy.run_path(str(args.benchmark / "evaluate.py"))["evaluate"]
    labels = json.loads((args.benchmark / "ground-truth.json").read_bytes())
    truth = {page_id: label for page_id, label in labels.items() if is_held_out(page_id) != args.tuning}
    facts = import_pages(args.benchmark, list(truth), args.format)
    print(f"{len(truth)} pages, {sum(map(len, facts.values()))} facts")
    views: dict[str, Callable[[Fact], str]] = {
        "body": read_body,
        "with headings": read_displayed,
        "with headings and link targets": lambda fact: fact.content,
    }
    for name, read in views.items():
        texts = {page_id: {"articleBody": "\n".join(map(read, own))} for page_id, own in facts.items()}
        scores = evaluate(truth, texts, 200)
        print(name, *(f"{metric} {scores[metric]:.3f}" for metric in ("f1", "f1_std", "precision", "recall")), sep=", ")


if __name__ == "__main__":
    main()
