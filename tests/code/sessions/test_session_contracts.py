"""A changed key or signature stops the merge of a session that newly relies on it in another file."""

import pytest
from tests.code.merge.merge_cases import expand
from tests.code.sessions.shop import list_conflicts, merge, start
from tests.repositories import Repository

# The file that the target changes, and the file that the session adds.
BROKEN = [
    ("a1.py", "def f(a«¦, b¦»):\n    return a\n", "b1.py", "import a1\n\na1.f(1)\n"),
    ("a2.py", "class C:\n    def __init__(self«¦, b¦»): ...\n", "b2.py", "from a2 import C\n\nC()\n"),
    ("a3.py", "class C:\n    def m(self«¦, *, b¦»): ...\n", "b3.py", "from a3 import C\n\nC().m()\n"),
    ("a4.py", 'D = {"«host¦server¦host»": 1}\n', "b4.py", 'from a4 import D\n\nprint(D["host"])\n'),
    ("a5.json", '{"«host¦hostname¦host»": 1}\n', "b5.py", 'print(load("a5.json").get("host"))\n'),
    ("a6.js", "export const d = { «host¦server¦host»: 1 };\n", "b6.js", 'import { d } from "./a6.js";\nlog(d.host);\n'),
    ("a7.ts", "export function f(a: A«¦, b: B¦») {}\n", "b7.ts", 'import { f } from "./a7";\nf(1);\n'),
    ("p/a.go", "package p\n\nfunc f(a«¦, b¦» int) {}\n", "p/b.go", "package p\n\nfunc g() { f(1) }\n"),
    ("q/a.go", "package q\n\ntype T int\n\nfunc (t T) M(«¦b int¦») {}\n", "q/b.go", "package q\n\nfunc g(t T) { t.M() }\n"),
    ("A.java", "class A { static void f(«¦int b¦») {} }\n", "B.java", "class B { void g() { A.f(); } }\n"),
]  # fmt: skip
INTACT = [
    ("c1.py", "def f(a«¦, b=1¦»):\n    return a\n", "d1.py", "from c1 import f\n\nf(1)\n"),
    ("c2.py", "def f(a«¦, b¦»):\n    return a\n", "d2.py", "from c1 import f\n\nf(2)\n"),
    ("c3.py", 'D = {"«host¦server¦host»": 1}\n', "d3.py", 'import os\n\nprint(os.environ["host"])\n'),
    ("c4.js", "export const d = { «host¦server¦host»: 1 };\n", "d4.js", 'import { d } from "./c4.js";\nlog(url.host);\n'),
]  # fmt: skip


@pytest.mark.parametrize("session_changes", [False, True])
def test_new_uses_of_a_changed_contract_conflict(shop: Repository, *, session_changes: bool) -> None:
    cases = BROKEN + INTACT
    shop.write({path: expand(text)[0].decode() for path, text, _, _ in cases})
    task = start(shop)
    changer, user = (task, shop) if session_changes else (shop, task)
    changer.write({path: expand(text)[1].decode() for path, text, _, _ in cases})
    user.write({path: text for _, _, path, text in cases})

    assert sorted(list_conflicts(merge(shop))) == sorted((path, "reference") for _, _, path, _ in BROKEN)
