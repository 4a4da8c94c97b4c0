"""A scanner that splits a component's markup into tags and code. It takes linear time, also on malformed input."""

import re
from collections.abc import Iterator
from typing import NamedTuple

# After an unclosed tag or brace, scanning resumes right behind it. This is how often the rest may be read again.
UNCLOSED_MAX = 4
CODE_NESTING_MAX = 40

VOID_TAGS = frozenset(
    {"area", "base", "br", "col", "embed", "hr", "img", "input", "link", "meta", "param", "source", "track", "wbr"}
)
_MARKUP = re.compile(rb"<!--|</?(?:[A-Za-z$_\x80-\xff][^\s/<>{]*|(?=>))|\{")
_ATTRIBUTE = re.compile(rb"/?>|[{<]|[^\s/<>={\"']+")
_EQUALS = re.compile(rb"\s*=\s*")
_UNQUOTED = re.compile(rb"(?:[^\s>/{]|/(?!>))*")
_VALUE_STOPS = {quote: re.compile(b"[{%b]" % quote) for quote in (b'"', b"'")}
_BLOCK_END = re.compile(rb"\s*/\w+\s*(?=\})")
_CODE = re.compile(
    rb"""//[^\n]*|/\*(?s:.*?)(?:\*/|\Z)|"(?:\\(?s:.)|[^"\\\n])*"?|'(?:\\(?s:.)|[^'\\\n])*'?"""
    rb"|\n[ \t]*---|[{}`/]|<(?=[A-Za-z>]|!--)"
)
_STRING_STOP = re.compile(rb"\\(?s:.)|`|\$\{")
_REGEX = re.compile(rb"(?:\\.|\[(?:\\.|[^\]\\\n])*\]?|[^/\\\n\[])*/?")
_BEFORE_OPERAND = re.compile(rb"(?:[(\[{,;:?=!&|>]|\b(?:return|typeof|case|else|if))\Z")
_TYPE_PARAMETERS = re.compile(rb"<\w+\s*(?:,|extends\b)")
_SIBLING = re.compile(rb"\s*(?=<(?:[A-Za-z>]|!--))")
_OPENING_FENCE = re.compile(rb"\s*(?:<!--(?s:.{0,2000}?)-->\s*)?---")
_CLOSING_FENCE = re.compile(rb"\n[ \t]*---")


class Code(NamedTuple):
    """A byte range of JavaScript. In Astro it may contain markup."""

    start: int
    end: int
    embedded: tuple[EmbeddedMarkup, ...] = ()


class Attribute(NamedTuple):
    """`value` is the text between the quotes, and `expressions` are the parts in braces. `{...props}` has no name."""

    name: str
    start: int
    value: Code | None
    expressions: list[Code]


class Tag(NamedTuple):
    """An opening tag. `content` is set if it is not markup, as in a script. No `EndTag` follows if `is_closed`."""

    name: str
    start: int
    attributes: list[Attribute]
    is_closed: bool
    content: Code | None = None

    def find_attribute(self, name: str) -> Attribute | None:
        return next((attribute for attribute in self.attributes if attribute.name == name), None)


class EndTag(NamedTuple):
    name: str
    end: int


type Token = Tag | EndTag | Code


class EmbeddedMarkup(NamedTuple):
    start: int
    end: int
    tokens: list[Token]


class _UnclosedError(Exception):
    """A tag, brace or string has no end."""


