"""Build scripts that read source files as text, and may generate code that uses what they find."""

import re

from cortex.code.answers.inquiry import Inquiry
from cortex.code.answers.text_search import find_lines

_BUILD_SCRIPT = re.compile(r"(?i)(^|/)(build|codegen|gen(erate)?([_-][\w-]+)?)\.\w+$|(^|/)(xtask|codegen)/")
_READS_CODE = re.compile(r"Regex|\b(syn::|re\.|ast\.|preg_match)|\.(lines|matchAll)\(")
_STRING_PATH = re.compile(r"""["'](?:\{\w*\})?([\w./-]+)(?:\*[\w*./]*)?["']""")
# These folders hold all the code, so scripts name them for many other reasons.
_SOURCE_ROOTS = {"", "src", "lib"}


def find_reading_script(inquiry: Inquiry, path: str) -> str | None:
    """Return a `path:line` at which a build script that searches text names a file or a folder above it."""
    named = _list_named_paths(inquiry)
    return next((place for name, place in named.items() if f"/{name}/" in f"/{path}/"), None)


def _list_named_paths(inquiry: Inquiry) -> dict[str, str]:
    named: dict[str, str] | None = inquiry.view.memo.get(_list_named_paths)
    if named is None:
        named = {}
        for script in sorted(filter(inquiry.has_edges, filter(_BUILD_SCRIPT.search, inquiry.view.sources))):
            if any(find_lines(inquiry, script, _READS_CODE)):
                for number, line in enumerate(inquiry.read_lines(script), 1):
                    names = {name.lstrip("./").rstrip("/") for name in _STRING_PATH.findall(line)}
                    named |= dict.fromkeys(sorted(names - _SOURCE_ROOTS), f"{script}:{number}")
        inquiry.view.memo[_list_named_paths] = named
    return named
