"""A dataset of standard library functions, each queried by the first sentence of its docstring.

The functions are parsed from the running interpreter's sources, without importing them. The dataset changes with the
Python version, so compare scores only within one version.
"""

import ast
import importlib.util
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from cortex.bench.retrieval.collection import Collection, Document, Intake, Question
from cortex.errors import Unavailable

NAME = "docstrings"
FORM = "functions"

MODULES = (
    "argparse",
    "bisect",
    "calendar",
    "cmd",
    "codeop",
    "collections",
    "configparser",
    "contextlib",
    "csv",
    "difflib",
    "fnmatch",
    "fractions",
    "functools",
    "getpass",
    "glob",
    "gzip",
    "heapq",
    "inspect",
    "ipaddress",
    "json.decoder",
    "linecache",
    "logging",
    "mimetypes",
    "os",
    "posixpath",
    "pprint",
    "random",
    "sched",
    "shlex",
    "shutil",
    "socket",
    "socketserver",
    "statistics",
    "string",
    "subprocess",
    "tempfile",
    "textwrap",
    "threading",
    "timeit",
    "traceback",
    "types",
    "urllib.parse",
    "uuid",
    "warnings",
    "weakref",
    "zipfile",
)
_SENTENCE_WORDS_MIN = 4
_QUERY_CHARS = 300
_LINES = (3, 60)

_Function = ast.FunctionDef | ast.AsyncFunctionDef


def read() -> Collection:
    """Build the dataset for the running interpreter. Raises Unavailable if it has no sources."""
    intake = Intake(f"{NAME}, Python {sys.version_info[0]}.{sys.version_info[1]}")
    candidates: list[tuple[str, str]] = []
    for module in MODULES:
        for name, node, lines in _list_functions(module):
            if ast.get_docstring(node) is None:
                continue
            intake.add(name, Document(name, f"{name}\n{_strip_docstring(node, lines)}"))
            sentence = _extract_first_sentence(ast.get_docstring(node) or "")
            if len(sentence.split()) >= _SENTENCE_WORDS_MIN:
                candidates.append((name, sentence))
    if not candidates:
        raise Unavailable("the standard library's sources are not installed", "use an interpreter that has them")
    repeated = Counter(sentence for _, sentence in candidates)
    for name, sentence in candidates:
        # A sentence that several functions share identifies none of them.
        if repeated[sentence] == 1:
            intake.add_question(name, Question(name, sentence, {name: 1.0}))
    return intake.build_collection(FORM)


def _list_functions(module: str) -> Iterator[tuple[str, _Function, list[str]]]:
    """Yield the name, AST node and module source lines of each function and method in a module."""
    source = _read_source(module)
    lines = source.splitlines()
    named: dict[str, _Function] = {}
    for prefix, body in _list_bodies(module, ast.parse(source)):
        for node in body:
            if isinstance(node, _Function) and _LINES[0] <= _count_lines(node) <= _LINES[1]:
                # If several share a name, such as a property and its setter, use the first.
                named.setdefault(f"{prefix}.{node.name}", node)
    for name, node in named.items():
        yield name, node, lines


def _list_bodies(module: str, tree: ast.Module) -> Iterator[tuple[str, list[ast.stmt]]]:
    yield module, tree.body
    for node in tree.body:
        if isinstance(node, ast.ClassDef):
            yield f"{module}.{node.name}", node.body


def _read_source(module: str) -> str:
    spec = importlib.util.find_spec(module)
    path = Path(spec.origin) if spec and spec.origin else None
    if path is None or path.suffix != ".py" or not path.is_file():
        return ""
    return path.read_text(encoding="utf-8", errors="replace")


def _count_lines(node: _Function) -> int:
    return (node.end_lineno or node.lineno) - node.lineno + 1


def _strip_docstring(node: _Function, lines: list[str]) -> str:
    """Return the function's source without its docstring, so that the document does not contain the query."""
    first = min([node.lineno, *(one.lineno for one in node.decorator_list)])
    function_lines = range(first, (node.end_lineno or first) + 1)
    docstring = node.body[0]
    docstring_lines = range(docstring.lineno, (docstring.end_lineno or 0) + 1)
    indent = len(lines[first - 1]) - len(lines[first - 1].lstrip())
    return "\n".join(lines[number - 1][indent:].rstrip() for number in function_lines if number not in docstring_lines)


def _extract_first_sentence(text: str) -> str:
    paragraph = " ".join(text.strip().split("\n\n")[0].split())
    return paragraph.split(". ")[0][:_QUERY_CHARS]
