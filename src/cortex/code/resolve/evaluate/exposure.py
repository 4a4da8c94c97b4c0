"""Deciding whether a JavaScript module's function can be in a property or variable whose value is unknown."""

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.form.encoding import Form
from cortex.code.form.expressions import split_access_path
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.bindings import get_assigned_expression
from cortex.code.resolve.evaluate.call_sites import Definition, find_definition_uses, find_uses, select_definition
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


def may_be_reached(solver: Solver, path: str, use: ex.NameExpr | ex.AttributeExpr, definition: Definition) -> bool:
    """Check whether an unknown property or variable may hold a definition that is not a member of a class."""
    form = solver.form(path)
    if isinstance(use, ex.NameExpr):
        if (variable := _find_local_value(form, use)) is None:
            return True
        return bool(_find_exposure(solver, definition)) or (
            isinstance(variable, ex.AttributeExpr) and _is_on_import(solver, path, variable)
        )
    return bool(_find_exposure(solver, definition)) or _is_on_import(solver, path, use)


def _find_local_value(form: Form, use: ex.NameExpr) -> ex.Expression | None:
    """Find the value of a parameter or of a function's variable. Return None for any other name, and for an import."""
    scope = form.scope(use.scope)
    while scope.parent is not None:
        if scope.kind == "function" and (bindings := scope.bindings.get(use.name)):
            value = get_assigned_expression(form, bindings[0].expression)
            return None if isinstance(value, ex.ImportExpr) else value
        scope = form.scope(scope.parent)
    return None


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
    path = definition.path
    form = solver.form(definition.path)
    scope = solver.scope(definition)
    module = form.scope(0)
    rules = solver.rules(path)
    is_variable = any(
        isinstance(one, ex.AssignExpr) and one.scope == 0
        for one in map(form.expression, form.list_consumers(scope.start))
    )
    # The functions of a script are properties of the global object, and those of CommonJS are properties anyway.
    if not is_variable or rules.module_value in module.bindings or not form.list_by_key(keys.MODULE_SYNTAX):
        return ((path, scope.start),)
    uses = list(find_definition_uses(solver, definition))
    for file, index in uses:
        consumers = {one: solver.form(file).expression(one) for one in solver.form(file).list_consumers(index)}
        holders = [at for at, one in consumers.items() if isinstance(one, _HOLDERS) or _takes_argument(one, index)]
        if (
            holders
            and select_definition(solver.evaluate(file, index), definition)
            and not all(_is_only_read(solver, file, holder) for holder in holders)
        ):
            return ((file, index),)
    is_exported = any(one.visibility == "scope" for one in module.bindings.get(scope.name, ()))
    if not is_exported:
        return ()
    # A function that no file imports may be in a plug-in, which is loaded by a computed name.
    if solver.files_mentioning(keys.COMPUTED_IMPORTS, path) and not any(
        isinstance(solver.form(file).expression(index), ex.ImportExpr) for file, index in uses
    ):
        return ((path, scope.start),)
    return _find_module_object(solver, path)


def _is_only_read(solver: Solver, path: str, holder: int) -> bool:
    """Check for a top-level object literal that is used only by its name, to read a member. Those uses are resolved."""
    form = solver.form(path)
    variables = [form.expression(one) for one in form.list_consumers(holder)]
    if not isinstance(literal := form.expression(holder), ex.MappingExpr) or not variables:
        return False
    for variable in variables:
        if (
            not isinstance(variable, ex.AssignExpr)
            or variable.scope
            or variable.name == solver.rules(path).module_value
        ):
            return False
        for file, index in find_uses(solver, path, variable.name):
            readers = [solver.form(file).expression(one) for one in solver.form(file).list_consumers(index)]
            is_import = isinstance(solver.form(file).expression(index), ex.ImportExpr)
            is_read = is_import or all(isinstance(one, ex.AttributeExpr) for one in readers)
            if not is_read and v.LiteralValue(literal.type, path, holder) in solver.evaluate(file, index):
                return False
    return not _find_module_object(solver, path)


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
