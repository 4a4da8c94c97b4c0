"""A new call that no longer fits a signature stops the merge, in every language, and can be accepted."""

import pytest
from tests.code.merge.merge_cases import expand
from tests.code.sessions.shop import list_conflicts, merge, start
from tests.repositories import Repository

from cortex.code.sessions.jobs import ResolveConflict

# The suffix, the changed file and the calling file. `N` is replaced by the case's number, and `@` by a call.
PYTHON = "py", "def fN(%s):\n    return 1\n", "from AN import fN\n\n@\n"
METHOD = "py", "class CN:\n    def m(self, %s): ...\n", "from AN import CN\n\nc = CN()\n@\n"
SCRIPT = "export function fN(%s) {}\n", 'import { fN } from "./AN";\n@;\n'
GO = "go", "package p\n\nfunc fN(%s) {}\n", "package p\n\nfunc gN() { @ }\n"
JAVA = "java", "class AN { %s }\n", "class BN { void g() { @; } }\n"
CSHARP = "cs", "class AN { public static void F(%s) {} }\n", "class BN { void G() { AN.@; } }\n"
KOTLIN = "kt", "package p\n\nfun fN(%s) {}\n", "package p\n\nfun gN() { @ }\n"
RUST = "rs", "pub struct T;\nimpl T { pub fn m(%s) {} }\n", "use crate::AN::T;\nfn g(t: T) { @; }\n"
PHP = "php", "<?php\nfunction fN(%s) {}\n", "<?php\nrequire 'AN.php';\n@;\n"
RUBY = "rb", "class CN\n  def %s\n  end\nend\n", 'require_relative "AN"\nCN.@\n'
C = "h", "static int fN(%s) { return 1; }\n", '#include "AN.h"\nstatic int gN(void) { return @; }\n'
CPP = "hpp", "inline int fN(%s) { return 1; }\n", '#include "AN.hpp"\ninline int gN() { return @; }\n'

# The language, the change to the parameters, a call that it breaks and a call that still fits.
CASES = [
    (PYTHON, "a«, b=1¦¦»", "fN(1, 2)", "fN(1)"),
    (PYTHON, "a, «b¦c¦»", "fN(\n    1,\n    b=2,\n)", "fN(1, 2)"),
    (PYTHON, "a, «¦*, ¦»b", "fN(1, 2)", "fN(1, b=2)"),
    (PYTHON, "a«¦, /¦»", "fN(a=1)", "fN(*[1])"),
    (PYTHON, "a«, **rest¦¦»", "fN(1, b=2)", "fN(a=1)"),
    (PYTHON, "«a, b¦b, a¦»", "fN(1, b=2)", "fN(a=1, b=2)"),
    (PYTHON, "a«¦, b¦», c=1", "fN(1, c=2)", "fN(1, **{})"),
    (PYTHON, "a: int«, *rest: int¦¦»", "from AN import fN as g\ng(1, 2)", "fN(max(1, 2))"),
    (METHOD, "a«, b=1¦¦»", "c.m(1, 2)", "CN.m(c, 1)"),
    (("js", *SCRIPT), "a«, b = 1¦¦»", "fN(1, 2)", "fN(...[1])"),
    (("ts", *SCRIPT), "a: A«, b?: B¦¦»", "fN<A>(1, 2)", "fN({ a: 1, b: 2 })"),
    (("ts", *SCRIPT), "a: A«, b?: B¦, { b = 1 }: B, ...c: C[]¦»", "fN(1)", "fN(1, {})"),
    (GO, "a int«, b ...int¦¦»", "fN(1, 2)", "fN(1)"),
    (JAVA, "static void f(int a«, int... b¦¦») {}", "AN.f(1, 2)", "AN.f(1)"),
    (JAVA, "AN(int a) {} «AN(int a, int b) {}¦¦»", "new AN(1, 2)", "new AN(1)"),
    (CSHARP, "int a, int «b¦c¦» = 1", "F(1, b: 2)", "F(1, 2)"),
    (CSHARP, "int a«, params int[] b¦, int b = 1¦»", "F(1, 2, 3)", "F(1)"),
    (KOTLIN, "a: Int, «b¦c¦»: Int = 1", "fN(1, b = 2)", "fN(1)"),
    (KOTLIN, "«a: Int = 1, ¦¦»b: () -> Unit", "fN(1) { }", "fN { }"),
    (KOTLIN, "«vararg ¦¦»a: Int", "fN(1, 2)", "fN(1)"),
    (RUST, "&self«, a: u8¦¦»", "t.m(1)", "let _ = T::m"),
    (RUST, "&self«¦, a: u8¦»", "T::m(&t)", "let _ = t"),
    (PHP, "$a, $«b¦c¦» = 1", "fN(1, b: 2)", "fN(1, 2)"),
    (PHP, "$a«, ...$b¦¦»", "fN(1, 2)", "fN(...[1])"),
    (RUBY, "self.f(a, «b¦c¦»: 1, &block)", "f 1, b: 2", "f(1) { }"),
    (RUBY, "initialize(a«, b = 1¦¦»)", "new(1, 2)", "new(a: 1, b: 2)"),
    (C, "int a«, ...¦¦»", "fN(1, 2)", "fN(1)"),
    (CPP, "int a«, int b = 1¦¦»", "fN(1, 2)", "fN(1)"),
]


@pytest.mark.parametrize("session_changes", [False, True])
def test_only_calls_that_no_longer_fit_conflict(shop: Repository, *, session_changes: bool) -> None:
    before = {}
    after = {}
    callers = {}
    for number, ((suffix, callee, caller), parameters, *calls) in enumerate(CASES):
        name = f"src/A{number}.{suffix}"
        before[name], after[name], *_ = expand(callee.replace("N", str(number)) % parameters.replace("N", str(number)))
        for role, call in zip(("broken", "fits"), calls, strict=True):
            text = caller.replace("@", call).replace("BN", f"{role}N").replace("gN", f"{role}N")
            callers[f"src/{role}{number}.{suffix}"] = text.replace("N", str(number))
    modules = "".join(f"mod {name[4:-3]};\n" for name in (*before, *callers) if name.endswith(".rs"))
    task = start(shop.write({**before, "Cargo.toml": '[package]\nname = "shop"\n', "src/lib.rs": modules}))
    changer, user = (task, shop) if session_changes else (shop, task)
    changer.write(after)
    user.write(callers)

    assert set() == {(path, "reference") for path in callers if "broken" in path} ^ set(list_conflicts(merge(shop)))


def test_a_call_that_does_not_fit_can_be_accepted(shop: Repository) -> None:
    start(shop).write({"cart.py": "from billing import charge\n\ncharge(amount=3)\n"})
    shop.write({"billing.py": "def charge(cents):\n    return cents\n"})

    (conflict,) = merge(shop).conflicts
    shop.ask(ResolveConflict(session="task", conflict=conflict.id, take="accept"))

    assert "renamed the parameter `amount` of `charge`" in conflict.reason
    assert merge(shop).merged is True
