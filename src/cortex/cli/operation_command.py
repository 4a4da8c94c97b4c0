"""The click commands that are generated from the `Cli` entries of the operation catalog."""

from collections.abc import Container, Mapping
from dataclasses import replace
from itertools import pairwise
from typing import Any

import click
from click.shell_completion import CompletionItem

from cortex.cli import values
from cortex.cli.click_classes import (
    CommandLine,
    Globals,
    complete_as,
    list_global_options,
    make_user_options,
    read_explicit_options,
    read_globals,
)
from cortex.cli.usage import Positional, Usage, assign_values, mark_dash_values, parse_usage, unmark_dash_values
from cortex.errors import CortexError, Invalid
from cortex.ops.operation import Cli, Operation

_VALUES = "positional_values"
# The kinds of value that the shell completes from the memory, by request field.
_COMPLETED_OPTIONS = {"type": "type", "types": "type", "tags": "tag", "replaces": "id"}
# The arguments of these commands are code, in which a word such as `-p` is text.
_LITERAL_GROUPS = ("command", "vfs")
_PATH_FIELDS = {"file", "files", "output", "path", "paths"}
# The positional fields that can hold each kind of value in `Cli.completes`.
_COMPLETED_ARGUMENTS = {"id": ("id", "ids"), "project": ("name", "old", "new")}


