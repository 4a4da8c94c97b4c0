"""The options on a hook's command line, which the installer writes and the hook reads."""

from collections.abc import Iterable

_OPTIONS = ("--home", "--db", "--url", "--project")
# The option for hooks that only recall facts and save nothing.
NO_KEEP = "--no-keep"
# The option for hooks that also describe the code.
CODE = "--code"
# The option for hooks that also follow the memory folders of Claude Code and Codex.
FOLLOW_MEMORY = "--follow-memory"
# The option for hooks that also keep the prompts and final answers of each conversation.
KEEP_CONVERSATIONS = "--keep-conversations"
# The option for the hooks of a plugin, which give way to those from `cortex install`.
PLUGIN = "--plugin"


def split_options(words: Iterable[str]) -> tuple[list[str], dict[str, str]]:
    """Split a hook's command line into positional arguments and the settings from its options."""
    arguments: list[str] = []
    flags: dict[str, str] = {}
    rest = iter(words)
    for word in rest:
        if word == ";":  # cmd passes on the part of the command line that is meant for other shells
            break
        option, equals, value = word.partition("=")
        if option in _OPTIONS:
            flags[option[2:]] = value if equals else next(rest, "")
        elif word not in (NO_KEEP, CODE, FOLLOW_MEMORY, KEEP_CONVERSATIONS, PLUGIN):
            arguments.append(word)
    return arguments, flags