class MarkupScanner:
    """The scanner of one file. `error_offsets` are the places where something was not closed."""

    def __init__(self, source: bytes, language: str) -> None:
        self.error_offsets: list[int] = []
        self._source = source
        self._language = language
        self._position = self._nesting = 0
        self._open_templates = 0

    def read_front_matter(self) -> Code | None:
        opening = _OPENING_FENCE.match(self._source)
        if opening is None:
            return None
        self._position = opening.end()
        try:
            end = self._skip_code(None, until_fence=True)
        except _UnclosedError:
            closing = _CLOSING_FENCE.search(self._source, opening.end())
            end, self._position = closing.span() if closing else (len(self._source),) * 2
        return Code(opening.end(), end)

    def read_tokens(self) -> Iterator[Token]:
        while len(self.error_offsets) <= UNCLOSED_MAX and (match := _MARKUP.search(self._source, self._position)):
            try:
                if token := self._read_token(match):
                    yield token
            except _UnclosedError:
                self.error_offsets.append(match.start())
                self._position = match.end()
                self._nesting = 0

    def _read_token(self, match: re.Match[bytes]) -> Token | None:
        text = match[0]
        self._position = match.end()
        if text == b"<!--":
            self._skip_past(b"-->")
            return None
        if text == b"{":
            return self._read_interpolation() if self._language == "vue" else self._read_braces()
        name = text.lstrip(b"</").decode(errors="replace")
        if not text.startswith(b"</"):
            return self._read_tag(name, match.start() + 1)
        self._skip_past(b">")
        self._open_templates -= name == "template" and self._open_templates > 0
        return EndTag(name, self._position)

    def _skip_past(self, end: bytes) -> int:
        index = self._source.find(end, self._position)
        if index < 0:
            raise _UnclosedError
        self._position = index + len(end)
        return index

    def _read_interpolation(self) -> Code | None:
        if not self._open_templates or not self._source.startswith(b"{", self._position):
            return None
        return Code(self._position + 1, self._skip_past(b"}}"))

    def _read_braces(self) -> Code:
        start = self._position
        if self._language == "svelte" and (block_end := _BLOCK_END.match(self._source, start)):
            self._position = block_end.end() + 1
            return Code(start, block_end.end())
        embedded: list[EmbeddedMarkup] = []
        end = self._skip_code(embedded if self._language == "astro" else None)
        return Code(start, end, tuple(embedded))

    def _read_tag(self, name: str, start: int) -> Tag:
        attributes = []
        while (match := _ATTRIBUTE.search(self._source, self._position)) and not match[0].endswith(b">"):
            if match[0] == b"<":
                raise _UnclosedError
            self._position = match.end()
            if match[0] != b"{":
                attributes.append(self._read_attribute(match[0].decode(errors="replace"), match.start()))
            elif self._language != "vue":
                attributes.append(Attribute("", match.start(), None, [self._read_braces()]))
        if match is None:
            raise _UnclosedError
        self._position = match.end()
        tag = Tag(name, start, attributes, match[0] == b"/>" or name in VOID_TAGS)
        if not tag.is_closed and self._has_raw_content(tag):
            return tag._replace(is_closed=True, content=self._read_raw_content(name))
        self._open_templates += name == "template" and not tag.is_closed
        return tag

    def _has_raw_content(self, tag: Tag) -> bool:
        if tag.name in ("script", "style") or tag.find_attribute("is:raw"):
            return True
        if self._language != "vue" or self._open_templates:
            return False
        return tag.name != "template" or read_value(self._source, tag, "lang") not in ("", "html")

    def _read_raw_content(self, name: str) -> Code:
        start = self._position
        closing = re.compile(rb"</%b\s*>" % re.escape(name.encode())).search(self._source, start)
        if closing is None:
            self.error_offsets.append(start)
        end, self._position = closing.span() if closing else (len(self._source),) * 2
        return Code(start, end)

    def _read_attribute(self, name: str, start: int) -> Attribute:
        source = self._source
        expressions = list[Code]()
        equals = _EQUALS.match(source, self._position)
        if equals is None:
            return Attribute(name, start, None, expressions)
        first = equals.end()
        quote = source[first : first + 1]
        self._position = first + 1
        if quote in _VALUE_STOPS and self._language == "svelte":
            while (stop := _VALUE_STOPS[quote].search(source, self._position)) and stop[0] == b"{":
                self._position = stop.end()
                expressions.append(self._read_braces())
        if quote in _VALUE_STOPS:
            return Attribute(name, start, Code(first + 1, self._skip_past(quote)), expressions)
        if quote == b"`" and self._language == "astro":
            self._skip_template_string(None)
            return Attribute(name, start, None, [Code(first, self._position)])
        self._position = first
        while (text := _UNQUOTED.match(source, self._position)) and source.startswith(b"{", text.end()):
            self._position = text.end() + 1
            expressions += [] if self._language == "vue" else [self._read_braces()]
        self._position = text.end() if text else self._position
        return Attribute(name, start, Code(first, self._position), expressions)

    def _skip_code(self, embedded: list[EmbeddedMarkup] | None, *, until_fence: bool = False) -> int:
        """Move past the closing brace or fence, and return its offset. Collect markup in `embedded`, if it is set."""
        self._nesting += 1
        depth = 0
        comment_end = -1
        while self._nesting <= CODE_NESTING_MAX and (match := _CODE.search(self._source, self._position)):
            text = match[0]
            start = match.start()
            self._position = match.end()
            depth += (text == b"{") - (text == b"}")
            if text.startswith(b"\n") if until_fence else depth < 0:
                self._nesting -= 1
                return start
            if text == b"`":
                self._skip_template_string(embedded)
            elif text.startswith((b"//", b"/*")):
                comment_end = match.end() if self._expects_operand(start, comment_end) else -1
            elif text == b"/" and self._expects_operand(start, comment_end):
                self._position = (_REGEX.match(self._source, self._position) or match).end()
            elif text == b"<" and embedded is not None and self._starts_markup(start, comment_end):
                embedded.append(self._read_embedded(start))
        self._nesting = 0
        raise _UnclosedError

    def _starts_markup(self, offset: int, comment_end: int) -> bool:
        return self._expects_operand(offset, comment_end) and not _TYPE_PARAMETERS.match(self._source, offset)

    def _expects_operand(self, offset: int, comment_end: int) -> bool:
        """Check whether a value starts here, so that `/` and `<` are no operators."""
        while offset > max(comment_end, 0) and self._source[offset - 1] in b" \t\n":
            offset -= 1
        return offset == comment_end or bool(_BEFORE_OPERAND.search(self._source, max(0, offset - 8), offset))

    def _skip_template_string(self, embedded: list[EmbeddedMarkup] | None) -> None:
        while match := _STRING_STOP.search(self._source, self._position):
            self._position = match.end()
            if match[0] == b"`":
                return
            if match[0] == b"${":
                self._skip_code(embedded)
        raise _UnclosedError

    def _read_embedded(self, start: int) -> EmbeddedMarkup:
        """Read adjacent elements inside an expression. Unlike JSX, Astro needs no common parent for them."""
        self._position, tokens, outermost, depth = start, list[Token](), "", 0
        while match := _MARKUP.search(self._source, self._position):
            token = self._read_token(match)
            tokens += [token] if token else []
            if isinstance(token, Tag) and not token.is_closed and (not depth or token.name == outermost):
                outermost = token.name
                depth = depth + 1
            elif isinstance(token, EndTag) and token.name == outermost and depth:
                depth -= 1
            if not depth and not _SIBLING.match(self._source, self._position):
                return EmbeddedMarkup(start, self._position, tokens)
        raise _UnclosedError


def read_value(source: bytes, tag: Tag, name: str) -> str:
    """Return the text of a tag's attribute, or "" if it has none."""
    attribute = tag.find_attribute(name)
    value = attribute.value if attribute else None
    return source[value.start : value.end].decode(errors="replace") if value else ""
