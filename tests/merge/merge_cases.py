"""Merge cases in every language. `«base¦ours¦theirs¦merged»` marks where the versions differ.

Without a fourth text, the merged one is that of the side that changed, or else ours followed by theirs.
"""

import re


def expand(case: str) -> tuple[bytes, bytes, bytes, bytes]:
    def choose(match: re.Match[str], version: int) -> str:
        base, ours, theirs, *merged = match[1].split("¦")
        return [base, ours, theirs, *merged, theirs if ours == base else ours if theirs == base else ours + theirs][
            version
        ]

    base, ours, theirs, merged = (re.sub("(?s)«(.*?)»", lambda m, v=v: choose(m, v), case).encode() for v in range(4))
    return base, ours, theirs, merged


# The name ends in the suffix of the language.
MERGING = {
    "imports.py": "import a\n«¦import b\n¦import c\n»",
    "imported names.py": "from m import a«¦, b¦, c»\n",
    "comments stay on their lines.py": "from m import (\n    a,  # first\n«¦    b,  # noqa\n¦    c,\n»)\n",
    "exports.py": '__all__ = ["a"«¦, "b"¦, "c"»]\n',
    "methods.py": "class A:\n    x = 1\n«¦\n    # why\n    def b(self):\n        pass\n¦\n    @property\n    def c(self):\n        pass\n»",
    "attribute docstrings.py": 'class A:\n    x = 1\n    """x"""\n«¦    y = 2\n    """y"""\n¦    z = 3\n    """z"""\n»',
    "keyword arguments.py": "def f():\n    return g(a, x=1«¦, y=2¦, z=3»)\n",
    "dictionary.py": 'D = {\n    "a": «1¦2¦1»,\n    "b": «1¦1¦3»,\n}\n',
    "signature and body.py": "def f(a«¦, b=0¦»):\n    return a«¦¦ + 1»\n",
    "renamed and edited.py": "def «load¦read¦load»(path):\n    return open(path«¦¦, 'rb'»).read()\n",
    "moved and edited.py": "«¦def b():\n    return 2\n\n\n¦¦def b():\n    return 22\n\n\n»def a():\n    x = 1\n    return x\n\n\n«def b():\n    return 2\n\n\n¦¦def b():\n    return 22\n\n\n¦»def c():\n    return 3\n",
    "constant deleted, import added.py": "import asyncio\n«¦¦\nfrom lib import (\n    a,\n    b,\n)\n»«\nN = 1\n¦¦\nN = 1\n»\n\ndef main():\n    return «0¦0¦a + b»\n",
    "two methods edited.py": 'class S:\n    def __init__(self, s):\n        self.d = {\n            **{c: 1 for c in s},\n        }\n        """doc"""\n«¦        self.q = []\n¦»\n    async def run(self, x):\n        return E(«¦¦x»)\n',
    "assignment near a change.py": "def f():\n    a = «1¦1¦10»\n    b = 2\n«¦    c = 3\n¦»    return a«¦ + c¦»\n",
    "wrapped and edited.py": "def f():\n«¦    if x:\n    ¦»    a = 1\n«¦    ¦»    b = «2¦2¦3»\n    return a\n",
    "added by both in two places.py": "«¦def k():\n    pass\n¦»def a():\n    return 1\ndef b():\n    return 2\n«¦¦def k():\n    pass\n¦»",
    "import stays above code.py": "import a\n«¦X = 1\n¦import b\n¦import b\nX = 1\n»",
    "future import stays first.py": "«¦import b\n¦from __future__ import annotations\n¦from __future__ import annotations\nimport b\n»import a\n",
    "required field stays first.py": "@dataclass\nclass A:\n    x: int\n«¦    y: int = 0\n¦    z: int\n¦    z: int\n    y: int = 0\n»",
    "name only in text.py": "«import os\n¦¦import os\n»import a\n\nx = 1«¦¦ + a.os + len('os')  # os»\n",
    "blank line beside an edit.py": "a = «1¦2¦1»\n\n«¦¦\n»b = 1\n",
    "crlf.py": "a = «1¦1¦2»\r\nb = 2\r\nc = «3¦4¦3»\r\n",
    "no last newline.py": "a = «1¦1¦2»\nb = 2\nc = «3¦4¦3»",
    "wrapped and edited.js": "function f() {\n«¦  if (x) {\n  ¦»  a(1);\n«¦  ¦»  b(«2¦2¦7»);\n«¦  }\n¦»  return 3;\n}\n",
    "object.js": "module.exports = {\n  a: 1«¦,\n  b() {}¦,\n  c»\n};\n",
    "members.js": "class A {\n  x = 1;\n«¦  y = 2;\n¦  z() {}\n»}\n",
    "laid out anew.js": "const o = «{a: 1, b: 2}¦{\n  a: 1,\n  b: 2\n}¦{a: 1, b: 2, c: 3}¦{\n  a: 1,\n  b: 2,\n  c: 3\n}»;\n",
    "imports and union.ts": 'import { a«¦, b¦, c» } from "m";\ntype T = A | B«¦ | C¦ | D»;\n',
    "interface and enum.ts": "export interface I {\n  a: string;\n«¦  b(): void;\n¦  c?: number;\n»}\nenum E { A«¦, B¦, C» }\n",
    "attributes.tsx": 'const v = <B a="1"«¦ b="2"¦ c={3}» />;\n',
    "imports and fields.go": 'package a\n\nimport (\n\t"a"\n«¦\t"b"\n¦\t"c"\n»)\n\ntype T struct {\n\tA int\n«¦\tB int\n¦\tC int\n»}\n',
    "methods of two types.go": "package a\n\nvar v = T{A: 1«¦, B: 2¦, C: 3»}\n«¦\nfunc (a *A) Run() {}\n¦\nfunc (b *B) Run() {}\n»",
    "return and code after it.go": "package a\n\nfunc f() {\n\ta()\n«¦\treturn\n¦»\tb()\n«¦¦\tc()\n»}\n",
    "enum.rs": "enum E {\n    A,\n«¦    B,\n¦    C,\n»}\n",
    "attributes of fields.rs": "struct S {\n    #[serde(skip)]\n    a: u8,\n«¦    #[serde(default)]\n    b: u8,\n¦    #[serde(default)]\n    c: u8,\n»}\n",
    "derive and use.rs": "use m::{a«¦, b¦, c»};\n\n#[derive(Debug«¦, Clone¦, serde::Serialize»)]\nstruct S;\n",
    "impls and bounds.rs": "fn f<T: A«¦ + B¦ + C»>(t: T) {}\n«¦\nimpl A for S {}\n¦\nimpl B for S {}\n»",
    "module in another path.rs": "«use std::io;\n¦¦use std::io;\n»use std::fmt;\n«¦¦use std::io::Read;\n\nfn f() -> std::io::Error {}\n»",
    "overloads.java": "import a.A;\n«¦import a.B;\n¦import a.C;\n»\nclass X {\n  void f() {}\n«¦  void f(int a) {}\n¦  void f(long a) {}\n»}\n",
    "modifiers and throws.java": "class X implements A«¦, B¦, C» {\n  public«¦ static¦ final» void f()«¦ throws A¦ throws B¦ throws A, B» {}\n}\n",
    "enum with methods.java": "enum E {\n  A«¦,\n  B¦,\n  C»;\n\n  void f() {}\n}\n",
    "wildcard replaces import.java": "import java.util.«List¦*¦List»;\n\nclass X {\n  List a;\n«¦¦  List b;\n»}\n",
    "includes and enum.c": "#include <a.h>\n«¦#include <b.h>\n¦#include <c.h>\n»\nenum e {\n  A«¦,\n  C¦,\n  D»\n};\n",
    "designators.c": "struct s v = { .a = 1«¦, .b = 2¦, .c = 3» };\n",
    "members.cpp": "namespace n {\nclass A {\npublic:\n  void a();\n«¦  void b(int x);\n¦  void b(char x);\n»};\n}\n",
    "inside an include guard.h": "#ifndef A_H\n#define A_H\n\nint a(void);\n«¦int b(void);\n¦int c(void);\n»\n#endif\n",
    "members.cs": "using A;\n«¦using B;\n¦using C;\n»namespace N {\n  class X {\n    int a;\n«¦    int B { get; }\n¦    void C() {}\n»  }\n}\n",
    "members.php": "<?php\nuse A\\A;\n«¦use A\\B;\n¦use A\\C;\n»class X {\n  private $a;\n«¦  const B = 1;\n¦  function c() {}\n»}\n",
    "members.kt": "import a.A\n«¦import a.B\n¦import a.C\n»\nclass X {\n    val a = 1\n«¦    fun b() = 2\n¦    val c = 3\n»}\n",
    "methods.rb": "class X\n  def a\n    1\n  end\n«¦\n  def b\n    2\n  end\n¦\n  def self.c\n    3\n  end\n»end\n",
    "keys.json": '{\n  "d": {\n    "a": 1«¦,\n    "b": 2¦,\n    "c": 3»\n  }\n}\n',
    "empty object.json": '{«¦"a": 1¦"b": 2¦"a": 1, "b": 2»}\n',
    "keys.yaml": "top:\n  a: 1\n«¦  b:\n    - 2\n¦  c: 3\n»",
    "objects in a list.yaml": "steps:\n«¦  - run: x\n¦»  - run: a\n  - run: b\n«¦¦  - run: y\n»",
    "dependencies.toml": '[project]\ndependencies = ["a"«¦, "b"¦, "c"»]\n«¦x = 1\n¦y = 2\n»',
    "key stays outside a new table.toml": "a = 1\n«¦[t]\nb = 2\n¦c = 3\n¦c = 3\n[t]\nb = 2\n»",
    "attributes.html": '<div>\n<p id="a"«¦ class="b"¦ title="c"»>text</p>\n</div>\n',
    "elements.html": '<ul>\n«¦<li id="x">x</li>\n¦»<li id="a">a</li>\n«¦¦<li id="y">y</li>\n»</ul>\n',
    "lines.css": "a { color: «red¦blue¦red»; }\n\nb { color: «red¦red¦green»; }\n",
    "lines.sh": "echo «a¦b¦a»\n\necho «c¦c¦d»\n",
    "lines.md": "# «A¦B¦A»\n\n«c¦c¦d»\n",
    "lines.sql": "SELECT «1¦2¦1»;\n\nSELECT «3¦3¦4»;\n",
    "lines.txt": "«a¦b¦a»\n\n«c¦c¦d»\n",
}

