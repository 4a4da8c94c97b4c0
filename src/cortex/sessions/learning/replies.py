"""Parses a model's reply, which is untrusted input. Errors never repeat its text, because `status` stores them."""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, Literal, NamedTuple

import msgspec
from msgspec import Struct

from cortex.errors import Invalid, TooLarge
from cortex.sessions.learning import instructions
from cortex.sessions.learning.model import UnusableReply

REPLY_CHARS_MAX = 200_000
REPLY_ITEMS_MAX = 500
_REPLY_START = re.compile(r'\{\s*"(?:request|facts|repeats|passing|outdated|searches|verdicts)"\s*:')
_THINKING_END = re.compile(r"</(?:think|thinking|thought)>|\[/THINK\]")
_STRING_OR_TRAILING_COMMA = re.compile(r'("(?:[^"\\]|\\.)*"?)|,(?=\s*[\]}])', re.DOTALL)
_FENCE = re.compile(r"```(?:json)?", re.IGNORECASE)
_LABEL = re.compile(r"[A-Z]?[0-9.]{1,6}")
_NOTHING_STORED = "nothing from it was stored; try again, or use a more capable model"

Label = str | int


class Citation(Struct, frozen=True, kw_only=True):
    turn: Label
    quote: str


class ProposedFact(Citation, frozen=True, kw_only=True):
    text: str
    type: Literal["preference", "decision", "knowledge", "error"] = "knowledge"
    sure: bool = False
    replaces: Label | None = None
    again: list[Citation] | None = None


class ProposedUserFact(Citation, frozen=True, kw_only=True):
    text: str
    type: str | None = None
    replaces: Label | None = None
    repeats: Label | None = None


class ProposedRepeat(Citation, frozen=True, kw_only=True):
    fact: Label


class ProposedAssessment(Struct, frozen=True, kw_only=True):
    fact: Label
    by: Label
    keep: str | None = None


class ModelReply(NamedTuple):
    """The JSON object in a reply, and whether other text surrounded it."""

    fields: dict[str, Any]
    has_prose: bool

    def read_lists(self, *names: str) -> list[list[Any]]:
        """Return the lists with these names. Any other list would be lost, so it makes the reply invalid."""
        others = [value for name, value in self.fields.items() if name not in names]
        if self.fields.keys().isdisjoint(names) or any(isinstance(value, list | dict) for value in others):
            raise UnusableReply(f"the model's reply does not consist of the lists {', '.join(names)}", _NOTHING_STORED)
        lists = [self.fields.get(name) or [] for name in names]
        for name, items in zip(names, lists, strict=True):
            if not isinstance(items, list):
                raise UnusableReply(f'"{name}" in the model\'s reply is not a list', _NOTHING_STORED)
            if len(items) > REPLY_ITEMS_MAX:
                raise TooLarge(f'"{name}" in the model\'s reply has over {REPLY_ITEMS_MAX} items', _NOTHING_STORED)
        return lists


def parse_reply(text: str) -> ModelReply:
    if len(text) > REPLY_CHARS_MAX:
        raise TooLarge(f"the model's reply has more than {REPLY_CHARS_MAX:,} characters", _NOTHING_STORED)
    before, fields, after = _split_at_object(_remove_thinking(text))
    # The example's labels exist in most requests, so it would pass as a judgement.
    is_example = msgspec.json.encode(fields | {"request": "CODE"}).decode() in instructions.LEARN + instructions.TIDY
    if is_example or msgspec.json.encode(fields).decode() in instructions.LEARN_USER:
        raise UnusableReply(
            "the reply is only the example from the request", "pass a model's reply, or use a more capable model"
        )
    if _REPLY_START.search(after):
        raise UnusableReply("the model's reply has more than one JSON object", _NOTHING_STORED)
    return ModelReply(fields, has_prose=bool(_FENCE.sub("", before + after).strip()))


def _remove_thinking(text: str) -> str:
    """Remove a model's reasoning. Some chat templates put the opening tag in the prompt, so only its end appears."""
    end = _THINKING_END.search(text)
    if end is None:
        return text
    with suppress(Invalid):
        before, _, after = _split_at_object(text)
        if not _THINKING_END.search(before):  # a tag inside the object is only quoted
            return _THINKING_END.split(after, maxsplit=1)[1] if _THINKING_END.search(after) else text
    return text[end.end() :]


def _split_at_object(text: str) -> tuple[str, dict[str, object], str]:
    """Return the first JSON object of a reply, with the text before and after it."""
    text = text.strip()
    match = re.match(r'\{\s*"', text) or _REPLY_START.search(text)
    if match is None:
        raise UnusableReply("the model's reply does not contain the requested JSON object", _NOTHING_STORED)
    rest = _STRING_OR_TRAILING_COMMA.sub(r"\1", text[match.start() :])
    try:
        fields, end = json.JSONDecoder(strict=False).raw_decode(rest)
        msgspec.json.encode(fields)  # rejects halves of surrogate pairs
    except ValueError, RecursionError, OverflowError:
        fault = "is cut off" if text.count("{") > text.count("}") else "is not valid JSON"
        raise UnusableReply(f"the model's reply {fault}", _NOTHING_STORED) from None
    return text[: match.start()], fields, rest[end:]


def convert_item[T](item: object, kind: type[T]) -> T:
    try:
        return msgspec.convert(item, kind, strict=False)
    except msgspec.ValidationError as error:
        field = re.search(r"(?:field `|at `\$\.)([a-z]+)[^`]*`\Z", str(error))
        raise Invalid(f'its "{field[1]}" is missing or invalid' if field else "it is not an object") from None


def look_up_label[T](labels: Mapping[str, T], label: object, letter: Literal["K", "U"]) -> T:
    name = str(label).strip().upper()
    value = labels.get(letter + name.removeprefix(letter))
    if value is None:
        noun = "fact" if letter == "K" else "turn"
        raise Invalid(f"it names an unknown {noun}" + (f", {name}" if _LABEL.fullmatch(name) else ""))
    return value


@contextmanager
def report_rejection(problems: list[str], name: str, number: int) -> Iterator[None]:
    """Turn the error of one item into a problem, so that the other items still count."""
    try:
        yield
    except (Invalid, TooLarge) as error:
        problems.append(f'rejected item {number} of "{name}" in the model\'s reply: {error.message}')
