"""Parsing of a component's scripts and template code. Every node has its position in the whole file."""

import html
import re
import time
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from typing import NamedTuple, cast

from tree_sitter import Node, Parser, Range

from cortex.code.form.lowering import find_error_lines, list_code_children
from cortex.code.languages.components.markup import Code, EmbeddedMarkup, MarkupScanner, Tag, read_value
from cortex.code.languages.components.templates import READERS, CodeRole, Enter, Evaluate, Render, Step
from cortex.code.languages.javascript.parsing import parse_javascript
from cortex.code.syntax.decoding import normalize_source
from cortex.code.syntax.parsing import PARSE_BYTES_MAX, PARSE_SECONDS_MAX, load_grammar
from cortex.code.syntax.recovery import has_broken_nesting, recover_tree
from cortex.errors import ParseError

# Each script is parsed with padding for everything before it, so their number must be small.
SCRIPTS_MAX = 64
TEMPLATE_GRAMMAR = "typescript"

_CHUNK_BYTES = 4_096
_GRAMMARS = {
    **dict.fromkeys(("", "js", "jsx", "javascript", "babel", "module"), "javascript"),
    **dict.fromkeys(("ts", "typescript"), "typescript"),
    "tsx": "tsx",
}
# The text around a piece of code that makes it a program. The first replaces the byte before the code.
_WRAPPERS: dict[CodeRole, tuple[bytes, bytes]] = {
    "value": (b"(", b"\n)"),
    "handler": (b"(", b"\n)"),
    "arguments": (b"[", b"\n]"),
    "parameters": (b"(", b"\n)=>0"),
    "declaration": (b"{", b"\n}"),
    "type_parameters": (b"<", b"\n>()=>0"),
}
_ENTITIES = re.compile(rb"(?:&(?:amp|lt|gt|quot|apos|#39);)+")
_NOT_NEWLINE = bytes(byte if byte == ord("\n") else ord(" ") for byte in range(256))


class Script(NamedTuple):
    """A script block, or Astro's front matter, which has no tag. `root` is None if it is not JavaScript."""

    tag: Tag | None
    code: Code
    root: Node | None
    grammar: str


class _Place(NamedTuple):
    start_byte: int
    end_byte: int
    start_point: tuple[int, int]
    end_point: tuple[int, int]


