"""The places that create a value of a Rust type without calling the type's name."""

from collections.abc import Iterator

from cortex.code.form import expressions as ex
from cortex.code.resolve.edges import CodeEdge
from cortex.code.resolve.evaluate import values as v
from cortex.code.resolve.evaluate.call_sites import find_definition_uses, find_uses
from cortex.code.resolve.evaluate.names import NamedExpression
from cortex.code.resolve.evaluate.solver import Site, Solver


def find_creation_edges(solver: Solver, cls: v.ClassValue) -> Iterator[CodeEdge]:
    """Find where a unit struct, a variant or a derived `default` is used as a value."""
    for path, index in _find_sites(solver, cls):
        use = solver.form(path).expression(index)
        assert isinstance(use, NamedExpression)
        source = solver.unit_id(path, use.scope)
        target = solver.unit_id(cls.path, cls.scope)
        yield CodeEdge(source, target, use.line, "certain", "instantiate")


def _find_sites(solver: Solver, cls: v.ClassValue) -> Iterator[Site]:
    for site in find_definition_uses(solver, cls):
        if _is_value(solver, site) and cls in solver.evaluate(*site):
            yield site
    for name, bindings in solver.scope(cls).bindings.items():
        if not name.isidentifier() or not (name[:1].isupper() or name == "default"):
            continue
        declared = solver.evaluate_all(cls.path, [one.expression for one in bindings])
        if not any(_is_instance(one, cls) for one in declared):
            continue
        for site in find_uses(solver, cls.path, name):
            if _is_value(solver, site) and any(_is_instance(one, cls) for one in solver.evaluate(*site)):
                yield site


def _is_instance(value: v.AbstractValue, cls: v.ClassValue) -> bool:
    """Check for an instance of a type, or for a generated function that returns one."""
    values = value.result if isinstance(value, v.SignatureValue) and value.generated else (value,)
    return any(isinstance(one, v.InstanceValue) and one.type == cls for one in values)


def _is_value(solver: Solver, site: Site) -> bool:
    """Check that a name is not a type, a qualifier, a pattern or an import."""
    form = solver.form(site[0])
    return any(
        not isinstance(consumer, ex.InstanceExpr)
        and not (isinstance(consumer, ex.AttributeExpr) and consumer.owner_kind == "path")
        and not (isinstance(consumer, ex.AssignExpr) and consumer.name[:1].isupper())
        for consumer in map(form.expression, form.list_consumers(site[1]))
    )
