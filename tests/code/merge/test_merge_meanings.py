"""Additions with different names that expect opposite results, or that claim one setting, column or default."""

import pytest
from tests.code.merge.merge_cases import expand

from cortex.code.merge.file import merge_file


def fill(template: str, ours: str, theirs: str) -> str:
    return template.replace("§", f"«¦{ours}\n¦{theirs}\n»")


def add_tests(template: str, test: str, ours: str, theirs: str) -> str:
    return fill(template, test % ("free", ours), test % ("flat", theirs))


def add_go_rows(ours: str, theirs: str) -> str:
    table = 'package a\n\nvar tests = []tc{\n\t{name: "a", in: "1", want: 1},\n§}\n'
    return add_tests(table, '\t{name: "%s", %s},', ours, theirs)


JEST = 'describe("a", () => {\n  it("x", () => {});\n§});\n', '  it("%s", () => {\n    %s;\n  });'
RSPEC = 'describe A do\n  it "x" do\n  end\n§end\n', '  it "%s" do\n    %s\n  end'
PYTEST = "import a\n§", "\n\ndef test_%s():\n    %s"
JUNIT = "class A {\n  void a() {}\n§}\n", "\n  @Test\n  void %s() {\n    %s;\n  }"
PROJECT = '[project]\ndependencies = [\n    "flask",\n§]\n'
COMPILER = '{\n  "compilerOptions": {\n§    "strict": true\n  }\n}\n'
SERVICES = "var b = Make();\n§b.Build();\n"
PORTS = 'services:\n  a:\n    ports:\n      - "80:80"\n§'
MENU = 'const menu = [\n  { id: "a" },\n§];\n'
SELECT = '<select>\n<option value="a">A</option>\n§</select>\n'
TABLE = "create_table :a do |t|\n  t.string :n\n§end\n"
PARSER = 'def f(p):\n    p.add_argument("x")\n§    return p\n'
SWITCH = "int f(int c) {\n  switch (c) {\n    case 1: return 1;\n§  }\n}\n"

CLASHING = {
    "a.test.ts": add_tests(*JEST, "expect(ship(50)).toBe(0)", "expect(ship(50)).toEqual(5)"),
    "a_spec.rb": add_tests(*RSPEC, "expect(ship(50)).to eq(0)", "expect(ship(50)).to eq 5"),
    "test_a.py": add_tests(*PYTEST, "c = a.C()\n    assert c.name == 'a'", "c = a.C()\n    assert c.name == 'b'"),
    "ATest.java": add_tests(*JUNIT, "assertEquals(0, ship(50))", "assertEquals(5, ship(50))"),
    "a_test.go": add_go_rows('in: "", want: 0, wantErr: false', 'in: "", want: -1, wantErr: true'),
    "pyproject.toml": fill(PROJECT, '    "pydantic[email]>=2",', '    "pydantic<2",'),
    "tsconfig.json": fill(COMPILER, '    "noEmit": true,', '    "emitDeclarationOnly": true,'),
    "cache.cs": fill(SERVICES, "b.Services.AddDistributedMemoryCache();", "b.Services.AddStackExchangeRedisCache();"),
    "scheme.cs": fill(SERVICES, 'b.Services.AddAuthentication("A");', 'b.Services.AddAuthentication("B");'),
    "compose.yml": fill(PORTS, '      - "9000-9005:9000-9005"', '      - "9001:3000"'),
    "hotkey.ts": fill(MENU, '  { id: "b", hotkey: "mod+k" },', '  { id: "c", hotkey: "mod+k" },'),
    "default.ts": fill(MENU, '  { id: "b", default: true },', '  { id: "c", default: true },'),
    "selected.html": fill(SELECT, "<option selected>B</option>", "<option selected>C</option>"),
    "column.rb": fill(TABLE, "  t.references :user", "  t.integer :user_id"),
    "spelling.py": fill(PARSER, '    p.add_argument("--dry-run")', '    p.add_argument("--dry_run")'),
    "destination.py": fill(PARSER, '    p.add_argument("--out")', '    p.add_argument("--json", dest="out")'),
    "negation.js": fill("const p = make();\n§p.parse();\n", 'p.option("--color <name>");', 'p.option("--no-color");'),
    "octal.c": fill(SWITCH, "    case 010: return 2;", "    case 8: return 3;"),
}
HARMLESS = {
    "inputs.test.ts": add_tests(*JEST, "expect(ship(50)).toBe(0)", "expect(ship(49)).toBe(5)"),
    "same_spec.rb": add_tests(*RSPEC, "expect(ship(50)).to eq(0)", "expect(ship(50)).to eq(0)"),
    "test_setup.py": add_tests(*PYTEST, "c = a.C(1)\n    assert c.size == 1", "c = a.C(2)\n    assert c.size == 2"),
    "test_fixtures.py": fill(PYTEST[0], *(f"\n\ndef test_{n}(user{n}):\n    assert a.f() == {n}" for n in "12")),
    "ATest.java": add_tests(*JUNIT, "assertEquals(0, ship(50))", "assertEquals(5, ship(49))"),
    "a_test.go": add_go_rows('in: "", want: 0, wantErr: true', 'in: "x", want: 0, wantErr: true'),
    "pyproject.toml": fill(PROJECT, '    "pydantic[email]>=2",', '    "pydantic-settings",'),
    "tsconfig.json": fill(COMPILER, '    "noEmit": false,', '    "emitDeclarationOnly": true,'),
    "classifiers.toml": fill('[project]\nclassifiers = [\n    "A",\n§]\n', '    "Topic :: B",', '    "Topic :: C",'),
    "services.cs": fill(SERVICES, "b.Services.AddMemoryCache();", "b.Services.AddCors();"),
    "clients.cs": fill(SERVICES, 'b.Services.AddHttpClient("a");', 'b.Services.AddHttpClient("b");'),
    "default.ts": fill(MENU, '  { id: "b", default: false },', '  { id: "c", default: false },'),
    "selected.html": fill(SELECT, "<option selected>B</option>", "<option>C</option>"),
    "column.rb": fill(TABLE, "  t.references :user", "  t.integer :team_id"),
}


@pytest.mark.parametrize("name", CLASHING)
def test_additions_that_clash_in_meaning_conflict_in_both_orders(name: str) -> None:
    base, ours, theirs, _ = expand(CLASHING[name])

    for sides in ((ours, theirs), (theirs, ours)):
        assert merge_file(base, *sides, name).conflicts


@pytest.mark.parametrize("name", HARMLESS)
def test_similar_additions_merge(name: str) -> None:
    base, ours, theirs, merged = expand(HARMLESS[name])

    assert merged == merge_file(base, ours, theirs, name).content
