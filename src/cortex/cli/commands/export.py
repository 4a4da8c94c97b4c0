"""`cortex export`, which can also encrypt the export and put it in a folder or bucket."""

import shlex
from typing import TYPE_CHECKING, BinaryIO, cast

import click

from cortex.base.system.files import is_url
from cortex.cli import terminal
from cortex.cli.click_classes import read_globals
from cortex.cli.commands.maintenance import make_passphrase_option
from cortex.cli.operation_command import OperationCommand
from cortex.dispatch.invoke import decode
from cortex.errors import Invalid

if TYPE_CHECKING:
    from cortex.memory.ops.export.export import ExportFacts

# A file with one of these extensions would not open in the program that its name suggests.
_OTHER_FORMATS = ("xlsx", "xls", "ods", "tsv", "parquet", "pdf", "docx", "html", "xml", "yaml", "yml",
                  "toml", "sql", "sqlite", "db", "zip", "tar", "gz")  # fmt: skip


class ExportCommand(OperationCommand):
    """The export operation, plus encryption and storage. Those two steps run on this machine even with --url."""

    def _build_options(self) -> list[click.Parameter]:
        about = "Encrypt with the backup passphrase. An --output of s3://BUCKET/PREFIX/ is always encrypted."
        return [
            *super()._build_options(),
            click.Option(["--encrypt"], is_flag=True, help=about),
            make_passphrase_option(),
        ]

    def _run(self, **_options: object) -> int:
        ctx = click.get_current_context()
        passphrase_file = cast("BinaryIO | None", ctx.params.pop("passphrase_file"))
        is_encrypted = ctx.params.pop("encrypt")
        data = self.read(ctx)
        output = str(data.get("output", ""))
        if output.startswith("-") and ctx.params["output"] is None:
            raise Invalid(f"unexpected argument {output[:60]!r}", "name a file, or none to write to standard output")
        if output in ("csv", "json", "jsonl", "markdown") and ctx.params["output"] is None:
            raise Invalid(f"{output!r} is a format, not a file", "pass --format jsonl, csv or markdown")
        stem, _, extension = output.rpartition(".")
        if stem and extension.lower() in ("md", "markdown") and ctx.params["format"] is None:
            raise Invalid(
                "cannot export to one Markdown file: a Markdown export is a folder, with files for each project",
                f"run `cortex export --format markdown --output {shlex.quote(stem)}`, or pass --format jsonl",
            )
        is_plain = not (is_encrypted or passphrase_file or is_url(output))
        options = read_globals(ctx)
        if options.has_user and not is_plain:
            raise Invalid("cannot encrypt or upload the export of a user", "export it to a file first")
        if is_plain:
            if stem and extension.lower() in _OTHER_FORMATS and ctx.params["format"] is None:
                raise Invalid(
                    f"cannot export to a .{extension} file: the formats are JSON Lines, CSV and Markdown",
                    "end the name in .csv, which spreadsheets open, or in .jsonl; or pass --format to keep this name",
                )
            if stem and extension.lower() == "json" and ctx.params["format"] is None and terminal.is_interactive():
                terminal.note(["note: the format is JSON Lines, with one object per line; `jq -s` makes it one array"])
            if options.has_user:
                from cortex.cli.commands.export_user import export_user  # other exports do not need it

                return export_user(cast("ExportFacts", decode(self.operation, data)), options)
            return self.send(data, options)
        from cortex.cli.commands.encrypted_transfer import export_encrypted  # help and plain exports do not need it

        request = cast("ExportFacts", decode(self.operation, data))
        return export_encrypted(request, options, passphrase_file)
