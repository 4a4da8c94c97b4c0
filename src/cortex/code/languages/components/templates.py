"""Translation of each framework's template syntax into a flat list of steps that all three share."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Literal, NamedTuple

from cortex.code.languages.component_names import to_camel_case
from cortex.code.languages.components.markup import Attribute, Code, EndTag, Tag, Token, read_value
from cortex.code.languages.library import split_names

# How a piece of code is parsed. A handler may be several statements, and is called if it only names a function.
CodeRole = Literal["value", "handler", "arguments", "parameters", "declaration", "type_parameters"]

_NATIVE_TAGS = split_names("""
    a abbr address area article aside audio b base bdi bdo blockquote body br button canvas caption center cite code col
    colgroup data datalist dd del details dfn dialog div dl dt em embed fieldset figcaption figure font footer form h1
    h2 h3 h4 h5 h6 head header hgroup hr html i iframe img input ins kbd label legend li link main map mark math menu
    meta meter nav noscript object ol optgroup option output p param picture pre progress q rp rt ruby s samp script
    search section select slot small source span strong style sub summary sup table tbody td template textarea tfoot th
    thead time title tr track u ul var video wbr
    animate animateMotion animateTransform circle clipPath defs desc ellipse filter foreignObject g image line
    linearGradient marker mask metadata path pattern polygon polyline radialGradient rect set stop svg switch symbol
    text textPath tspan use view
    component Component transition Transition transition-group TransitionGroup keep-alive KeepAlive teleport Teleport
    suspense Suspense
""")
_VUE_DIRECTIVE = re.compile(r"(v-[\w-]+|[:.@#]):?(\[[^\]]*\]|[^.]*)")
_VUE_SHORTHANDS = {":": "v-bind", ".": "v-bind", "@": "v-on", "#": "v-slot"}
_VUE_BUILT_IN = split_names("v-if v-else v-else-if v-show v-model v-text v-html v-once v-memo v-cloak v-bind")
_VUE_LOOP = re.compile(rb"(?<=[\s)\]}])(?:in|of)(?=\s)")
_STYLE_BINDING = re.compile(rb"""v-bind\(\s*(?:'([^'\n]*)'|"([^"\n]*)"|([\w$.]+))""")
_PUG_PART = re.compile(
    rb"""(?m)^[ \t]*//.*|^[ \t]*(?P<tag>[A-Za-z][\w-]*)|\{\{(?P<text>[^\n{}]*)\}\}"""
    rb"""|(?<=[\s(,])(?P<name>(?:[:@]|v-)[\w:.-]{1,80})=(?:"(?P<double>[^"]*)"|'(?P<single>[^']*)')"""
)
_SVELTE_KEYWORD = re.compile(rb"\s*([#:@/][a-z]+)(?:\s+if\b)?")
_SVELTE_HANDLER = re.compile(r"on:.+|on[a-zA-Z]+")
_SVELTE_FUNCTIONS = ("use", "transition", "in", "out", "animate")
_SVELTE_PART = re.compile(rb"""'[^'\n]*'|"[^"\n]*"|`[^`]*`|[()\[\]{},]|(?<![\w$.])(?:as|then|catch)(?![\w$])""")
_SNIPPET = re.compile(rb"\s*([\w$\x80-\xff]+)[^(]*\((.*)\)", re.DOTALL)


class Evaluate(NamedTuple):
    code: Code
    role: CodeRole = "value"


class UseName(NamedTuple):
    """A name outside any expression, as in `use:tooltip`. An optional one counts only if the script declares it."""

    name: str
    start: int
    is_called: bool = False
    is_optional: bool = False


class Render(NamedTuple):
    """A component's tag, and the steps for its attributes. An empty name means the file's own component."""

    name: str
    start: int
    attributes: list[Evaluate | UseName]


class Enter(NamedTuple):
    """The start of a block that declares `names`. The first takes the value of `subject`, or one of its elements."""

    names: Code | None = None
    subject: Code | None = None
    is_loop: bool = False


