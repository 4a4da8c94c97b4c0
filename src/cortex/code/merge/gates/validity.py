"""The gate that asks a language's real parser, where Python has one. The grammars accept much that is invalid."""

import json
import tomllib
import warnings
from collections.abc import Callable

from cortex.code.merge.tree.nodes import MergeNode
from cortex.code.merge.versions import Three, Unmergeable


def _compile_python(text: str) -> None:
    """Nothing is executed. Compiling finds more than parsing, such as a repeated parameter or a stray `await`."""
    with warnings.catch_warnings(action="ignore"):
        compile(text, "<merged>", "exec", dont_inherit=True)


_PARSERS: dict[str, Callable[[str], object]] = {"python": _compile_python, "json": json.loads, "toml": tomllib.loads}


def check_validity(roots: Three[MergeNode], merged: MergeNode) -> None:
    """Raise Unmergeable if the parser accepts both sides and not the result."""
    if (error := _find_error(merged)) and not (_find_error(roots.ours) or _find_error(roots.theirs)):
        raise Unmergeable("broken", f"the merged file would be invalid: {error}")


def _find_error(root: MergeNode) -> Exception | None:
    try:
        if parse := _PARSERS.get(root.language):
            parse(root.source.decode())
    except (SyntaxError, ValueError, RecursionError, MemoryError) as error:  # The last two are for deep nesting.
        return error
    return None
