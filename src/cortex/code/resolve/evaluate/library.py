"""The results of well-known library functions, as described by `LanguageRules.library_results`."""

from collections.abc import Callable

from cortex.code.form import expressions as ex
from cortex.code.form.expressions import find_last_name
from cortex.code.form.keys import get_last_word
from cortex.code.languages.rules import LibraryResult
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.foreign import forget_origin, has_foreign_result, passes_own_type
from cortex.code.resolve.evaluate.functions import find_result, read_bindings, read_elements, read_items, run_protocol
from cortex.code.resolve.evaluate.generics import build_library_type
from cortex.code.resolve.evaluate.literals import list_keys
from cortex.code.resolve.evaluate.members import find_members
from cortex.code.resolve.evaluate.solver import Solver
from cortex.code.resolve.evaluate.values import NOTHING, UNKNOWN, Values, collect, only, unite

_PROMOTIONS = dict.fromkeys(("byte", "short", "char", "character", "integer"), "int") | {
    name: name for name in ("long", "float", "double")
}


def find_library_result(
    solver: Solver, path: str, call: ex.CallExpr, callee: v.OutsideValue | v.UnknownValue
) -> Values:
    result = _find_described_result(solver, path, call, callee)
    if result.isdisjoint(v.UNKNOWNS):
        return result
    if has_foreign_result(solver, path, call, callee):
        return result - UNKNOWN | only(v.FOREIGN)
    return forget_origin(result) if result == only(callee) else result


def _find_described_result(
    solver: Solver, path: str, call: ex.CallExpr, callee: v.OutsideValue | v.UnknownValue
) -> Values:
    results = solver.rules(path).library_results
    name = callee.name if isinstance(callee, v.OutsideValue) else ""
    generic = find_last_name(solver.form(path).expression, call.callee) if call.type_arguments else ""
    if shape := solver.rules(path).library_types.get(generic):
        instance = build_library_type(generic, shape, tuple(solver.evaluate(path, one) for one in call.type_arguments))
        if v.is_specific(instance):
            return instance
    if name in results:
        return _RESULTS[results[name]](_LibraryCall(solver, path, call, call.arguments)) or UNKNOWN
    method = solver.form(path).expression(call.callee)
    if isinstance(method, ex.AttributeExpr) and (result := results.get("." + method.name)):
        return _RESULTS[result](_LibraryCall(solver, path, call, (method.owner, *call.arguments))) or UNKNOWN
    if name and (created := solver.rules(path).find_created_type(name)):
        return only(v.OutsideValue(created))
    if name and not solver.rules(path).is_outside_class(name):
        return UNKNOWN
    if name and solver.rules(path).tracks_outside_types and passes_own_type(solver, path, call):
        return only(v.OutsideValue(name, holds_own_type=True))
    return only(callee)


def read_library_property(solver: Solver, path: str, member: ex.AttributeExpr) -> Values:
    result = solver.rules(path).library_properties.get(member.name)
    read = ex.CallExpr(ex.OPAQUE, member.scope, member.line)
    return _RESULTS[result](_LibraryCall(solver, path, read, (member.owner,))) if result else NOTHING


class _LibraryCall:
    """A call with its operands: the subject, and then the other arguments."""

    def __init__(self, solver: Solver, path: str, call: ex.CallExpr, operands: tuple[int, ...]) -> None:
        self.solver = solver
        self.path = path
        self.call = call
        self.operands = operands

    def read_operand(self, position: int) -> Values:
        return self.solver.evaluate_all(self.path, self.operands[position : position + 1 or None])

    def read_elements(self, position: int = 0) -> Values:
        return read_elements(self.solver, self.read_operand(position))

    def read_values(self) -> Values:
        return read_items(self.solver, self.read_operand(0))

    def read_item(self) -> Values:
        keys = self.read_operand(1)
        items = [read_items(self.solver, self.read_operand(0), key) for key in list_keys(keys)]
        return unite([*items, self.read_operand(2), keys & only(v.PARAMETER)])

    def read_attribute(self) -> Values:
        names = self.read_operand(1)
        members = [
            find_members(self.solver, self.read_operand(0), name, self.path) if isinstance(name, str) else UNKNOWN
            for name in list_keys(names)
        ]
        return read_bindings(self.solver, unite(members)) | self.read_operand(2) | (names & only(v.PARAMETER))

    def map_elements(self) -> Values:
        trailing = [value for name, value in self.call.keywords if name == ex.TRAILING_ARGUMENT]
        functions = self.solver.evaluate_all(self.path, trailing or self.call.arguments)
        results = unite([find_result(self.solver, one) for one in functions if isinstance(one, v.FunctionValue)])
        results |= {v.InstanceValue(one, "constructed") for one in functions if isinstance(one, v.ClassValue)}
        return collect("list", results or UNKNOWN | (functions & only(v.PARAMETER)))

    def flatten(self, elements: Values | None = None) -> Values:
        elements = self.read_elements() if elements is None else elements
        lists = frozenset(one for one in elements if isinstance(one, v.CONTAINERS) and one.type in ("Array", "list"))
        return collect("list", elements - lists | read_elements(self.solver, lists) or UNKNOWN)

    def dereference(self) -> Values:
        return unite(
            [
                one.elements
                if isinstance(one, v.CollectionValue) and one.type == "pointer"
                else run_protocol(self.solver, one, "dereference") | only(one)
                for one in self.read_operand(0)
            ]
        )

    def promote_number(self) -> Values:
        names = {one: get_last_word(_name_type(one)).lower() for one in self.read_operand(0)}
        return frozenset(
            v.ConstantValue(_PROMOTIONS[name]) if name in _PROMOTIONS else one for one, name in names.items()
        )

    def build_dictionary(self) -> Values:
        entries = [
            collect("dict", self.solver.evaluate(self.path, value), only(v.ConstantValue("str", name)))
            for name, value in self.call.keywords
            if name
        ]
        copies = frozenset(one for one in self.read_operand(0) if isinstance(one, v.CONTAINERS) and one.type == "dict")
        return copies.union(*entries) or collect("dict", UNKNOWN, UNKNOWN)


