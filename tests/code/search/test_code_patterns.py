"""Syntax patterns and tree-sitter queries against single files."""

import pytest

from cortex.code.search.jobs import SearchCode
from cortex.code.search.matcher_process import MatchOrder, match_file
from cortex.code.search.pattern import CodePattern
from cortex.errors import Invalid


def find(language: str, query: str, source: str, mode: str = "pattern") -> list[str]:
    data = source.encode()
    found = match_file(MatchOrder(mode, query, language, data + b"\n"))
    assert found.error is None
    return [data[match.start : match.end].decode().strip() for match in found.matches]


# Each source marks its matches with « and ».
CASES = [
    ("python", "f($X)", "«f(a + 1)»; f(); f(a, b); g.f(a); ff(a); 'f(a)'  # f(a)\ndef f(a): pass"),
    ("python", "f($$$)", "«f()»; «f(a, g(b))»(c); «f(x for x in y)»"),
    ("python", "f($X, $$$)", "f(); «f(a)»; «f(a, b, c)»"),
    ("python", "f($$$, shell=True, $$$)", "«f(shell=True)»; «f(a, shell = True, b=1)»; f(g(shell=True))"),
    ("python", "f(a, b)", "«f(\n    a,  # first\n    b,\n)»; f(ab)"),
    ("python", "$A == $A", "«x.y == x . y»; x == y; 'a b' == 'ab'"),
    ("python", "$_ == $_", "«x == y»; x != y"),
    ("python", "$O.save($$$)", "«a.b().save(1)»; a.saved()"),
    ("python", "open($P, 'w')", '«open(p, "w")»; open(p, "wb"); open(p, "w "); open(p, w)'),
    ("python", r'print("a\nb c")', r'«print("a\nb c")»; print("x\nb c")'),
    ("python", "größe($X)", "«größe(1)»; größer(1)"),
    ("python", "def $F($$$): $$$", "«async def f(a: int) -> int:\n    a += 1\n    return a»"),
    ("python", "def $F(self)", "«def f(self):\n    pass»\ndef g(a): pass"),
    ("python", "def $F($$$):\n    $$$\n    return None", "«def f():\n    a()\n    return None»\ndef g(): return 1"),
    ("python", "class $C(Base): $$$", "«class A(Base):\n    # note\n    x = 1»\nclass B: pass"),
    ("python", "except $E: pass", "try: a()\n«except OSError:\n    pass»\nexcept KeyError: raise"),
    ("python", "try: $$$\nexcept: $$$", "«try:\n    a()\n    b()\nexcept:\n    pass»"),
    ("python", "$X = $Y\nreturn $X", "def f():\n    b = 1\n    «a = g()\n    return a»"),
    ("python", "$X is not None", "«a is not None»; a is None"),
    ("python", "raise $E($$$)", "«raise A('x')»\n«raise B() from error»\nraise"),
    ("python", "from os import $$$", "«from os import a, b»\nfrom sys import a"),
    ("python", "@app.route($$$)", "«@app.route('/')»\ndef f(): pass"),
    ("python", "return $$$", "def f():\n    «return»\n    «return 1, 2»"),
    ("javascript", "console.log($$$);", "«console.log(1, 2)»; console.error(1)"),
    ("javascript", "run($$$)", "class A { run(a) { «run(a)» } }"),
    ("javascript", "$($X)", "«$('a')»; f('a')"),
    ("typescript", "function $F($$$) { $$$ }", "export «async function f<T>(a: T): T { g(); return a }»"),
    ("typescript", "const $X = await $Y", "«const a: A = await b();» const c = d()"),
    ("tsx", "<Button $$$ />", "const a = <p>«<Button x={1} y />»<Link /></p>"),
    (
        "go",
        "if err != nil { return $$$ }",
        "func f() {\n«if err != nil {\nreturn nil, err\n}»\nif err != nil { g() }\n}",
    ),
    ("go", "func $F($$$) error { $$$ }", "«func f(a int) error {\ng()\nreturn nil\n}»\nfunc g() {}"),
    ("go", "fmt.Println($X)", "func f() { «fmt.Println(a)» }"),
    ("rust", "$X.unwrap()", "fn f() { «a.b().unwrap()»; a.unwrap_or(1); }"),
    ("rust", "println!($$$)", 'fn f() { «println!("{}", a)»; «println!(&a)»; }'),
    ("rust", "fn $F($$$) { $$$ }", "«pub fn f(a: u8) -> u8 { a }»"),
    ("java", "void $F($$$) { $$$ }", "class A { «public void f(int a) throws E { g(); }» int g() {} }"),
    ("java", "public void $F()", "class A { «@Test public void f() {}» private void g() {} }"),
    ("java", "catch ($T $E) { }", "class A { void f() { try { g(); } «catch (E e) { /* no */ }» } }"),
    ("c", "free($P)", "void free(void *p); void f() { «free(a->b)»; }"),
    ("cpp", "std::move($X)", "void f() { g(«std::move(a)»); }"),
    ("csharp", "new $T($$$)", "class A { void F() { var a = «new B<int>(1)»; } }"),
    ("kotlin", "listOf($$$)", "val a = «listOf(1, 2)»"),
    ("ruby", "puts $X", "«puts a»\nprint a"),
    ("php", "$this->$M($$$)", "<?php «$this->run($a)»; $that->run();"),
]


@pytest.mark.parametrize(("language", "pattern", "marked"), CASES, ids=[f"{case[0]} {case[1]}" for case in CASES])
def test_a_pattern_matches_the_marked_code(language: str, pattern: str, marked: str) -> None:
    expected = [part.partition("»")[0] for part in marked.split("«")[1:]]

    assert find(language, pattern, marked.replace("«", "").replace("»", "")) == expected


def test_matches_may_be_nested() -> None:
    assert find("python", "f($X)", "f(f(1))") == ["f(f(1))", "f(1)"]


@pytest.mark.parametrize("pattern", ["$X", "$$$", "f($X", "get_$X()", "f($$$args)", ";"])
def test_a_malformed_pattern_is_refused(pattern: str) -> None:
    with pytest.raises(Invalid):
        CodePattern(pattern)


def test_a_query_without_captures_gives_whole_nodes() -> None:
    assert find("python", "(lambda)", "f(lambda: 1)", "tree-sitter") == ["lambda: 1"]


@pytest.mark.parametrize("query", ["(nothing) @a", "(call", '((call) @a (#match? @a "("))', "((call) @a (#odd? @a))"])
def test_a_malformed_query_is_reported(query: str) -> None:
    assert match_file(MatchOrder("tree-sitter", query, "python", b"f()")).error


@pytest.mark.parametrize(
    ("query", "mode"),
    [
        ("where is $HOME read", "fused"),
        ("format $5 (in dollars)", "fused"),
        ("charge()", "fused"),
        ("$X.unwrap()", "pattern"),
        ("$X is None", "pattern"),
        ("return $X", "pattern"),
        ("except $ERROR: pass", "pattern"),
        ("open($PATH)", "pattern"),
        ("(call) @call", "tree-sitter"),
    ],
)
def test_the_form_of_a_query_decides_its_mode(query: str, mode: str) -> None:
    assert mode == SearchCode(query=query).choose_mode()
