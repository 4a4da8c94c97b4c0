"""Deciding whether a module's function can be read as a property of an unknown object, in JavaScript."""

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.form.access_paths import split_access_path
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.bindings import get_assigned_expression
from cortex.code.resolve.evaluate.call_sites import Definition, find_definition_uses, select_definition
from cortex.code.resolve.evaluate.modules import find_import_candidates, find_module
from cortex.code.resolve.evaluate.solver import Site, Solver, structure_query

# A function that more modules than this export in turn counts as reachable.
EXPORTERS_MAX = 12
_HOLDERS = (
    ex.MappingExpr,
    ex.StoreExpr,
    ex.StoreItemExpr,
    ex.UnionExpr,
    ex.DeclaredExpr,
    ex.SequenceExpr,
    ex.ReturnExpr,
)


def may_be_property(solver: Solver, path: str, use: ex.AttributeExpr, definition: Definition) -> bool:
    """Check whether `owner.name` may be a definition that is not a member of a class."""
    return bool(_find_exposure(solver, definition)) or _is_on_import(solver, path, use)


def _is_on_import(solver: Solver, path: str, use: ex.AttributeExpr) -> bool:
    """Check whether the owner is a module that is not resolved."""
    form = solver.form(path)
    variable, steps = split_access_path(form.expression, use.owner) or (None, [])
    if variable is None or len(steps) > 1:
        return isinstance(form.expression(use.owner), ex.ImportExpr)
    bindings = form.scope(0).bindings.get(variable.name, ())
    return any(isinstance(get_assigned_expression(form, one.expression), ex.ImportExpr) for one in bindings)


@structure_query
def _find_exposure(solver: Solver, definition: Definition) -> tuple[Site, ...]:
    """Find a place that makes a definition the property of an object. Return () if there is none."""
    path, form, scope = definition.path, solver.form(definition.path), solver.scope(definition)
    module, rules = form.scope(0), solver.rules(path)
    is_variable = any(
        isinstance(one, ex.AssignExpr) and one.scope == 0
        for one in map(form.expression, form.list_consumers(scope.start))
    )
    # The functions of a script are properties of the global object, and those of CommonJS are properties anyway.
    if not is_variable or rules.module_value in module.bindings or not form.list_by_key(keys.MODULE_SYNTAX):
        return ((path, scope.start),)
    for file, index in find_definition_uses(solver, definition):
        consumers = map(solver.form(file).expression, solver.form(file).list_consumers(index))
        is_stored = any(isinstance(one, _HOLDERS) or _takes_argument(one, index) for one in consumers)
        if is_stored and select_definition(solver.evaluate(file, index), definition):
            return ((file, index),)
    is_exported = any(one.visibility == "scope" for one in module.bindings.get(scope.name, ()))
    return _find_module_object(solver, path) if is_exported else ()


def _takes_argument(consumer: ex.Expression, index: int) -> bool:
    return isinstance(consumer, ex.CallExpr) and index in consumer.arguments


@structure_query
def _find_module_object(solver: Solver, path: str) -> tuple[Site, ...]:
    """Find a use of a module, or of one that exports its names, as an object that is not just read from."""
    exporters = [path]
    for exporter in exporters:
        for file, index in find_import_candidates(solver, exporter):
            form = solver.form(file)
            statement = form.expression(index)
            if not isinstance(statement, ex.ImportExpr) or statement.name or statement.types_only:
                continue
            if find_module(solver, file, statement) != v.ModuleValue(solver.rules(file), exporter):
                continue
            if index in form.scope(0).wildcards and len(exporters) < EXPORTERS_MAX:
                exporters.extend({file}.difference(exporters))
            elif index in form.scope(0).wildcards or _is_passed_on(solver, file, index):
                return ((file, index),)
    return ()


def _is_passed_on(solver: Solver, path: str, statement: int) -> bool:
    form = solver.form(path)
    for consumer in map(form.expression, form.list_consumers(statement)):
        if isinstance(consumer, ex.AssignExpr):
            is_exported = consumer.scope == 0 and form.scope(0).bindings[consumer.name][-1].visibility == "scope"
            readers = [
                form.expression(one) for use in form.list_uses(consumer.name) for one in form.list_consumers(use)
            ]
            if is_exported or not all(isinstance(one, ex.AttributeExpr) for one in readers):
                return True
        elif not isinstance(consumer, ex.AttributeExpr) or consumer.name == "then":
            return True
    return False
