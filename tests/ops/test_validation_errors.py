"""Validation errors name the field, the value and the expected form, on every interface."""

import re
from typing import Annotated, Any, Literal

import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec import Meta, Struct

from cortex.base.times import ACCEPTED_FORMS
from cortex.dispatch.catalog import BY_NAME, OPERATIONS
from cortex.dispatch.invoke import decode, validate
from cortex.errors import CortexError, Invalid, TooLarge
from cortex.memory.ops.facts.write import StoreFact, StoreFacts
from cortex.ops.context import Context
from cortex.ops.operation import Instant, Request, operation
from cortex.trust.ops.ledger.ledger import LedgerHistory


class Piece(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    content: Annotated[str, Meta(min_length=2, max_length=4)]
    size: int = 0


Pieces = Annotated[list[Piece], Meta(min_length=1, max_length=2)]


class Everything(Request[LedgerHistory], frozen=True, kw_only=True):
    """A request with a field of every form that can be wrong."""

    pieces: Pieces = msgspec.field(default_factory=list)
    top_k: Annotated[int, Meta(ge=1, le=200)] = 10
    share: Annotated[float, Meta(gt=0, lt=1)] = 0.5
    side: Literal["left", "right"] = "left"
    loud: bool = False
    label: Annotated[str, Meta(max_length=3)] | None = None
    tags: list[str] = msgspec.field(default_factory=list)
    meta: dict[str, Any] | None = None
    counts: Annotated[dict[str, int], Meta(min_length=1)] | None = None
    either: int | str = 0
    at: Instant | None = None
    step: Annotated[int, Meta(multiple_of=5)] = 5


@operation("test.everything", effect="read", runs_on="machine", order="local", method="everything")
async def everything(ctx: Context, request: Everything) -> LedgerHistory:
    """Say nothing."""
    return LedgerHistory(fact="", entries=[])


def refusal(data: object, *, lax: bool = False) -> CortexError:
    with pytest.raises(CortexError) as caught:
        decode(everything, data, lax=lax)
    return caught.value


@pytest.mark.parametrize(
    ("data", "message", "hint"),
    [
        ({"top_k": 500}, "top_k cannot be 500", "use at most 200"),
        ({"top_k": 0}, "top_k cannot be 0", "use at least 1"),
        ({"top_k": 10**400}, "top_k cannot be a very large number", "use at most 200"),
        ({"top_k": 1.5}, "top_k cannot be 1.5", "use a whole number"),
        ({"top_k": "ten"}, "top_k cannot be the text 'ten'", "use a whole number"),
        ({"top_k": None}, "top_k cannot be null", "use a whole number"),
        ({"share": 1}, "share cannot be 1", "use less than 1"),
        ({"share": 0.0}, "share cannot be 0.0", "use more than 0"),
        ({"side": "up"}, "side cannot be 'up'", "use one of left, right"),
        ({"side": 3}, "side cannot be 3", "use one of left, right"),
        ({"loud": "x"}, "loud cannot be the text 'x'", "use true or false"),
        ({"label": True}, "label cannot be true", "use text"),
        ({"tags": "a"}, "tags cannot be the text 'a'", "use a list"),
        ({"tags": ["a", {}]}, "tags[1] cannot be an object", "use text"),
        ({"meta": []}, "meta cannot be a list", "use an object"),
        ({"meta": {1: 2}}, "a key of meta cannot be this value", "use text"),
        ({"counts": {"a": "x"}}, "counts[...] cannot be this value", "use a whole number"),
        ({"counts": {}}, "counts is empty", "use at least 1 entry"),
        ({"either": []}, "either cannot be a list", "use a whole number or text"),
        ({"pieces": []}, "pieces is empty", "use at least 1 item"),
        ({"pieces": [{"content": "a"}]}, "pieces[0].content has 1 character", "use at least 2 characters"),
        ({"pieces": [{}]}, "pieces[0].content is missing", "pieces[0] needs content"),
        ({"at": 3}, "at cannot be 3", f"use {ACCEPTED_FORMS}"),
        ([], "the request cannot be a list", "use an object"),
        (None, "the request cannot be null", "use an object"),
    ],
)  # fmt: skip
def test_error_names_the_value_and_the_expected_form(data: object, message: str, hint: str) -> None:
    error = refusal(data)

    assert type(error) is Invalid
    assert message == error.message
    assert hint == error.hint


def test_too_long_value_is_too_large_and_shows_its_length() -> None:
    error = refusal({"label": "long"})
    nested = refusal({"pieces": [{"content": "a" * 5}]})

    assert type(error) is TooLarge
    assert str(error) == "label has 4 characters; use at most 3 characters"
    assert type(nested) is TooLarge
    assert str(nested) == "pieces[0].content has 5 characters; use at most 4 characters"


def test_numeric_string_is_shown_verbatim() -> None:
    assert str(refusal({"top_k": "500"}, lax=True)) == "top_k cannot be '500'; use at most 200"


def test_unknown_field_error_has_its_path_and_the_valid_fields() -> None:
    batch = {"facts": [{"content": "a"}, {"contnt": "b"}]}

    with pytest.raises(Invalid) as caught:
        decode(BY_NAME["fact.store_batch"], batch)

    assert caught.value.message == "facts[1] has no field 'contnt'"
    assert caught.value.hint == "did you mean content?"
    assert str(refusal({"pieces": [{"zzz": 1}]})) == "pieces[0] has no field 'zzz'; it takes content, size"


@pytest.mark.parametrize("name", ["a` - at `$.b", "a` - at `$.pieces", "a` - at `$.meta.b`", "\x1b[2J"])
def test_unknown_field_name_is_not_parsed_as_a_path(name: str) -> None:
    error = refusal({name: 1, "pieces": [{"content": "ab"}], "meta": {}})

    assert error.message == f"test.everything has no field {name!r}"


def test_lone_surrogate_is_refused_in_any_field() -> None:
    for data in ({"\ud800": 1}, {"side": "\ud800"}, {"at": "\ud800"}):
        assert "\\ud800" in refusal(data).message


def test_a_wrong_time_keeps_its_own_hint() -> None:
    error = refusal({"at": "soon"})

    assert error.message == "at: invalid time 'soon'"
    assert error.hint == f"use {ACCEPTED_FORMS}"


def test_wrong_request_type_error_names_the_expected_input() -> None:
    store = BY_NAME["fact.store"]
    wrong: Any = object()

    for request, hint in (
        (StoreFacts(facts=[]), "takes a StoreFact"),
        (StoreFact(content=wrong), "use only text, numbers"),
    ):
        with pytest.raises(Invalid) as caught:
            validate(store, request)
        assert hint in caught.value.hint


NAMES = st.sampled_from([*Everything.__struct_fields__, "content", "size", "x"]) | st.text(max_size=80)
ANYTHING = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=80),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(NAMES, inner, max_size=3),
    max_leaves=8,
)


