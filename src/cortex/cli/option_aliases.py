"""Hidden spellings of options, as other tools have them. A command's own options always take precedence."""

import re
from collections.abc import Container, Mapping

# Each option with its other spellings. The first option that the command has is used.
_SPELLINGS = {
    "--limit": "-n -L -k --last --max --max-count --number --top",
    "--project": "-p",
    "--all-projects": "-a -A --all --everywhere",
    "--tag": "-t --label --tags",
    "--add-tag": "--add-label",
    "--remove-tag": "--remove-label --untag",
    "--type": "--category --kind",
    "--source": "--file --path",
    "--agent": "--author --by",
    "--since": "--after --newer-than",
    "--until": "--before --older-than",
    "--valid-until": "--expire --expires --ttl --until",
    "--retracted": "--deleted",
    "--changes": "--recent",
    "--full": "-l -v --long --verbose",
    "--ids": "--quiet",
    "--content": "-m --body --message --text",
    "--to-revision": "--rev --revision",
    "--max-tokens": "--budget --tokens",
    "--output": "--out",
    "--format": "-f",
    "--dry-run": "-n --preview",
    "--yes": "-y",
}
# `--oneline` asks for the default, and `--no-pager` is read before the options are parsed.
_IGNORED = ("--no-pager", "--oneline")


def find_option(spelling: str, options: Container[str]) -> str | None:
    return next((name for name, others in _SPELLINGS.items() if name in options and spelling in others.split()), None)


def respell_options(args: list[str], takes_value: Mapping[str, bool], allowed: Container[str]) -> list[str]:
    """Replace other spellings of the `allowed` options. Values, and all words after `--`, stay as they are."""
    respelled: list[str] = []
    words = list(args)
    while words and words[0] != "--":
        word = words.pop(0)
        if word.startswith("-") and word.partition("=")[0] not in takes_value:
            respelled += _respell_option(word, words, takes_value, allowed)
            continue
        respelled.append(word)
        if takes_value.get(word) and words:
            respelled.append(words.pop(0))
    return respelled + words


def _respell_option(word: str, rest: list[str], takes_value: Mapping[str, bool], allowed: Container[str]) -> list[str]:
    """Return the words that replace an unknown option. Its value is removed from `rest`."""
    if word in _IGNORED:
        return []
    if "--limit" in allowed and re.fullmatch(r"-n[1-9][0-9]*", word):
        return ["--limit", word.removeprefix("-n")]
    name, equals, value = word.partition("=")
    if name in ("--format", "--output") and (value == "json" or (not equals and rest[:1] == ["json"])):
        if not equals:
            del rest[0]
        return ["--json"]
    option = find_option(name, allowed)
    if option is not None and not takes_value[option]:
        return [option + equals + value]
    if option is None or not (equals or rest):
        return [word]
    if not equals:
        value = rest.pop(0)
    if name == "--tags":
        return [f"--tag={tag.strip()}" for tag in value.split(",")]
    if name == "-t" and "--type" in allowed:
        from cortex.memory.model import KNOWN_TYPES  # the commands without types start faster without it

        if value in KNOWN_TYPES:
            option = "--type"
    return [option, value]