class ComponentSource:
    """A normalized component file. `error_lines` grows as its parts are parsed."""

    def __init__(self, source: bytes, language: str) -> None:
        if len(source) > PARSE_BYTES_MAX:
            raise ParseError(f"the file is too large to parse: {len(source):,} bytes")
        self.source = source
        self.language = language
        self._deadline = time.thread_time() + PARSE_SECONDS_MAX
        self._earliest = time.monotonic() + PARSE_SECONDS_MAX
        self._line_starts = [0, *(newline.end() for newline in re.finditer(rb"\n", source))]
        self._parser = Parser(load_grammar(TEMPLATE_GRAMMAR))
        self.scripts: list[Script] = []
        scanner = MarkupScanner(source, language)
        reader = READERS[language](source)
        front_matter = scanner.read_front_matter() if language == "astro" else None
        self.steps = list(reader.read(scanner.read_tokens()))
        self.error_lines = {self._find_point(offset)[0] + 1 for offset in scanner.error_offsets}
        if front_matter:
            self.scripts.append(self._parse_script(None, front_matter, "typescript"))
        self._add_scripts(reader.scripts)

    def locate(self, start: int, end: int | None = None) -> Node:
        """Return a stand-in for a node, which has only a position."""
        end = start if end is None else end
        return cast("Node", _Place(start, end, self._find_point(start), self._find_point(end)))

    def read_embedded(self, markup: EmbeddedMarkup) -> list[Step]:
        """Return the steps of markup inside an expression, and add its scripts to `scripts`."""
        reader = READERS[self.language](self.source)
        steps = list(reader.read(markup.tokens))
        self._add_scripts(reader.scripts)
        return steps

    def parse_code(self, code: Code, role: CodeRole) -> Node | None:
        """Parse code from the template. Return the node of its wrapper, or None if it is empty.

        Embedded markup becomes a template string of the same size.
        """
        text = bytearray(self.source[code.start : code.end])
        for start, end, _ in code.embedded:
            inner = self.source[start + 1 : end - 1].translate(_NOT_NEWLINE)
            text[start - code.start : end - code.start] = b"`" + inner + b"`"
        if not text.strip():
            return None
        if self.language == "vue" and b"&" in text:
            text = bytearray(
                _ENTITIES.sub(lambda run: html.unescape(run[0].decode()).encode().ljust(len(run[0])), text)
            )
        root = self._parse_wrapped(code.start, bytes(text), role)
        if root.has_error and role in ("value", "handler"):
            # A handler may be statements, and braces may hold only a comment.
            statements = self._parse_wrapped(code.start, bytes(text), "declaration")
            root = root if statements.has_error else statements
        if root.has_error:
            self.error_lines.add(min(find_error_lines(root)[0], self._find_point(code.end)[0] + 1))
        node = root.children[0] if root.child_count == 1 else root
        return list_code_children(node)[0] if node.type == "expression_statement" else node

    def list_trees(self) -> Iterator[tuple[Code, Node, str]]:
        """Yield each piece of code with its tree and the name of its grammar. A tree's root may exceed the code."""
        for code, role in self._list_code(self.steps):
            if wrapper := self.parse_code(code, role):
                yield code, wrapper, TEMPLATE_GRAMMAR
        yield from ((script.code, script.root, script.grammar) for script in self.scripts if script.root)

    def _list_code(self, steps: Iterable[Step]) -> Iterator[tuple[Code, CodeRole]]:
        for step in steps:
            if isinstance(step, Render):
                yield from self._list_code(step.attributes)
            elif isinstance(step, Enter) and step.subject:
                yield step.subject, "value"
            elif isinstance(step, Evaluate):
                yield step.code, step.role
                for markup in step.code.embedded:
                    yield from self._list_code(self.read_embedded(markup))

    def _find_point(self, offset: int) -> tuple[int, int]:
        row = bisect_right(self._line_starts, offset) - 1
        return row, offset - self._line_starts[row]

    def _is_overdue(self, *_progress: object) -> bool:
        return time.monotonic() > self._earliest and time.thread_time() > self._deadline

    def _check_deadline(self) -> None:
        if self._is_overdue():
            raise ParseError(f"parsing the file as {self.language} took more than {PARSE_SECONDS_MAX:g} s")

    def _parse_wrapped(self, start: int, text: bytes, role: CodeRole) -> Node:
        self._check_deadline()
        opening, closing = _WRAPPERS[role]
        first = start - 1
        # A newline must stay, because the parser counts lines. Code at the start of a line gets its wrapper before it.
        if self.source[first] == ord("\n"):
            first, opening = first - 1, opening + b"\n"
        row, column = self._find_point(start - 1)
        program = opening + text + closing
        end_point = row + program.count(b"\n"), len(program) - program.rfind(b"\n") - 1
        self._parser.included_ranges = [Range((row, column), end_point, first, first + len(program))]
        try:
            return self._parser.parse(
                lambda offset, _point: program[offset - first : offset - first + _CHUNK_BYTES],
                progress_callback=self._is_overdue,
            ).root_node
        except ValueError:
            self._check_deadline()
            raise

    def _add_scripts(self, tags: Iterable[Tag]) -> None:
        for tag in tags:
            if len(self.scripts) >= SCRIPTS_MAX:
                raise ParseError(f"the file has more than {SCRIPTS_MAX} scripts")
            kind = read_value(self.source, tag, "lang") or read_value(self.source, tag, "type").rpartition("/")[2]
            grammar = _GRAMMARS.get(kind.lower(), "")
            # Astro's scripts are TypeScript without saying so.
            grammar = "typescript" if grammar and self.language == "astro" else grammar
            self.scripts.append(
                self._parse_script(tag, tag.content, grammar)
                if tag.content and grammar
                else Script(tag, Code(tag.start, tag.start), None, "")
            )

    def _parse_script(self, tag: Tag | None, code: Code, grammar: str) -> Script:
        self._check_deadline()
        row, column = self._find_point(code.start)
        padded = b" " * (code.start - row - column) + b"\n" * row + b" " * column + self.source[code.start : code.end]
        tree = parse_javascript(padded, grammar)
        # The project's configuration may allow types or JSX in a script that does not declare them.
        if tree.root_node.has_error and not (retried := parse_javascript(padded, "tsx")).root_node.has_error:
            return Script(tag, code, retried.root_node, "tsx")
        self.error_lines.update(lines := find_error_lines(tree.root_node))
        recovered = (
            recover_tree(padded, lambda text: parse_javascript(text, grammar)) if has_broken_nesting(tree) else None
        )
        if recovered is None or recovered.tree.root_node.child_count <= tree.root_node.child_count:
            return Script(tag, code, tree.root_node, grammar)
        self.error_lines.difference_update(lines)
        self.error_lines.update(recovered.error_lines)
        return Script(tag, code, recovered.tree.root_node, grammar)


def extract_program(data: bytes, language: str) -> tuple[bytes, str]:
    """Join a component's scripts and template expressions without changing their lines. Return that and a grammar."""
    source = normalize_source(data)
    component = ComponentSource(source, language)
    trees = sorted(component.list_trees(), key=lambda tree: tree[0].start)
    pieces = []
    position = 0
    for code, root, _ in trees:
        text = source[code.start : code.end]
        if root.type != "program":
            # These would not parse as they are written, or would comment out what follows them.
            if root.has_error or code.embedded or _ENTITIES.search(text) or b"//" in text.rpartition(b"\n")[2]:
                continue
            text = b"{%b}" % text if root.type == "statement_block" else b"[%b]" % text
        pieces += [b"\n" * source.count(b"\n", position, code.start), text, b";"]
        position = code.end
    return b"".join(pieces), "tsx" if any(grammar == "tsx" for _, _, grammar in trees) else TEMPLATE_GRAMMAR
