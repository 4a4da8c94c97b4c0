"""`cortex project rename`, which warns if the current folder no longer finds its facts."""

import json

from cortex.base.system.invocation import get_current_folder
from cortex.cli import terminal
from cortex.cli.click_classes import Globals
from cortex.cli.load_settings import load
from cortex.cli.operation_command import OperationCommand
from cortex.memory.project_location import locate_project
from cortex.settings import REPOSITORY_FILE


class RenameCommand(OperationCommand):
    """A folder's project comes from its settings, git remote or path. A rename changes none of these."""

    def send(self, data: dict[str, object], options: Globals) -> int:
        code = super().send(data, options)
        if options.json or options.project is not None:
            return code
        loaded = load(options)
        current = locate_project(loaded.settings, get_current_folder()).name
        if current == data["old"] and current.lower() != str(data["new"]).lower():
            line = f"project = {json.dumps(data['new'], ensure_ascii=False)}"
            advice = f"put `{line}` in {REPOSITORY_FILE}, and run `cortex config allow`"
            if loaded.settings.project is not None:
                advice = f"change the project in {loaded.origins['project']}"
            warning = f"warning: this folder still uses the project {current!r}; to use the renamed one here, {advice}"
            terminal.note([terminal.one_line(warning)])
        return code
