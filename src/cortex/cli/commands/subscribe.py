"""`cortex project subscribe` and `cortex project unsubscribe`, which show what will happen and ask first."""

from typing import cast

from msgspec import structs

from cortex.cli import exit_codes, terminal
from cortex.cli.click_classes import Globals
from cortex.cli.commands.forget import can_prompt
from cortex.cli.forwarding import admit_operation
from cortex.cli.load_settings import load
from cortex.cli.operation_command import OperationCommand
from cortex.cli.run import call_operation, print_result
from cortex.dispatch.invoke import decode
from cortex.sync.ops.subscriptions.operations import Subscribe, Unsubscribe


class SubscribeCommand(OperationCommand):
    """The `project subscribe` command."""

    def send(self, data: dict[str, object], options: Globals) -> int:
        request = cast("Subscribe", decode(self.operation, data))
        request.check()  # an invalid request must not create a database
        settings = load(options, operation=self.operation).settings
        admit_operation(settings, self.operation, request)
        result = call_operation(settings, request)
        code = print_result(result, as_json=options.json)
        if result.applied:
            return code
        if not _confirm(options, "subscribe"):
            return exit_codes.REFUSED
        # The key that was shown is the one that gets pinned.
        result = call_operation(settings, structs.replace(request, yes=True, accept=result.subscription.key))
        return print_result(result, as_json=False)


class UnsubscribeCommand(OperationCommand):
    """The `project unsubscribe` command."""

    def send(self, data: dict[str, object], options: Globals) -> int:
        request = cast("Unsubscribe", decode(self.operation, data))
        code = super().send(data, options)
        if request.yes:
            return code
        if not _confirm(options, "unsubscribe"):
            return exit_codes.REFUSED
        return super().send({**data, "yes": True}, options)


def _confirm(options: Globals, verb: str) -> bool:
    if not can_prompt(options):
        terminal.note([f"nothing was changed; to {verb}, pass --yes"])
        return False
    if not terminal.confirm(f"{verb.capitalize()}?"):
        terminal.note(["nothing was changed"])
        return False
    return True