class EnterSnippet(NamedTuple):
    """The start of a Svelte snippet. One that is directly inside a component's tag is passed to that component."""

    name: Code
    parameters: Code
    start: int
    is_passed: bool


class Leave(NamedTuple):
    """The end of the innermost block or snippet."""

    end: int


type Step = Evaluate | UseName | Render | Enter | EnterSnippet | Leave


class TemplateReader:
    """The reader for Astro, and the base of the other two. `scripts` collects the script tags that it passes."""

    def __init__(self, source: bytes) -> None:
        self.source = source
        self.scripts: list[Tag] = []
        # Each open element or block, with the number of `Leave` steps that its end needs.
        self._open: list[tuple[str, int]] = []
        self._open_counts: Counter[str] = Counter()

    def read(self, tokens: Iterable[Token]) -> Iterator[Step]:
        for token in tokens:
            if isinstance(token, EndTag):
                yield from self._close(token.name, token.end)
            elif isinstance(token, Code):
                yield from self._read_code(token)
            elif token.name == "script":
                self.scripts += [token] if self._is_own_script() else []
                yield from self._read_attributes(token)
            else:
                steps = list(self._read_tag(token))
                yield from steps
                self._push(token.name, sum(isinstance(step, Enter) for step in steps))
                yield from self._close(token.name, token.start) if token.is_closed else ()
        while self._open:
            yield from self._close(self._open[-1][0], len(self.source))

    def _push(self, name: str, blocks: int) -> None:
        self._open.append((name, blocks))
        self._open_counts[name] += 1

    def _close(self, name: str, end: int) -> Iterator[Leave]:
        """Close an element and those inside it that lack an end tag."""
        closed = None
        while closed != name and self._open_counts[name]:
            closed, blocks = self._open.pop()
            self._open_counts[closed] -= 1
            yield from [Leave(end)] * blocks

    def _is_own_script(self) -> bool:
        return True

    def _is_component(self, name: str) -> bool:
        return (name[:1].isupper() or "." in name) and name != "Fragment"

    def _read_code(self, code: Code) -> Iterator[Step]:
        yield Evaluate(code)

    def _read_tag(self, tag: Tag) -> Iterator[Step]:
        attributes = list(self._read_attributes(tag))
        if tag.name in ("Astro.self", "svelte:self"):
            yield Render("", tag.start, attributes)
        else:
            yield from [Render(tag.name, tag.start, attributes)] if self._is_component(tag.name) else attributes

    def _read_attributes(self, tag: Tag) -> Iterator[Evaluate | UseName]:
        return (Evaluate(code, "arguments") for attribute in tag.attributes for code in attribute.expressions)


