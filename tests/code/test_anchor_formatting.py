"""Comments and formatting leave an anchor fresh in every language, and a change of meaning does not."""

from collections.abc import Iterator
from typing import Any

import pytest

import cortex
from cortex.client.api import SyncCortex
from cortex.code.anchors.comparing import CodeHasher
from cortex.code.anchors.reader import UnitReader
from cortex.code.languages.registry import lower_file
from cortex.code.syntax.decoding import normalize_source
from cortex.code.syntax.detection import LANGUAGES
from repositories import Repository

OPTIONS: dict[str, Any] = {
    "project": "shop",
    "code_worker": "off",
    "embedder_kind": "none",
    "code_deadline_ms": 120_000,
}
CHARGE = (
    "def charge(card):\n    query = '''a\n    b'''\n    return gateway.submit(card, query, mode='fast', retries=3)\n"
)
FORMATTED = (
    'def charge(\r\n    card,\r\n):\r\n    """Charge it."""\r\n    query = """a\r\n    b"""  # why\r\n'
    '    return gateway.submit(\r\n        card, query, mode="fast", retries=3,\r\n    )\r\n'
)
# A language, a text, the same code written differently, and texts that mean something else.
CASES = [
    ("python", "def f(a):\n  if a:\n    g()\n  h()", "def f(a):\n\t'Doc'\n\tif (a): g()\n\th();", "def f(a):\n  if a:\n    g()\n    h()"),
    ("python", "x = 'it\\'s # a'", 'x = (\n  "it\'s "\n  u"# a"\n)', "x = 'it\\'s # b'", "x = 'it\\'s  # a'", "x = b'it\\'s # a'"),
    ("python", "with f() as a: g()", "with (\n f() as a,\n):\n g()", "with f(): g()"),
    ("python", "x = a,", "x = (a,)", "x = (a)", "x = [a]"),
    ("python", "x = m[a]", "x = m[\n  a\n]", "x = m[a,]"),
    ("python", "x = (a+b)*c", "x = ((a + b) * \\\n c)", "x = a+b*c"),
    ("python", "x = f'{a+1} b', 1., 0XAB", 'x = (F"{a + 1} b", 1.0, 0xab)', "x = f'{a+1}b', 1., 0XAB", "x = f'{a+1} b', 1, 0XAB"),
    ("python", "from a import b\nclass A(): pass", "from a import (\n b,\n)\nclass A:\n pass", "from a import c\nclass A: pass"),
    ("python", "def f():\n return x", "def f():\n return (\n x\n )", "def f():\n return\n x"),
    ("javascript", "const f = x => g({'a': 'b'}, .50)", '/** Doc */\nconst f = (x) =>\n g({ a: "b", }, 0.5,);', "const f = x => g({'a': 'B'}, .5)"),
    ("javascript", "function f() { return a }", "function f() {\n  return (\n a // b\n);\n}", "function f() { return\n a }"),
    ("javascript", "x = `a ${b+c} //d`", "x = `a ${b + c} //d`;", "x = `a ${b+c} //e`", "x = `a  ${b+c} //d`"),
    ("javascript", "for (;a;) b()", "for (; a; ) b();", "for (a;;) b()", "for (;a;); b()"),
    ("javascript", "x = (a?.b).c + /a b/", "x = (a?.b).c+/a b/;", "x = a?.b.c + /a b/", "x = (a?.b).c + /ab/"),
    ("typescript", "type A = 'a' | 'b'\ninterface B { a: A, b: A }", 'type A =\n | "a"\n | "b";\ninterface B {\n a: A;\n b: A;\n}', "type A = 'a' | 'b'\ninterface B { a?: A, b: A }"),
    ("tsx", "x = <p a='b'>Hi you <b>c</b></p>", 'x = (\n<p a="b">\n Hi\n you{" "}\n {/* d */}\n <b>c</b>\n</p>\n);', "x = <p a='b'>Hi you<b>c</b></p>"),
    ("go", "package a\nfunc F() { x:=[]int{1,2}; g(x, `a b`) }", "package a\n// F.\nfunc F() {\n\tx := []int{\n1,\n2,\n}\n\tg(x, `a b`)\n}", "package a\nfunc F() { x:=[]int{1,2}; g(x, `a  b`) }"),
    ("go", 'package a\nimport ("b"; "a")', 'package a\nimport (\n"a"\n"b"\n)', '//go:build linux\npackage a\nimport ("b"; "a")'),
    ("go", "package a\nfunc F()(int){ return (1) }", "package a\nfunc F() int {\n\treturn 1\n}", "package a\nfunc F()(n int){ return 1 }"),
    ("rust", "fn f() -> u8 { match a { A => b(), _ => 1 } }", "/// Doc\nfn f() -> u8 {\n match a {\n A => {\n b()\n }\n _ => 1,\n }\n}", "fn f() -> u8 { match a { A => b(), _ => 1 }; }"),
    ("rust", 'fn f(a: (u8,)) { g("a b") }', 'fn f(\n a: (u8,),\n) { g("a b",) }', 'fn f(a: (u8)) { g("a b") }', 'fn f(a: (u8,)) { g("a  b") }'),
    ("java", 'class A { String f() { return "a // b"; } }', 'class A {\n /** Doc */\n String f()\n {\n return "a // b"; // c\n }\n}', 'class A { String f() { return "a // c"; } }'),
    ("kotlin", 'fun f(a: Int) { g(a, "b $a"); h() }', '/** Doc */\nfun f(\n a: Int,\n) {\n g(a, "b $a") // c\n h()\n}\n', 'fun f(a: Int) { g(a, "b  $a"); h() }'),
    ("csharp", 'class A { int F() { return G($"a {b}"); } }', 'class A\n{\n /// Doc\n int F()\n {\n return G(\n$"a {b}");\n }\n}', 'class A { int F() { return G($"a  {b}"); } }'),
    ("c", "#define A(x) x\nint f() { return a - -b; }", "#define A(x) \\\n x // c\nint\nf()\n{\n return a- -b; /* d */\n}", "#define A (x) x\nint f() { return a - -b; }", "#define A(x) x int f() { return a - -b; }"),
    ("cpp", '#if A\nint a;\n#else\nauto b = R"(c // d)";\n#endif', '#if A\nint  a;\n#else // e\nauto b=R"(c // d)";\n#endif', '#if A\nint a;\n#else\nauto b = R"(c // e)";\n#endif'),
    ("ruby", "def f(a); g(['b', a]); end", '# Doc\ndef f(a)\n  g([\n "b",\n a,\n ])\nend', "def f(a); g(['b ', a]); end"),
    ("ruby", "x = '#{a}'", "x='#{a}' # b", 'x = "#{a}"'),
    ("ruby", "x = <<A\n# b\nA\n", "x  = <<A # c\n# b\nA\n", "x = <<A\n# c\nA\n"),
    ("php", "<?php function f($a) { return ['b', '$a']; }", "<?php\n/** Doc */\nfunction f($a)\n{\n return [\"b\", '$a',]; # c\n}", "<?php function f($a) { return ['b', \"$a\"]; }"),
    ("shell", "f() { a 'b' $c; d; }", '# Doc\nf() {\n  a "b" \\\n $c # e\n  d\n}', "f() { a 'b'$c; d; }", "f() { a 'b' $c d; }"),
    ("shell", "a ${b%% *} ${c:- d}", "a  ${b%% *}  ${c:- d}", "a ${b%%*} ${c:- d}", "a ${b%% *} ${c:-d}"),
    ("ruby", "a, = f { |b,| b }", "a, = f {|b,| b}", "a = f { |b,| b }", "a, = f { |b| b }"),
    ("csharp", "class A { int[,] b; }", "class A\n{\n int[ , ] b;\n}", "class A { int[] b; }"),
    ("typescript", "type A = `b ${C}`", "type A =\n `b ${C}`;", "type A = `b${C}`"),
    ("sql", "create table a (b text default 'c -- d');", "-- Doc\nCREATE TABLE a (\n b TEXT DEFAULT 'c -- d' /* e */\n);", "create table a (b text default 'C -- d');"),
    ("html", "<p class='a b'>c d<br></p><pre>e f</pre>", '<!-- g -->\n<p class="a  b">\n c\n d<br />\n</p>\n<pre>e f</pre>', "<p class='a b'>c d<br></p><pre>e  f</pre>"),
    ("html", "<script>f('a')</script>", '<script>\n f("a"); // b\n</script>', "<script>f('b')</script>"),
    ("vue", "<script>f('a')</script><template><p :b=\"c\">d e</p></template>", '<script>\n f("a"); // g\n</script>\n<template>\n <!-- h -->\n <p\n :b="c"\n>d\n e</p>\n</template>', "<script>f('a')</script><template><p :b=\"x\">d e</p></template>"),
    ("svelte", "<script>function f() { g() }</script>{f()}", "<script>\n function f() {\n g();\n }\n</script>\n\n{ f() }", "<script>function f() { h() }</script>{f()}"),
    ("astro", "---\nconst a = 'b'\n---\n<p>{a}</p>", '---\n// c\nconst a = "b";\n---\n\n<p>\n {a}\n</p>', "---\nconst a = 'b'\n---\n<b>{a}</b>"),
    ("css", "a .b{color:#FFF;top:-.5em}", "/* c */\na .b {\n color: #fff;\n top: -0.5em;\n}", "a.b{color:#FFF;top:-.5em}"),
    ("markdown", "# A\n* b *c*\n* d\n```\ne f\n```", "# A\n\n<!-- g -->\n- b\n  _c_\n- d\n\n```\ne f\n```\n", "# A\n* b *c*\n  * d\n```\ne f\n```", "# A\n* b *c*\n* d\n```\ne  f\n```"),
    ("json", '{"a":[1,"b c"]}', '{\n // d\n "a": [1, "b c"]\n}', '{"a":[1,"b  c"]}'),
    ("yaml", "a:\n b: '1'\nc: |\n d # e\n", '# f\na:\n    b: "1" # g\nc: |\n    d # e\n', "a:\nb: '1'\nc: |\n d # e\n", "a:\n b: 1\nc: |\n d # e\n", "a:\n b: '1'\nc: |\n d # f\n"),
    ("toml", "[a]\nb=['c',1]", '# d\n[a]\nb = [\n "c", # e\n 1,\n]\n', "[a]\nb=['c ',1]"),
]  # fmt: skip


