"""Shell, SQL, markup and data files have symbols, and large or generated files do not flood the index."""

import json

import pytest

from cortex.code.languages.registry import DATA_BYTES_MAX, DATA_UNITS_MAX, lower_file

SQL = """\
-- Who buys.
CREATE TABLE IF NOT EXISTS shop."customer" (
  note TEXT DEFAULT 'create table no; x'
) STRICT;
create trigger audit after insert on customer begin
  select case when 1 then 2 end;
end;
CREATE OR REPLACE FUNCTION total() RETURNS int AS $$
  create table scratch(a int);
$$ LANGUAGE sql;
CREATE INDEX ON customer (note);
CREATE MATERIALIZED VIEW best AS SELECT 1
"""
FILES = {
    "sql": (SQL, ["table customer 2-4", "trigger audit 5-7", "function total 8-10", "view best 12-12"]),
    "shell": (
        "export A=1\nup() {\n b=2\n}\nfunction down { :; }\n",
        ["variable A 1-1", "function up 2-4", "function down 5-5"],
    ),
    "markdown": (
        "---\na: b\n---\n# C#\n```sh\n# no\n```\nUse\n---\ntext\n\n# End #\n",
        ["section C# 4-10", "section C#.Use 8-10", "section End 12-12"],
    ),
    "html": ('<div id="app">\n<h1>A &amp; <b>B</b></h1><p>x</p>\n</div>', ["element app 1-3", "element app.A & B 2-2"]),
    "css": ("@media print {\n a,\n b { c: d }\n}", ["rule @media print 1-4", "rule @media print.a, b 2-3"]),
    "json": ('{"a": {"b": [{"c": 1}]}, // why\n"d": 1,}', ["key a 1-1", "key a.b 1-1", "key d 2-2"]),
    "yaml": ("jobs:\n  test:\n    - run: x\n---\nb: 1\n", ["key jobs 1-3", "key jobs.test 2-3", "key b 5-5"]),
    "toml": ("a = 1\n[tool.x]\nb = 2\n\n", ["key a 1-1", "section tool.x 2-3", "key tool.x.b 3-3"]),
}


@pytest.mark.parametrize("language", FILES)
def test_file_has_nested_symbols_with_line_ranges(language: str) -> None:
    text, expected = FILES[language]

    units = lower_file(text.replace("\n", "\r\n").encode("utf-16"), language).units

    assert [f"{unit.kind} {unit.qualified_name} {unit.line}-{unit.end_line}" for unit in units[1:]] == expected


@pytest.mark.parametrize("language", FILES)
def test_symbols_of_a_truncated_file_stay_in_bounds(language: str) -> None:
    source = FILES[language][0].encode()

    for end in range(len(source)):
        assert all(unit.start_byte <= unit.end_byte <= end for unit in lower_file(source[:end], language).units)


def test_comments_document_functions_and_tables() -> None:
    function = lower_file(b"#!/bin/sh\n# Starts it.\nup() { if a; then b || c; fi; }", "shell").units[1]

    assert function.docstring == "Starts it."
    assert function.complexity == 3
    assert lower_file(SQL.encode(), "sql").units[1].docstring == "Who buys."


@pytest.mark.parametrize(
    ("key", "length", "reason"),
    [("lockfileVersion", 1, "a lock file"), ("a", DATA_BYTES_MAX, "larger than 128 KiB"), ("a", 9_000, "minified")],
)
def test_generated_data_is_one_symbol_with_a_reason(key: str, length: int, reason: str) -> None:
    units = lower_file(json.dumps({key: "x" * length}, indent=1).encode(), "json").units

    assert [unit.docstring for unit in units] == [f"Not outlined: {reason}."]


def test_key_limit_retains_the_outermost_keys() -> None:
    data = {"first": dict.fromkeys(range(DATA_UNITS_MAX)), "last": 1}

    units = lower_file(json.dumps(data, indent=1).encode(), "json").units

    assert units[0].docstring == "Outlined in part: 100 of 102 units."
    assert units[-1].qualified_name == "last"
