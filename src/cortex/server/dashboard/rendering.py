"""Template rendering, and the formatting of times, numbers and untrusted text."""

import hashlib
import re
from functools import cache
from importlib.resources import files
from itertools import dropwhile
from pathlib import PurePath
from urllib.parse import quote, urlencode

import msgspec
from jinja2 import ChoiceLoader, Environment, PackageLoader, StrictUndefined
from markupsafe import Markup, escape
from starlette.responses import HTMLResponse

from cortex.base import ids, times
from cortex.base.plurals import format_count
from cortex.errors import CortexError
from cortex.memory.anchors.stored import summarize_records
from cortex.memory.gate.browsing import find_file, locate_in_file
from cortex.ops.agent_names import find_holder_name
from cortex.server.dashboard import fact_display, markdown
from cortex.server.dashboard.invisible import list_unseen, reveal_invisible

_CODE = re.compile(r"`([^`]+)`")
_ID = re.compile(r"([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})")
_MONTHS = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"]
_AGES = ((86_400 * 365, "y"), (86_400 * 30, "mo"), (86_400, "d"), (3_600, "h"), (60, "min"))
_DIFF_CLASSES = {"+": "inserted", "-": "removed", "@": "hunk"}
_DIFF_LINES_MAX = 1_000

KINDS = {".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
# A part that has pages appends its own loader.
TEMPLATE_LOADERS = [PackageLoader("cortex.server.dashboard")]


def format_time(stored: str | None) -> str:
    if stored is None or not times.is_stored(stored):
        return reveal_invisible(stored) or "–"
    at = times.parse(stored)
    return f"{at.day} {_MONTHS[at.month - 1]} {at.year}, {at:%H:%M}"


def format_age(stored: str | None, now: str) -> str:
    """Format a past time as an age, such as `3 d ago`, and a future time as a date."""
    if stored is None or not times.is_stored(stored):
        return reveal_invisible(stored) or "never"
    seconds = (times.parse(now) - times.parse(stored)).total_seconds()
    if seconds < -60:
        return format_time(stored)
    for unit, name in _AGES:
        if seconds >= unit:
            return f"{int(seconds // unit)} {name} ago"
    return "just now"


def format_milliseconds(count: float) -> str:
    if count == float("inf"):
        return "long"
    return f"{count / 1000:g} s" if count >= 1000 else f"{count:g} ms"


def format_message(text: str) -> Markup:
    """Convert one of Cortex's own messages to HTML, with backticks as code."""
    return Markup(_CODE.sub(r"<code>\1</code>", str(escape(reveal_invisible(text)))))  # noqa: S704 (escaped before)


def split_ids(text: str) -> list[tuple[bool, str]]:
    """Split text into (is a fact ID, piece) pairs."""
    return [(bool(_ID.fullmatch(piece)), piece) for piece in _ID.split(text) if piece]


def classify_diff_lines(patch: str) -> list[tuple[str, str]]:
    """Return the lines of one file's unified diff with their CSS classes, omitting the file header."""
    lines = patch.replace("\r\n", "\n").removesuffix("\n").split("\n")
    lines = list(dropwhile(lambda line: line.startswith(("diff ", "index ", "--- ", "+++ ")), lines))
    shown = [(_DIFF_CLASSES.get(line[:1], ""), line) for line in lines[:_DIFF_LINES_MAX]]
    hidden = len(lines) - len(shown)
    return [*shown, ("hunk", f"{format_count(hidden, 'more line')} not shown")] if hidden else shown


def shorten_tree_name(tree: str) -> str:
    return PurePath(tree).name if PurePath(tree).is_absolute() else tree


def format_voter(name: str) -> str:
    """Write the name of a person's agent, such as `codex@ben@3f9a1c2e`, as `codex (ben)`."""
    holder = find_holder_name(name)
    return name if holder is None else f"{name.partition('@')[0]} ({holder})"


def build_link(*segments: str, **query: object) -> str:
    path = "/" + "/".join(quote(segment, safe="") for segment in segments)
    parameters = {name: value for name, value in query.items() if value not in (None, "", [])}
    return f"{path}?{urlencode(parameters, doseq=True)}" if parameters else path


@cache
def read_asset(name: str) -> bytes:
    """Read a static file. The caller must validate `name`. Raises OSError if it does not exist."""
    return (files("cortex.server.dashboard") / "assets" / name).read_bytes()


@cache
def build_asset_link(name: str) -> str:
    """Return an asset's URL with a content hash, so that browsers can cache it indefinitely."""
    return f"/assets/{name}?v={hashlib.sha256(read_asset(name)).hexdigest()[:12]}"


def create_environment() -> Environment:
    """Create the Jinja environment, which reveals invisible characters in every value and then escapes it."""
    env = Environment(
        loader=ChoiceLoader(TEMPLATE_LOADERS),
        autoescape=True,
        finalize=reveal_invisible,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        auto_reload=False,
    )
    env.filters |= {
        "short_anchors": summarize_records,
        "moment": format_time,
        "age": format_age,
        "ms": format_milliseconds,
        "short": ids.shorten_id,
        "message": format_message,
        "counted": format_count,
        "split_fact": markdown.split_fact,
        "headings": markdown.format_headings,
        "author": fact_display.name_author,
        "file": find_file,
        "place": locate_in_file,
        "scope": fact_display.describe_scope,
        "markdown": markdown.render_markdown,
        "preview": markdown.render_preview,
        "unseen": list_unseen,
        "diff_lines": classify_diff_lines,
        "tree_name": shorten_tree_name,
        "voter": format_voter,
    }
    env.filters["json"] = lambda value: msgspec.json.encode(value).decode()
    env.tests["error"] = lambda value: isinstance(value, CortexError)
    env.tests["turn"] = fact_display.is_turn
    env.tests["revised"] = fact_display.is_revised
    env.globals |= {"link": build_link, "asset": build_asset_link, "with_ids": split_ids}
    return env


_templates = cache(create_environment)


def render_page(template: str, http_status: int = 200, **values: object) -> HTMLResponse:
    return HTMLResponse(_templates().get_template(template).render(now=times.now(), **values), http_status)
