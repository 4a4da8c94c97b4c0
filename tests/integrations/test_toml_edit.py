"""Editing one table in a TOML text without changing the rest."""

import tomllib
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cortex.integrations import toml_edit

PATH = ("mcp_servers", "cortex")
TABLE = {"command": "/a b/python", "args": ["-m", 'q"\\'], "env": {"CORTEX_AGENT": "codex@box"}}
TABLES = st.dictionaries(
    st.sampled_from(["command", "args", "env", "a.b"]),
    st.text("a\n[]=#\"'", max_size=4)
    | st.lists(st.text("a,]", max_size=2))
    | st.dictionaries(st.text("a."), st.booleans()),
)
TEXTS = [
    'model = "x"\n',
    '# note\n[mcp_servers.other]\ncommand = "y" # [mcp_servers.cortex]\n',
    '[a]\ntext = """\n[mcp_servers.cortex]\ncommand = 1\n"""\nnested = [\n  [1],\n  [2]\n]\n\n# last\n',
    'a = ["""x"""", """\n[mcp_servers.cortex]\n"""]\n',
    'model = "x"\r\n\r\n[projects."/a/b"]\r\ntrust_level = "trusted"\r\n',
]


@pytest.mark.parametrize("text", TEXTS)
def test_adding_and_removing_a_table_restores_the_text(text: str) -> None:
    after = toml_edit.set_value(text, PATH, TABLE)

    assert tomllib.loads(after)["mcp_servers"]["cortex"] == TABLE
    assert text == toml_edit.remove_value(after, PATH)


@given(TABLES, TABLES, TABLES)
def test_table_can_be_replaced_by_any_other(first: dict[str, Any], below: dict[str, Any], last: dict[str, Any]) -> None:
    text = toml_edit.set_value("[other]\nx = 1\n", PATH, first)
    if "env" not in first:
        text = toml_edit.set_value(text, (*PATH, "env"), below)

    after = toml_edit.set_value(text + "[last]\n", PATH, last)

    assert tomllib.loads(after) == {"other": {"x": 1}, "mcp_servers": {"cortex": last}, "last": {}}


def test_unchanged_values_keep_their_formatting() -> None:
    text = (
        "[mcp_servers.cortex.env]\nA = '1' # mine\n\n[mcp_servers.cortex]\n# by hand\nargs = [\n  'a', # one\n]\n"
        "command = 'old' # moved\nenabled = true"
    )

    after = toml_edit.set_value(text, PATH, {"command": "new", "args": ["a"], "env": {"A": "1", "B": "2"}, "more": 1})

    assert after == (
        "[mcp_servers.cortex.env]\nA = '1' # mine\nB = \"2\"\n\n[mcp_servers.cortex]\n# by hand\nargs = [\n  'a', # one\n]\n"
        'command = "new" # moved\nmore = 1\n'
    )


def test_existing_table_and_its_subtables_are_replaced_in_place() -> None:
    text = (
        "[mcp_servers.cortex] # ours\ncommand = 'old'\n\n# of the next\n[other]\nx = 1\n"
        '[mcp_servers."cortex".env]\nA = "1"\n[last]\n'
    )

    after = toml_edit.set_value(text, PATH, {"command": "new"})

    assert after == '[mcp_servers.cortex] # ours\ncommand = "new"\n\n# of the next\n[other]\nx = 1\n[last]\n'
