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
from cortex.documents.stored import team
from cortex.errors import CortexError
from cortex.memory.anchors.stored import summarize_records
from cortex.memory.facts import lookup
from cortex.memory.gate import scopes
from cortex.memory.gate.browsing import find_file, locate_in_file
from cortex.memory.model import Fact
from cortex.ops.agent_names import find_holder_name
from cortex.server.dashboard import markdown
from cortex.server.dashboard.invisible import list_unseen, reveal_invisible
from cortex.server.dashboard.request import PageRequest
from cortex.sessions.kept import kept_sessions, session_turns, turns
from cortex.sessions.ops.activity.model import ToldFact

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
        "author": _name_author,
        "file": find_file,
        "place": locate_in_file,
        "scope": _describe_scope,
        "markdown": markdown.render_markdown,
        "preview": markdown.render_preview,
        "unseen": list_unseen,
        "diff_lines": classify_diff_lines,
        "tree_name": shorten_tree_name,
        "voter": format_voter,
    }
    env.filters["json"] = lambda value: msgspec.json.encode(value).decode()
    env.tests["error"] = lambda value: isinstance(value, CortexError)
    env.tests["turn"] = is_turn
    env.tests["revised"] = _is_revised
    env.globals |= {"link": build_link, "asset": build_asset_link, "with_ids": split_ids}
    return env


_templates = cache(create_environment)


def render_page(template: str, http_status: int = 200, **values: object) -> HTMLResponse:
    return HTMLResponse(_templates().get_template(template).render(now=times.now(), **values), http_status)


# The author, scope and text of a fact on every page. A server hides the prompts in the text.


def _name_author(fact: Fact) -> str:
    """Return the author as lists name them. Only a list's `actor` credits git, because ballots need the ledger's."""
    author = team.find_author(fact.content, fact.meta)
    if labels := lookup.read_publisher_labels(fact.project, fact.meta):
        return f"{author or labels.get('author')} via subscription"
    return author or fact.actor


def _is_revised(fact: Fact, now: str) -> bool:
    """Check whether a fact changed after its date. Turns, imports and replacements add revisions that do not count."""
    if fact.revision == 1 or (fact.valid_until is not None and fact.valid_until <= now):
        return False
    return not kept_sessions.is_saved_session(fact.type, fact.key) and find_file(fact) is None


def is_turn(fact: Fact) -> bool:
    return fact.type == turns.TYPE


def _describe_scope(fact: Fact) -> str:
    return scopes.describe_scope(fact) or "applies everywhere"


def hide_prompts[F: Fact](request: PageRequest, fact: F) -> F:
    """Remove the user's words from a saved session on a server. Those from other machines may have some."""
    return fact if request.is_local else session_turns.hide_prompts(fact)


def hide_all_prompts[F: Fact](request: PageRequest, facts: list[F]) -> list[F]:
    return [hide_prompts(request, fact) for fact in facts]


def read_told_text(request: PageRequest, fact: ToldFact) -> str:
    """Do the same for a fact from the activity record, which has no fact key."""
    if request.is_local or fact.type != kept_sessions.TYPE:
        return fact.content
    return kept_sessions.hide_prompts(fact.content)


def read_session_title(request: PageRequest, episode: ToldFact | None) -> str:
    return "" if episode is None else kept_sessions.read_title(read_told_text(request, episode))
