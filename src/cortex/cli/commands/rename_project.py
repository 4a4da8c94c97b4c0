"""`cortex project rename`, which keeps the current folder with its facts."""

from cortex import settings
from cortex.base.system import files
from cortex.base.system.invocation import get_current_folder, require_own_process
from cortex.cli import terminal
from cortex.cli.click_classes import Globals
from cortex.cli.commands.config import write_setting
from cortex.cli.load_settings import load
from cortex.cli.operation_command import OperationCommand
from cortex.errors import Conflict, CortexError, Unavailable
from cortex.memory.projects.project_location import locate_project
from cortex.settings import REPOSITORY_FILE, document_naming, toml_file
from cortex.settings.settings import REPOSITORY_SETTINGS_BYTES_MAX, locate_project_file


class RenameCommand(OperationCommand):
    """A folder's project comes from its settings, git remote or path, so a new name has to become a setting."""

    def send(self, data: dict[str, object], options: Globals) -> int:
        require_own_process()
        loaded = load(options)
        old = locate_project(loaded.settings, get_current_folder()).name
        code = super().send(data, options)
        new = str(data["new"])
        if options.project is not None or old != data["old"]:
            return code
        if data.get("join"):  # only the setting keeps this folder's documents apart from the other project's
            current = settings.get_default_project(loaded.settings, None)
        else:  # a shared project's old name leads to the new one
            current = locate_project(loaded.settings, get_current_folder()).name
        if current.lower() != new.lower():
            terminal.note(
                [terminal.one_line(_switch_folder(loaded, options, old, new, is_join=bool(data.get("join"))))]
            )
        return code


def _switch_folder(loaded: settings.Loaded, options: Globals, old: str, new: str, *, is_join: bool) -> str:
    """Set the folder's project in its settings file, unless something else decides it. Return a note for the user."""
    problem = f"this folder still uses the project {old!r}"
    advice = f"set `project` in {REPOSITORY_FILE}, and run `cortex config allow`"
    file = locate_project_file(get_current_folder())
    if loaded.settings.project is not None and not loaded.is_project_from_repository:
        return f"warning: {problem}; change the project in {loaded.origins['project']}"
    if options.flags.get("db") or options.flags.get("url"):  # the file would also apply to the usual memory
        return f"warning: {problem}; to use the new name here, {advice}"
    try:
        if file.is_symlink():  # cloned code can link to any file
            raise Conflict(f"{file} is a link")
        write_setting(file, "project", new)
        settings.resolve(flags=options.flags, consents=True)
        if not is_join:  # the other project's documents may have the same names
            _keep_document_names(old, new)
    except CortexError as error:
        raise Conflict(f"the project was renamed, but {problem}: {error.message}", advice) from None
    return f"Saved the new name in {file}. Restart running agents, and commit the file for other clones and worktrees."


def _keep_document_names(old: str, new: str) -> None:
    """Record the rename in the folder's settings file, if its documents have names without a project."""
    naming = document_naming.build_naming_context(get_current_folder(), old, shared=False)
    if naming.root is None or document_naming.get_project_prefix(naming.root, naming):
        return
    file = naming.root / REPOSITORY_FILE
    if file.is_symlink():
        raise Conflict(f"{file} is a link")
    outdated = document_naming.format_rename(naming.own, old)
    lines = toml_file.read(file, REPOSITORY_SETTINGS_BYTES_MAX).splitlines(keepends=True)
    text = "".join(line for line in lines if line.strip() != outdated)
    if new != naming.own:
        text = f"{document_naming.format_rename(naming.own, new)}\n{text}"
    try:
        files.replace_atomically(file, text.encode())
    except OSError as error:
        raise Unavailable(f"cannot write {file}: {error.strerror}") from None
