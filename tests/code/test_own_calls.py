"""A search for callers skips the files that call only their own methods of that name, and misses nothing by it."""

import pytest

from cortex.bench.code.accuracy import build_tree, list_languages, read_cases
from cortex.bench.code.project import generate_project
from cortex.code.form import builder
from cortex.code.resolve.cache import ResolverCache
from cortex.code.resolve.resolver import Resolver
from cortex.code.units import UnitId

PYTHON = """class Own:
    def save(self): pass
    def run(self): self.save()
def use():
    own = Own()
    own.save()
"""
SCRIPT = "export class Own { save() {}\n run() { [].map(() => this.save()) } }\nfunction use() { new Own().save() }\n"
TARGET = "class Target:\n    def save(self): pass\n"
IMPORT = "from target import Target\n"

# In each tree, `own` looks as if it only called its own `save`, but may call another.
DECEPTIVE = {
    "overridden": {"own.py": PYTHON, "heir.py": "from own import Own\nclass Heir(Own):\n    def save(self): pass"},
    "mixin": {"own.py": PYTHON, "both.py": IMPORT + "from own import Own\nclass Both(Target, Own): pass"},
    "large family": {
        "own.py": PYTHON,
        **{f"heir{n}.py": IMPORT + f"class Heir{n}(Target): pass" for n in range(40)},
        "both.py": IMPORT + "from own import Own\nclass Both(Target, Own): pass",
    },
    "reassigned": {"own.py": IMPORT + PYTHON.replace("    own.save()", "    own = Target()\n    own.save()")},
    "reassigned receiver": {"own.py": IMPORT + PYTHON.replace("self.save()", "self = Target(); self.save()")},
    "rebound class": {"own.py": IMPORT + PYTHON + "Own = Target"},
    "wildcard": {"own.py": PYTHON + "from other import *", "other.py": "from target import Target as Own"},
    "declared receiver": {"own.py": IMPORT + PYTHON.replace("run(self)", "run(self: Target)")},
    "static": {"own.py": PYTHON.replace("    def run", "    @staticmethod\n    def run")},
    "decorated": {
        "own.py": IMPORT
        + "def swap(f): return Target.save\n"
        + PYTHON.replace("    def save", "    @swap\n    def save")
    },
    "stored": {"own.py": IMPORT + PYTHON.replace("def run(self):", "def run(self, f): self.save = f;")},
    "prototype": {
        "own.js": SCRIPT,
        "patch.js": "import { Own } from './own'\nfunction save() {}\nOwn.prototype.save = window.hook || save",
    },
    "interface": {
        "own.ts": "import { Saver } from './saver'\n" + SCRIPT.replace("Own {", "Own implements Saver {"),
        "saver.ts": "export interface Saver { save(): void }\nexport class Other { save() {} }",
    },
}


def list_uses(files: dict[str, bytes]) -> dict[UnitId, object]:
    tree = build_tree(files)
    resolver = Resolver(tree)
    units = [UnitId(path, ordinal) for path, file in tree.parsed.items() for ordinal in range(len(file.units))]
    return {unit: (resolver.callers(unit), resolver.references(unit)) for unit in units}


def check_same_answers(files: dict[str, bytes], monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(builder, "list_own_call_keys", lambda *_: ())
        expected = list_uses(files)
    assert list_uses(files) == expected


@pytest.mark.parametrize(("suffix", "source"), [("py", PYTHON), ("js", SCRIPT), ("ts", SCRIPT)], ids=["py", "js", "ts"])
def test_unrelated_classes_with_the_same_method_are_not_read(suffix: str, source: str) -> None:
    tree = build_tree({f"m{n}.{suffix}": source.replace("use", f"use{n}").encode() for n in range(50)})
    cache = ResolverCache()
    resolver = Resolver(tree, cache=cache)
    save = UnitId(f"m7.{suffix}", 2)

    edges = resolver.callers(save).edges + resolver.references(save).edges

    assert [edge.source.path for edge in edges] == [f"m7.{suffix}"] * 4
    assert len(cache.forms) == 1


@pytest.mark.parametrize("case", DECEPTIVE)
def test_calls_that_may_reach_another_class_are_kept(case: str, monkeypatch: pytest.MonkeyPatch) -> None:
    files = {"target.py": TARGET, **DECEPTIVE[case]}

    check_same_answers({path: text.encode() for path, text in files.items()}, monkeypatch)


@pytest.mark.parametrize("language", list_languages())
def test_skipping_changes_no_answer_of_the_published_cases(language: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for case in read_cases(language):
        check_same_answers(dict(case.files), monkeypatch)


def test_skipping_changes_no_answer_of_a_generated_project(monkeypatch: pytest.MonkeyPatch) -> None:
    check_same_answers({path: text.encode() for path, text in generate_project(75)}, monkeypatch)
