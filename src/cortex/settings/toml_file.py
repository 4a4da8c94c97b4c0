"""Reading of a TOML settings file, with a size limit, dotted keys, and line numbers for errors."""

import re
import stat
from collections.abc import Container
from pathlib import Path

from cortex.errors import Invalid, TooLarge, Unavailable

_PARSER_PLACE = re.compile(r" \(at (?:line (\d+), column \d+|end of document)\)")
_QUOTED_BACKSLASH = re.compile(r'"[^"\\]*\\')
_SHOWN_CHARS = 60

BACKSLASH_HINT = (
    "a backslash in double quotes starts an escape in TOML; write a Windows path in single quotes ('C:\\Users\\ana'), "
    "or with forward slashes"
)


def read(file: Path, max_bytes: int) -> str:
    try:
        mode = file.stat().st_mode
        if not stat.S_ISREG(mode):  # a pipe or a device would block
            raise Invalid(
                f"{file} is {'a directory' if stat.S_ISDIR(mode) else 'not a file'}", "replace it with a regular file"
            )
        with file.open("rb") as stream:
            data = stream.read(max_bytes + 1)
    except FileNotFoundError, NotADirectoryError:
        return ""
    except OSError as error:
        raise Unavailable(f"cannot read {file}: {error.strerror}", "make it readable or remove it") from None
    if len(data) > max_bytes:
        raise TooLarge(f"{file} is larger than {max_bytes} bytes", "a settings file needs only a few lines")
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise Invalid(f"{file}, line {line}: not UTF-8", "save the file as UTF-8") from None


def parse(text: str, file: Path) -> dict[str, object]:
    if not text:
        return {}
    import tomllib  # too slow to import for a hook without a settings file

    try:
        return tomllib.loads(text)
    except RecursionError:
        raise Invalid(f"{file}: nested too deeply", "use only keys and top-level tables") from None
    except ValueError as error:  # TOMLDecodeError, or the error from int() for a number with thousands of digits
        place = _PARSER_PLACE.search(str(error))
        last = text.rstrip().count("\n") + 1
        line = f", line {place[1] or last}" if place else ""
        reason = _PARSER_PLACE.sub("", str(error))[: 2 * _SHOWN_CHARS]
        lines = text.split("\n")
        has_backslash = place and place[1] and _QUOTED_BACKSLASH.search(lines[int(place[1]) - 1])
        raise Invalid(
            f"{file}{line}: invalid TOML: {reason}", BACKSLASH_HINT if has_backslash else "fix that line"
        ) from None


def flatten(document: dict[str, object], tables: Container[str]) -> list[tuple[str, object]]:
    """Return the document's dotted keys and their values. Only the tables in `tables` are expanded."""
    pairs: list[tuple[str, object]] = []
    for key, value in document.items():
        inner = value if key in tables and isinstance(value, dict) else None
        pairs += [(key, value)] if inner is None else [(f"{key}.{name}", inner[name]) for name in inner]
    return pairs


def describe_line(key: str, text: str) -> str:
    """Return `, line N` for a key. Return "" if the text has multi-line strings, whose lines may look like keys."""
    if '"""' in text or "'''" in text:
        return ""
    table = ""
    for number, line in enumerate(text.split("\n"), start=1):
        if line.lstrip().startswith("["):
            table = _unquote_key(line.strip().lstrip("[").partition("]")[0])
            dotted = table
        else:
            name, sign, _ = line.partition("=")
            dotted = ".".join(filter(None, (table, _unquote_key(name)))) if sign else ""
        if dotted and (
            dotted == key or dotted.startswith(f"{key}.") or (dotted != table and key.startswith(f"{dotted}."))
        ):
            return f", line {number}"
    return ""


def _unquote_key(key: str) -> str:
    return ".".join(part.strip().strip("\"'") for part in key.split("."))
