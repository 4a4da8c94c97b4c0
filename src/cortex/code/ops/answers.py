"""The operations that query code."""

from typing import Any, Literal

from cortex.code.answers import questions
from cortex.code.answers.budget import shorten_answer
from cortex.code.answers.text import format_answer, format_footer, format_graph, select_graph_json
from cortex.code.ops.anchored_facts import show_with_facts
from cortex.code.ops.running import declare
from cortex.ops.operation import Operation, Output, Tool

_TEXT = Output(text=format_answer, shorten=shorten_answer, shortens_text_separately=True)
_GRAPH = Output(text=format_graph, notes=format_footer, json=select_graph_json, shorten=shorten_answer)


def _declare_query(
    usage: str,
    question: type[questions.CodeQuestion[Any]],
    title: str,
    tool_set: Literal["code", "all"] = "all",
    output: Output = _TEXT,
    **options: Any,
) -> Operation:
    word = usage.partition(" ")[0]
    tool = Tool(tool_set, title)
    return declare(
        f"code.{word}", question, cli=f"code {usage}", http=f"GET /v1/code/{word}", mcp=tool, output=output, **options
    )


OPERATIONS = (
    _declare_query("map [PATH]", questions.DrawCodeMap, "Map the code"),
    _declare_query("show NAME", questions.ShowCode, "Show code", "code", answer=show_with_facts),
    _declare_query("outline [NAME]", questions.OutlineCode, "Outline code"),
    _declare_query("callers [NAME]", questions.FindCallers, "Callers, callees and impact", "code"),
    _declare_query("callees NAME", questions.FindCallees, "List callees"),
    _declare_query("references NAME", questions.FindReferences, "List references"),
    _declare_query("hierarchy NAME", questions.ShowHierarchy, "Show a class hierarchy"),
    _declare_query("impact [NAME]", questions.AssessImpact, "Assess the impact of a change"),
    _declare_query("tests [NAME]", questions.FindTests, "Find the tests to run"),
    _declare_query("dependencies [PATH]", questions.ListDependencies, "List dependencies"),
    _declare_query("cycles [PATH]", questions.FindCycles, "Find cycles"),
    _declare_query("unused [PATH]", questions.FindUnused, "Find unused code"),
    _declare_query("paths SOURCE TARGET", questions.FindCallPaths, "Find chains of calls"),
    _declare_query("graph [NAME]", questions.DrawCodeGraph, "Export the code graph", output=_GRAPH),
    declare(
        "code.list_units",
        questions.ListUnits,
        http="GET /v1/code/units",
        positional=("path",),
        mcp=Tool("all", "List symbols"),
        output=_TEXT,
    ),
)
