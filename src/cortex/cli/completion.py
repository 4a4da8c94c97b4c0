"""The `cortex completion` command, which prints a shell completion script."""

import click
from click.shell_completion import ShellComplete, get_completion_class

from cortex.cli import terminal
from cortex.cli.click_classes import CommandLine

# The completion script sets this variable. The leading underscore keeps it from being read as a setting.
VARIABLE = "_CORTEX_COMPLETE"


@click.command(cls=CommandLine)
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> int:
    """Print the completion script for a shell.

    For bash, add `source <(cortex completion bash)` to ~/.bashrc. For zsh, add `source <(cortex completion zsh)` to
    ~/.zshrc. For fish, run `cortex completion fish > ~/.config/fish/completions/cortex.fish`.
    """
    from cortex.cli.command_tree import build_root

    completion_class = get_completion_class(shell)
    assert completion_class is not None, "click supports all three shells"
    # Call the base class, because the bash subclass would start bash only to check its version.
    terminal.say([ShellComplete.source(completion_class(build_root(), {}, "cortex", VARIABLE))])
    return 0
