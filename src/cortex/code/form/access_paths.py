"""Helpers that read the names in an expression without evaluating it."""

from collections.abc import Callable

from cortex.code.form import expressions as ex

_STEPS_MAX = 6
_NAMED = (ex.AttributeExpr, ex.NameExpr, ex.ImportExpr)

ReadExpression = Callable[[int], ex.Expression]


def find_last_name(read: ReadExpression, index: int) -> str:
    for _ in range(_STEPS_MAX):
        expression = read(index)
        if isinstance(expression, _NAMED):  # the common case, for which a class pattern is several times slower
            return expression.name
        match expression:
            case (
                ex.SubscriptExpr(owner=inner)
                | ex.InstanceExpr(type=inner)
                | ex.TypeExpr(instance=inner)
                | ex.CallExpr(callee=inner)
            ):
                index = inner
            case _:
                break
    return ""


def split_access_path(read: ReadExpression, index: int) -> tuple[ex.NameExpr, list[str]] | None:
    """Split `a.b["c"]` into its variable and the steps `a`, `.b`, `['c']`. Return None if a key is not constant."""
    steps: list[str] = []
    for _ in range(_STEPS_MAX):
        expression = read(index)
        if isinstance(expression, ex.NameExpr):
            return expression, [expression.name, *reversed(steps)]
        if isinstance(expression, ex.AttributeExpr):
            steps.append("." + expression.name)
        elif isinstance(expression, ex.SubscriptExpr) and (step := format_key_step(read(expression.key))):
            steps.append(step)
        else:
            break
        index = expression.owner
    return None


def format_key_step(key: ex.Expression) -> str:
    return f"[{key.value!r}]" if isinstance(key, ex.ConstantExpr) and key.value is not None else ""
