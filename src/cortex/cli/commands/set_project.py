"""`cortex project set`, which shows what will change and asks first."""

from typing import cast

from msgspec import structs

from cortex.cli import exit_codes, terminal
from cortex.cli.click_classes import Globals
from cortex.cli.commands.forget import can_prompt
from cortex.cli.load_settings import load
from cortex.cli.operation_command import OperationCommand
from cortex.cli.run import call_operation, print_result
from cortex.dispatch.invoke import decode
from cortex.trust.ops.admission.project_policy import SetProject


class SetProjectCommand(OperationCommand):
    """The `project set` command."""

    def send(self, data: dict[str, object], options: Globals) -> int:
        request = cast("SetProject", decode(self.operation, data))
        code = super().send(data, options)
        if request.yes:
            return code
        if not can_prompt(options):
            terminal.note(["nothing was changed; to set this policy, pass --yes"])
            return exit_codes.REFUSED
        if not terminal.confirm("Set this policy?"):
            terminal.note(["nothing was changed"])
            return exit_codes.REFUSED
        result = call_operation(load(options).settings, structs.replace(request, yes=True))
        return print_result(structs.replace(result, notes=[], warnings=[]), as_json=False)
