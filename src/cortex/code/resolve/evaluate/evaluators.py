"""The evaluator of each kind of expression."""

from cortex.code.form import expressions as ex
from cortex.code.form.expressions import find_last_name
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.bindings import find_latest_store
from cortex.code.resolve.evaluate.calls import evaluate_call
from cortex.code.resolve.evaluate.classes import find_owners
from cortex.code.resolve.evaluate.foreign import forget_origin
from cortex.code.resolve.evaluate.functions import is_final, read_bindings, read_elements, read_items, read_slice
from cortex.code.resolve.evaluate.generics import apply_type_arguments, find_receivers, instantiate
from cortex.code.resolve.evaluate.library import read_library_property
from cortex.code.resolve.evaluate.literals import list_keys
from cortex.code.resolve.evaluate.names import NamedExpression, look_up
from cortex.code.resolve.evaluate.parameters import evaluate_parameter
from cortex.code.resolve.evaluate.solver import Evaluators, Solver
from cortex.code.resolve.evaluate.static.extensions import find_stored_functions
from cortex.code.resolve.evaluate.values import NOTHING, UNKNOWNS, Values, only, unite


def _evaluate_name(solver: Solver, path: str, index: int, expression: NamedExpression) -> Values:
    bindings = look_up(solver, path, index, expression)
    rules = solver.rules(path)
    values = read_bindings(solver, bindings)
    if not rules.overloads:
        return values
    members = [one for one in bindings if isinstance(one, v.BindingValue | v.FunctionValue)]
    if not members and isinstance(expression, ex.AttributeExpr) and not expression.is_called:
        return read_library_property(solver, path, expression) or values
    if any(isinstance(one, v.SignatureValue) and not one.generated for one in values):
        fields = [one for one in members if isinstance(one, v.BindingValue) and one.receiver]
        values |= unite([find_stored_functions(solver, one.path, one.expression) for one in fields])
    return values


def _read_latest_store(solver: Solver, path: str, owner: int, step: str) -> Values:
    store = None if solver.rules(path).static_types else find_latest_store(solver.form(path), owner, step)
    return NOTHING if store is None else solver.evaluate(path, store) - {v.NULL}


def _evaluate_attribute(solver: Solver, path: str, index: int, attribute: ex.AttributeExpr) -> Values:
    stored = _read_latest_store(solver, path, attribute.owner, "." + attribute.name)
    return stored if stored - UNKNOWNS else stored | _evaluate_name(solver, path, index, attribute)


def _evaluate_subscript(solver: Solver, path: str, _index: int, subscript: ex.SubscriptExpr) -> Values:
    owners = solver.evaluate(path, subscript.owner)
    key_values = solver.evaluate(path, subscript.key)
    keys = list_keys(key_values)
    if len(keys) == 1 and (stored := _read_latest_store(solver, path, subscript.owner, f"[{keys[0]!r}]")):
        return stored
    items = unite([read_items(solver, owners, key) for key in keys])
    key_matters = any(isinstance(owner, v.LiteralValue) for owner in owners)
    return items | (key_values & only(v.PARAMETER)) if key_matters else items


def _evaluate_slice(solver: Solver, path: str, _index: int, part: ex.SliceExpr) -> Values:
    return unite([read_slice(solver, owner, part.start, part.stop) for owner in solver.evaluate(path, part.owner)])


def _evaluate_literal(_solver: Solver, path: str, index: int, literal: ex.SequenceExpr | ex.MappingExpr) -> Values:
    return only(v.LiteralValue(literal.type, path, index))


def _evaluate_collection(solver: Solver, path: str, _index: int, collection: ex.CollectionExpr) -> Values:
    keys = None if collection.key is None else solver.evaluate(path, collection.key)
    return v.collect(collection.type, solver.evaluate(path, collection.element), keys)


def _evaluate_element(solver: Solver, path: str, _index: int, element: ex.ElementExpr | ex.SpreadExpr) -> Values:
    position = element.position if isinstance(element, ex.ElementExpr) else None
    return read_elements(solver, solver.evaluate(path, element.owner), position)


def _evaluate_definition(solver: Solver, path: str, _index: int, definition: ex.DefinitionExpr) -> Values:
    scope = solver.form(path).scope(definition.scope)
    if scope.kind == "function":
        return only(v.FunctionValue(path, definition.scope))
    if scope.kind == "namespace":
        return only(
            v.ScopeValue(path, definition.scope) if scope.namespace is None else v.NamespaceValue(scope.namespace)
        )
    return frozenset(find_owners(solver, path, definition.scope))


