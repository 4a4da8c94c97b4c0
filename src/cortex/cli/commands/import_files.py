"""The `cortex import` command, for named files or those that `--discover` finds."""

from typing import TYPE_CHECKING, Any, cast

import click

from cortex.cli.click_classes import read_globals
from cortex.cli.commands.maintenance import make_passphrase_option
from cortex.cli.operation_command import OperationCommand
from cortex.dispatch.invoke import decode
from cortex.errors import Invalid

if TYPE_CHECKING:
    from cortex.documents.imports.import_request import ImportFiles

_FLAGS_META_KEY = "cortex.discover"
_OPTIONS = {
    "--discover": "Import and follow the agent rules, notes and decision records of this project and your home.",
    "--refresh": "Bring the documents that a server's project follows up to date from this clone, as in a CI job.",
    "--yes": "Import a large folder or the discovered files without asking.",
    "--watch": "Keep running: import files when they change, and end the facts of deleted files.",
}
_EXCLUDE_HELP = "With --discover, leave out a folder or file, now and later. May be repeated."


class ImportCommand(OperationCommand):
    """The import operation, plus options to discover and watch files on this machine."""

    def _build_options(self) -> list[click.Parameter]:
        return [
            *super()._build_options(),
            *(_make_flag(name, about) for name, about in _OPTIONS.items()),
            click.Option(["--exclude"], multiple=True, metavar="PATH", help=_EXCLUDE_HELP),
            make_passphrase_option(),
        ]

    def _run(self, **arguments: object) -> int:
        ctx = click.get_current_context()
        passphrase_file = ctx.params.pop("passphrase_file")
        flags: frozenset[str] = frozenset(ctx.meta.get(_FLAGS_META_KEY, ()))
        excluded = ctx.params.pop("exclude")
        if excluded and "--discover" not in flags:
            raise Invalid("--exclude needs --discover", "to end an imported folder, run `cortex document end PATH`")
        if "--refresh" in flags:
            if flags - {"--refresh", "--yes"} or any(value for name, value in ctx.params.items() if name != "replace"):
                raise Invalid("cannot combine --refresh with paths or other options", "pass at most --replace")
            from cortex.cli.commands.import_refresh import refresh  # only --refresh needs it

            return refresh(read_globals(ctx), replaces=bool(ctx.params["replace"]))
        if "--discover" not in flags:
            from cortex.cli.commands import encrypted_transfer, import_folders  # help does not need the runner

            request = cast("ImportFiles", decode(self.operation, self.read(ctx)))
            request.check()
            if request.follow and (
                "--watch" in flags or any(map(encrypted_transfer.is_encrypted_source, request.paths))
            ):
                raise Invalid("cannot combine --follow with --watch or an encrypted file", "omit --follow")
            if any(map(encrypted_transfer.is_encrypted_source, request.paths)):
                watch = "--watch" in flags
                return encrypted_transfer.import_encrypted(request, read_globals(ctx), passphrase_file, watch=watch)
            if not request.dry_run and not import_folders.confirm_plan(request.paths, ask="--yes" not in flags):
                return 1
            if "--watch" in flags:
                return import_folders.watch_paths(request, read_globals(ctx))
            return super()._run(**arguments)
        options = {name for name, value in ctx.params.items() if value}
        if options - {"dry_run", "allow_secret", "follow", "replace"}:
            raise Invalid("cannot combine --discover with paths or file options", "omit the paths and their options")
        from cortex.cli.commands.import_discover import discover  # only --discover needs it

        yes = None if "dry_run" in options else "--yes" in flags
        return discover(
            read_globals(ctx),
            yes=yes,
            watch="--watch" in flags,
            allow_secret="allow_secret" in options,
            replace="replace" in options,
            excluded=excluded,
        )


def _make_flag(name: str, about: str) -> click.Option:
    return click.Option([name], is_flag=True, default=None, expose_value=False, callback=_record_flag, help=about)


def _record_flag(ctx: click.Context, parameter: click.Parameter, value: Any) -> None:
    if value:
        ctx.meta.setdefault(_FLAGS_META_KEY, set()).add(parameter.opts[0])
