"""Score code search with model-labelled queries over modules of Python's standard library. Needs the local model."""

import ast
import json
import statistics
import sysconfig
import tempfile
from pathlib import Path

import cortex
from cortex.code.search.jobs import CodeHits

# The correct results of each query, as `module:function`.
QUERIES: dict[str, list[str]] = json.loads(Path(__file__).with_name("code_search_queries.json").read_text())
DEPTH = 100


def write_modules(folder: Path, *, with_docstrings: bool) -> None:
    """Copy the modules that contain the correct results, without their comments."""
    for module in {answer.partition(":")[0] for answers in QUERIES.values() for answer in answers}:
        tree = ast.parse(Path(sysconfig.get_path("stdlib"), f"{module}.py").read_bytes())
        for node in () if with_docstrings else ast.walk(tree):
            if isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef) and ast.get_docstring(node):
                node.body = node.body[1:] or [ast.Pass()]
        (folder / module).parent.mkdir(parents=True, exist_ok=True)
        (folder / f"{module}.py").write_text(ast.unparse(tree), encoding="utf-8")


def score_hits(hits: CodeHits, answers: list[str]) -> float:
    """Return the reciprocal rank of the first correct result."""
    names = [f"{hit.path.removesuffix('.py')}:{hit.name}" for hit in hits.results]
    return next((1 / rank for rank, name in enumerate(names, 1) if name in answers), 0)


def main() -> None:
    """Print the mean reciprocal rank of each mode, with docstrings and without."""
    with tempfile.TemporaryDirectory() as scratch, cortex.open(Path(scratch, "home", "cortex.db")) as memory:
        for name in ("with-docstrings", "without-docstrings"):
            tree = str(Path(scratch, name))
            write_modules(Path(tree), with_docstrings=name == "with-docstrings")
            print(f"{name}: {len(QUERIES)} queries, {memory.code_embed(tree=tree).vectors.total} units")
            for mode in ("words", "meaning", "fused"):
                scores = [
                    score_hits(memory.code_search(query, tree=tree, mode=mode, limit=DEPTH), answers)
                    for query, answers in QUERIES.items()
                ]
                print(f"  {mode}: MRR {statistics.mean(scores):.3f}")
        memory.code_stop()


if __name__ == "__main__":
    main()