def _evaluate_instance(solver: Solver, path: str, _index: int, instance: ex.InstanceExpr) -> Values:
    types = solver.evaluate(path, instance.type)
    rules = solver.rules(path)
    if len(types) > 1 and rules.is_type_checked(path):
        # A variable may share its name with a type.
        types = frozenset(one for one in types if isinstance(one, v.ClassValue | v.AliasValue)) or types
    takes_arguments = rules.tracks_outside_types and any(
        isinstance(one, v.AliasValue | v.OutsideValue) for one in types
    )
    if rules.library_types or takes_arguments:
        arguments = tuple(solver.evaluate(path, one) for one in instance.arguments)
        return apply_type_arguments(solver, path, types, arguments)
    is_generic = any(isinstance(one, v.ClassValue) and solver.scope(one).type_parameters for one in types)
    arguments = tuple(solver.evaluate(path, one) for one in instance.arguments) if is_generic else ()
    return instantiate(solver, path, types, arguments)


def _evaluate_signature(solver: Solver, path: str, _index: int, signature: ex.SignatureExpr) -> Values:
    parameters = tuple(solver.evaluate(path, one) for one in signature.parameters)
    receiver = solver.evaluate(path, signature.receiver) if signature.receiver else NOTHING
    return only(v.SignatureValue(parameters, solver.evaluate(path, signature.result), receiver, signature.generated))


def _evaluate_declared(solver: Solver, path: str, _index: int, expression: ex.DeclaredExpr) -> Values:
    declared = solver.evaluate(path, expression.declared)
    if not is_final(solver, path, declared):
        value = solver.evaluate(path, expression.value)
        return (declared - UNKNOWNS) | (value if declared == only(v.FOREIGN) else forget_origin(value))
    if solver.rules(path).overloads:
        return declared | _find_created_subclasses(solver, path, expression.value, declared)
    if solver.rules(path).static_types and any(isinstance(one, v.InstanceValue) for one in declared):
        return declared
    return declared | (solver.evaluate(path, expression.value) - UNKNOWNS)


def _find_created_subclasses(solver: Solver, path: str, value: int, declared: Values) -> Values:
    """Find the `Circle` in `Shape shape = new Circle()`, because its methods are the ones that run."""
    read = solver.form(path).expression
    classes = {one.type for one in declared if isinstance(one, v.InstanceValue)}
    is_instance = isinstance(read(value), ex.InstanceExpr)
    if not classes or not (is_instance or find_last_name(read, value)[:1].isupper()):
        return NOTHING
    return frozenset(
        one
        for one in solver.evaluate(path, value)
        if isinstance(one, v.InstanceValue) and one.type not in classes and (is_instance or one.origin == "constructed")
    )


def _evaluate_assignment(
    solver: Solver, path: str, _index: int, assignment: ex.AssignExpr | ex.StoreExpr | ex.StoreItemExpr
) -> Values:
    return solver.evaluate(path, assignment.value)


EVALUATORS: Evaluators = {
    ex.NameExpr: _evaluate_name,
    ex.ImportExpr: _evaluate_name,
    ex.AttributeExpr: _evaluate_attribute,
    ex.CallExpr: evaluate_call,
    ex.ParameterExpr: evaluate_parameter,
    ex.SubscriptExpr: _evaluate_subscript,
    ex.SliceExpr: _evaluate_slice,
    ex.SequenceExpr: _evaluate_literal,
    ex.MappingExpr: _evaluate_literal,
    ex.CollectionExpr: _evaluate_collection,
    ex.ElementExpr: _evaluate_element,
    ex.SpreadExpr: _evaluate_element,
    ex.DefinitionExpr: _evaluate_definition,
    ex.InstanceExpr: _evaluate_instance,
    ex.SignatureExpr: _evaluate_signature,
    ex.DeclaredExpr: _evaluate_declared,
    ex.AssignExpr: _evaluate_assignment,
    ex.StoreExpr: _evaluate_assignment,
    ex.StoreItemExpr: _evaluate_assignment,
    ex.ConstantExpr: lambda _solver, _path, _index, one: only(v.ConstantValue(one.type, one.value)),
    ex.NamespaceExpr: lambda _solver, _path, _index, one: only(v.NamespaceValue(one.name)),
    ex.UnionExpr: lambda solver, path, _index, one: solver.evaluate_all(path, one.options),
    ex.ReceiverExpr: lambda solver, path, _index, one: find_receivers(solver, path, one.scope, one.kind),
    ex.TypeExpr: lambda solver, path, _index, one: only(v.AliasValue(solver.evaluate(path, one.instance))),
    ex.TypeParameterExpr: lambda _solver, path, _index, one: only(
        v.TypeVariableValue("" if one.scope == ex.ALIAS_SCOPE else path, one.scope, one.position, one.bound)
    ),
}
