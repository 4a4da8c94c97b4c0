"""Edits to a client's configuration are reversible, whatever else the file contains."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.integrations.test_json_edit import VALUES, draw_document

from cortex.errors import Conflict, Invalid
from cortex.integrations import hooks_entry, json_edit, mcp_entry, rules_text
from cortex.integrations.clients import HOSTS, ClientProgram
from cortex.integrations.mcp_entry import LaunchCommand

LAUNCH = LaunchCommand(("/opt/python", "-P", "-m", "cortex"), "a@b")
THEIRS = {"type": "command", "command": "say hello"}
GROUPS = st.lists(
    st.sampled_from([THEIRS, {"hooks": [THEIRS]}, {"hooks": []}, {"matcher": "x", "hooks": [THEIRS, THEIRS]}]),
    max_size=3,
)
DOCUMENTS = st.fixed_dictionaries(
    {},
    optional={
        "a": VALUES,
        "version": st.just(1),
        "mcpServers": st.dictionaries(st.sampled_from(["other", "cortex-http"]), VALUES, max_size=2) | VALUES,
        "servers": st.dictionaries(st.sampled_from(["other"]), VALUES, max_size=1),
        "hooks": st.dictionaries(st.sampled_from(["Stop", "stop", "SessionStart", "Else"]), GROUPS, max_size=3)
        | VALUES,
    },
)
JSON_HOSTS = [host for host in HOSTS if host.servers.form not in {"toml", "yaml"}]


@given(DOCUMENTS.flatmap(draw_document), st.sampled_from(JSON_HOSTS), st.booleans())
def test_edit_is_reversible(text: str, host: ClientProgram, hooks: bool) -> None:
    path = Path("settings.json")
    edit = (
        hooks_entry.build_hooks_edit(host, path, LAUNCH)
        if hooks and host.hooks
        else mcp_entry.build_server_edit(host, path, LAUNCH)
    )
    try:
        after = edit.put(text)
    except Invalid, Conflict:
        return  # something else stands in its place

    assert after != text
    assert after == edit.put(after)
    assert json_edit.parse(text) == json_edit.parse(edit.take(after, text))
    assert text == edit.take(text, "")


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_removing_rules_from_an_edited_file_adds_no_final_newline(newline: str) -> None:
    edit = rules_text.build_rules_edit(Path("AGENTS.md"))
    before = f"# Rules{newline}Use tabs."
    edited = edit.put(before).replace("tabs", "spaces")

    assert edit.take(edited, before) == f"# Rules{newline}Use spaces."
    assert edit.take(f"{edited}More{newline}", before) == f"# Rules{newline}Use spaces.{newline}More{newline}"


@pytest.mark.parametrize(("text", "fault"), [("// mine\n{}", "comment"), ('{"a": [1,]}', "trailing comma")])
def test_syntax_that_only_other_clients_accept_is_named(text: str, fault: str) -> None:
    with pytest.raises(Invalid, match=f"cannot read a file with a {fault}"):
        json_edit.parse(text, "json")
