"""Deciding whether a function is passed to code that may call it, or is only exported or aliased."""

from cortex.code.form import expressions as ex
from cortex.code.form.access_paths import find_last_name
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.solver import Site, Solver

_CARRIERS = (ex.MappingExpr, ex.SequenceExpr, ex.UnionExpr, ex.DeclaredExpr)


def is_inert_use(solver: Solver, site: Site) -> bool:
    """Check whether a use of a function only exports or unpacks it, or reads a property that was set on it."""
    form = solver.form(site[0])
    rules = solver.rules(site[0])
    if not rules.module_value:
        return False
    use = form.expression(site[1])
    match _list_destinations(solver, site)[-1:]:
        case [ex.AssignExpr(name=name)] if isinstance(use, ex.AttributeExpr) and use.name == name:
            # The variable has the function's name, so the search by name finds its uses.
            return True
        case [ex.AssignExpr(name=name, scope=0)]:
            is_alias = isinstance(form.expression(form.list_consumers(site[1])[0]), ex.AssignExpr)
            return is_alias or name in (rules.default_export, rules.module_value)
        case [ex.StoreExpr(owner=owner)]:
            return find_last_name(form.expression, owner) == rules.module_value
        case [ex.AttributeExpr(name=name)]:
            return "." + name not in rules.library_results
    return False


def is_handed_over(solver: Solver, site: Site) -> bool:
    """Check whether a function is passed, returned or stored on an external object right where it is defined."""
    for destination in _list_destinations(solver, site):
        if isinstance(destination, ex.CallExpr) and destination.kind == "call":
            return True
        if isinstance(destination, ex.ReturnExpr | ex.StoreItemExpr):
            return True
        if isinstance(destination, ex.StoreExpr):
            owners = solver.evaluate(site[0], destination.owner)
            return any(isinstance(owner, v.UnknownValue | v.OutsideValue) for owner in owners)
    return False


def _list_destinations(solver: Solver, site: Site) -> list[ex.Expression]:
    form = solver.form(site[0])
    carriers = [site[1]]
    destinations = []
    for carrier in carriers:
        for index in form.list_consumers(carrier):
            expression = form.expression(index)
            if not isinstance(expression, _CARRIERS):
                destinations.append(expression)
            elif index not in carriers:
                carriers.append(index)
    return destinations
