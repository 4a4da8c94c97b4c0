"""The strings and imports of Python files. The index stores no formatted strings, so queries parse them on demand."""

import re
from collections import defaultdict
from collections.abc import Iterator
from functools import cache, cached_property
from itertools import islice, product
from typing import NamedTuple

from tree_sitter import Node, Query, QueryCursor

from cortex.code.answers.inquiry import Inquiry
from cortex.code.languages.python.rules import PythonRules
from cortex.code.syntax.parsing import load_grammar, parse_source

# Stands for a part of a string that is known only at run time.
HOLE = "\0"
# Encloses a route's name in the value of a call such as `reverse("cart")`.
REVERSED = "\1"

_REVERSERS = frozenset({"reverse", "reverse_lazy", "resolve_url", "url_for", "url_path_for"})
_VALUES_MAX = 32
_VALUE_CHARS_MAX = 500
_NESTING_MAX = 10
_ANCESTORS_MAX = 50
_PARSED_FILES_MAX = 16
_PERCENT_FIELD = re.compile(r"%(?:\((\w+)\))?\d*[sdir]")
_BRACE_FIELD = re.compile(r"\{(\w*)[^{}]*\}")
_NODES = """(string) @string (call) @call [(assignment) (augmented_assignment) (for_statement)] @binding
[(import_statement) (import_from_statement)] @import"""


class ModuleMember(NamedTuple):
    """A name in a file. The name is empty for the module itself."""

    path: str
    name: str


class SourceCall(NamedTuple):
    """A call. For `self.client.get(url)`, the receiver is `self.client` and the name is `get`."""

    node: Node
    receiver: str
    name: str
    positional: list[Node]
    keywords: dict[str, Node]

    def get_argument(self, position: int | None, *keywords: str) -> Node | None:
        if position is not None and position < len(self.positional):
            return self.positional[position]
        return next((self.keywords[keyword] for keyword in keywords if keyword in self.keywords), None)


class PythonSource:
    """A parsed file."""

    def __init__(self, path: str, text: str) -> None:
        self.path = path
        self.values: dict[int, list[str]] = {}
        self._content = text.encode(errors="replace")
        self._nodes = QueryCursor(_compile_query()).captures(parse_source(self._content, "python").root_node)

    def list_nodes(self, capture: str) -> list[Node]:
        return sorted(self._nodes.get(capture, ()), key=lambda node: node.start_byte)

    def spell(self, node: Node | None) -> str:
        return self._content[node.start_byte : node.end_byte].decode(errors="replace") if node else ""

    def spell_field(self, node: Node, field: str) -> str:
        return self.spell(node.child_by_field_name(field))

    def read_call(self, node: Node) -> SourceCall:
        receiver, _, name = self.spell_field(node, "function").rpartition(".")
        call = SourceCall(node, receiver, name, [], {})
        for argument in list_children(node.child_by_field_name("arguments")):
            if argument.type == "keyword_argument":
                call.keywords[self.spell_field(argument, "name")] = argument.named_children[-1]
            else:
                call.positional.append(argument)
        return call

    def list_bound_values(self, node: Node) -> list[Node]:
        """List the expressions in this file that a variable or an attribute may hold."""
        name = re.sub(r"^cls\.", "self.", self.spell(node))
        is_attribute = name.startswith("self.")
        kind = "class_definition" if is_attribute else "function_definition"
        scope = find_ancestor(node, kind)
        bound = self.bindings.get(name, [])
        if any(value.start_byte <= node.start_byte < value.end_byte for value in bound):
            # In `url = url + "?page=2"`, the second `url` has one of the earlier values, or one from another function.
            end = (find_ancestor(node, "function_definition", "module") or node).end_byte
            bound = [value for value in bound if not node.start_byte < value.end_byte <= end] or bound
        values = [value for value in bound if scope and scope.start_byte <= value.start_byte < scope.end_byte]
        # A base class or a subclass may set an attribute.
        return values or [value for value in bound if is_attribute or find_ancestor(value, kind) is None]

    @cached_property
    def bindings(self) -> dict[str, list[Node]]:
        """Map each variable to the expressions that it may hold. An attribute of a class is spelled `self.name`."""
        bindings = defaultdict(list)
        for node in self.list_nodes("binding"):
            value = node.child_by_field_name("right")
            if value is None or value.type == "none":
                continue
            name = re.sub(r"^cls\.", "self.", self.spell_field(node, "left"))
            scope = find_ancestor(node, "function_definition", "class_definition")
            if scope and scope.type == "class_definition":
                bindings[f"self.{name}"].append(value)
            if node.type == "augmented_assignment":
                bindings[name].append(node)
            elif node.type == "for_statement" and value.type in ("list", "tuple"):
                bindings[name] += list_children(value)
            else:
                bindings[name].append(value)
        return bindings

    @cached_property
    def imports(self) -> dict[str, tuple[str, str]]:
        """Map each imported name to its module, and to its name there."""
        imports = {}
        for node in self.list_nodes("import"):
            module = self.spell_field(node, "module_name")
            for item in node.children_by_field_name("name"):
                name = self.spell_field(item, "name") or self.spell(item).partition(".")[0]
                imports[self.spell_field(item, "alias") or name] = (module, name) if module else (name, "")
        return imports


