"""Symbols of Java, Kotlin, C#, Rust, C and C++, and edge details that call graphs do not show."""

import random

import pytest

from cortex.bench.code.accuracy import build_tree, read_cases
from cortex.code.languages.registry import lower_file
from cortex.code.resolve.resolver import Resolver
from cortex.code.units import UnitId

# The text around a function, its annotation and its signature.
FUNCTIONS = {
    "java": ("class A {\n%s\n}\n", '@Timed("x")', "public Sum total(int a, B b)"),
    "kotlin": ("%s\n", '@Timed("x")', "fun total(a: Int, b: B = B()): Sum"),
    "csharp": ("class A {\n%s\n}\n", '[Timed("x")]', "public Sum total(int a, B b = null)"),
    "rust": ("%s\n", '#[Timed("x")]', "pub fn total(a: u8, b: B) -> Sum"),
    "c": ("%s\n", '[[Timed("x")]]', "Sum total(int a, B b)"),
    "cpp": ("namespace a {\n%s\n}\n", '[[Timed("x")]]', "Sum total(int a, B b = {})"),
}


def list_callers(files: dict[str, str], name: str) -> list[tuple[str, str]]:
    """The callers of the first unit of a name in the first file, with their certainty."""
    tree = build_tree({path: text.encode() for path, text in files.items()})
    path = next(iter(files))
    ordinal = [unit.qualified_name for unit in tree.parsed[path].units].index(name)
    edges = Resolver(tree).callers(UnitId(path, ordinal)).edges
    return [(tree.parsed[edge.source.path].units[edge.source.ordinal].name, edge.certainty) for edge in edges]


@pytest.mark.parametrize("language", FUNCTIONS)
def test_function_has_signature_comment_annotation_and_complexity(language: str) -> None:
    around, annotation, signature = FUNCTIONS[language]
    text = around % f"/** Adds up. */\n{annotation}\n{signature} {{ if (a && b) {{ f(); }} }}"

    unit = lower_file(text.encode(), language).units[-1]

    assert unit.signature == signature
    assert unit.return_type == "Sum"
    assert unit.docstring == "Adds up."
    assert unit.complexity == 3
    assert [one.name for one in unit.parameters] == ["a", "b"]
    assert unit.parameters[1].type == "B"
    assert [one.strip("[]") for one in unit.decorators] == ['Timed("x")']
    assert text[unit.start_byte :].startswith(annotation)


@pytest.mark.parametrize("language", FUNCTIONS)
@pytest.mark.parametrize("statement", ["if (x) {", "f(a,", "x = ;"])
def test_syntax_error_preserves_surrounding_symbols(language: str, statement: str) -> None:
    around, _, signature = FUNCTIONS[language]
    bodies = {"first": "f();", "middle": "BODY", "last": "f();"}
    text = around % "\n".join(
        f"  {signature.replace('total', name)} {{\n    {body}\n  }}" for name, body in bodies.items()
    )

    whole, broken = (lower_file(text.replace("BODY", body).encode(), language) for body in ("", statement))

    assert broken.error_lines
    assert {unit.qualified_name for unit in whole.units if unit.name != "middle"} <= {
        unit.qualified_name for unit in broken.units
    }


@pytest.mark.parametrize("language", FUNCTIONS)
def test_files_with_a_piece_cut_out_are_resolved_to_the_end(language: str) -> None:
    chance = random.Random(1)
    for case in read_cases(language):
        cuts = {path: chance.randrange(len(text)) for path, text in case.files.items()}
        files = {path: text[: cuts[path]] + text[cuts[path] + 7 :] for path, text in case.files.items()}

        assert not Resolver(build_tree(files)).call_graph(possible=True).partial


CALLERS = {
    "a call with a macro before its argument": (
        {"a.c": "void f(int a, int b) {}\nvoid g(int c) { f(LOOP_ c); }"},
        "f",
        [("g", "certain")],
    ),
    "a function after an unfinished one": (
        {"a.cc": "namespace n {\nvoid e() {\n  if (x) {\n}\nvoid f() {}\nvoid g() { f(); }\n}"},
        "n.f",
        [("g", "certain")],
    ),
    "a prototype": (
        {"a.h": "int f(int);", "a.c": "int f(int n) {}", "b.c": "void g() { f(1); }"},
        "f",
        [("g", "certain")],
    ),
    "a macro that is not included": (
        {"a.c": "#define f(x) 1\n", "b.c": "void g() { f(1); }"},
        "f",
        [("g", "possible")],
    ),
    "the included one of two classes": (
        {
            "inc/a.h": "struct A { void f() {} };",
            "x/t.cc": "struct A {};",
            "x/b.cc": '#include "a.h"\nvoid g(A a) { a.f(); }',
        },
        "A.f",
        [("g", "certain")],
    ),
    "the constructor of a field": ({"a.cc": "struct A { A() {} };\nstruct B { A a; };"}, "A.A", [("B", "possible")]),
    "a free operator": (
        {"a.cc": "struct A {};\nbool operator==(A a, A b) {}\nvoid g(A a) { a == a; }\nvoid h(X x) { x == x; }"},
        "operator==",
        [("g", "certain")],
    ),
    "a test with a title": (
        {"a.cc": 'void f() {}\nTEST_CASE("runs") { f(); }'},
        "f",
        [('TEST_CASE("runs")', "certain")],
    ),
    "an undecided overload": (
        {"A.java": "class A { void f(X x) {} void f(Y y) {} void g(Z z) { f(z.next()); } }"},
        "A.f",
        [("g", "possible")],
    ),
    "an override of an outside method": (
        {"A.java": "class A extends Thread { @Override void run() {} }"},
        "A.run",
        [("A", "possible")],
    ),
    "a getter of Lombok": (
        {"A.java": "@Data class A { A next; void f() {} void g() { getNext().f(); } }"},
        "A.f",
        [("g", "certain")],
    ),
    "an imported variant": (
        {
            "a.rs": "enum E { In(S) }\nstruct S;\nimpl S { fn f(&self) {} }\nfn g(e: E) { use E::*; let In(s) = e; s.f() }"
        },
        "S.f",
        [("g", "certain")],
    ),
    "a macro of another file": (
        {
            "m.rs": "macro_rules! say { () => {} }",
            "lib.rs": "fn f() { say!() }\nfn g() { crate::say!() }\nfn h() { log::say!() }",
        },
        "say",
        [("f", "certain"), ("g", "certain")],
    ),
    "a C# property": (
        {"A.cs": "class A { int P { get => 1; set {} }\nint F() => P;\nvoid G() { P = 1; } }"},
        "A.P",
        [("F", "certain"), ("G", "certain")],
    ),
    "a Kotlin property": ({"a.kt": "class A {\n val p get() = 1\n}\nfun g(a: A) = a.p\n"}, "A.p", [("g", "certain")]),
    "a top-level Kotlin property": ({"a.kt": "val p get() = 1\nfun g() = p\n"}, "p", [("g", "certain")]),
}


@pytest.mark.parametrize("case", CALLERS)
def test_callers_are_found(case: str) -> None:
    files, name, expected = CALLERS[case]

    assert list_callers(files, name) == expected


def test_a_c_file_depends_only_on_the_headers_that_it_includes() -> None:
    files = {
        "a.c": b'#include <poll.h>\n#include "b.h"\nvoid f() { g(); }',
        "b.h": b"void g();",
        "b.c": b"void g() {}",
        "adapters/poll.h": b"",
    }

    edges = Resolver(build_tree(files)).imports("a.c").edges

    assert [edge.target.path if edge.target else edge.name for edge in edges] == ["<poll.h>", "b.h"]
