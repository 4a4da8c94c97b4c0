"""Finds the line of a checkout's rule files that prescribes a command."""

import re
from collections.abc import Iterator
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

from cortex.base import fences
from cortex.documents.formats import discovery, rule_imports
from cortex.documents.formats.private_text import split_private
from cortex.settings.document_naming import build_naming_context
from cortex.trust.checking.failed_commands import ERROR_WORD, list_words, split_steps

# A word that starts like this is a comment or a placeholder, and ends the literal part of a command.
_NOT_LITERAL = ("#", "<", "[", "{", "$", '"', "'", "...", "…")


class RuleCommand(NamedTuple):
    path: str
    line: int
    text: str
    words: list[str]


def read_rule_commands(folder: Path, project: str, problems: list[str]) -> Iterator[RuleCommand]:
    """Yield the commands in the code spans and code blocks of the rule files. Add unreadable files to `problems`."""
    here = build_naming_context(folder, project, shared=False)
    files, skipped = discovery.discover(here, reads_home=False)
    problems += [f"cannot read {file.path}: {file.reason}" for file in skipped if file.unread]
    for file in files:
        if file.kind in discovery.PASSIVE_KINDS or here.root is None or here.root not in file.path.parents:
            continue
        text = rule_imports.read_rules(file.path)
        public = set(split_private(text)[0].split("\n"))
        for number, (line, is_code) in enumerate(fences.mark_code(text.split("\n")), start=1):
            if line not in public:
                continue
            code = line.strip().removeprefix("$ ") if is_code else "\n".join(re.findall(r"`([^`]+)`", line))
            for step in split_steps(code):
                words = takewhile(lambda word: not word.startswith(_NOT_LITERAL), list_words(step))
                yield RuleCommand(file.path.relative_to(here.root).as_posix(), number, line, list(words))


def find_rule(rules: list[RuleCommand], step: str, error: str) -> RuleCommand | None:
    """Return the first rule that shares the longest start with a failed step, if that start explains the error."""
    words = list_words(step)
    named = set(ERROR_WORD.findall(error))
    # A program's name alone, as in "we use `git`", prescribes no command.
    for count in range(len(words), 1 if len(words) > 1 else 0, -1):
        start = words[:count]
        for rule in rules:
            if rule.words == start or (rule.words[:count] == start and named.intersection(start)):
                return rule
        if start[-1] in named:
            break  # the error is about an argument that no rule has
    return None