class PythonSources:
    """The files that one query has parsed, with the values of their string expressions."""

    def __init__(self, inquiry: Inquiry) -> None:
        self.inquiry = inquiry
        self.rules = PythonRules(inquiry.view)
        self._parsed: dict[str, PythonSource] = {}

    def parse(self, path: str) -> PythonSource:
        if path not in self._parsed:
            if len(self._parsed) >= _PARSED_FILES_MAX:
                self._parsed.clear()
            # The worker may parse only those files that a parser process has survived.
            text = self.inquiry.read_text(path) if path in self.inquiry.view.sources else ""
            self._parsed[path] = PythonSource(path, text)
        return self._parsed[path]

    def resolve(self, path: str, dotted: str) -> ModuleMember:
        """Follow imports to the file that defines a dotted name."""
        for _ in range(_NESTING_MAX):
            head, _, rest = dotted.partition(".")
            if not head:
                break
            source = self.parse(path)
            specifier, name = source.imports.get(head, ("", ""))
            module = self.rules.find_module(path, specifier) if specifier else None
            if module and (module, name) != (path, head):
                path = module
                dotted = f"{name}.{rest}".strip(".")
            elif head not in source.bindings and (submodule := self.rules.find_submodule(path, head)):
                path = submodule
                dotted = rest
            else:
                break
        return ModuleMember(path, dotted)

    def evaluate(self, source: PythonSource, node: Node | None, depth: int = 0) -> list[str]:
        """List the strings that an expression may yield, with a `HOLE` for each unknown part."""
        if node is None or depth > _NESTING_MAX:
            return [HOLE]
        if node.id not in source.values:
            source.values[node.id] = [HOLE]  # an expression may depend on itself
            values = list(dict.fromkeys(self._evaluate_node(source, node, depth + 1)))
            if len(values) > _VALUES_MAX:
                values[_VALUES_MAX - 1 :] = [HOLE]
            source.values[node.id] = [value[:_VALUE_CHARS_MAX] for value in values] or [HOLE]
        return source.values[node.id]

    def _evaluate_node(self, source: PythonSource, node: Node, depth: int) -> list[str]:
        children = list_children(node)
        operator = source.spell_field(node, "operator")
        if node.type == "string_content":
            return [source.spell(node)]
        if node.type == "string":
            return _concatenate([self.evaluate(source, child, depth - 1) for child in children[1:-1]])
        if node.type in ("interpolation", "parenthesized_expression") and children:
            return self.evaluate(source, children[0], depth)
        if node.type == "concatenated_string" or operator in ("+", "+="):
            return _concatenate([self.evaluate(source, child, depth) for child in children])
        if operator == "%":
            arguments = list_children(children[-1]) if children[-1].type == "tuple" else children[-1:]
            return self._fill_fields(source, children[0], SourceCall(node, "", "%", arguments, {}), depth)
        if node.type in ("identifier", "attribute"):
            return self._evaluate_name(source, node, depth)
        if node.type == "call":
            call = source.read_call(node)
            if call.name == "format" and call.receiver:
                return self._fill_fields(source, children[0].named_child(0), call, depth)
            if call.name in _REVERSERS:
                names = self.evaluate(source, call.get_argument(0, "viewname", "endpoint"), depth)
                return [REVERSED + name + REVERSED for name in names]
        return [HOLE]

    def _fill_fields(self, source: PythonSource, template: Node | None, call: SourceCall, depth: int) -> list[str]:
        values = []
        field = _PERCENT_FIELD if call.name == "%" else _BRACE_FIELD
        for text in self.evaluate(source, template, depth):
            pieces = field.split(text)
            parts = [[pieces[0]]]
            for number, (name, literal) in enumerate(zip(pieces[1::2], pieces[2::2], strict=True)):
                key = name or str(number)
                argument = call.get_argument(int(key) if key.isdecimal() else None, key)
                parts += [self.evaluate(source, argument, depth), [literal]]
            values += _concatenate(parts)
        return values

    def _evaluate_name(self, source: PythonSource, node: Node, depth: int) -> list[str]:
        name = source.spell(node)
        values = source.list_bound_values(node)
        if not values and name.partition(".")[0] in source.imports:
            member = self.resolve(source.path, name)
            source = self.parse(member.path)
            # `settings.PREFIX` is usually a field of a class next to `settings`.
            values = source.bindings.get(member.name.rpartition(".")[2], [])
        return [text for value in values for text in self.evaluate(source, value, depth)]


def find_whole_string(source: PythonSource, node: Node) -> Node:
    """Find the outermost expression that builds a string from a literal."""
    whole = node
    for outer in list_ancestors(node):
        if outer.type == "call":
            call = source.read_call(outer)
            is_reversed = call.name in _REVERSERS and call.get_argument(0, "viewname", "endpoint") == whole
            if not is_reversed and call.name != "format":
                break
            whole = outer
        elif outer.type.endswith(("string", "binary_operator", "parenthesized_expression", "augmented_assignment")):
            whole = outer
        elif outer.type not in ("attribute", "argument_list", "keyword_argument", "interpolation"):
            break
    return whole


def list_children(node: Node | None) -> list[Node]:
    return [child for child in node.named_children if not child.is_extra] if node else []


def list_ancestors(node: Node) -> Iterator[Node]:
    for _ in range(_ANCESTORS_MAX):
        parent = node.parent
        if parent is None:
            return
        yield parent
        node = parent


def find_ancestor(node: Node, *kinds: str) -> Node | None:
    return next((outer for outer in list_ancestors(node) if outer.type in kinds), None)


def list_lines(node: Node) -> range:
    return range(node.start_point[0] + 1, node.end_point[0] + 2)


def _concatenate(parts: list[list[str]]) -> list[str]:
    return ["".join(choice) for choice in islice(product(*parts), _VALUES_MAX + 1)]


@cache
def _compile_query() -> Query:
    return Query(load_grammar("python"), _NODES)
