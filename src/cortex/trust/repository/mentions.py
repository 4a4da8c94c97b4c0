"""Detection of the paths and scripts that a text names. It is generous, since git's history decides which are real."""

import re
from collections.abc import Iterator
from typing import NamedTuple

from cortex.base.sensitive.lazy_pattern import compile_lazily
from cortex.trust.repository import may_have_mentions

SEARCHED_CHARS_MAX = 20_000
NAME_CHARS_MAX = 300

# Maps each program to the kind of file that defines its scripts.
_RUNNERS = {"make": "make", "just": "just", "npm": "npm", "pnpm": "npm", "yarn": "npm", "bun": "npm"}
_OPTIONS_WITH_VALUE = frozenset(
    ("-C", "-F", "-f", "--cwd", "--dir", "--directory", "--filter", "--prefix", "--workspace", "workspace")
)
# Without `run`, these words call the package manager's own command even if a script has the same name.
_BUILT_IN = frozenset(("add", "audit", "dlx", "exec", "init", "install", "link", "pack", "publish", "update"))
_NPM_SHORTCUTS = ("test", "start", "stop", "restart")

_SEPARATORS = bytes(byte if bytes([byte]).isalnum() or byte in b"._-" else 32 for byte in range(256))
_COMMAND = compile_lazily(r"(?<![\w./-])(make|just|p?npm|yarn|bun)(?=((?: [\w@:./=*'\"-]+){1,8}))", re.ASCII)
_WORD = compile_lazily(r"\w++://\S+|(?:[\w@~$+./\\*-]++|(?<=/)[(\[]+[\w.-]+[)\]]+|\[\w+\](?=/))+")
_SPAN_WITH_SPACE = compile_lazily(r"[`\"]([\w./-]+(?: [\w./-]+){1,4}\.\w+)[`\"]")
# Languages such as Japanese and Korean put no space between a name and the next word.
_ASCII_WORD = compile_lazily(r"[!-~]+")


class NameMention(NamedTuple):
    """A possible path or script, with its `text` as written and the `line` that contains it.

    For a script, `name` is the result of `name_script`.
    """

    text: str
    name: str
    line: str
    is_script: bool = False


def name_script(kind: str, script: str) -> str:
    """Name a script as if it were a file next to the file that defines it. No mentioned path has a colon."""
    return f"{kind}:{script.replace('/', ':')}"


def make_clue(name: str) -> bytes:
    """Return the last ASCII word of a name, or nothing if it has none. Every mention of the name contains it."""
    return b"".join(_split_ascii(name.rpartition("/")[2])[-1:])


def find_mentions(text: str, clues: frozenset[bytes]) -> Iterator[NameMention]:
    """Yield the mentions on the lines that have one of the `clues`. Most texts then need no regular expression."""
    for line in text[:SEARCHED_CHARS_MAX].splitlines():
        has_clue = not clues.isdisjoint(_split_ascii(line))
        may_lack_clue = b"" in clues and not line.isascii()
        if not ((has_clue or may_lack_clue) and may_have_mentions(line)):
            continue
        words = [word for word in line.split() if "file" in word or not word.rstrip(".,:").isalpha()]
        if may_lack_clue or not clues.isdisjoint(_split_ascii(" ".join(words))):
            yield from _find_paths(line)
        if has_clue and any(map(line.__contains__, _RUNNERS)):
            yield from _find_scripts(line)


def _split_ascii(text: str) -> list[bytes]:
    return f"{text} ".encode(errors="replace").translate(_SEPARATORS).replace(b". ", b" ").split()


def _find_paths(line: str) -> Iterator[NameMention]:
    for word, start in _list_words(line):
        text = word.rstrip(".*").lstrip("*")
        name = text.replace("\\", "/").removeprefix("@/").removeprefix("@").replace("*", "\0")
        if "\0" in name or word.endswith("-*"):  # A pattern names the folder before its first wildcard.
            name = name[: name.partition("\0")[0].rfind("/") + 1]
            text = text[: len(name)]
        is_path = "/" in name or "." in name or (name.endswith("file") and name != "file")
        is_code = line[start - 1 : start] == "`" == line[start + len(word) : start + len(word) + 1]
        is_compound = "-" in name or (name[:1].isupper() and not name.istitle() and not name.isupper())
        if line.endswith("](", 0, start) and "/" not in name:  # a link's target is exact
            name = f"./{name}"
        if (is_path or (is_code and is_compound)) and name.strip("./") and len(text) <= NAME_CHARS_MAX:
            yield NameMention(text, name, line)


def _list_words(line: str) -> Iterator[tuple[str, int]]:
    if "`" in line or '"' in line:
        yield from ((span[1], span.start(1)) for span in _SPAN_WITH_SPACE().finditer(line))
    for match in _WORD().finditer(line):
        word = match[0]
        if "://" in word or (word.isalnum() and word.islower() and not word.endswith("file")):
            continue
        yield word, match.start()
        if not word.isascii():
            yield from ((part[0], match.start() + part.start()) for part in _ASCII_WORD().finditer(word))


def _find_scripts(line: str) -> Iterator[NameMention]:
    for match in _COMMAND().finditer(line):
        program = match[1]
        before = line[: match.start()]
        is_code = before.count("`") % 2 == 1 or not before.strip(" \t$") or before.endswith("&& ")
        words = match[2].split()
        for position in _locate_scripts(program, words, is_code=is_code):
            script = words[position].rstrip(".:'\"")
            text = " ".join((program, *words[:position], script))
            is_prose = program in ("make", "just") and script.isalpha() and not is_code
            if (not is_prose or _is_introduced(before)) and len(text) <= NAME_CHARS_MAX:
                yield NameMention(text, name_script(_RUNNERS[program], script), line, is_script=True)


def _is_introduced(before: str) -> bool:
    """Tell "run make clean" from "we make clean commits"."""
    last = before.lower().split()[-1:]
    return not last or last[0].startswith(("run", "us", "with", "via", "call", "then")) or last[0][-1] in ":\"'("


def _locate_scripts(program: str, words: list[str], *, is_code: bool) -> Iterator[int]:
    """Yield the positions of the scripts among a command's arguments."""
    has_run = False
    for position, word in enumerate(words):
        previous = words[position - 1] if position else ""
        if "=" in word and word.count('"') + word.count("'") == 1:  # the next words are part of a quoted value
            return
        is_value = previous in _OPTIONS_WITH_VALUE or (program, previous) == ("npm", "-w")
        if is_value or word.startswith("-") or word == "workspace" or "=" in word:
            continue
        if _RUNNERS[program] == "npm" and not has_run:
            has_run = word in ("run", "run-script")
            if has_run:
                continue
            if _is_built_in(program, word.rstrip(".:")):
                return
        yield position
        if not (program == "make" and is_code):
            return


def _is_built_in(program: str, word: str) -> bool:
    if program == "npm":
        return word not in _NPM_SHORTCUTS
    return word in _BUILT_IN or (program == "bun" and word in ("test", "build"))
