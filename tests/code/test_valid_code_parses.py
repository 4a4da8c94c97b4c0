"""Valid code that a grammar rejects is indexed without syntax errors, and real errors are still reported."""

from collections.abc import Iterator

import pytest

from cortex.code.answers import questions as ask
from cortex.code.languages.registry import lower_file
from repositories import CodeHome, Repository

VALID = [
    ("typescript", 'const a = await load<typeof import("./sum")>()'),
    ("typescript", 'const a = await load<\n  typeof import("./sum")\n>("./sum")'),
    ("typescript", 'let a: keyof import("./x").T, b: import("./x").T<string>[]'),
    ("typescript", "const a = sql<Row[]>`select`, b = styled.div<{\n  a: () => void;\n}>`x`"),
    ("typescript", 'export * from "y" with { type: "json" }'),
    ("typescript", "abstract class A { abstract override readonly x: 1; static accessor y = 1 }"),
    ("typescript", "interface A { abstract: boolean; b: [symbol: 1]; c: (any) => void }"),
    ("typescript", 'declare module "a" {\n  global { var x: 1 }\n  export default function (a: 1): void;\n}'),
    ("typescript", "[, a as T] = f()"),
    ("tsx", 'const a = b && <a href="x?a=1&b=2">Tom & Jerry &amp; more</a>'),
    ("javascript", 'import a from "a" assert { type: "json" }\nexport { a as null }'),
    ("java", "interface N { Object fetch(String name, Object @Opt ... args); int f(int @a.B(x = 1) @C... d); }"),
    ("java", "class A { void f() { switch (o) { case A.B(int x) -> g(); case final C c -> h(); } } }"),
    ("java", "import module java.base;\nclass A { A(int x) { g(x); super(x); } }"),
    ("csharp", "class A { int F(bool async) => async ? G(async) : H(async: false); }"),
    ("rust", 'unsafe extern "C" { pub safe fn f(); }\nfn g(a: impl async Fn()) { try!(a); }'),
    ("rust", "fn f() { let S { #[cfg(a)] x, .. } = g(); }"),
    ("rust", "macro_rules! m { ( $ ty: ident ) => { impl A for $ty {} }; }"),
    ("php", "<?php class A { function __construct(public private(set) int $a) {} }"),
    ("python", "class A[T: int = str, U = list[int]]: pass\ndef f[T = int](a: T, B = 1): pass"),
    ("go", "package a\nfunc f() { p := new(g(1)) }"),
    ("c", "MAYBE(static int peek(int fd)) { return fd; }\nMAYBE(struct a* top(void));"),
    ("c", "static DWORD WINAPI run(void* a) { return container_of(a, struct b, c)->d; }"),
    ("c", "typedef BOOL (PASCAL *Accept)(int a);\nDECLARE(a)\nDECLARE(b)\nint c;"),
    ("c", "#define A(b) \\\n  do { /* one \\\n  two */ \\\n  f(b); } while (0)\nint c;"),
]
FILES = {
    "sum.ts": "export function add() {}",
    "mock.ts": 'async function load<T>(a?: string) {}\nasync function bare() { await load<typeof import("./sum")>() }\n'
    'async function named() {\n await load<typeof import("./sum")>("./sum") }',
    "N.java": "interface N {\n Object fetch(String name, Object @Opt ... args);\n}\n"
    'class User { Object go(N n) { return n.fetch("a", 1, 2); } }',
    "peek.c": """MAYBE(static int peek(int fd)) { return fd; }
int fast(int a) { return a; }
int slow(int a) { return a; }
int go(void) {
  return peek(1) +
#ifdef FAST
    fast(1);
#else
    slow(1);
#endif
}
""",
    "Pen.cs": """public interface IPen {
    IPen Tint(int a)
#if MODERN
    { return Tools.InBody(this); }
#else
    ;
#endif
    IPen Tint(string a)
#if OLD
    ;
#elif MODERN
    => Tools.InSecond(this);
#else
    { return Tools.InThird(this); }
#endif
    void Lift();
}
class Tools
#if MODERN
    : IDisposable
#else
    : Object
#endif
{
    public static IPen InBody(IPen p) => p;
    public static IPen InSecond(IPen p) => p;
    public static IPen InThird(IPen p) => p;
    Tools Chained() => this;
    bool First() => true;
    bool Other() => true;
    bool Opposite() => true;
#if SPAN
    void Draw(IPen pen, Span<int> a)
#else
    void Draw(IPen pen, int[] a)
#endif
    {
        if (a == null ||
#if SPAN
            First()
#else
            Other()
#endif
        ) pen.Lift();
        var b = this
#if SPAN
            .First();
#else
            .Chained();
#endif
        var c =
#if SPAN
            First();
#endif
#if !SPAN
            Opposite();
#endif
    }
}
""",
}


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Repository]:
    with CodeHome(tmp_path_factory.mktemp("home")) as home:
        yield Repository(tmp_path_factory.mktemp("project"), home).write(FILES)


@pytest.mark.parametrize(("language", "code"), VALID)
def test_valid_code_has_no_syntax_error(language: str, code: str) -> None:
    assert lower_file(f"{code}\n".encode(), language).error_lines == []


@pytest.mark.parametrize(("language", "code"), VALID)
def test_a_real_error_after_valid_code_is_reported(language: str, code: str) -> None:
    assert lower_file(f"{code}\n) = = ;\n".encode(), language).error_lines


@pytest.mark.parametrize(
    ("name", "callers"),
    [
        ("load", [("bare", [2]), ("named", [4])]),
        ("fetch", [("go", [4])]),
        ("peek", [("go", [5])]),
        ("fast", [("go", [7])]),
        ("slow", [("go", [9])]),
        ("InBody", [("Tint", [4])]),
        ("InSecond", [("Tint", [12])]),
        ("InThird", [("Tint", [14])]),
        ("IPen.Lift", [("Draw", [44])]),
        ("Other", [("Draw", [42])]),
        ("Chained", [("Draw", [49])]),
        ("Opposite", [("Draw", [56])]),
    ],
)
def test_calls_are_found_at_their_lines(project: Repository, name: str, callers: list[tuple[str, list[int]]]) -> None:
    report = project.ask(ask.FindCallers(name=name))

    assert callers == [(one.name, one.at_lines) for one in report.callers or () if one.certainty == "certain"]
    assert report.unparsed == []


def test_an_imported_type_argument_is_a_dependency(project: Repository) -> None:
    assert [one.target for one in project.ask(ask.ListDependencies(path="mock.ts")).dependencies] == ["sum.ts"]


def test_an_error_in_a_later_branch_is_reported() -> None:
    code = "class A {\n int F()\n#if X\n => 1;\n#else\n => 1 + * / ;\n#endif\n}\n"

    assert lower_file(code.encode(), "csharp").error_lines == [6]


def test_a_missing_semicolon_in_c_is_reported() -> None:
    assert lower_file(b"void f(void) {\n  g(1)\n  h(2);\n}\n", "c").error_lines == [2]
