"""File formats and placements in which a merge could corrupt a file or change its meaning."""

import pytest
from tests.code.merge.merge_cases import expand

from cortex.code.merge.file import merge_file
from cortex.code.merge.resolution import resolve_all, resolve_with_text
from cortex.errors import Invalid

CONFLICTING = {
    "order warning.js": "// Order matters.\nconst fruits = [\n  'a',\n«¦  'b',\n¦  'c',\n»];\n",
    "negated pattern.json": '{\n  "files": [\n    "a"«¦,\n    "!b/c"¦,\n    "b"»\n  ]\n}\n',
    "serial tests.spec.ts": "test.describe.serial('s', () => {\n  test('a', () => {});\n«¦  test('b', () => {});\n¦  test('c', () => {});\n»});\n",
    "reset of all properties.css": ".a { top: 0; }\n«¦.b { all: unset; }\n¦.c { color: red; }\n»",
    "same animation.css": ".a { top: 0; }\n«¦@keyframes k { to { top: 1px; } }\n¦@keyframes k { to { top: 2px; } }\n»",
    "same link label.md": "[a]: a.md\n«¦[B]: b.md\n¦[b]: c.md\n»",
    "every name deleted.py": "from m import «a, b¦a¦b»\n",
    "same flag.go": 'package p\n\nfunc f() {\n«¦\tflag.Bool("v", false, "")\n¦\tflag.Int("v", 0, "")\n»}\n',
}
MERGING = {
    "future import stays first.py": "«¦import abc\n¦from __future__ import annotations\n¦from __future__ import annotations\nimport abc\n»import os\n",
    "link labels.md": "[a]: a.md\n«¦[b]: b.md\n¦[c]: c.md\n»",
    "yarn.lock": "a «1¦2¦1»\n\nb 1\n\nc «1¦1¦2»\n",
    "line endings.txt": "a«¦\r¦»\n«b¦b¦c»«¦\r¦»\n",
}


@pytest.mark.parametrize("name", CONFLICTING)
def test_dependent_changes_conflict(name: str) -> None:
    base, ours, theirs, _ = expand(CONFLICTING[name])

    assert merge_file(base, ours, theirs, name).conflicts
    assert merge_file(base, theirs, ours, name).conflicts


@pytest.mark.parametrize("name", MERGING)
def test_independent_changes_merge(name: str) -> None:
    base, ours, theirs, merged = expand(MERGING[name])

    assert merged == merge_file(base, ours, theirs, name).content


def test_encodings_are_never_mixed() -> None:
    base = "café\n1\n2\n3\n"
    extended = f"{base}thé\n"

    merge = merge_file(base.encode("latin-1"), f"top\n{base}".encode(), extended.encode("latin-1"), "a.txt")

    assert {conflict.kind for conflict in merge.conflicts} == {"broken"}
    assert extended in (resolve_all(merge, "theirs").content or b"").decode()


def test_edit_survives_a_conversion_from_utf_16() -> None:
    merge = merge_file("a\n".encode("utf-16"), b"a\n", "a\né\n".encode("utf-16"), "a.txt")

    assert "a\né\n".encode() == merge.content


def test_invalid_utf_16_is_not_merged_as_text() -> None:
    base, ours, theirs = (text.encode("utf-16") + b"x" for text in ("a\n", "b\n", "c\n"))

    merge = merge_file(base, ours, theirs, "a.txt")

    assert theirs == resolve_all(merge, "theirs").content
    with pytest.raises(Invalid, match="not merged as text"):
        resolve_with_text(merge, 1, "d\n")


def test_resolution_must_fit_the_encoding() -> None:
    merge = merge_file(b"caf\xe9 1\n", b"caf\xe9 2\n", b"caf\xe9 3\n", "a.txt")

    with pytest.raises(Invalid):
        resolve_with_text(merge, 1, "茶\n")
