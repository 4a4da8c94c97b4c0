"""Symbols of TypeScript, JavaScript, Go, Ruby and PHP, and edge details that call graphs do not show."""

import pytest

from cortex.bench.code.accuracy import build_tree, read_cases
from cortex.code.languages.registry import lower_file
from cortex.code.resolve.resolver import Resolver
from cortex.code.syntax.detection import detect_language
from cortex.code.units import Unit, UnitId

METHODS = {
    "typescript": ("class Cart {\n/** Adds up. */\n@logged\n%s { if (a && b) f(); } }", "total(a: A, b = 1): number"),
    "javascript": ("// Adds up.\n%s { return a ? b ?? 1 : 2; };", "Cart.prototype.total = function (a, b)"),
    "go": ("package a\n// Adds up.\n%s { for a || b {} }", "func (a *Cart) total(b int) error"),
    "ruby": ("class Cart\n  # Adds up.\n  %s\n    # why\n    f if a && b\n  end\nend", "def total(a, b: 1)"),
    "php": ("<?php class Cart {\n/**\n * Adds up.\n */\n%s { if ($a or $b) f(); } }", "function total(A $a, $b): int"),
}
UNFINISHED = {
    "a.ts": "class A {\n  first() {\n    %s\n  }\n  last() {\n    this.first()\n  }\n}\n",
    "a.go": "package a\ntype A int\nfunc (a A) first() {\n\t%s\n}\nfunc (a A) last() {\n\ta.first()\n}\n",
    "a.rb": "class A\n  def first\n    %s\n  end\n  def last\n    first\n  end\nend\n",
    "a.php": "<?php\nclass A\n{\n  function first()\n  {\n    %s\n  }\n  function last()\n  {\n    $this->first();\n  }\n}\n",
}


def read_units(text: str, language: str) -> dict[str, Unit]:
    return {unit.qualified_name: unit for unit in lower_file(text.encode(), language).units[1:]}


def list_callers(files: dict[str, str], name: str) -> list[tuple[str, str]]:
    """The callers of a unit of the first file, with their certainty."""
    tree = build_tree({path: text.encode() for path, text in files.items()})
    path = next(iter(files))
    ordinal = [unit.qualified_name for unit in tree.parsed[path].units].index(name)
    resolver = Resolver(tree)
    return [
        (resolver.qualified_name(edge.source), edge.certainty) for edge in resolver.callers(UnitId(path, ordinal)).edges
    ]


@pytest.mark.parametrize("language", METHODS)
def test_a_method_has_its_signature_comment_parameters_and_complexity(language: str) -> None:
    template, signature = METHODS[language]

    unit = read_units(template % signature, language)["Cart.total"]

    assert unit.kind == "method"
    assert unit.signature == signature
    assert unit.docstring == "Adds up."
    assert unit.complexity == 3
    assert [parameter.name.lstrip("$") for parameter in unit.parameters] == ["a", "b"]


@pytest.mark.parametrize("language", METHODS)
def test_a_renamed_method_keeps_its_body_hash(language: str) -> None:
    text = METHODS[language][0] % METHODS[language][1]

    renamed = read_units(text.replace("total", "sum"), language)["Cart.sum"]

    assert read_units(text, language)["Cart.total"].body_hash == renamed.body_hash


@pytest.mark.parametrize("path", UNFINISHED)
@pytest.mark.parametrize("statement", ["if (x) {", "f(a,", 'x = "abc', "x = [", "}"])
def test_unfinished_statement_preserves_later_symbols_and_calls(path: str, statement: str) -> None:
    text = UNFINISHED[path] % statement

    assert list_callers({path: text}, "A.first") == [("a.A.last", "certain")]
    assert lower_file(text.encode(), detect_language(path) or "").error_lines


@pytest.mark.parametrize("language", METHODS)
def test_a_file_with_a_piece_missing_is_still_read(language: str) -> None:
    for case in read_cases(language):
        path, source = list(case.files.items())[-1]
        for start in range(0, len(source), 61):
            damaged = source[:start] + source[start + 4 :]

            assert all(unit.end_byte <= len(damaged) for unit in lower_file(damaged, detect_language(path) or "").units)


def test_typescript_that_is_newer_than_its_grammar_has_no_errors() -> None:
    text = "export type * from './a'\ninterface A<in out T> {\n  <K>(a: K): T\n  // or\n  <K>(): void\n}\n"

    assert lower_file(text.encode(), "typescript").error_lines == []