class CompletedArgument(click.ParamType[str]):
    """A parameter type that only provides shell completion. The value is parsed later, in `OperationCommand.read`."""

    name = "text"

    def __init__(self, field: values.Field) -> None:
        self.field = field

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return value

    def shell_complete(self, ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
        if self.field.name in _PATH_FIELDS:
            return [CompletionItem(incomplete, type="file")]
        return [CompletionItem(choice) for choice in self.field.choices if choice.startswith(incomplete)]


class OperationCommand(CommandLine):
    """A command that runs an operation."""

    def __init__(self, operation: Operation, line: Cli) -> None:
        self.operation = operation
        self.declaration = operation
        self.line = line
        self.fields = {field.name: field for field in values.list_fields(operation.request)}
        self.usage = _resolve_fields(parse_usage(line.usage), self.fields, line)
        super().__init__(
            name=self.usage.words[-1],
            help=operation.about,
            params=[*self._build_arguments(), *self._build_options()],
            callback=self._run,
            remote=True,
        )
        if operation.terminal.takes_user:
            self.params += make_user_options()

    def format_option(self, name: str) -> str:
        return "--" + self.line.rename.get(name, name).replace("_", "-")

    def _prepare_args(self, args: list[str], takes_value: Mapping[str, bool]) -> list[str]:
        if self.operation.steps.removes:  # nothing is removed on a guess, such as --until for --before
            args = self._respell(args, takes_value, takes_value.keys() & {"--yes"})
        elif self.usage.words[0] not in _LITERAL_GROUPS:
            respelled = self._respell(args, takes_value, takes_value)
            if not any(place.required for place in self.usage.positionals) or _has_argument(respelled, takes_value):
                args = respelled  # otherwise the word is the argument, as in `cortex search -a`
        return mark_dash_values(args, takes_value)

    def describe_arguments(self) -> list[tuple[str, str]]:
        return [(place.shown, self._describe_argument(place)) for place in self.usage.positionals]

    def write_arguments(self, formatter: click.HelpFormatter) -> None:
        if records := self.describe_arguments():
            with formatter.section("Arguments"):
                formatter.write_dl(records)

    def read(self, ctx: click.Context) -> dict[str, object]:
        options = read_explicit_options(ctx)
        words = [unmark_dash_values(value) for value in options.pop(_VALUES, ())]
        encoding = self.line.stdin_encoding
        inputs = values.Inputs(as_base64=encoding is not None and options.get(encoding) != "base64")
        try:
            data = self._read_arguments(words, inputs, options)
        except CortexError as error:
            if len(words) < sum(place.required for place in self.usage.positionals) and not error.hint:
                error.hint = f"run `{ctx.command_path} {self.usage.places}`"
            error.hint = "; ".join(filter(None, (error.hint, f"see `{ctx.command_path} --help`")))
            raise
        if duplicate := next((name for name in options if name in data), None):
            raise Invalid(
                f"{duplicate} was passed twice",
                f"pass it either as an argument or with {self.format_option(duplicate)}",
            )
        data |= {name: self._read_option(name, value, inputs) for name, value in options.items()}
        if inputs.taken and encoding:
            data[encoding] = "base64"
        self._take_project(data, read_globals(ctx))
        for name, field in self.fields.items():
            if field.required and name not in data:
                raise Invalid(f"{self.format_option(name)} is missing", f"see `{ctx.command_path} --help`")
        return data

    def _run(self, **_options: object) -> int:
        ctx = click.get_current_context()
        return self.send(self.read(ctx), read_globals(ctx))

    def send(self, data: dict[str, object], options: Globals) -> int:
        """Run the operation, print its result, and return the exit code."""
        from cortex.cli.run import run_operation

        if "project" in self.fields and not options.has_user:
            # The project is a request field here, and the operation validates it.
            flags = {name: value for name, value in options.flags.items() if name != "project"}
            options = replace(options, flags=flags)
        return run_operation(self.operation, data, options)

    def _read_arguments(self, words: list[str], inputs: values.Inputs, options: Container[str]) -> dict[str, object]:
        places = [
            replace(place, required=False) if place.field in options else place for place in self.usage.positionals
        ]
        return {
            place.field: values.read(
                self.fields[place.field], texts, inputs, stdin=place.field == self.line.stdin, label=place.shown
            )
            for place, texts in assign_values(places, words).items()
        }

    def _read_option(self, name: str, value: object, inputs: values.Inputs) -> object:
        if isinstance(value, bool):
            return value
        texts = [str(part) for part in value] if isinstance(value, tuple) else [str(value)]
        return values.read(
            self.fields[name], texts, inputs, stdin=name == self.line.stdin, label=self.format_option(name)
        )

    def _take_project(self, data: dict[str, object], options: Globals) -> None:
        if options.project is None or "project" not in self.fields:
            return
        if "project" in data:
            raise Invalid("the project was passed twice", "pass it either as an argument or with --project")
        data["project"] = options.project

    def _build_arguments(self) -> list[click.Parameter]:
        if not self.usage.positionals:
            return []
        # One click argument collects all values. Their count determines which optional arguments were omitted.
        return [
            click.Argument(
                [_VALUES],
                nargs=-1,
                required=False,
                metavar=self.usage.places,
                type=click.UNPROCESSED,
                shell_complete=self._complete_argument,
            )
        ]

    def _complete_argument(self, ctx: click.Context, parameter: click.Parameter, incomplete: str) -> Any:
        places = self.usage.positionals
        position = min(len(ctx.params.get(_VALUES) or ()), len(places) - 1)
        kind = self.line.completes
        if kind and places[position].field in _COMPLETED_ARGUMENTS[kind]:
            return complete_as(kind)(ctx, parameter, incomplete)
        return CompletedArgument(self.fields[places[position].field]).shell_complete(ctx, parameter, incomplete)

    def _build_options(self) -> list[click.Parameter]:
        positional = {place.field for place in self.usage.positionals} | {"project"}
        options: list[click.Parameter] = []
        for field in self.fields.values():
            if field.name in positional and field.name not in self.line.also:
                continue
            option = self.format_option(field.name)
            assert option not in list_global_options(), f"{option} of {self.operation.name} is a global option"
            shown = replace(field, required=False) if field.name in positional else field
            names = [option]
            if option == "--output":
                names.append("-o")
            if alias := self.line.aliases.get(field.name):
                names.append(f"--{alias}")
            options.append(_make_flag(shown, option) if field.flag else _make_value_option(shown, names))
        return options

    def _describe_argument(self, place: Positional) -> str:
        field = self.fields[place.field]
        sources = ["`-` reads standard input."] if place.field == self.line.stdin else []
        if field.choices:
            sources.append(f"One of {', '.join(field.choices)}.")
        if values.format_metavar(field).endswith("@FILE"):
            sources.append("`@FILE` reads a file.")
        return " ".join([field.about, *sources]).strip()


def _has_argument(args: list[str], takes_value: Mapping[str, bool]) -> bool:
    return any(
        word.partition("=")[0] not in takes_value and not takes_value.get(previous)
        for previous, word in pairwise(["", *args])
    )


def _resolve_fields(usage: Usage, fields: dict[str, values.Field], line: Cli) -> Usage:
    """Map each positional argument to its request field: by name, by renamed option, or by the name's plural."""
    by_option = {option.replace("-", "_"): name for name, option in line.rename.items()}

    def find_field(place: Positional) -> str:
        for name in (place.field, by_option.get(place.field, ""), f"{place.field}s"):
            if name in fields:
                return name
        raise AssertionError(f"{line.usage!r} names {place.shown}, which is not a request field")

    return Usage(usage.words, tuple(replace(place, field=find_field(place)) for place in usage.positionals))


def _make_flag(field: values.Field, option: str) -> click.Option:
    return click.Option([f"{option}/--no-{option[2:]}", field.name], default=None, help=field.about)


def _make_value_option(field: values.Field, names: list[str]) -> click.Option:
    repeated = field.repeated or field.mapping
    kind = _COMPLETED_OPTIONS.get(field.name)
    return click.Option(
        [*names, field.name],
        shell_complete=complete_as(kind) if kind and not field.choices else None,
        type=CompletedArgument(field),
        metavar=values.format_metavar(field),
        multiple=repeated,
        default=None,
        help=_describe_option(field, repeated=repeated),
    )


def _describe_option(field: values.Field, *, repeated: bool) -> str:
    parts = [field.about]
    if repeated:
        parts.append("May be repeated.")
    if field.required:
        parts.append("Required.")
    elif isinstance(field.default, str | int | float) and not field.flag:
        parts.append(f"[default: {field.default}]")
    return " ".join(filter(None, parts))