class VueReader(TemplateReader):
    """The reader of Vue templates."""

    def __init__(self, source: bytes) -> None:
        super().__init__(source)
        self._literal_depth: int | None = None

    def _is_own_script(self) -> bool:
        return not self._open

    def _is_component(self, name: str) -> bool:
        return bool(self._open) and name not in _NATIVE_TAGS and not re.match(r"fe[A-Z]|$", name)

    def _is_literal(self) -> bool:
        """Check whether the position is inside an element with `v-pre`."""
        if self._literal_depth is not None and len(self._open) <= self._literal_depth:
            self._literal_depth = None
        return self._literal_depth is not None

    def _read_code(self, code: Code) -> Iterator[Step]:
        yield from () if self._is_literal() else [Evaluate(code)]

    def _read_tag(self, tag: Tag) -> Iterator[Step]:
        if not self._is_literal() and tag.find_attribute("v-pre"):
            self._literal_depth = len(self._open)
        if self._literal_depth is not None:
            return
        if tag.content is not None:
            yield from self._read_raw_block(tag, tag.content)
            return
        values = {one.name: one.value for one in tag.attributes if one.value}
        if loop := values.get("v-for"):
            yield self._read_loop(loop)
        if names := values.get("slot-scope") or (tag.name == "template" and values.get("scope")):
            yield Enter(names)
        yield from super()._read_tag(tag)
        yield from (Enter(names) for name, names in values.items() if name.startswith(("#", "v-slot")))

    def _read_loop(self, loop: Code) -> Enter | Evaluate:
        keyword = _VUE_LOOP.search(self.source, loop.start, loop.end)
        if keyword is None:
            return Evaluate(loop)
        names = self.source[loop.start : keyword.start()].rstrip()
        if names.lstrip().startswith(b"(") and names.endswith(b")"):
            span = Code(loop.start + names.index(b"(") + 1, loop.start + len(names) - 1)
        else:
            span = Code(loop.start, keyword.start())
        return Enter(span, Code(keyword.end(), loop.end), is_loop=True)

    def _read_raw_block(self, tag: Tag, content: Code) -> Iterator[Step]:
        if tag.name == "style":
            for binding in _STYLE_BINDING.finditer(self.source, content.start, content.end):
                yield Evaluate(Code(*binding.span(binding.lastindex or 0)))
        elif tag.name == "template" and read_value(self.source, tag, "lang") == "pug":
            yield from self._read_pug(content)

    def _read_pug(self, content: Code) -> Iterator[Step]:
        """Read the tags and directives of a Pug template, without its nesting."""
        for part in _PUG_PART.finditer(self.source, content.start, content.end):
            code = Code(*part.span(part.lastgroup or 0))
            if part["tag"] and part["tag"].decode() not in _NATIVE_TAGS:
                yield Render(part["tag"].decode(), code.start, [])
            elif part["text"]:
                yield Evaluate(code)
            elif part["name"] == b"v-for":
                loop = self._read_loop(code)
                yield Evaluate(loop.subject or code) if isinstance(loop, Enter) else loop
            elif part["name"]:
                yield from self._read_directive("", Attribute(part["name"].decode(), part.start(), code, []))

    def _read_attributes(self, tag: Tag) -> Iterator[Evaluate | UseName]:
        for attribute in tag.attributes:
            if attribute.name == "ref":
                yield UseName(read_value(self.source, tag, "ref"), attribute.start, is_optional=True)
            yield from self._read_directive(tag.name, attribute)

    def _read_directive(self, tag_name: str, attribute: Attribute) -> Iterator[Evaluate | UseName]:
        match = _VUE_DIRECTIVE.match(attribute.name)
        if match is None:
            return
        directive = _VUE_SHORTHANDS.get(match[1], match[1])
        argument = match[2]
        if argument.startswith("["):
            start = attribute.start + match.start(2)
            yield Evaluate(Code(start + 1, start + len(argument.encode()) - 1))
        if directive in ("v-for", "v-slot"):
            return
        if directive not in _VUE_BUILT_IN and directive != "v-on":
            yield UseName(to_camel_case(directive), attribute.start, is_optional=True)
        is_dynamic_tag = (tag_name.lower(), directive, argument) == ("component", "v-bind", "is")
        if attribute.value:
            is_handler = is_dynamic_tag or (directive == "v-on" and argument)
            yield Evaluate(attribute.value, "handler" if is_handler else "value")
        elif directive == "v-bind" and argument[:1].isalpha():
            yield UseName(to_camel_case(argument), attribute.start)


