"""Lowering of a Vue, Svelte or Astro file to one component, which contains its scripts and its template."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from tree_sitter import Node

from cortex.code.form import keys
from cortex.code.form.expressions import OPAQUE
from cortex.code.form.lowering import ERROR_LINES_MAX, list_code_children
from cortex.code.form.scopes import END_OF_FILE, Visibility
from cortex.code.languages.component_names import to_camel_case, to_pascal_case
from cortex.code.languages.components.markup import Code, EmbeddedMarkup, Tag
from cortex.code.languages.components.parsing import ComponentSource, Script
from cortex.code.languages.components.scripts import COMPONENT_SCOPE, ComponentScriptLowering
from cortex.code.languages.components.templates import Enter, EnterSnippet, Evaluate, Leave, Render, Step, UseName
from cortex.code.languages.javascript.declarations import DEFAULT_EXPORT, FUNCTIONS
from cortex.code.units import ParsedFile, hash_body
from cortex.errors import ParseError

BLOCK_NESTING_MAX = 200

_CALLED = ("identifier", "member_expression", *FUNCTIONS)
_CHOICES = ("parenthesized_expression", "ternary_expression")
_DESCRIPTION = re.compile(rb"<!--\s*@component\b(.{0,2000}?)-->", re.DOTALL)


def lower_component(source: bytes, language: str, name: str) -> ParsedFile:
    """Parse a normalized file whose component is called `name`."""
    return ComponentLowering(ComponentSource(source, language), name).lower_file()


class ComponentLowering(ComponentScriptLowering):
    """A component is a function that tags call. Its symbol spans the file, and has the others as its members."""

    def __init__(self, component: ComponentSource, name: str) -> None:
        super().__init__(component)
        self._name = name
        self._is_in_template = False
        # The names that the open blocks of the template declare. They get private names, which match no other symbol.
        self._block_names: Counter[str] = Counter()
        self._declared: list[str] | None = None
        self._block_declarations: list[list[str]] = []
        self._embedded: dict[int, EmbeddedMarkup] = {}
        self._leave_offset = 0

    def lower_file(self) -> ParsedFile:
        builder = self.builder
        component = self.component
        with builder.function("component", self._name, component.locate(0, len(self.source))) as value:
            builder.unit.signature = f"component {self._name}"
            if description := _DESCRIPTION.search(self.source):
                builder.unit.docstring = description[1].decode(errors="replace").strip()
            with self.lower_as_top_level():
                self._lower_parts()
        # The file's name already qualifies the members, and they keep their names when it is renamed.
        for unit in builder.units[COMPONENT_SCOPE + 1 :]:
            unit.qualified_name = unit.qualified_name.removeprefix(f"{self._name}.")
        self.share_exports()
        if self._name not in builder.scope.bindings:
            builder.bind(self._name, value, "file")
        builder.bind(DEFAULT_EXPORT, value)
        return builder.finish(sorted({*component.error_lines, *self._skipped_lines})[:ERROR_LINES_MAX])

    def _lower_parts(self) -> None:
        builder = self.builder
        component = self.component
        has_client_scripts = component.language == "astro"
        # Module scripts run before the script of an instance, wherever they are in the file.
        for script in sorted(component.scripts, key=lambda one: self._find_rank(one.tag)):
            if script.tag is None or not has_client_scripts:
                self.lower_script(script)
        self._is_in_template = True
        self._lower_steps(component.steps)
        self._is_in_template = False
        for script in component.scripts if has_client_scripts else ():
            if script.tag is not None:
                self._lower_client_script(script, component.locate(script.tag.start - 1, script.code.end))
        while self._postponed:
            node, scope, block = self._postponed.popleft()
            builder.move_to(scope, block)
            builder.scope.end = END_OF_FILE
            self.lower(node)
        builder.move_to(COMPONENT_SCOPE, 0)

    def _lower_client_script(self, script: Script, place: Node) -> None:
        """Lower an Astro script in a scope of its own, and name its symbols `script.name`."""
        units = self.builder.units
        first = len(self.builder.units)
        with self.builder.function("lambda", "", place), self.lower_as_top_level():
            self.lower_script(script)
        for unit in units[first + 1 :]:
            unit.qualified_name = "script" + unit.qualified_name.removeprefix(units[first].qualified_name)

    def _find_rank(self, tag: Tag | None) -> int:
        names = {attribute.name for attribute in tag.attributes} if tag else set()
        return ("setup" in names) - bool(names & {"module", "context"})

    # Names

    def read_name(self, name: str, node: Node) -> int:
        if not self._is_in_template or self.is_local(name):
            return self.builder.name(name, node)
        if self._block_names[name]:
            return self.builder.name(keys.PRIVATE + name, node)
        if name in self.members or self._may_be_member(name):
            return self.read_member(name, node)
        return self.builder.name(name, node)

    def _may_be_member(self, name: str) -> bool:
        """Check whether a name may come from `setup`, `data` or a mixin. Only `<script setup>` shares its imports."""
        if not self.has_open_members or name[:1].isupper():
            return False
        return not (self.is_declared(name) and any(self._find_rank(one.tag) > 0 for one in self.component.scripts))

    def bind_name(self, name: str, value: int, visibility: Visibility | None) -> None:
        if self._declared is None:
            super().bind_name(name, value, visibility)
        else:
            self._declared.append(name)
            self.builder.bind(keys.PRIVATE + name, value, "block")

    def _declare_names(self, patterns: Iterable[tuple[Node | None, int]]) -> None:
        """Declare names for the rest of the innermost block."""
        self._declared = []
        try:
            for pattern, value in patterns:
                self.bind_pattern(pattern, value, "block")
            self._block_names.update(self._declared)
            if self._block_declarations:
                self._block_declarations[-1] += self._declared
        finally:
            self._declared = None

    def lower_function(self, node: Node, *arguments: Any, **options: Any) -> int:
        # A default value in a pattern may be a function, whose own names are ordinary ones.
        outer = self._declared
        self._declared = None
        try:
            return super().lower_function(node, *arguments, **options)
        finally:
            self._declared = outer

    def _read_path(self, path: str, node: Node) -> int:
        first, *members = path.split(".")
        value = self.read_name(first, node)
        for member in members:
            value = self.builder.attribute(value, member, node)
        return value

    # Steps

    def _lower_steps(self, steps: Iterable[Step]) -> None:
        blocks: list[ExitStack] = []
        for step in steps:
            if isinstance(step, Leave):
                self._leave_offset = step.end
                blocks.pop().close()
            elif isinstance(step, Enter | EnterSnippet):
                if len(self._block_declarations) >= BLOCK_NESTING_MAX:
                    raise ParseError(f"the template has more than {BLOCK_NESTING_MAX} nested blocks")
                blocks.append(ExitStack())
                blocks[-1].enter_context(
                    self._open_block(step) if isinstance(step, Enter) else self._open_snippet(step)
                )
            elif isinstance(step, Render):
                self._render(step)
            else:
                self._lower_use(step)

    @contextmanager
    def _limit_names(self) -> Iterator[None]:
        self._block_declarations.append([])
        yield
        self._block_names.subtract(self._block_declarations.pop())

    @contextmanager
    def _open_block(self, step: Enter) -> Iterator[None]:
        value = self._evaluate(Evaluate(step.subject)) if step.subject else OPAQUE
        with self.builder.block(loop=step.is_loop), self._limit_names():
            if step.is_loop:
                self.builder.count_branch()
            self._declare_parameters(step.names, self.builder.element(value) if step.is_loop else value)
            yield

    def _declare_parameters(self, names: Code | None, first_value: int) -> None:
        wrapper = self.component.parse_code(names, "parameters") if names else None
        parameters = list_code_children(wrapper and wrapper.child_by_field_name("parameters"))
        patterns = []
        for position, parameter in enumerate(parameters):
            self.lower_field(parameter, "value")
            value = self.lower_field(parameter, "type") or (OPAQUE if position else first_value)
            patterns.append((parameter.child_by_field_name("pattern"), value))
        self._declare_names(patterns)

    @contextmanager
    def _open_snippet(self, step: EnterSnippet) -> Iterator[None]:
        builder = self.builder
        name_place = self.component.locate(step.name.start, step.name.end)
        name = self.text(name_place)
        header = self.component.locate(step.start, step.parameters.end + 2)
        with builder.function("function", name, header, name_place) as value, self._limit_names():
            self._declare_parameters(step.parameters, OPAQUE)
            yield
            unit = builder.unit
            whole = self.component.locate(step.start, self._leave_offset)
            unit.end_byte, unit.end_line = whole.end_byte, min(whole.end_point[0] + 1, builder.units[0].end_line)
            unit.body_hash = hash_body(self.source[step.name.end : whole.end_byte])
        if step.is_passed:
            with builder.block():
                builder.bind(name, value, "block")
                builder.call(builder.name(name, name_place), [], name_place)
        else:
            builder.bind(name, value, "block" if builder.block_index else "scope")

    def _render(self, step: Render) -> None:
        builder = self.builder
        place = self.component.locate(step.start)
        properties = builder.sequence("Array", [self._lower_use(attribute) for attribute in step.attributes])
        builder.call(self._find_component(step.name, place), [properties], place)

    def _find_component(self, tag: str, place: Node) -> int:
        if not tag:
            return self.builder.name(self._name, place)
        if "." in tag or self.component.language != "vue":
            return self._read_path(tag, place)
        name = to_pascal_case(tag)
        for spelling in (name, tag, to_camel_case(tag)):
            if self._block_names[spelling] or spelling in self.members:
                return self.read_name(spelling, place)
            if self.is_declared(spelling):
                return self.builder.name(spelling, place)
        if name != self._name:
            self.declare_in_component(name, self.import_tag(name, place))
        return self.builder.name(name, place)

    def _lower_use(self, step: Evaluate | UseName) -> int:
        if isinstance(step, Evaluate):
            return self._evaluate(step)
        if step.is_optional and not self.is_declared(step.name):
            return OPAQUE
        place = self.component.locate(step.start)
        value = self._read_path(step.name.removeprefix("$"), place)
        return self.builder.call(value, [OPAQUE], place) if step.is_called else value

    def _evaluate(self, step: Evaluate) -> int:
        self._embedded |= {markup.start: markup for markup in step.code.embedded}
        wrapper = self.component.parse_code(*step)
        value = OPAQUE
        if wrapper is not None and step.role == "declaration":
            self._declare_constants(wrapper)
        elif wrapper is not None and step.role == "handler":
            with self.builder.block():
                self._call_handler(wrapper)
        elif wrapper is not None:
            value = self.lower_last(wrapper)
        # A syntax error may have hidden some of the markup from the walk.
        for markup in step.code.embedded:
            self._lower_embedded(markup.start)
        return value

    def _declare_constants(self, block: Node) -> None:
        for statement in list_code_children(block):
            for declarator in list_code_children(statement):
                if declarator.type == "variable_declarator":
                    value = self.lower_field(declarator, "type") or OPAQUE
                    value = self.builder.declared(value, self.lower_field(declarator, "value"))
                    self._declare_names([(declarator.child_by_field_name("name"), value)])
                else:
                    self.lower(declarator)

    def _call_handler(self, node: Node) -> None:
        """Lower a handler, and call it if it is a function, a name or a choice between them."""
        pending = [node]
        while pending:
            node = pending.pop()
            if node.type in _CALLED:
                place = node.children[-1] if node.type == "member_expression" else node
                self.builder.call(self.lower(node), [OPAQUE], place)
            elif node.type in _CHOICES:
                condition = node.child_by_field_name("condition")
                self.lower(condition)
                pending += [child for child in reversed(list_code_children(node)) if child != condition]
            else:
                self.lower(node)

    def on_template_string(self, node: Node) -> int:
        if node.start_byte not in self._embedded:
            return self.lower_string(node)
        self._lower_embedded(node.start_byte)
        return OPAQUE

    def _lower_embedded(self, start: int) -> None:
        if markup := self._embedded.pop(start, None):
            self._lower_steps(self.component.read_embedded(markup))
