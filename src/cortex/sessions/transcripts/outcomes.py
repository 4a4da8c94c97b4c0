"""Pattern-based detection of an agent session's test results and of lessons stated in the agent's replies."""

from collections.abc import Iterable

from cortex.base import fences
from cortex.base.quoting import strip_terminal_escapes
from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.base.sentences import split_sentences

_OUTPUT_TAIL_CHARS = 4_000

# The test runner must be the command itself: `grep pytest` runs no tests.
_TEST_COMMAND = compile_lazily(
    r"(?m)(?:^|[;&|(]|[ ']-l?c\b|\b(?:run|exec|npx|timeout \w+)\b| -m\b)[ '\",]{0,8}"
    r"(?:\w+=\S{0,200} ){0,8}(?:[\w./-]{0,200}/)?"
    r"(?:pytest|unittest|tox|jest|vitest|mocha|rspec|phpunit|ctest"
    r"|(?:make|cargo|go|npm|pnpm|yarn|bun|dotnet|mvn|gradlew?|rake)(?: run)? test)(?![\w.-])"
)
_FAILED = compile_lazily(
    r"(?m)\b[1-9]\d* (?:tests? )?(?:failed|failing|failures?|errors?)\b|^(?:--- )?FAIL|^Failed!|BUILD FAIL"
)
_PASSED = compile_lazily(
    r"(?m)\b[1-9]\d*%? (?:tests )?pass(?:ed|ing)\b|\b0 failures\b|^(?:ok|OK|PASS)\b|^Passed!|BUILD SUCCESS"
)
_FORMER_LESSON_END = compile_lazily(r"(?<=[.!?]) |\n")
_LESSON = compile_lazily(
    r"(?i)^(?:lessons?(?: learned)?|gotcha|caveat|takeaway|(?:root )?cause): *[\w`'\"]"
    r"|\b(?:next time|turn(?:s|ed) out|the (?:root )?(?:cause|problem|bug|issue) was|root cause (?:is|was))\b"
    r"[,:]? [\w`'\"]"
)
_CAUSE = compile_lazily(r"(?i)\bcause\b|\bthe (?:problem|bug|issue) was\b")
# Matches questions and statements of what the model is about to do.
_NO_LESSON = compile_lazily(r"(?i)\?$|\b(?:let me|let['’]s|I['’]ll|I will)\b|^(?:if|whether)\b.*\bturns out\b")
_NOT_PROSE = compile_lazily(r"\s*(?:[|>]|[-=*_:| ]{3,}$)|(?: {4}|\t)(?!\s*(?:[-*+•]|\d+[.)]) )|.* \| .* \| ")
_LINE_MARK = compile_lazily(r"^\s*(?:#{1,6}|[-*+•]|\d+[.)]) +")


def is_test_command(command: str) -> bool:
    return _TEST_COMMAND().search(command) is not None


def read_test_result(output: str) -> bool | None:
    """Return whether the tests passed, or None if the output does not say. A pipe can hide the exit status."""
    tail = strip_terminal_escapes(output[-_OUTPUT_TAIL_CHARS:])
    if _FAILED().search(tail):
        return False
    return True if _PASSED().search(tail) else None


def extract_prose(answer: str) -> str:
    """Return Markdown text without code blocks, tables, quotations, list markers and heading markers."""
    lines = (line.rstrip() for line in fences.remove_blocks(answer).splitlines())
    return "\n".join(
        _LINE_MARK().sub("", line).replace("**", "") for line in lines if line and not _NOT_PROSE().match(line)
    )


def find_lessons(answer: str) -> list[str]:
    """Return the English sentences that state a cause or a lesson for next time."""
    return _select_lessons(split_sentences(answer))


def find_causes(answer: str) -> list[str]:
    """Return the lessons that name a cause, and not just advice or a surprise."""
    return [lesson for lesson in find_lessons(answer) if _CAUSE().search(lesson)]


def find_former_lessons(answer: str) -> list[str]:
    """Return the lessons as earlier releases cut them. A forgotten lesson is recognized only by its exact text."""
    return _select_lessons(_FORMER_LESSON_END().split(answer))


def _select_lessons(parts: Iterable[str]) -> list[str]:
    sentences = (part.replace("**", "").strip(" -*#") for part in parts)
    return [sentence for sentence in sentences if _LESSON().search(sentence) and not _NO_LESSON().search(sentence)]
