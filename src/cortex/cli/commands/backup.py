"""`cortex backup`. With `--all` it is no operation: private keys never leave through a node."""

from pathlib import Path
from typing import BinaryIO, cast

import click

from cortex.cli.click_classes import globals_of
from cortex.cli.commands.maintenance import passphrase_option, read_passphrase
from cortex.cli.load_settings import load
from cortex.cli.operation_command import OperationCommand
from cortex.cli.progress import show_progress
from cortex.cli.run import print_result
from cortex.errors import Invalid
from cortex.system.files import refuse_existing


class BackupCommand(OperationCommand):
    """Copies the database, or with `--all` writes it with keys and settings into one encrypted file."""

    def _options(self) -> list[click.Parameter]:
        about = "Include keys and settings, and encrypt everything with a passphrase."
        return [*super()._options(), click.Option(["--all"], is_flag=True, help=about), passphrase_option()]

    def _run(self, **options: object) -> int:
        ctx = click.get_current_context()
        passphrase_file = cast("BinaryIO | None", ctx.params.pop("passphrase_file"))
        if not ctx.params.pop("all"):
            if passphrase_file is not None:
                raise Invalid("only a backup with --all is encrypted", "add --all")
            return super()._run(**options)
        from cortex.maintenance import back_up_all  # loads libsodium, which help and a plain backup do not need

        given = globals_of(ctx)
        settings, target = load(given, file=True).settings, Path(str(self.read(ctx)["target"]))
        refuse_existing(target)
        passphrase = read_passphrase(settings, passphrase_file, confirm=True)
        with show_progress() as progress:
            result = back_up_all(settings, target, passphrase, progress)
        return print_result(result, as_json=given.json)
