"""Every class that a method or `call` returns, and the types that they contain.

`results.pyi` lists them, for type checkers too. Each is imported on first use, so that a fact loads no code memory.
"""

import ast
import importlib
from pathlib import Path

_MODULE_BY_NAME = {
    alias.name: str(node.module)
    for node in ast.parse(Path(__file__).with_suffix(".pyi").read_bytes()).body
    if isinstance(node, ast.ImportFrom)
    for alias in node.names
}
__all__ = list(_MODULE_BY_NAME)


def __getattr__(name: str) -> object:
    if name not in _MODULE_BY_NAME:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(_MODULE_BY_NAME[name]), name)
