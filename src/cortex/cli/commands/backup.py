"""The `cortex backup` command.

An encrypted backup is deliberately not an operation. Otherwise a server's clients could obtain its private keys or
choose where they are written.
"""

from dataclasses import replace
from pathlib import Path
from typing import BinaryIO, cast

import click

from cortex.base.system.files import is_folder_path, is_url, refuse_existing
from cortex.cli import terminal
from cortex.cli.click_classes import read_globals
from cortex.cli.commands.maintenance import make_passphrase_option, read_passphrase
from cortex.cli.load_settings import load, require_file
from cortex.cli.operation_command import OperationCommand
from cortex.cli.progress import show_progress
from cortex.cli.run import call_operation, print_result
from cortex.dispatch.invoke import decode
from cortex.errors import Invalid
from cortex.memory.projects import private_record
from cortex.ops.operation import Cli, Operation
from cortex.settings import Settings

_ABOUT = (
    "Back up the database, even while it is in use. With a passphrase or --all, the backup is encrypted and "
    "includes keys and settings."
)
_ABOUT_TARGET = (
    "A new file, a folder or s3://BUCKET/PREFIX/. A folder or prefix receives the next numbered backup and implies "
    "--all. Defaults to the backup.target setting."
)


class BackupCommand(OperationCommand):
    """A command that copies the database, or encrypts it together with keys and settings into one archive."""

    def __init__(self, operation: Operation, line: Cli) -> None:
        super().__init__(operation, line)
        self.help = _ABOUT
        self.fields["target"] = replace(self.fields["target"], required=False, about=_ABOUT_TARGET)

    def _build_options(self) -> list[click.Parameter]:
        return [
            *super()._build_options(),
            click.Option(["--all"], is_flag=True, help="Include keys and settings, and encrypt with a passphrase."),
            click.Option(
                ["--keep"], metavar="N", help="Afterwards keep only this machine's newest N numbered backups."
            ),
            click.Option(
                ["--list"], is_flag=True, help="List the backups in the folder or prefix, without creating one."
            ),
            make_passphrase_option(),
        ]

    def _run(self, **options: object) -> int:
        ctx = click.get_current_context()
        global_options = read_globals(ctx)
        passphrase_file = cast("BinaryIO | None", ctx.params.pop("passphrase_file"))
        with_keys, keep, only_list = (ctx.params.pop(name) for name in ("all", "keep", "list"))
        loaded = load(global_options, {"backup_keep": ("--keep", keep)})
        settings = loaded.settings
        target = cast("str | None", self.read(ctx).get("target", settings.backup_target))
        if not target:
            raise Invalid("TARGET is missing", f"pass a target, or set backup.target; see `{ctx.command_path} --help`")
        if only_list:
            return _print_listing(settings, target, as_json=global_options.json)
        if keep is not None and not is_folder_path(target):
            raise Invalid("--keep needs a folder or prefix", "end the target with /")
        if not is_url(target) and not is_folder_path(target):
            has_passphrase = passphrase_file is not None or settings.backup_passphrase is not None
            if not with_keys and not has_passphrase:
                request = decode(self.operation, {"target": target})
                return print_result(call_operation(settings, request), as_json=global_options.json)
            if not with_keys and settings.url is not None:
                raise Invalid(
                    "cannot encrypt the server's database from here, and a passphrase is set",
                    "back it up on the server, or pass --all for this machine's private facts and keys",
                )
            refuse_existing(Path(target))
        if not (settings.private_db.exists() or private_record.find_loss(settings)):
            require_file(loaded)
        from cortex.backup import back_up_all  # loads libsodium, which help and a plain backup do not need

        passphrase = read_passphrase(settings, passphrase_file, confirm=True)
        with show_progress() as progress:
            result = back_up_all(settings, target, passphrase, progress)
        return print_result(result, as_json=global_options.json)


def _print_listing(settings: Settings, target: str, *, as_json: bool) -> int:
    from cortex.backup.stored_backup import list_storage  # loads libsodium, which the help does not need

    listing = list_storage(settings, target)
    if as_json:
        return print_result(listing, as_json=True)
    terminal.say([f"{file.bytes:>14,}  {terminal.one_line(file.path)}" for file in listing.files] or ["no files"])
    return 0