def hash_file(text: str, language: str) -> dict[str, str | None]:
    source = normalize_source(text.encode())
    hasher = CodeHasher(source, language)
    return {unit.qualified_name: hasher.hash_unit(unit) for unit in lower_file(source, language).units}


@pytest.mark.parametrize("case", CASES, ids=lambda case: case[0])
def test_only_a_change_of_meaning_changes_the_hash(case: tuple[str, ...]) -> None:
    language, text, formatted, *changed = case

    original = hash_file(text, language)

    assert original == hash_file(formatted, language) == hash_file(formatted.replace("\n", "\r\n"), language)
    assert original[""] not in [hash_file(one, language)[""] for one in changed]


def test_every_language_has_a_case() -> None:
    assert set(LANGUAGES) == {case[0] for case in CASES}


@pytest.fixture
def memory(repository: Repository, monkeypatch: pytest.MonkeyPatch) -> Iterator[SyncCortex]:
    monkeypatch.chdir(repository.write({"billing.py": CHARGE}).commit().root)
    with cortex.open(repository.home.settings.db, **OPTIONS) as opened:
        yield opened


def read_states(memory: SyncCortex, fact: str) -> list[str]:
    return [anchor.state for anchor in memory.show(fact).anchors]


def test_a_reformatted_unit_and_its_file_stay_fresh(repository: Repository, memory: SyncCortex) -> None:
    fact = memory.store("Payments are retried", at=["billing.py:charge", "billing.py"])

    for text, states in [
        (FORMATTED, ["fresh", "fresh"]),
        (FORMATTED.replace("def charge", "def bill"), ["moved", "stale"]),
        (FORMATTED.replace("=3", "=5"), ["stale", "stale"]),
        (CHARGE.replace("'''a\n", "'''a\n\n"), ["stale", "stale"]),
    ]:
        repository.write({"billing.py": text})
        assert states == read_states(memory, fact.id)
    repository.write({"billing.py": FORMATTED})
    assert memory.audit().findings == []
    assert memory.revise(fact.id, confirm=True).revision == fact.revision


def test_reformatting_is_recognized_without_the_cited_text(
    repository: Repository, memory: SyncCortex, monkeypatch: pytest.MonkeyPatch
) -> None:
    fact = memory.store("Payments are retried", at=["billing.py:charge"]).id
    monkeypatch.setattr(UnitReader, "_list_blobs", lambda *_: [])

    repository.write({"billing.py": FORMATTED})

    assert read_states(memory, fact) == ["fresh"]


@pytest.mark.parametrize("code_hash", [{}, {"code_hash": "of another grammar"}])
def test_an_older_anchor_is_compared_with_the_cited_text(
    repository: Repository, memory: SyncCortex, code_hash: dict[str, str]
) -> None:
    [record] = (memory.store("Retried", at=["billing.py:charge"]).meta or {})["cortex.anchors"]
    del record["code_hash"]
    fact = memory.store("Payments are retried", meta={"cortex.anchors": [record | code_hash]}).id

    for text, state in [(f"{CHARGE}x = 1\n", "fresh"), (FORMATTED, "fresh"), (CHARGE.replace("=3", "=5"), "stale")]:
        repository.write({"billing.py": text})
        assert read_states(memory, fact) == [state]