@pytest.mark.parametrize("export", ["export { a as c }", "export default a", "module.exports = { a }", "exports.c = a"])
def test_export_marks_its_symbol_and_is_not_a_call(export: str) -> None:
    text = f"function a() {{}}\nfunction b() {{}}\n{export}"

    assert [name for name, unit in read_units(text, "javascript").items() if unit.exported] == ["a"]
    assert list_callers({"m.js": text}, "a") == []


@pytest.mark.parametrize(
    ("body", "name"),
    [
        ("serve({ hooks: { done() {} } })", "run.hooks.done"),
        ("socket.onopen = () => {}", "run.socket.onopen"),
        ("return function handle() {}", "run.handle"),
    ],
)
def test_a_function_that_is_handed_to_unknown_code_is_possibly_called(body: str, name: str) -> None:
    assert list_callers({"a.js": f"function run(socket) {{ {body} }}"}, name) == [("a.run", "possible")]


def test_an_object_literal_may_implement_an_interface() -> None:
    text = "interface Shape { area(): void }\nconst dot: Shape = { area() {} }\nfunction f(s: Shape) { s.area() }"

    assert list_callers({"a.ts": text}, "dot.area") == [("a.f", "possible")]


def test_parameter_types_are_inferred_from_context() -> None:
    text = """
        class Context { send() {} }
        type Handler = (c: Context) => void
        const home: Handler = c => c.send()
        const make = (): Handler => function inner(c) { c.send() }
    """

    assert list_callers({"a.ts": text}, "Context.send") == [("a.home", "certain"), ("a.make.inner", "certain")]


def test_computed_key_does_not_match_every_method() -> None:
    source = b"function f() {}\nconst app = { start() {} }\napp[key] = f\napp.start()"

    assert Resolver(build_tree({"a.js": source})).call_graph().calls == {"a": ["a.app.start"]}


@pytest.mark.parametrize(
    "text",
    ["{", "[1]", "[" * 5_000, '{"extends": "./tsconfig", "name": 1, "exports": 2, "compilerOptions": {"paths": [3]}}'],
    ids=["cut", "list", "deep", "circular"],
)
def test_a_broken_configuration_leaves_relative_imports_working(text: str) -> None:
    files = {"a.ts": "export default function f() {}", "b.ts": "import g from './a'; import f from 'a'; g(); f()"}

    assert list_callers(files | {"tsconfig.json": text, "package.json": text}, "f") == [("b", "certain")]


@pytest.mark.parametrize(
    "files",
    [
        {"src/a.js": "export function Pay() {}", "b.js": "import { Pay } from '@/a'; function f() { Pay() }"},
        {"shop/a.go": "package shop\nfunc Pay() {}", "b.go": 'package b\nimport "x.org/shop"\nfunc f() { shop.Pay() }'},
    ],
)
def test_an_import_that_may_lead_into_the_tree_gives_a_possible_caller(files: dict[str, str]) -> None:
    assert list_callers(files, "Pay") == [("b.f", "possible")]


def test_an_object_inside_a_type_of_a_library_is_possibly_called() -> None:
    text = "import { Ref } from 'vue'; class A { go() {} }; function f(a: Ref<A>) { a.value.go() }"

    assert list_callers({"a.ts": text}, "A.go") == [("a.f", "possible")]


def test_function_with_two_names_is_one_symbol() -> None:
    text = "res.set = res.header = function () {}; A.prototype.on = A.prototype.listen = function () {}"

    assert list(read_units(text, "javascript")) == ["res.header", "A.listen"]


@pytest.mark.parametrize("call", ["!go<A>()", "void new A().go<A>()", "1 + -go<A>()", "!await go<A>()"])
def test_a_call_with_type_arguments_is_found_after_an_operator(call: str) -> None:
    text = "class A { go<T>() {} }; function go<T>() {}; async function f() { return " + call + " }"

    assert list_callers({"a.ts": text}, "A.go" if "A()" in call else "go") == [("a.f", "certain")]


