"""The everyday commands for facts, with the conveniences and the checks for slips that only a command line needs."""

import os
import re
import shlex
from collections.abc import Container, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

import click

from cortex.base import limits
from cortex.base.ids import is_partial_short_id
from cortex.base.system import invocation
from cortex.cli import terminal, values
from cortex.cli.click_classes import Globals, read_globals
from cortex.cli.load_settings import load
from cortex.cli.operation_command import OperationCommand
from cortex.cli.pager import find_pager
from cortex.cli.run import call_operation, follow_project, is_database_missing
from cortex.dispatch.invoke import decode
from cortex.errors import Invalid, NotFound
from cortex.memory.model import KNOWN_TYPES

if TYPE_CHECKING:
    from cortex.memory.ops.facts.read import ListFacts

# A type that is at least this similar to a built-in one is probably a typo.
_TYPO_SIMILARITY_MIN = 0.75
_SENTENCE_WORDS_MIN = 3
_SHORT_OPTION = re.compile(r"-[A-Za-z][0-9]*")


class FactsCommand(OperationCommand):
    """A command whose result is one or more facts, and that can print only their ids."""

    def _build_options(self) -> list[click.Parameter]:
        ids = click.Option(["--ids"], is_flag=True, help="Print only full ids, one per line.")
        return [*super()._build_options(), ids]

    def _run(self, **_options: object) -> int:
        ctx = click.get_current_context()
        return self._print_facts(ctx, read_globals(ctx))

    def _print_facts(self, ctx: click.Context, options: Globals) -> int:
        options = replace(options, ids_only=ctx.params.pop("ids"))
        if options.ids_only and options.json:
            raise Invalid("cannot combine --ids with --json", "pass only one of them")
        data = self.read(ctx)
        code = self.send(data, options)
        warn_of_labels(data, options)
        return code


class ListCommand(FactsCommand):
    """`cortex list`, which uses the pager and can summarize the facts."""

    def _prepare_args(self, args: list[str], takes_value: Mapping[str, bool]) -> list[str]:
        """Read `-5` as a limit, as `git log` does. In the other commands it may be text."""
        words = [
            f"--limit={word[1:]}" if re.fullmatch("-[0-9]+", word) and not takes_value.get(previous) else word
            for previous, word in pairwise(["", *args])
        ]
        return super()._prepare_args(words, takes_value)

    def _build_options(self) -> list[click.Parameter]:
        labels = click.Choice(["tag", "type", "source", "project"])
        return [
            *super()._build_options(),
            click.Option(["--full"], is_flag=True, help="At a terminal, show more than one line of each fact."),
            click.Option(["--no-pager"], is_flag=True, help="Do not use the pager."),
            click.Option(["--count-by"], type=labels, help="List these labels, each with its number of facts."),
            click.Option(["--changes"], is_flag=True, help="Show each fact's last change, including retractions."),
        ]

    def _run(self, **_options: object) -> int:
        ctx = click.get_current_context()
        options = replace(read_globals(ctx), full=ctx.params.pop("full"), paged=not ctx.params.pop("no_pager"))
        label = ctx.params.pop("count_by")
        has_changes = ctx.params.pop("changes")
        if not (label or has_changes):
            return self._print_facts(ctx, options)
        if ctx.params.pop("ids") or ctx.params["cursor"] or options.full or (label and has_changes):
            raise Invalid("--changes and --count-by exclude each other, --ids, --full and --cursor", "omit one of them")
        invocation.require_own_process()
        from cortex.cli.commands import list_summaries  # an ordinary list does not need it

        data = self.read(ctx)
        request = cast("ListFacts", decode(self.operation, data))
        request.check()
        if request.project is None:
            follow_project(load(options).settings)
        if has_changes:
            return list_summaries.print_changes(request, options)
        return list_summaries.print_counts(request, label, request.limit if "limit" in data else None, options)

    def send(self, data: dict[str, object], options: Globals) -> int:
        if terminal.is_terminal(invocation.get_stream("stdout")) and not (options.json or options.ids_only):
            has_room = not options.paged or find_pager(invocation.ENVIRON)
            data = {"limit": limits.PAGE_MAX if has_room else limits.PAGE_DEFAULT, **data}
        return super().send(data, options)


class QueryCommand(OperationCommand):
    """A command whose query needs no quotes."""

    def _read_arguments(self, words: list[str], inputs: values.Inputs, options: Container[str]) -> dict[str, object]:
        if len(words) > 1:
            if option := next(filter(_SHORT_OPTION.fullmatch, words), None):
                raise Invalid(f"no such option: {option}", "omit it, or quote the query")
            words = [" ".join(words)]
        return super()._read_arguments(words, inputs, options)


