"""`cortex import`: files that are named, or those that `--discover` finds."""

from typing import TYPE_CHECKING, Any, cast

import click

from cortex.cli.click_classes import globals_of
from cortex.cli.commands.maintenance import passphrase_option
from cortex.cli.operation_command import OperationCommand
from cortex.errors import Invalid
from cortex.ops.invoke import decode

if TYPE_CHECKING:
    from cortex.ops.transfer.import_request import ImportFiles

_GIVEN = "cortex.discover"
_OPTIONS = {
    "--discover": "Find rules, memories and decisions of agents here and in your home, and show them first.",
    "--yes": "Do not ask before importing a large folder, or what --discover finds.",
    "--watch": "Go on importing what changes, and ending what is deleted, until you stop it.",
}


class ImportCommand(OperationCommand):
    """The operation's command, with options for what is to be found on this machine."""

    def _options(self) -> list[click.Parameter]:
        return [*super()._options(), *(_option(name, about) for name, about in _OPTIONS.items()), passphrase_option()]

    def _run(self, **given: object) -> int:
        ctx = click.get_current_context()
        passphrase_file = ctx.params.pop("passphrase_file")
        chosen: frozenset[str] = frozenset(ctx.meta.get(_GIVEN, ()))
        if "--discover" not in chosen:
            from cortex.cli.commands import encrypted_transfer, import_folders  # help does not need the runner

            request = cast("ImportFiles", decode(self.operation, self.read(ctx)))
            request.check()
            if any(map(encrypted_transfer.is_encrypted_source, request.paths)):
                watch = "--watch" in chosen
                return encrypted_transfer.import_encrypted(request, globals_of(ctx), passphrase_file, watch=watch)
            if not request.dry_run and not import_folders.confirm_plan(request.paths, ask="--yes" not in chosen):
                return 1
            if "--watch" in chosen:
                return import_folders.watch_paths(request, globals_of(ctx))
            return super()._run(**given)
        options = {name for name, value in ctx.params.items() if value}
        if options - {"dry_run", "allow_secret"}:
            raise Invalid("--discover finds the files itself", "leave out the files and their options")
        from cortex.cli.commands.import_discover import discover  # only --discover needs it

        yes = None if "dry_run" in options else "--yes" in chosen
        return discover(globals_of(ctx), yes=yes, watch="--watch" in chosen, allow_secret="allow_secret" in options)


def _option(name: str, about: str) -> click.Option:
    return click.Option([name], is_flag=True, default=None, expose_value=False, callback=_keep, help=about)


def _keep(ctx: click.Context, parameter: click.Parameter, value: Any) -> None:
    if value:
        ctx.meta.setdefault(_GIVEN, set()).add(parameter.opts[0])
