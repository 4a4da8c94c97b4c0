"""Two edits of one list item, or of an entry whose key changed, conflict wherever they do in git."""

import pytest
from tests.code.merge.merge_cases import expand

from cortex.code.merge.file import merge_file

USER = "«ana¦ben¦ana»"
ROLE = "«reader¦reader¦admin»"

CLASHING = {
    "block.yaml": f"grants:\n  - user: {USER}\n    role: {ROLE}\n",
    "flow.yaml": f"grants: [{{user: {USER}, role: {ROLE}}}]\n",
    "nested.yaml": f"- grant:\n    user: {USER}\n    role: {ROLE}\n",
    "named.yaml": f"env:\n  - name: a\n    user: {USER}\n    role: {ROLE}\n",
    "new keys.yaml": "- path: /a\n«¦  user: guest\n¦  write: true\n»",
    "two inner lists.yaml": "- hosts: [a«¦, b¦»]\n  scopes: [read«¦¦, write»]\n",
    "documents.yaml": f"user: {USER}\nrole: {ROLE}\n---\nport: 80\n",
    "one line.json": f'[\n {{"user": "{USER}", "role": "{ROLE}"}},\n {{"user": "cy", "role": "reader"}}\n]\n',
    "two lines.json": f'[{{\n "user": "{USER}",\n "role": "{ROLE}"\n}}]\n',
    "tables.toml": f'[[grants]]\nuser = "{USER}"\nrole = "{ROLE}"\n',
    "several tables.toml": f'[[grants]]\nuser = "{USER}"\nrole = "{ROLE}"\n\n[[grants]]\nport = 80\n',
    "inline.toml": f'grants = [{{ user = "{USER}", role = "{ROLE}" }}]\n',
    "pyproject.toml": f'[project]\nauthors = [{{ user = "{USER}", role = "{ROLE}" }}]\n',
    "renamed key.yaml": f"users:\n  {USER}:\n    role: {ROLE}\n",
    "renamed key.json": f'{{"{USER}": {{"role": "{ROLE}"}}}}\n',
    "renamed table.toml": f'[users.{USER}]\nrole = "{ROLE}"\n',
    "renamed key.py": f'USERS = {{"{USER}": {{"role": "{ROLE}"}}}}\n',
    "dictionaries.py": f'GRANTS = [{{"user": "{USER}", "role": "{ROLE}"}}]\n',
    "calls.py": f'GRANTS = [Grant(user="{USER}", role="{ROLE}")]\n',
    "objects.ts": f'const grants = [{{ user: "{USER}", role: "{ROLE}" }}];\n',
    "argument.js": f'grant({{ user: "{USER}", role: "{ROLE}" }});\n',
    "hashes.rb": f'GRANTS = [{{ user: "{USER}", role: "{ROLE}" }}]\n',
    "arrays.php": f"<?php\n$grants = [['user' => '{USER}', 'role' => '{ROLE}']];\n",
    "structs.go": f'package a\n\nvar grants = []Grant{{{{User: "{USER}", Role: "{ROLE}"}}}}\n',
    "structs.rs": f'const GRANTS: [Grant; 1] = [Grant {{ user: "{USER}", role: "{ROLE}" }}];\n',
    "structs.c": f'struct grant grants[] = {{ {{ .user = "{USER}", .role = "{ROLE}" }} }};\n',
    "elements.xml": f'<a>\n  <grant>\n    <string name="user">{USER}</string>\n    <string name="role">{ROLE}</string>\n«¦¦    <string name="x">y</string>\n»  </grant>\n</a>\n',
    "blocks.tf": f'resource "a" "b" {{\n  grant {{\n    user = "{USER}"\n    role = "{ROLE}"\n«¦¦    x = 1\n»  }}\n}}\n',
}  # fmt: skip
# Git stops at each of these because of the new keys at the end.
NEW_KEYS = "«¦b: 1\n¦c: 1\n»"
HARMLESS = {
    "distant lines.yaml": f"a:\n  - user: {USER}\n    path: /a\n    role: {ROLE}\n{NEW_KEYS}",
    "same edit.yaml": f"a:\n  - user: «ana¦ben¦ben¦ben»\n    role: reader\n{NEW_KEYS}",
    "only document.yaml": f"---\na: 1\n{NEW_KEYS}",
    "new options.js": "configure({ a: 1«¦, b: 2¦, c: 3» });\n",
}


@pytest.mark.parametrize("name", CLASHING)
def test_two_edits_of_one_item_conflict(name: str) -> None:
    base, ours, theirs, _ = expand(CLASHING[name])

    for sides in ((ours, theirs), (theirs, ours)):
        assert merge_file(base, *sides, name).conflicts


@pytest.mark.parametrize("name", HARMLESS)
def test_other_edits_of_lists_merge(name: str) -> None:
    base, ours, theirs, merged = expand(HARMLESS[name])

    assert merge_file(base, ours, theirs, name).content == merged
