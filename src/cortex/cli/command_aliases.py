"""Hidden aliases: the command words of other tools, if they have one meaning here and remove nothing.

This module imports nothing, because it runs before a command is forwarded to the resident process.
"""

# Each command line with its aliases. A plus joins the words of an alias.
ALIASES = {
    "store": "add memorize remember",
    "show": "cat describe get inspect read view",
    "revise": "amend change correct edit fix modify update",
    "retract --undo": "recover undelete unretract",
    "search": "ask find grep lookup query",
    "recall": "brief briefing context",
    "history": "blame revisions versions",
    "list": "all facts ls memories notes list+all list+facts list+memories",
    "list --changes": "changes latest recent reflog",
    "list --pinned": "pinned pins list+pinned list+pins pin+list",
    "list --retracted": "deleted retracted trash list+deleted list+retracted",
    "list --stale": "outdated stale",
    "list --type decision": "decisions list+decisions",
    "list --type preference": "preferences list+preferences",
    "list --count-by project": "count",
    "list --count-by source": "sources list+sources source+list sources+list",
    "list --count-by tag": "labels tags label+list list+tags tag+list tag+ls tag+-l tag+--list tags+list",
    "list --count-by type": "types list+types",
    "projects": "list+projects project+current project+list project+ls project+show projects+list projects+ls",
    "project rename": "projects+rename rename-project",
    "document list": "documents imports",
    "agent list": "agents",
    "session start": "session+create session+new",
    "code callers": "callers",
    "pin": "favorite star",
    "unpin": "unstar",
    "review": "dedup dedupe duplicates",
    "import": "ingest load",
    "export": "dump",
    "ui": "browse dashboard gui web",
    "ledger verify": "fsck verify",
    "status": "clients stats hook+list hook+status hooks+list hooks+status",
    "pause": "hook+disable hook+off hook+pause hooks+disable hooks+off hooks+pause disable+hooks pause+hooks",
    "pause --undo": "resume unpause hook+enable hook+on hook+resume hooks+enable hooks+on hooks+resume enable+hooks"
    " resume+hooks",
    "stop --list": "processes ps",
    "config show": "settings config+list config+ls config+-l config+--list",
    "config set --unset": "config+unset",
    "--version": "version -V",
}
# The meanings of a word without an argument, and with one.
_BY_ARGUMENT = {
    "config": ("config show", "config"),
    "diff": ("list --changes", "history"),
    "history": ("list --changes", "history"),
    "hooks": ("status", "hooks"),
    "info": ("status", "show"),
    "log": ("list --changes", "history"),
    "open": ("ui", "show"),
    "project": ("projects", "project"),
    "revert": ("revert", "revise --undo"),
    "rollback": ("rollback", "revise --undo"),
    "tag": ("list --count-by tag", "tag"),
    "timeline": ("list --changes", "history"),
    "undo": ("undo", "revise --undo"),
}
# Before an argument that is not a fact's id, such as a path, these have several meanings.
ONLY_WITH_ID = ("diff", "timeline")
_ID_CHARACTERS = frozenset("0123456789abcdefABCDEF-")
# Each option of `revise` with its aliases, which take an id and then the option's values.
_REVISIONS = {"--project": "move mv", "--add-tag": "label tag tag+add", "--remove-tag": "untag tag+remove tag+rm"}
# These mean `store` only before a sentence, so that `create project shop` stores nothing.
_STORING = ("create", "insert", "new", "note", "put", "record", "save", "write")
# These may come before a command, as in `cortex fact list`.
_NOUNS = ("fact", "facts", "memories", "memory", "note", "notes")
_HELP_OPTIONS = ("-h", "--help")
_VALUED_OPTIONS = ("--db", "--project", "--url")


def expand_alias(argv: list[str]) -> list[str]:
    """Return the command line with its alias replaced. Global options may come first."""
    if not argv:
        return argv
    first, *rest = argv
    if first == "--no-pager":  # git takes it before the command
        return [*expand_alias(rest), first]
    if first in _VALUED_OPTIONS:
        return [*argv[:2], *expand_alias(argv[2:])]
    if first == "--json" or first.partition("=")[0] in _VALUED_OPTIONS:
        return [first, *expand_alias(rest)]
    if first in _NOUNS and rest and rest[0].isalpha():
        return expand_alias(rest)
    if first in _STORING and rest and " " in rest[0]:
        return ["store", *rest]
    for count in (2, 1):
        if expanded := _expand_words("+".join(argv[:count]), argv[count:]):
            return expanded
    return argv


def _expand_words(name: str, rest: list[str]) -> list[str] | None:
    for line, aliases in ALIASES.items():
        if name in aliases.split():
            return [*line.split(), *rest]
    for option, aliases in _REVISIONS.items():
        if name in aliases.split() and (revision := _expand_revision(option, rest)):
            return revision
    if name not in _BY_ARGUMENT:
        return None
    argument = _find_argument(rest)
    if name in ONLY_WITH_ID and argument and argument not in _HELP_OPTIONS and not _ID_CHARACTERS.issuperset(argument):
        return None
    without_argument, with_argument = _BY_ARGUMENT[name]
    line = without_argument if argument is None else with_argument
    return [*line.split(), *rest]


def _find_argument(words: list[str]) -> str | None:
    """Return the first word that is neither an option nor its value. A request for help counts as one."""
    for previous, word in zip(["", *words], words, strict=False):
        is_value = previous.startswith("-") and previous not in ("--", "--json") and "=" not in previous
        if word in _HELP_OPTIONS or not (word.startswith("-") or is_value):
            return word
    return None


def _expand_revision(option: str, rest: list[str]) -> list[str] | None:
    words = [word for word in rest if word not in ("--to", option)]
    count = next((place for place, word in enumerate(words) if word.startswith("-")), len(words))
    if count < 2:
        return None
    return ["revise", words[0], *(f"{option}={value}" for value in words[1:count]), *words[count:]]
