"""Graphs as DOT and Mermaid. Edges that are not certain are dashed and labelled."""

import re
from collections.abc import Sequence

from cortex.base.quoting import flatten, quote
from cortex.code.answers.results import CodeLink, CodeNode

# Mermaid reads HTML and Markdown even inside quotes, so `__init__` would turn bold.
_MERMAID_SPECIAL = re.compile(r"[^\w ./-]|(?<![^\W_])_|_(?![^\W_])")


def format_dot(nodes: Sequence[CodeNode], links: Sequence[CodeLink]) -> str:
    lines = ["digraph code {", "  rankdir=LR;", "  node [shape=box];"]
    lines += [f"  {quote(node.id)}{'' if node.path else ' [style=dotted]'};" for node in nodes]
    for link in links:
        style = "" if link.certainty == "certain" else f' [style=dashed, label="{link.certainty}"]'
        lines.append(f"  {quote(link.source)} -> {quote(link.target)}{style};")
    return "\n".join([*lines, "}"])


def format_mermaid(nodes: Sequence[CodeNode], links: Sequence[CodeLink]) -> str:
    """Format a graph as a Mermaid flowchart. Nodes are numbered, because a name such as `end` is a keyword."""
    numbers = {node.id: number for number, node in enumerate(nodes)}
    lines = ["flowchart LR", *(f'  n{number}["{_escape_mermaid(name)}"]' for name, number in numbers.items())]
    for link in links:
        arrow = "-->" if link.certainty == "certain" else f"-.->|{link.certainty}|"
        lines.append(f"  n{numbers[link.source]} {arrow} n{numbers[link.target]}")
    return "\n".join(lines)


def _escape_mermaid(name: str) -> str:
    return _MERMAID_SPECIAL.sub(lambda special: f"#{ord(special[0])};", flatten(name))


NOTATIONS = {"dot": format_dot, "mermaid": format_mermaid}
