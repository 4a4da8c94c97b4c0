"""Changes that would merge into valid and wrong code, their harmless neighbours, and lock files."""

import pytest
from tests.code.merge.merge_cases import expand

from cortex.code.merge.file import merge_file


def append(head: str, ours: str, theirs: str, tail: str = "") -> str:
    return f"{head}«¦{ours}¦{theirs}»{tail}"


def add_handlers(first: str, second: str) -> str:
    return append("app = App()\n", f"@app.{first}\ndef a(): ...\n", f"@app.{second}\ndef b(): ...\n")


MISFITS = {
    "one route.py": add_handlers('get("/health")', "get('/health', tags=[])"),
    "shadowed route.py": add_handlers('get("/users/{uid}")', 'get("/users/me")'),
    "error handlers.py": add_handlers("errorhandler(404)", "errorhandler(404)"),
    "routes.ts": append("class C {\n  x = 1;\n", "  @Get(':id')\n  a() {}\n", "  @Get('me')\n  b() {}\n", "}\n"),
    "routes.java": append("class C {\n", '  @GetMapping("/a")\n  void a() {}\n', '  @GetMapping("/a")\n  void b() {}\n', "  int x;\n}\n"),
    "routes.cs": append("class C {\n  int x;\n", '  [HttpGet("a")]\n  void A() {}\n', '  [HttpGet("a")]\n  void B() {}\n', "}\n"),
    "route calls.js": append("let x;\n", 'function a(app) { app.get("/u/:id", f); }\n', "function b(r) { r.get('/u/me', g); }\n"),
    "route calls.go": append("package a\n", '\nfunc a(r *E) { r.GET("/x", f) }\n', '\nfunc b(r *E) { r.GET("/x", g) }\n'),
    "routes.php": append("<?php\nclass C {\n  const A = 1;\n", '  /** @Route("/x") */\n  function a() {}\n', '  /** @Route("/x") */\n  function b() {}\n', "}\n"),
    "commands.py": add_handlers("command()", 'command("a")'),
    "flags.py": append("x = 1\n", 'def a(p):\n    p.add_argument("-v", "--verbose")\n', 'def b(p):\n    p.add_argument("-v")\n'),
    "bits.rs": append("const A: u8 = 1;\n", "const B: u8 = 1 << 3;\n", "const C: u8 = 8;\n"),
    "quoted.yaml": append("a:\n  image: a\n", 'b:\n  ports: ["80:80"]\n', 'c:\n  ports: ["80:80"]\n'),
    "renames.rs": append("struct S {\n    x: u8,\n", '    #[serde(rename = "e")]\n    a: u8,\n', '    #[serde(rename = "e")]\n    b: u8,\n', "}\n"),
    "fields.py": append("@dataclass\nclass P:\n    x: int\n", "    y: int = 0\n", "    z: str = ''\n"),
    "fields.go": 'package a\n\ntype P struct {\n\tX int\n«¦\tY int\n¦\tZ int\n»}\n\nvar p = P{1«¦, 2¦, 2»}\n',
    "codes.py": append("E_IO = 102\n", "E_TIMEOUT = 103\n", "E_LOCKED = 103\n"),
    "codes.java": "enum S {\n  NEW(2)«¦,\n  SENT(3)¦,\n  LOST(3)»;\n}\n",
    "codes.kt": "enum class S(val c: Int) {\n    NEW(2),\n«¦    SENT(3),\n¦    LOST(3),\n»}\n",
    "codes.rs": append("const A: u8 = 1;\n", "const B: u8 = 0x10;\n", "const C: u8 = 16;\n"),
    "codes.rb": append("A = 1\n", "B = 7\n", "C = 7\n"),
    "codes.php": append("<?php\nclass E {\n  const A = 1;\n", "  const B = 7;\n", "  const C = 7;\n", "}\n"),
    "ports.yaml": append("a:\n  port: 80\n", "b:\n  port: 81\n", "c:\n  port: 81\n"),
    "tags.go": append("package a\n\ntype U struct {\n\tID int\n", '\tA string `json:"email"`\n', '\tB string `json:"email,omitempty"`\n', "}\n"),
    "schema.go": append("package a\n\nconst SchemaVersion = «2¦3¦3»\n\nfunc old() {}\n", "\nfunc addEmail() {}\n", "\nfunc addPhone() {}\n"),
    "renamed key.py": 'D = {"«host¦server¦host»": "a"}\n«¦¦def f():\n    return D["host"]\n»',
    "renamed key.js": "const d = { «host¦server¦host»: 5 };\n«¦¦function f() { return d.host; }\n»",
    "parameter.py": "def f(a«¦, b¦»):\n    return a\n«¦¦\n\ndef g():\n    return f(1)\n»",
    "parameter.go": "package a\n\nfunc f(a«¦, b¦» int) {}\n«¦¦\nfunc g() { f(1) }\n»",
    "parameter.java": "class A {\n  void f(int a«¦, int b¦») {}\n«¦¦  void g() { f(1); }\n»}\n",
    "parameter.ts": "export function f(a: A«¦, b: B¦») {}\n«¦¦function g() { f(1); }\n»",
}  # fmt: skip
HARMLESS = {
    "two verbs.py": add_handlers('get("/a")', 'post("/a")'),
    "two routes.py": add_handlers('get("/users/{uid}")', 'get("/orders/new")'),
    "codes.py": append("E_IO = 102\n", "E_TIMEOUT = 103\n", "E_LOCKED = 104\n"),
    "own routers.go": append(
        "package a\n", '\nfunc a() { r := New(); r.GET("/", f) }\n', '\nfunc b() { r := New(); r.GET("/", g) }\n'
    ),
    "requests.py": append("x = 1\n", 'def a(c):\n    c.get("/x", timeout=1)\n', 'def b(c):\n    c.get("/x")\n'),
    "bits.rs": append("const A: u8 = 1;\n", "const B: u8 = 1 << 3;\n", "const C: u8 = 1 << 4;\n"),
    "named fields.py": append("@dataclass(kw_only=True)\nclass P:\n    x: int\n", "    y: int\n", "    z: int\n"),
    "optional parameter.py": "def f(a«¦, b=2¦»):\n    return a\n«¦¦\n\ndef g():\n    return f(1)\n»",
    "package.json": '{"dependencies": {\n"a": "1"«¦,\n"b": "^2.0.0"¦,\n"c": "^2.0.0"»\n}}\n',
}


@pytest.mark.parametrize("name", MISFITS)
def test_additions_that_do_not_fit_conflict(name: str) -> None:
    base, ours, theirs, _ = expand(MISFITS[name])

    for sides in ((ours, theirs), (theirs, ours)):
        assert merge_file(base, *sides, name).conflicts


@pytest.mark.parametrize("name", HARMLESS)
def test_similar_additions_that_fit_merge(name: str) -> None:
    base, ours, theirs, merged = expand(HARMLESS[name])

    assert merged == merge_file(base, ours, theirs, name).content


@pytest.mark.parametrize(
    ("path", "command"),
    [("web/package-lock.json", "npm install"), ("pnpm-lock.yaml", "pnpm"), ("packages.lock.json", "dotnet restore")],
)
def test_a_lock_file_conflict_names_the_command(path: str, command: str) -> None:
    base, ours, theirs, _ = expand('{\n«¦"b": 2,\n¦"c": 3,\n»"a": 1\n}\n')

    assert command in merge_file(base, ours, theirs, path).conflicts[0].reason
