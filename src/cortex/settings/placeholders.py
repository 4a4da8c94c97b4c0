"""Placeholders such as `$HOME` that reach a setting unexpanded, because no shell started the process."""

import os
import re
from collections.abc import Mapping
from pathlib import Path

from cortex.errors import Invalid

# Matches ${NAME}, ${env:NAME} and ${NAME:-default}. Patterns are compiled lazily, since most processes need none.
_BRACED = r"\$\{(?:env:)?(?P<braced>[^{}]{1,200}?)(?::-(?P<default>(?:[^{}]|\{[^{}]*\})*))?\}"
_ANY = rf"{_BRACED}|\$(?:env:)?(?P<bare>[A-Za-z_][A-Za-z0-9_]*)|%(?P<windows>[A-Za-z_][A-Za-z0-9_]*)%"
_HOME_NAMES = ("home", "userprofile", "userhome")


def expand_path(text: str, environ: Mapping[str, str], home: Path | None) -> str:
    """Replace the placeholders in a path. Raises Invalid if a placeholder has no value.

    `$` and `%` are legal in file names. An absolute path that exists is therefore left unchanged. So is a `$word` or
    `%word%` inside a path if there is no such variable.
    """
    if not ("$" in text or "%" in text) or (Path(text).is_absolute() and os.path.lexists(text)):
        return text

    def replace(match: re.Match[str]) -> str:
        if value := _look_up(match, environ, home):
            return value
        if match["default"] is not None:
            return expand_path(match["default"], environ, home)
        if match["braced"] or match.start() == 0:
            raise Invalid(f"the variable {match[0][:60]!r} is not set", "set that variable, or write the full path")
        return match[0]

    if re.match(rf"(?:{_ANY})\\", text):
        text = text.replace("\\", os.sep)  # a Windows-style path, such as %USERPROFILE%\memory.db
    return re.sub(_ANY, replace, text)


def read_variable(text: str, environ: Mapping[str, str], home: Path | None, *, is_path: bool) -> str:
    """Return the value of a `CORTEX_` variable, or "" if it is blank or an unexpanded `${…}`.

    Placeholders are expanded only in paths, so that a URL or API key cannot be used to leak another variable.
    """
    match = re.fullmatch(_ANY, text) if text.startswith("${") else None
    if match is not None and not (is_path and _look_up(match, environ, home)):
        return match["default"] or ""
    return text if text.strip() else ""


def _look_up(match: re.Match[str], environ: Mapping[str, str], home: Path | None) -> str:
    name = match["braced"] or match["bare"] or match["windows"]
    if name.lower() in _HOME_NAMES and home is not None:
        return str(home)
    if name in ("/", "pathSeparator"):
        return os.sep
    value = environ.get(name, "")
    # A variable whose value is itself a placeholder, as in CORTEX_DB=${CORTEX_DB}, counts as unset.
    return "" if re.match(_ANY, value) else value
