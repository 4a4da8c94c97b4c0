"""Rendering of a fact's Markdown, in full and as a short preview.

markdown-it only parses. The HTML is built here from fixed tags and escaped text, so a fact cannot supply markup.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import dropwhile
from typing import NamedTuple
from urllib.parse import unquote

import msgspec
from markdown_it import MarkdownIt
from markdown_it.token import Token
from markupsafe import Markup, escape

from cortex.documents.stored.file_parts import FilePart
from cortex.memory.model import Fact
from cortex.server.dashboard.invisible import reveal_invisible
from cortex.sessions.kept import kept_sessions

# The dashboard shows a longer text as it is, because parsing its Markdown would delay other requests.
MARKDOWN_CHARS_MAX = 20_000
_PREVIEW_CHARS = 400
_CHARS_BEFORE_MATCH = 40
_PARSED_BEFORE_MATCH = 4_000
_HEADLINE_CHARS = 200

# References would hide text. Entities and escapes would change it, for example in a regular expression.
_DISABLED = ["reference", "entity", "escape"]
_PARSER = MarkdownIt("commonmark", {"html": False}).enable(["table", "strikethrough"]).disable(_DISABLED)
_BLOCK_PARSER = MarkdownIt("commonmark", {"html": False}).enable("table").disable([*_DISABLED, "inline"])
_WEB_ADDRESS = re.compile(r"https?://[^/\\]", re.IGNORECASE)
_WORD = re.compile(r"[^\W\d_]+|\d+")
_TAG = re.compile("<[^>]*>")
_SEPARATORS = {"list_item_open": "•", "th_close": "·", "td_close": "·"}
_EMPHASIS = frozenset({"em", "strong", "s"})


class FactText(NamedTuple):
    """The headings that an import put in front of a fact's text, or a saved session's title, and the rest."""

    label: str
    body: str

    @property
    def is_headline(self) -> bool:
        return not self.label and len(self.body) <= _HEADLINE_CHARS and "\n" not in self.body


def split_fact(fact: Fact) -> FactText:
    title, _, rest = fact.content.partition("\n")
    if kept_sessions.is_saved_session(fact.type, fact.key) and rest.startswith(kept_sessions.CLIENT):
        return FactText(title, rest)
    meta = msgspec.json.encode(fact.meta or {}).decode()
    label, body = FilePart(fact.content, fact.key, fact.source, meta, None, None).split_label()
    return FactText(label.rstrip().removesuffix(":"), body)


def format_headings(label: str, above: Fact | None) -> str:
    """Format a path of headings. Parents that the section above it has too are reduced to their separators."""
    *parents, heading = label.split(" > ")
    known = split_fact(above).label.split(" > ") if above else []
    shared = sum(parents[:depth] == known[:depth] for depth in range(1, len(parents) + 1))
    return "› " * shared + " › ".join([*parents[shared:], heading])


def render_markdown(text: str) -> Markup:
    """Render a text. Agents read its source, so the source is shown instead if rendering would drop a word."""
    text = reveal_invisible(text.replace("\r\n", "\n"))
    if len(text) <= MARKDOWN_CHARS_MAX:
        tokens = _parse(_PARSER, text)
        html = Markup().join(map(_render_block, tokens))
        shown = _count_words(_TAG.sub(" ", str(html)))
        shown.update(token.info for token in tokens if token.type == "list_item_open")
        if _count_words(text) <= shown:
            return html
    return Markup('<span class="verbatim">{}</span>').format(text)


def _count_words(text: str) -> Counter[str]:
    return Counter(_WORD.findall(unquote(text)))  # A link's address is shown decoded.


def _parse(parser: MarkdownIt, text: str) -> list[Token]:
    """Parse a text. A single line has no blocks, so that `> 5 retries fail` keeps its first character."""
    return parser.parse(text) if "\n" in text else parser.parseInline(text)


def _render_block(token: Token) -> Markup:
    if token.type == "inline":
        return Markup().join(_render_inline(token.children or []))
    if token.type in {"fence", "code_block"}:
        return Markup('<pre tabindex="0"><small>{}</small><code>{}</code></pre>').format(token.info, token.content)
    if token.hidden:
        return Markup(" ")
    if token.type == "list_item_open" and token.info:
        return Markup('<li value="{}">').format(token.info)
    return _render_tag(token)


def _render_tag(token: Token) -> Markup:
    tag = "h3" if token.type.startswith("heading") else token.tag  # The page has its own h1 and h2.
    return (Markup("</{}>") if token.nesting < 0 else Markup("<{}>")).format(tag)


def _render_inline(tokens: list[Token]) -> Iterator[Markup]:
    endings = []
    for token in _restore_literals(tokens):
        if token.type == "link_open":
            ending = Markup() if token.markup == "autolink" else _render_target(token)
            if _WEB_ADDRESS.match(str(token.attrs["href"])):
                yield Markup('<a href="{}" rel="noreferrer nofollow">').format(token.attrs["href"])
                ending = Markup("</a>") + ending
            endings.append(ending)
        elif token.type == "link_close":
            yield endings.pop()
        elif token.type == "image":
            yield Markup('<span class="chip">image</span> {}{}').format(token.content, _render_target(token))
        elif token.type == "code_inline":
            yield Markup("<code>{}</code>").format(token.content)
        elif token.tag == "br":
            yield Markup("\n")
        elif token.tag in _EMPHASIS:
            yield _render_tag(token)
        else:
            yield escape(reveal_invisible(token.content))  # The parser decodes the text of an autolink.


def _render_target(token: Token) -> Markup:
    """Show the address and title of a link or image, so that its text cannot disguise them."""
    address = _PARSER.normalizeLinkText(str(token.attrs.get("href", token.attrs.get("src"))))
    target = f"{address} {token.attrs.get('title', '')}".strip()
    return Markup(" <small>({})</small>").format(reveal_invisible(target))


def _restore_literals(tokens: list[Token]) -> Iterator[Token]:
    """Undo emphasis that is more likely code without backticks: `__init__.py`, `src/**/*.py` or `2*3*4`."""
    tokens = [token for token in tokens if token.type != "text" or token.content]
    open_literals = []
    for place, token in enumerate(tokens):
        is_literal = False
        if token.tag in _EMPHASIS and token.nesting > 0:
            before = tokens[place - 1].content[-1:] if place else ""
            following = tokens[place + 1]
            is_in_word = re.match(r"[\w/.*]", before, re.ASCII) is not None
            is_glob = following.type == "text" and following.content.startswith(("/", "."))
            is_literal = token.markup == "__" or is_in_word or is_glob
            open_literals.append(is_literal)
        elif token.tag in _EMPHASIS:
            is_literal = open_literals.pop()
        yield Token("text", "", 0, content=token.markup) if is_literal else token


def render_preview(text: str, words: Sequence[str] = (), snippet: str = "") -> Markup:
    """Render a search snippet, or else the part of a text with the first of `words`, as a paragraph without links."""
    pattern = _compile_words(words)
    first = None if snippet else pattern.search(text)
    text = snippet or text
    match_at = first.start() if first else 0
    start = max(0, match_at - _PARSED_BEFORE_MATCH)
    end = len(snippet) or match_at + _PREVIEW_CHARS
    source = reveal_invisible(text[start:end].replace("\r\n", "\n"))
    blocks = [token for token in _parse(_BLOCK_PARSER, source) if token.content or token.type in _SEPARATORS]
    parts = []
    if match_at > _PREVIEW_CHARS // 4:
        blocks = _skip_to_match(blocks, text.count("\n", start, match_at), text[match_at:end])
        parts.append(Markup("…"))
    for block in blocks:
        if block.type in _SEPARATORS:
            parts.append(escape(block.info + block.markup if block.info else _SEPARATORS[block.type]))
        else:
            tokens = _PARSER.parseInline(block.content)[0].children if block.type == "inline" else [block]
            parts.append(Markup().join(_preview_inline(tokens or [], pattern)))
    if end < len(text):
        parts.append(Markup("…"))
    return Markup(" ").join(parts).strip() or escape(source)


def _compile_words(words: Iterable[str]) -> re.Pattern[str]:
    longest_first = sorted(set(words), key=len, reverse=True)
    patterns = [("(?<![A-Za-z0-9])" if word.isascii() else "") + re.escape(word) for word in longest_first]
    return re.compile(f"({'|'.join(patterns) or '(?!)'})")


def _skip_to_match(blocks: list[Token], line: int, rest: str) -> list[Token]:
    """Drop most of the text before a match. `line` is its line in the source, and `rest` the source from there on."""
    blocks = list(dropwhile(lambda block: not (block.content and block.map and block.map[1] > line), blocks))
    if not blocks:
        return []
    content = blocks[0].content
    match_at = content.find(rest.partition("\n")[0].strip())
    start = match_at - _CHARS_BEFORE_MATCH
    if start <= 0:
        return blocks
    start = max(start, content.find(" ", start, match_at) + 1)
    reopened = _list_open_marks(content[:start]) if blocks[0].type == "inline" else ""
    return [blocks[0].copy(content=reopened + content[start:]), *blocks[1:]]


def _list_open_marks(text: str) -> str:
    """Return the marks that start a link, bold text or code that is still open at the end of a text."""
    link = "[" if text.rfind("[") > text.rfind("]") else ""
    return link + "".join(mark for mark in ("**", "`") if text.count(mark) % 2)


def _preview_inline(tokens: list[Token], pattern: re.Pattern[str]) -> Iterator[Markup]:
    for token in _restore_literals(tokens):
        if token.tag in _EMPHASIS:
            yield _render_tag(token)
        elif token.tag == "br":
            yield Markup(" ")
        elif token.tag == "code":
            yield Markup("<code>{}</code>").format(_highlight(token.content.strip().replace("\n", " ↵ "), pattern))
        else:
            yield _highlight(token.content, pattern)


def _highlight(text: str, pattern: re.Pattern[str]) -> Markup:
    pieces = pattern.split(reveal_invisible(text))
    pieces[1::2] = map(Markup("<mark>{}</mark>").format, pieces[1::2])
    return Markup().join(pieces)
