"""The `cortex completion` command, which prints a shell completion script."""

import click
from click.shell_completion import ShellComplete, get_completion_class

from cortex.cli import terminal
from cortex.cli.click_classes import COMPLETION_VARIABLE, CommandLine


@click.command(cls=CommandLine)
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> int:
    """Print the completion script for a shell.

    For bash, add `source <(cortex completion bash)` to ~/.bashrc. For zsh, add `source <(cortex completion zsh)` to
    ~/.zshrc. For fish, run `cortex completion fish > ~/.config/fish/completions/cortex.fish`.
    """
    completion_class = get_completion_class(shell)
    assert completion_class is not None, "click supports all three shells"
    # The script is the same for any command. Call the base class, since bash's would start bash to check its version.
    terminal.say([ShellComplete.source(completion_class(completion, {}, "cortex", COMPLETION_VARIABLE))])
    return 0