SHAPES = """
class A { readonly kind = 'a'; readonly code: Code.A; wide = 1; go() {}; isB(): this is B {} }
class B { readonly kind = 'b'; readonly code = Code.B; go() {}; isB(): this is B {} }
class C { kind: 'c'; code: Code.C; go() {}; isB(): this is B {} }
function isA(x: unknown): x is A {}
function isB(y: number, x: any): x is B;
function isB(y: any, x: any): boolean {}
function isBig(x: unknown): boolean {}
function assertA(x: unknown): asserts x is A {}
function f(x: A | B | C, box: { x: A | B | C }, other: A | B | C) { %s }
"""


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("if (isA(x)) x.go()", "A"),
        ("if (isA(box.x)) box.x.go()", "A"),
        ("if (isA(x)) {} else if (!isB(1, x)) { x.go() }", "C"),
        ("if (isA(x) || isB(1, x)) x.go()", "AB"),
        ("if (isA(x) || isBig(x)) x.go()", "ABC"),
        ("if (isBig(x) && x.isB()) x.go()", "B"),
        ("isA(x) && x.go()", "A"),
        ("isA(x) ? 1 : x.go()", "BC"),
        ("if (isA(x)) return; if (x instanceof B) { throw 1 }; x.go()", "C"),
        ("if (other) { if (isA(x)) return }; x.go()", "ABC"),
        ("if (isA(x)) { x = other; x.go() }", "ABC"),
        ("if (isA(x)) { [other].map((x: A | B) => x.go()) }", "AB"),
        ("if (isA(x)) { while (other) { x.go(); x = other } }", "ABC"),
        ("assertA(x); x.go()", "A"),
        ("invariant(!isA(x)); x.go()", "BC"),
        ("if ('wide' in x) x.go()", "A"),
        ("if (x.kind !== 'c') x.go()", "AB"),
        ("switch (x.code) { case Code.A: break; case Code.B: case Code.C: x.go() }", "BC"),
        ("switch (x.kind) { case 'a': f(); case 'b': x.go() }", "AB"),
        ("const y: any = load(); if (isA(y)) y.go()", "A"),
    ],
)
def test_a_type_test_selects_the_classes_of_a_union(body: str, expected: str) -> None:
    callers = {name: list_callers({"a.ts": SHAPES % body}, f"{name}.go") for name in "ABC"}

    assert "".join(name for name in callers if "certain" in dict(callers[name]).values()) == expected


def test_a_guard_for_an_object_type_leaves_the_classes_with_that_method_possible() -> None:
    text = SHAPES % "const y: any = load(); if (goes(y)) y.go()" + "function goes(x: any): x is { go: () => void } {}"

    assert list_callers({"a.ts": text}, "B.go") == [("a.f", "possible")]


def test_an_unknown_type_test_leaves_the_classes_of_a_union_possible() -> None:
    assert list_callers({"a.ts": SHAPES % "if (isOdd(x)) x.go()"}, "B.go") == [("a.f", "possible")]


@pytest.mark.parametrize(
    ("text", "certainty"),
    [
        ("const run = go; function f() { run() }", "certain"),
        ("const run: () => void = go; function f() { run() }", "certain"),
        ("function f(slow: boolean) { const run = slow ? go : stop; run() }", "possible"),
        ("function f(options: { run?: () => void }) { const run = options.run ?? go; run() }", "argument"),
        ("class K { run: () => void; constructor(o: K) { this.run = o.run ?? go } }; (k: K) => k.run()", "argument"),
    ],
)
def test_a_call_through_a_variable_is_certain_only_if_it_holds_one_function(text: str, certainty: str) -> None:
    callers = list_callers({"a.ts": "function go() {}; function stop() {}; " + text}, "go")

    assert [found for _, found in callers] == [certainty]


@pytest.mark.parametrize(
    "use",
    [
        "const hooks: Hooks = { start: (a) => a.go() }",
        "const hooks: Hooks = { stop(a) { a.go() } }",
        "const all = { first: { start: (a) => a.go() } } as Record<string, Hooks>",
        "function make(): Hooks { return { start: (a) => a.go() } }",
        "function listen(hooks: Hooks) {}; listen({ start: (a) => a.go() })",
    ],
)
def test_a_function_in_an_object_gets_its_parameter_types_from_the_type_of_the_object(use: str) -> None:
    text = "class A { go() {} }; interface Hooks { start?: (a: A) => void; stop?(a: A): void }; " + use

    assert [certainty for _, certainty in list_callers({"a.ts": text}, "A.go")] == ["certain"]


def test_an_export_under_the_name_of_an_import_does_not_replace_it_in_the_file() -> None:
    files = {
        "a.ts": "import { go } from './b'; function run() { go() }; export { run as go }",
        "b.ts": "export function go() {}",
        "c.ts": "import { go } from './a'; go()",
    }

    assert list_callers(files, "run") == [("c", "certain")]