class SvelteReader(TemplateReader):
    """The reader of Svelte 4 and 5 markup."""

    def _is_own_script(self) -> bool:
        return not self._open

    def _read_tag(self, tag: Tag) -> Iterator[Step]:
        yield from super()._read_tag(tag)
        for attribute in tag.attributes:
            if attribute.name.startswith("let:"):
                name = Code(attribute.start + len("let:"), attribute.start + len(attribute.name.encode()))
                yield Enter(next(iter(attribute.expressions), name))

    def _read_attributes(self, tag: Tag) -> Iterator[Evaluate | UseName]:
        for attribute in tag.attributes if tag.name != "script" or self._open else ():
            directive, _, argument = attribute.name.partition("|")[0].partition(":")
            if directive in _SVELTE_FUNCTIONS and argument:
                yield UseName(argument, attribute.start, is_called=True)
            elif directive in ("bind", "class", "style") and argument and attribute.value is None:
                yield UseName(argument, attribute.start)
            is_called = _SVELTE_HANDLER.fullmatch(attribute.name) or (tag.name, directive) == (
                "svelte:component",
                "this",
            )
            for code in attribute.expressions if directive != "let" else ():
                keyword = _SVELTE_KEYWORD.match(self.source, code.start, code.end)
                if keyword and keyword[1] == b"@attach":
                    yield Evaluate(Code(keyword.end(), code.end), "handler")
                elif is_called or (not attribute.name and self._is_handler_shorthand(code)):
                    yield Evaluate(code, "handler")
                else:
                    yield Evaluate(code, "arguments")

    def _is_handler_shorthand(self, code: Code) -> bool:
        return bool(_SVELTE_HANDLER.fullmatch(self.source[code.start : code.end].decode(errors="replace")))

    def _read_code(self, code: Code) -> Iterator[Step]:
        match = _SVELTE_KEYWORD.match(self.source, code.start, code.end)
        if match is None or (match[1].startswith(b"/") and self.source[match.end() : code.end].strip()):
            is_declaration = re.match(rb"\s*(?:const|let)\s", self.source[code.start : code.end])
            yield Evaluate(code, "declaration" if is_declaration else "value")
            return
        keyword = match[1].decode()
        rest = Code(match.end(), code.end)
        if keyword.startswith("/"):
            yield from self._close("#" + keyword[1:], code.end + 1)
        elif keyword == "@const":
            yield Evaluate(Code(match.start(1) + 1, code.end), "declaration")
        elif keyword.startswith("@"):
            yield Evaluate(rest)
        elif keyword.startswith("#"):
            yield from self._open_block(keyword, code, rest)
            self._push(keyword, 1)
        else:
            block = next((name for name, _ in reversed(self._open[-8:]) if name.startswith("#")), "#")
            yield from self._close(block, code.start)
            if keyword == ":else":
                yield Evaluate(rest)
            yield Enter(None if keyword == ":else" else rest)
            self._push(block, 1)

    def _open_block(self, keyword: str, code: Code, rest: Code) -> Iterator[Step]:
        parts = list(self._list_outer_parts(rest))
        if keyword == "#snippet" and (snippet := _SNIPPET.match(self.source, rest.start, rest.end)):
            parent = self._open[-1][0] if self._open else ""
            is_passed = self._is_component(parent) or parent.startswith("svelte:")
            yield EnterSnippet(Code(*snippet.span(1)), Code(*snippet.span(2)), code.start - 1, is_passed)
        elif keyword == "#each" and (words := [part for part in parts if part[0] == b"as"] or _find_commas(parts)[:1]):
            key = next(
                (part.start() for part in parts if part[0] == b"(" and part.start() > words[-1].start()), rest.end
            )
            yield Enter(Code(words[-1].end(), key), Code(rest.start, words[-1].start()), is_loop=True)
            yield Evaluate(Code(key, rest.end))
        elif keyword == "#await" and (words := [part for part in parts if part[0] in (b"then", b"catch")]):
            yield Enter(Code(words[0].end(), rest.end), Code(rest.start, words[0].start()))
        else:
            yield Evaluate(rest)
            yield Enter()

    def _list_outer_parts(self, code: Code) -> Iterator[re.Match[bytes]]:
        """Yield the keywords, commas and opening brackets that are not inside brackets."""
        depth = 0
        for part in _SVELTE_PART.finditer(self.source, code.start, code.end):
            if not depth:
                yield part
            depth += (part[0] in (b"(", b"[", b"{")) - (part[0] in (b")", b"]", b"}"))


def _find_commas(parts: list[re.Match[bytes]]) -> list[re.Match[bytes]]:
    return [part for part in parts if part[0] == b","]


READERS: dict[str, type[TemplateReader]] = {"vue": VueReader, "svelte": SvelteReader, "astro": TemplateReader}