class SearchCommand(QueryCommand, FactsCommand):
    """`cortex search`."""


class StoreCommand(FactsCommand):
    """`cortex store`, which reads piped text, and notices paths and swapped arguments."""

    def _read_arguments(self, words: list[str], inputs: values.Inputs, options: Container[str]) -> dict[str, object]:
        if not words and is_input_piped() and (text := inputs.read_stdin()):
            return {"content": text}
        if len(words) == 2 and words[0] == "-m":  # as in `git commit -m`
            words = words[1:]
        if words and "key" not in options:  # a path is a plausible value for a fact key
            _refuse_paths_as_text(words)
        if len(words) == 2:
            _refuse_text_as_project(*words)
        return super()._read_arguments(words, inputs, options)


class ShowCommand(OperationCommand):
    """`cortex show` or `cortex history`. If nothing else matches, they accept the start of a displayed id."""

    def send(self, data: dict[str, object], options: Globals) -> int:
        name = str(data["id"])
        try:
            return super().send(data, options)
        except NotFound as error:
            is_unknown = error.reason == "unknown_fact"  # rather than forgotten
            if not (is_unknown and is_partial_short_id(name) and (fact_id := _find_by_prefix(name, options))):
                raise
        return super().send(data | {"id": fact_id}, options)


def is_input_piped() -> bool:
    stream = invocation.get_stream("stdin")
    return stream is not None and not terminal.is_terminal(stream)


def warn_of_labels(data: dict[str, Any], options: Globals) -> None:
    """Warn about a tag that looks like a list, and about a type that looks like a typo. Both are valid."""
    if options.json:
        return
    warnings = []
    for tag in data.get("tags", ()):
        parts = [part.strip() for part in tag.split(",") if part.strip()]
        if len(parts) > 1:
            repeated = " ".join(f"--tag {shlex.quote(part)}" for part in parts)
            warnings.append(f"{tag!r} is one tag; for several, pass {repeated}")
    for kind in (data.get("type"), *data.get("types", ())):
        if kind and kind.lower() not in KNOWN_TYPES:
            import difflib  # only a custom type needs it

            if near := difflib.get_close_matches(kind.lower(), KNOWN_TYPES, 1, _TYPO_SIMILARITY_MIN):
                warnings.append(f"{kind!r} is not a built-in type; did you mean --type {near[0]}?")
    terminal.note(f"warning: {terminal.one_line(warning)}" for warning in warnings)


def _refuse_paths_as_text(words: list[str]) -> None:
    """Raise Invalid if the text is the path of a file or folder. The user probably wants its content."""
    text = words[-1]
    if not _is_existing_path(text):
        return
    importing = shlex.join(["cortex", "import", *filter(_is_existing_path, words)])
    raise Invalid(
        f"{text!r} is a path, and `store` does not read files",
        f"run `{importing}`, or store the path itself with `echo {shlex.quote(text)} | cortex store -`",
    )


def _is_existing_path(word: str) -> bool:
    """Check for a path with a dot or a separator. A plain word such as `tests` may match a folder by chance."""
    path = Path(word)
    if "." not in word and path.name == word:
        return False
    try:
        return os.access(invocation.make_absolute(path), os.F_OK)
    except OSError, ValueError:  # the working directory was deleted, or the text cannot be a path
        return False


def _refuse_text_as_project(project: str, content: str) -> None:
    """Raise Invalid if the arguments are a sentence and one word, unless a project has that sentence as its name."""
    is_type = content.lower() in KNOWN_TYPES
    is_sentence = len(project.split()) >= _SENTENCE_WORDS_MIN or (is_type and " " in project)
    if not is_sentence or len(content.split()) != 1 or content == "-":
        return
    invocation.require_own_process()
    from cortex.memory.ops.facts.projects import ListProjects  # an ordinary store does not need it

    settings = load(read_globals(click.get_current_context())).settings
    if not is_database_missing(settings):
        existing = call_operation(settings, ListProjects()).projects
        if project.lower() in {one.name.lower() for one in existing}:
            return
    meant = shlex.join(["cortex", "store", project, "--type" if is_type else "--project", content])
    raise Invalid(
        f"the first of two arguments is the project, but {project[:60]!r} looks like the text",
        f"run `{meant}`, or name the new project with --project",
    )


def _find_by_prefix(name: str, options: Globals) -> str | None:
    from cortex.memory.ops.facts.read import ShowFact  # a store does not need it

    with suppress(NotFound, Invalid):  # the name may not be an id at all
        return call_operation(load(options).settings, ShowFact(id=name, by_prefix=True)).id
    return None
