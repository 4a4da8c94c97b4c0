"""Errors that name the right call when a program uses a misspelled name, or the name from another memory library."""

import difflib
import inspect
from collections.abc import Callable
from functools import wraps
from typing import Any

# The number of characters of an unknown method name that are used to find a suggestion.
METHOD_NAME_CHARS = 60


_METHODS = {
    "get": "show(id)",
    "get_all": "list_facts() for a page, or for_user(id).export() for all facts of a user",
    "list": "list_facts()",
    "update": "revise(id, content=text)",
    "delete": "retract(id), or forget(id) to erase the history too",
    "delete_all": "for_user(id).erase()",
}
_ARGUMENTS = {
    "user_id": "choose the user with memory.for_user(id), and call the method on that view",
    "filters": "filter with meta={...}, and choose the user with memory.for_user(id)",
    "agent_id": 'use meta={"agent_id": ...}',
    "run_id": 'pass thread=... to add, and meta={"run_id": ...} to add and search',
    "infer": "add never calls a language model; for_user(id).learn() or cortex.open(learn=...) extracts facts",
}
# Each name is suggested only if the method takes it.
_SYNONYMS = {
    "metadata": ("meta",),
    "limit": ("top_k", "max_tokens"),
    "top_k": ("limit", "max_tokens"),
    "threshold": ("min_score",),
}
_EXPLAINED_METHODS = ("add", "store", "search", "recall", "list_facts", "revise")


def explain_wrong_calls[T](cls: type[T]) -> type[T]:
    """Add hints to a class's errors for unknown methods and arguments. Type checkers still report both."""
    methods = {name: _explain_arguments(getattr(cls, name)) for name in _EXPLAINED_METHODS}
    methods["__getattr__"] = _refuse_method
    for name, method in methods.items():
        setattr(cls, name, method)
    return cls


def _explain_arguments(method: Callable[..., Any]) -> Callable[..., Any]:
    accepted = inspect.signature(method).parameters
    hints = dict(_ARGUMENTS)
    for wrong, names in _SYNONYMS.items():
        hints.update((wrong, f"use {name}") for name in names if name in accepted)

    @wraps(method)
    def call(*arguments: Any, **named: Any) -> Any:
        for name in named:
            if name in hints and name not in accepted:
                raise TypeError(f"{method.__name__}() got an unexpected keyword argument {name!r}; {hints[name]}")
        return method(*arguments, **named)

    @wraps(method)
    async def call_async(*arguments: Any, **named: Any) -> Any:
        return await call(*arguments, **named)

    return call_async if inspect.iscoroutinefunction(method) else call


def _refuse_method(owner: object, name: str) -> Any:
    message = f"unknown method {name!r}"
    if not name.startswith("_"):
        message += f"; {_suggest_method(type(owner), name)}"
    raise AttributeError(message, name=name, obj=owner)


def _suggest_method(cls: type, name: str) -> str:
    if name in _METHODS:
        return f"use {_METHODS[name]}"
    known = {_sort_words(each): each for each in dir(cls) if not each.startswith("_")}
    if near := difflib.get_close_matches(_sort_words(name[:METHOD_NAME_CHARS]), known, 1):
        return f"did you mean {known[near[0]]}?"
    return "docs/reference/python-methods.md lists the methods"


def _sort_words(name: str) -> str:
    """Sort the words of a name, so that `agent_add` matches `add_agent`."""
    return "_".join(sorted(name.lower().split("_")))
