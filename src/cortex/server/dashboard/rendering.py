"""Templates, and how times, numbers and the texts of others are written in them."""

import hashlib
import re
from collections.abc import Iterable
from functools import cache
from importlib.resources import files
from itertools import dropwhile
from pathlib import PurePath
from typing import Any
from urllib.parse import quote, urlencode

import msgspec
from jinja2 import Environment, PackageLoader, StrictUndefined
from markupsafe import Markup, escape
from starlette.responses import HTMLResponse

from cortex.base import ids, times
from cortex.base.plurals import counted
from cortex.errors import CortexError
from cortex.memory.anchors.stored import strip_records, summarize_records

# What turns the direction of a text, or cannot be seen at all: text that holds it may read as something else.
# Not the joiners and selectors of emoji and of Persian, which change what is seen.
_UNSEEN = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u00ad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180e\u200b\u200e\u200f"
                     "\u2028-\u202e\u2060-\u206f\u2800\u3164\ufeff\uffa0\ufff9-\ufffb\U0001d173-\U0001d17a"
                     "\U000e0000-\U000e0fff]")  # fmt: skip
_WRITTEN_OUT = re.compile(r"\[U\+([0-9A-F]{4,5})\]")
_CODE = re.compile(r"`([^`]+)`")
_ID = re.compile(r"([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})")
_MONTHS = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"]
_AGES = ((86_400 * 365, "y"), (86_400 * 30, "mo"), (86_400, "d"), (3_600, "h"), (60, "min"))
_DIFF_CLASSES = {"+": "inserted", "-": "removed", "@": "hunk"}
_DIFF_LINES_MAX = 1_000

KINDS = {".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}


def plain(given: Any) -> Any:
    """A value as every page shows it: signs that nobody sees are written out. Escaping follows."""
    if given is None:
        return ""
    if isinstance(given, Markup) or not isinstance(given, str):
        return given
    return _UNSEEN.sub(lambda found: f"[U+{ord(found[0]):04X}]", given)


def list_unseen(text: str) -> str:
    """List the invisible characters of a text as `plain` writes them, each once."""
    return str(plain("".join(sorted(set(_UNSEEN.findall(text))))))


def restore_unseen(text: str, listed: str) -> str:
    """Undo `plain` for the characters that `list_unseen` listed."""
    characters = {match[0]: chr(int(match[1], 16)) for match in _WRITTEN_OUT.finditer(listed)}
    return _WRITTEN_OUT.sub(lambda match: characters.get(match[0], match[0]), text)


def format_time(stored: str | None) -> str:
    """A time for people: `2 Mar 2026, 09:00` (UTC)."""
    if stored is None or not times.is_stored(stored):
        return plain(stored) or "–"
    at = times.parse(stored)
    return f"{at.day} {_MONTHS[at.month - 1]} {at.year}, {at:%H:%M}"


def age(stored: str | None, now: str) -> str:
    """How long ago a time was: `3 d`; that of the future as a date."""
    if stored is None or not times.is_stored(stored):
        return plain(stored) or "never"
    seconds = (times.parse(now) - times.parse(stored)).total_seconds()
    if seconds < -60:
        return format_time(stored)
    for unit, name in _AGES:
        if seconds >= unit:
            return f"{int(seconds // unit)} {name} ago"
    return "just now"


def milliseconds(count: float) -> str:
    """A short time for people: `2.5 ms`, `1.2 s`."""
    if count == float("inf"):
        return "long"
    return f"{count / 1000:g} s" if count >= 1000 else f"{count:g} ms"


def message_html(text: str) -> Markup:
    """A message of ours, with what stands in backticks as code."""
    return Markup(_CODE.sub(r"<code>\1</code>", str(escape(plain(text)))))  # noqa: S704 (escaped before)


def highlighted(text: str, spans: Iterable[tuple[int, int]]) -> list[tuple[bool, str]]:
    """A text in pieces, with whether each is highlighted."""
    pieces, at = [], 0
    for start, end in sorted(spans):
        if start >= at and end > start:
            pieces += [(False, text[at:start]), (True, text[start:end])]
            at = end
    return [piece for piece in (*pieces, (False, text[at:])) if piece[1]]


def with_ids(text: str) -> list[tuple[bool, str]]:
    """A text in pieces, with whether each is the id of a fact."""
    return [(bool(_ID.fullmatch(piece)), piece) for piece in _ID.split(text) if piece]


def classify_diff_lines(patch: str) -> list[tuple[str, str]]:
    """The lines of one file's unified diff, each with its CSS class, without those that only name the file."""
    lines = patch.replace("\r\n", "\n").removesuffix("\n").split("\n")
    lines = list(dropwhile(lambda line: line.startswith(("diff ", "index ", "--- ", "+++ ")), lines))
    shown = [(_DIFF_CLASSES.get(line[:1], ""), line) for line in lines[:_DIFF_LINES_MAX]]
    hidden = len(lines) - len(shown)
    return [*shown, ("hunk", f"{counted(hidden, 'more line')} not shown")] if hidden else shown


def shorten_tree_name(tree: str) -> str:
    """A worktree by the name of its folder; any other tree by its whole name."""
    return PurePath(tree).name if PurePath(tree).is_absolute() else tree


def link(*segments: str, **query: object) -> str:
    """A path of the dashboard, made of segments and a query; what is None or empty is left out."""
    path = "/" + "/".join(quote(segment, safe="") for segment in segments)
    given = {name: value for name, value in query.items() if value not in {None, ""}}
    return f"{path}?{urlencode(given)}" if given else path


@cache
def asset(name: str) -> bytes:
    """A file that pages use. Raises OSError where there is none; whoever passes a name on made sure that it is ours."""
    return (files("cortex.server.dashboard") / "assets" / name).read_bytes()


@cache
def asset_link(name: str) -> str:
    """Where a file is had; another one has another address, so that browsers may keep it."""
    return f"/assets/{name}?v={hashlib.sha256(asset(name)).hexdigest()[:12]}"


def environment() -> Environment:
    """The templates. Each value is escaped, and its unseen signs are written out before."""
    made = Environment(
        loader=PackageLoader("cortex.server.dashboard"),
        autoescape=True,
        finalize=plain,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        auto_reload=False,
    )
    made.filters |= {
        "short_anchors": summarize_records,
        "without_anchors": strip_records,
        "moment": format_time,
        "age": age,
        "ms": milliseconds,
        "short": ids.short,
        "told": message_html,
        "counted": counted,
        "unseen": list_unseen,
        "diff_lines": classify_diff_lines,
        "tree_name": shorten_tree_name,
    }
    made.filters["json"] = lambda given: msgspec.json.encode(given).decode()
    made.tests["error"] = lambda value: isinstance(value, CortexError)
    made.globals |= {"link": link, "asset": asset_link, "with_ids": with_ids}
    return made


_templates = cache(environment)


def page(template: str, http_status: int = 200, **values: object) -> HTMLResponse:
    """A page from a template."""
    return HTMLResponse(_templates().get_template(template).render(now=times.now(), **values), http_status)