@given(data=ANYTHING, lax=st.booleans())
@example(data={"step": 3}, lax=False)
@example(data={"side": "\ud800", "top_k": "\ud800"}, lax=True)
def test_errors_are_short_have_hints_and_hide_msgspec_wording(data: object, lax: bool) -> None:
    errors: list[CortexError] = []
    for taking in (everything, *OPERATIONS):
        try:
            decode(taking, data, lax=lax)
        except CortexError as error:
            errors.append(error)

    for error in errors:
        assert 0 < len(error.message) < 250
        assert error.hint
        assert error.message.isprintable()
        assert not re.search(r"Expected|Object |`\$", error.message)


@pytest.mark.parametrize(
    ("name", "data", "said"),
    [
        ("agent.show", {"name": "bob smith"}, "name cannot be 'bob smith'; use 1 to 64 letters, digits, dots, dashes, '_' and '@'"),
        ("agent.list", {"cursor": "a b"}, "cursor cannot be 'a b'; use the unchanged `next` of the previous page"),
        ("vote.cast", {"id": "x", "vote": 1, "sig": "ab"}, "sig cannot be 'ab'; use 128 lowercase hex digits"),
        (
            "vote.cast_batch",
            {"votes": [{"id": "x", "vote": 1, "vote_id": "1"}]},
            "votes[0].vote_id cannot be '1'; use a lowercase UUID, such as 0198f3a2-6c1e-7b44-9d0e-5f2a7c81b936",
        ),
        ("event.submit", {"kind": "agent", "event": {}, "sigs": ["ab"]}, "sigs[0] cannot be 'ab'; use 128 lowercase hex digits"),
    ],
)  # fmt: skip
def test_pattern_mismatch_describes_the_format_in_words(name: str, data: object, said: str) -> None:
    with pytest.raises(Invalid) as caught:
        decode(BY_NAME[name], data)

    assert said == str(caught.value)
