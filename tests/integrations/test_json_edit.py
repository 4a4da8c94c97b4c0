"""Editing one value in a JSON text without changing the rest."""

import json
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from cortex.integrations import json_edit

VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(-9, 9) | st.text('a"\\/*,{}[]: \n', max_size=6),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text('ab/*,"', max_size=3), inner, max_size=3),
    max_leaves=8,
)
BLANKS = st.sampled_from(["", "", " ", "\n", "\n  ", "\t", " // a, }\n", " /* b, ] */ ", "/* c\n */", "\n    // d\n  "])


@st.composite
def draw_document(draw: st.DrawFn, document: Any) -> str:
    """A document with blanks, comments and trailing commas anywhere."""
    commas = draw(st.booleans())

    def write(value: Any) -> str:
        if not isinstance(value, dict | list) or not value:
            return json.dumps(value)
        opening, closing = "{}" if isinstance(value, dict) else "[]"
        names = [f"{json.dumps(name)}{draw(BLANKS)}:{draw(BLANKS)}" if opening == "{" else "" for name in value]
        values = value.values() if isinstance(value, dict) else value
        items = [f"{draw(BLANKS)}{name}{write(each)}{draw(BLANKS)}" for name, each in zip(names, values, strict=True)]
        end = "," + draw(BLANKS) if commas and draw(st.booleans()) else ""
        return f"{opening}{','.join(items)}{end}{closing}"

    text = draw(BLANKS) + write(document) + draw(BLANKS)
    return text.replace("\n", "\r\n") if draw(st.booleans()) else text


TEXTS = st.dictionaries(st.text("ab/*,", max_size=3), VALUES, max_size=4).flatmap(draw_document)


@given(TEXTS, VALUES)
def test_setting_a_value_changes_nothing_else(text: str, value: Any) -> None:
    before = json_edit.parse(text)
    assert isinstance(before, dict)

    after = json_edit.set_value(text, ("mine", "inner"), value)

    assert json_edit.parse(after) == {**before, "mine": {"inner": value}}


def test_comments_in_an_edited_object_are_preserved() -> None:
    text = '{\n  "a": {\n    // why\n    "b": 1, // one\n    "c": {"d": 2 /* two */}\n  }\n}\n'

    after = json_edit.set_value(text, ("a",), {"b": 3, "c": {"d": 2, "e": 4}})

    assert text.replace("1", "3").replace("2 /* two */", '2, "e": 4 /* two */') == after


@given(TEXTS, VALUES)
def test_adding_and_removing_a_member_restores_the_text(text: str, value: Any) -> None:
    after = json_edit.remove_value(json_edit.set_value(text, ("mine",), value), ("mine",))

    assert json_edit.parse(text) == json_edit.parse(after)
    if json_edit.parse(text):
        assert text == after


@given(TEXTS, st.data())
def test_any_member_can_be_removed(text: str, data: st.DataObject) -> None:
    before = json_edit.parse(text)
    assert isinstance(before, dict)
    name = data.draw(st.sampled_from(sorted(before) or ["none"]))

    after = json_edit.remove_value(text, (name,))

    assert {key: value for key, value in before.items() if key != name} == json_edit.parse(after)
