"""The rules that exclude a match by name in Rust."""

from cortex.code.form import expressions as ex
from cortex.code.form import keys
from cortex.code.form.expressions import find_last_name
from cortex.code.languages.typed.rust_rules import RustRules
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.classes import find_owners
from cortex.code.resolve.evaluate.modules import list_aliases
from cortex.code.resolve.evaluate.rust import impls
from cortex.code.resolve.evaluate.rust.members import GuessValue, find_candidates
from cortex.code.resolve.evaluate.solver import Solver


def may_mean(solver: Solver, path: str, index: int, function: v.FunctionValue | v.ClassValue) -> bool:
    """Check whether an unresolved name, member or path may refer to a function."""
    form = solver.form(path)
    scope = solver.scope(function)
    rules = solver.rules(path)
    use = form.expression(index)
    assert isinstance(rules, RustRules)
    if not isinstance(use, ex.NameExpr | ex.AttributeExpr):
        return isinstance(use, ex.ImportExpr)
    macro = _find_enclosing_macro(solver, path, use.scope)
    # A macro's code belongs to the place that invokes it.
    is_fixed = not macro and not _find_enclosing_macro(solver, function.path, function.scope)
    if is_fixed and not rules.can_name(path, function.path, scope.flags):
        return False
    is_member = solver.form(function.path).scope(scope.parent or 0).kind in ("class", "extension")
    if isinstance(use, ex.NameExpr):
        return not is_member
    if use.owner_kind == "value" and not use.is_called:
        return False
    candidates = find_candidates(solver, path, index)
    if candidates.isdisjoint(v.UNKNOWNS):
        sites = {(one.binding.path, one.binding.expression) for one in candidates if isinstance(one, GuessValue)}
        return any((function.path, one) in sites for one in solver.form(function.path).list_consumers(scope.start))
    if use.owner_kind == "value":
        return True
    qualifier = find_last_name(form.expression, use.owner)
    if not is_member or isinstance(function, v.ClassValue):
        return not qualifier[:1].isupper()
    return _may_qualify(solver, path, use, macro, function)


def is_dispatched(solver: Solver, path: str, callee: int) -> bool:
    """Check whether a callee is a trait's function, so that its guesses are the trait's implementations."""
    is_member = isinstance(solver.form(path).expression(callee), ex.AttributeExpr)
    candidates = find_candidates(solver, path, callee) if is_member else v.NOTHING
    return any(isinstance(one, GuessValue) and one.is_dispatch for one in candidates)


def _may_qualify(solver: Solver, path: str, use: ex.AttributeExpr, macro: str, function: v.FunctionValue) -> bool:
    """Check whether the unknown qualifier of a path may be the type or trait of an associated function."""
    if all(isinstance(one, v.ModuleValue | v.ScopeValue) for one in solver.evaluate(path, use.owner)):
        return False
    parent = solver.scope(function).parent or 0
    written = solver.form(path).expression(use.owner)
    block = impls.describe_block(solver, function.path, parent)
    if block.kind != "class" or not isinstance(written, ex.NameExpr):
        return True
    names = [solver.scope(one).name for one in find_owners(solver, function.path, parent)]
    aliases = {alias for name in filter(None, (*names, block.trait_name)) for alias in list_aliases(solver, path, name)}
    if not written.name.startswith("$"):
        return written.name in aliases
    # A file that defines a macro of the same name invokes its own.
    defining = set(solver.files_mentioning(keys.DEFINITION + macro, path))
    defining.intersection_update(solver.files_mentioning(keys.ALIAS + macro, path))
    invoking = {path} | set(solver.files_mentioning(macro + "!", path)) - defining
    return (
        any(not invoking.isdisjoint(solver.files_mentioning(one, path)) for one in aliases) or function.path in invoking
    )


def _find_enclosing_macro(solver: Solver, path: str, index: int | None) -> str:
    while index:
        scope = solver.form(path).scope(index)
        if "macro" in scope.flags:
            return scope.name
        index = scope.parent
    return ""
