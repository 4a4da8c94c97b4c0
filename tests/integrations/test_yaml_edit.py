"""Editing one value in a YAML text without changing the rest."""

import re

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from cortex.errors import Conflict, Invalid
from cortex.integrations import yaml_edit
from cortex.integrations.json_edit import Json, get_value

PATH = ("extensions", "cortex")
ENTRY: Json = {"cmd": "C:\\a b\\pythön.exe", "args": ["-m", "a: #b"], "envs": {"A": "no"}, "enabled": True}
TEXTS = [
    "",
    "# only a comment\n",
    "---\n",
    "---\na: 1 # one\n\n# last\n",
    "extensions:\n",
    "extensions: # none yet\nb: 2\n",
    "extensions: {}\n",
    "extensions: {a: {b: 1}} # inline\n",
    '{"a": 1}\n',
    "extensions:\n    # first\n    a:\n        args:\n        - x # why\n\n# about b\nb: 2\n",
    "extensions:\r\n  a:\r\n    text: |\r\n      cortex:\r\n        cmd: x\r\nb: 2\r\n",
    "base: &base\n  x: 😀\nextensions: &all\n  a: *base\n  b:\n    <<: *base\n  c:\n",
    "extensions:\n  a: [1,\n    2]\n  'b c': \"two\n    lines\"\n...\n",
]
SCALARS = st.none() | st.booleans() | st.integers() | st.text("a:# '\"\n-é[", max_size=5)
VALUES = st.recursive(
    SCALARS, lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from("abc"), inner), max_leaves=6
)
MAPPINGS = st.dictionaries(st.sampled_from("abc"), VALUES, min_size=1)


def remove(text: str, before: str) -> str:
    return yaml_edit.remove_empty(yaml_edit.remove_value(text, PATH), before, PATH[:1])


@pytest.mark.parametrize("text", TEXTS)
def test_adding_and_removing_restores_the_text(text: str) -> None:
    after = yaml_edit.set_value(text, PATH, ENTRY)

    assert get_value(yaml.safe_load(after), PATH) == ENTRY
    assert after == yaml_edit.set_value(after, PATH, ENTRY)
    assert "\r\n" not in text or not re.search("[^\r]\n", after)
    assert text == remove(after, text)


@settings(max_examples=50)
@given(MAPPINGS, MAPPINGS, MAPPINGS, st.sampled_from([True, False, None]), st.integers(2, 5))
def test_edit_changes_only_its_value(others: Json, old: Json, new: Json, flow: bool | None, indent: int) -> None:
    def dump(extensions: Json) -> str:
        document = {"a": others, "extensions": extensions, "z": 1}
        return f"# head\n{yaml.safe_dump(document, default_flow_style=flow, indent=indent, width=20)}# tail"

    text = dump({"b": [1], "cortex": old, "d": 2})

    changed = yaml_edit.set_value(text, PATH, new)

    assert yaml.safe_load(dump({"b": [1], "cortex": new, "d": 2})) == yaml.safe_load(changed)
    assert yaml.safe_load(dump({"b": [1], "d": 2})) == yaml.safe_load(remove(changed, text))
    assert changed.startswith("# head\n")
    assert changed.endswith("# tail")


@pytest.mark.parametrize("text", ["a: []\n", "a:\n- x # mine\nb: 1\n", "a:\n    - x\n", "a: [x, y] # mine\n"])
def test_list_element_is_appended_and_removed(text: str) -> None:
    old = yaml.safe_load(text)["a"]

    after = yaml_edit.set_value(text, ("a", len(old)), "new")

    assert yaml.safe_load(after)["a"] == [*old, "new"]
    assert text == yaml_edit.remove_value(after, ("a", len(old)))


def test_comments_in_the_changed_entry_stay() -> None:
    text = "extensions:\n  cortex:\n    # mine\n    cmd: old # why\n    args:\n    - a\n"

    after = yaml_edit.set_value(text, PATH, {"cmd": "new", "args": ["b"]})

    assert after == 'extensions:\n  cortex:\n    # mine\n    cmd: "new" # why\n    args: ["b"]\n'


@pytest.mark.parametrize(
    ("text", "error", "message"),
    [
        ("a: 1\nb: [\n", Invalid, "line 3"),
        ("extensions: [a]\n", Invalid, "extensions is not a mapping"),
        ("- a\n", Invalid, "the document is not a mapping"),
        ("a: &a {b: 1}\nextensions: *a\n", Conflict, "cannot edit"),
    ],
)
def test_text_that_cannot_be_edited_is_refused(text: str, error: type[Exception], message: str) -> None:
    with pytest.raises(error, match=message):
        yaml_edit.set_value(text, PATH, ENTRY)