def _name_type(value: v.AbstractValue) -> str:
    return value.name if isinstance(value, v.OutsideValue) else value.type if isinstance(value, v.ConstantValue) else ""


def _collect_tuples(*columns: Values) -> Values:
    return collect("list", only(v.TupleValue("tuple", columns)) | (unite(columns) & only(v.PARAMETER)))


def _find_classes(instances: Values) -> Values:
    return frozenset(one.type if isinstance(one, v.InstanceValue) else v.ANYTHING for one in instances)


_RESULTS: dict[LibraryResult, Callable[[_LibraryCall], Values]] = {
    "subject": lambda call: call.read_operand(0),
    "last_argument": lambda call: call.read_operand(-1),
    "element": lambda call: call.read_elements() | call.read_operand(1),
    "one_element": _LibraryCall.read_elements,
    "one_value": _LibraryCall.read_values,
    "keys": lambda call: collect("list", read_items(call.solver, call.read_elements(), 0)),
    "first": lambda call: read_items(call.solver, call.read_operand(0), 0),
    "second": lambda call: read_items(call.solver, call.read_operand(0), 1),
    "flat_mapped": lambda call: collect(
        "list", read_elements(call.solver, read_elements(call.solver, call.map_elements()))
    ),
    "flattened": _LibraryCall.flatten,
    "mapped_flattened": lambda call: call.flatten(read_elements(call.solver, call.map_elements())),
    "guarded": lambda call: collect("list", call.read_operand(0)) | UNKNOWN,
    "iterator": lambda call: collect("pointer", call.read_elements()),
    "pointee": _LibraryCall.dereference,
    "item": _LibraryCall.read_item,
    "elements": lambda call: collect("list", call.read_elements() or UNKNOWN),
    "values": lambda call: collect("list", call.read_values()),
    "pairs": lambda call: _collect_tuples(call.read_elements(), call.read_values()),
    "numbered": lambda call: _collect_tuples(only(v.ConstantValue("int")), call.read_elements()),
    "zipped": lambda call: _collect_tuples(*map(call.read_elements, range(len(call.operands)))),
    "arguments": lambda call: collect("list", call.solver.evaluate_all(call.path, call.call.arguments) or UNKNOWN),
    "mapped": _LibraryCall.map_elements,
    "dictionary": _LibraryCall.build_dictionary,
    "attribute": _LibraryCall.read_attribute,
    "type": lambda call: _find_classes(call.read_operand(0)) if len(call.operands) == 1 else NOTHING,
    "super": lambda call: frozenset(v.SuperValue(one) for one in call.read_operand(0) if isinstance(one, v.ClassValue)),
    "string": lambda _: only(v.ConstantValue("str")),
    "number": lambda _: only(v.ConstantValue("int")),
    "boolean": lambda _: only(v.ConstantValue("bool")),
    "character": lambda _: only(v.ConstantValue("char")),
    "long": lambda _: only(v.ConstantValue("long")),
    "double": lambda _: only(v.ConstantValue("double")),
    "promoted": _LibraryCall.promote_number,
    "class": lambda call: only(v.TupleValue("Class", (call.read_operand(0),))),
    "array": lambda call: collect("array", call.read_elements() or UNKNOWN),
    "cursor": lambda call: collect("Iterator", call.read_elements() or UNKNOWN),
    "stream": lambda call: collect("Stream", call.read_elements() or UNKNOWN),
    "strings": lambda _: collect("list", only(v.ConstantValue("str"))),
}