# Conflicts in which both edits fit.
PROPOSING = {
    "adjacent statements.py": "def f():\n    a = g(«1¦2¦1»)\n    b = h(«3¦3¦4»)\n",
    "two arguments.py": "def f():\n    return g(«a¦x¦a», b, «c¦c¦y»)\n",
    "two operands.js": "function f() {\n  return «a¦x¦a» + «b¦b¦y»;\n}\n",
    "callee and argument.java": "class A {\n  void f() {\n    log.«info¦warn¦info»(«1¦1¦2»);\n  }\n}\n",
}

_BLOCK = "".join(f"    check_the_precondition_number({n})\n" for n in range(4))

CONFLICTING = {
    "function added in two places.ts": "function a() {}\n«¦function key(i) { return i.id; }\n¦»function b() {}\n«¦¦function key(i) { return i.name; }\n»",
    "renamed and newly called.py": "def «load¦read¦load»(p):\n    return open(p)\n\n\ndef main():\n    «load¦read¦load»(1)\n«¦¦\n\ndef extra():\n    return load(2)\n»",
    "import removed and used.py": "«import os\n¦¦import os\n»import sys\n«¦¦\n\ndef h():\n    return os.sep\n»",
    "import removed and used.java": "«import a.List;\n¦¦import a.List;\n»\nclass X {\n«¦¦  List b;\n»}\n",
    "import removed and used.go": 'package a\n\nimport (\n\t"a"\n«\t"net/url"\n¦¦\t"net/url"\n»)\n«¦¦\nvar u = url.Parse("")\n»',
    "import removed and used.rs": "use m::{«A, ¦¦A, »B};\n\nfn f() {}\n«¦¦fn g(a: A) {}\n»",
    "import removed and used.php": "<?php\n«use A\\B;\n¦¦use A\\B;\n»\nf();\n«¦¦new B();\n»",
    "import removed and used.tsx": '«import { B } from "b";\n¦¦import { B } from "b";\n»\nf();\n«¦¦const v = <B />;\n»',
    "constant removed and used as an operand.py": "«N = 1\n¦¦N = 1\n»\nf()\n«¦¦g(N + 1)\n»",
    "parameter removed and used.py": "def f(a«, b¦¦, b»):\n    x = a\n\n    return x«¦¦ + b»\n",
    "method deleted and called.java": "class A {\n«  void a() {}\n\n¦¦  void a() {}\n\n»  void b() {«¦¦ a(); »}\n}\n",
    "wildcard dropped.py": "import a\n«from b import *\n¦¦from b import *\n»«¦¦X = thing\n»",
    "statements appended.py": "def f():\n    a()\n«¦    b()\n¦    c()\n»",
    "key added in two places.json": '{\n«¦ "x": 1,\n¦» "a": 1,\n "b": 2,\n "c": 3«¦¦,\n "x": 2»\n}\n',
    "keyword added in two places.py": "def f():\n    g(\n«¦        x=1,\n¦»        a=1,\n«¦¦        x=2,\n»    )\n",
    "local declared twice.js": "function f() {\n«¦  const x = 1;\n¦»  a();\n«¦¦  const x = 2;\n»}\n",
    "object added in two places.yaml": "«¦- run: x\n¦»- run: a\n«¦¦- run: x\n»",
    "lines added in two places.py": f"def f():\n«¦{_BLOCK}¦»    a()\n«¦¦{_BLOCK}»",
    "iota.go": "package a\n\nconst (\n\tA = iota\n\tB\n«¦\tC\n¦\tD\n»)\n",
    "constant redefined.py": "X = 1\n«¦Y = X + 1\n¦X = 5\n»\nprint(X)\n",
    "attribute redefined.py": "class A:\n    x = 1\n«¦    y = x\n¦    x = 2\n»",
    "line added at the edge of a wrapper.py": "def f():\n«¦    try:\n    ¦»    a = 1\n«¦    ¦»    b = 2\n«¦    finally:\n        c()\n¦    d = 3\n»    return a\n",
    "cascade.css": "a { color: red; }\n«¦a { color: blue; }\n¦a { color: green; }\n»",
    "arguments appended.py": "f(a«¦, b¦, c»)\n",
    "decorators.py": "«¦@x\n¦@y\n»def f():\n    pass\n",
    "operator and operand.js": "function f(){\n  if (a «&&¦||¦&&» «¦¦!»b) g();\n}\n",
    "spaces in a string.py": 'x = "a«¦ ¦» b«¦¦ »"\n',
    "arguments swapped and renamed.py": "def f(a, «b¦b¦c»):\n    return g(«a, b¦b, a¦a, c»)\n",
    "default exports.js": "const a = 1;\n«¦export default a;\n¦export default 5;\n»",
    "guard and edit.py": "def f(x):\n«¦    if x is None:\n        return 0\n¦»    return x.«a¦a¦b»\n",
    "line replaced and used.py": "def f():\n    «x = a()¦x = a()\n    use(x)¦y = other(thing, 3)»\n    return 1\n",
    "tests with one name.py": "«¦def test_x():\n    assert 1\n\n\n¦»def test_a():\n    pass\n«¦¦\n\ndef test_x():\n    assert 2\n»",
    "match arms.rs": "fn f(x: u8) -> u8 {\n    match x {\n        1 => 1,\n«¦        2 => 2,\n¦        3 => 3,\n»        _ => 0,\n    }\n}\n",
    "imports bind one name.go": 'package a\n\nimport (\n\t"a"\n«¦\t"x/log"\n¦\t"y/log"\n»)\n',
    "imports bind one name.py": "import a\n«¦from x import log\n¦from y import log\n»",
    "imports bind one name.ts": 'import {a} from "a"\n«¦import {log} from "x"\n¦import {log} from "y"\n»',
    "imports bind one name.java": "import a.A;\n«¦import x.Log;\n¦import y.Log;\n»class X {}\n",
    "imports bind one name.rs": "use a::A;\n«¦use x::{B, Log};\n¦use y::Log;\n»",
    "items appended.yaml": "a:\n  - x\n«¦  - y\n¦  - z\n»b: 1\n",
    "added with other nesting.py": "x = 1\n«¦def f():\n    if a:\n        b()\n        c()\n¦def f():\n    if a:\n        b()\n    c()\n»",
    "added with other nesting.yaml": "x: 1\n«¦a:\n  b:\n  c: 1\n¦a:\n  b:\n    c: 1\n»",
    "indented anew and extended.yaml": "top:\n«¦  ¦»  a: 1\n«¦  ¦»  b:\n«¦¦  c: 3\n»",
    "positional initializer.c": "int v[] = { a«¦, b¦, c» };\n",
    "enum members with one value.ts": "enum E { A = 1«¦, B = 2¦, C = 2» }\n",
    "enum members with one value.py": "class E(Enum):\n    A = 1\n«¦    B = 2\n¦    C = 2\n»",
    "spread and attribute.tsx": 'const v = <B a="1"«¦ {...rest}¦ c="3"» />;\n',
    "private section and method.rb": "class X\n  def a; end\n«¦  private\n  def b; end\n¦  def c; end\n»end\n",
    "private section and method.cpp": "struct A {\n  void a();\n«¦private:\n  void b();\n¦  void c();\n»};\n",
    "visibility.java": "class X {\n  «protected¦public¦private» void f() {}\n}\n",
    "deleted and changed.kt": "fun a() = 1\n«fun b() = 2\n¦¦fun b() = 3\n»",
    "deleted and changed.cs": "class X {\n  int a;\n«  int b = 1;\n¦¦  int b = 2;\n»}\n",
    "replaced differently.py": "import «json¦ujson¦orjson»\n",
    "body emptied.py": "def f():\n«    a()\n¦¦    a()\n»    # note\n«    b()\n¦    b()\n¦»\n\nf()\n",
    "code would land in a comment.java": "class X {\n  int a;«¦ // why¦ int b;»\n}\n",
    "value.toml": '[p]\nversion = "«1¦2¦3»"\n',
    "entries appended.md": "- a\n«¦- b\n¦- c\n»",
    "commands appended.sh": "a\n«¦b\n¦c\n»",
}
