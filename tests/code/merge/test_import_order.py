"""Imports that are sorted on both sides are sorted in the merge."""

import pytest
from tests.code.merge.merge_cases import expand

from cortex.code.merge.file import merge_file

# Each case is the merged file. `«¦a¦»` is an addition of ours, and `«¦¦b»` one of theirs.
SORTED = {
    "modules.py": "import os\n«¦¦import re\n»«¦import sys\n¦»\nx = 1\n",
    "interleaved.py": "«¦import abc\n¦»«¦¦import io\n»«¦import os\n¦»«¦¦import re\n»import sys\n\n\ndef f(): ...\n",
    "plain before from.py": "import os\n«¦import sys\n¦»«¦¦from abc import ABC\n»",
    "by module.py": "from abc import ABC\nimport os\n«¦from re import sub\n¦»«¦¦import sys\n»",
    "two groups.py": "import os\n«¦import sys\n¦»\n«¦¦import attr\n»import click\n«¦import x\n¦»«¦¦import y\n»",
    "new group.py": "import os\n«¦import sys\n¦»«¦¦\nimport attr\n»\nx = 1\n",
    "first imports.py": "«¦import sys\n\n¦import re\n\n¦import re\nimport sys\n\n»x = 1\n",
    "first sections.py": "«¦import sys\n\n¦»«¦¦import attr\n\n»x = 1\n",
    "relative.py": "«¦from ..z import z\n¦»«¦¦from .a import a\n»from .b import b\n",
    "names.py": "from m import MAX«¦, Zone¦»«¦¦, add», int4«¦, int8¦»«¦¦, int16»\n",
    "new statement.py": "import os\n«¦from re import sub\n¦from re import match\n¦from re import match, sub\n»",
    "exports.py": '__all__ = ["a"«¦, "b"¦»«¦¦, "c"»]\n',
    "paths.go": 'package a\n\nimport (\n\t"fmt"\n«¦\tz "io"\n¦»«¦¦\t"os"\n»)\n',
    "sources.ts": 'import a from "a";\n«¦import z from "b";\n¦»«¦¦import c from "./a";\n»',
    "names.ts": 'import { a«¦, type b¦»«¦¦, C» } from "m";\n',
    "classes.java": "import a.A;\n«¦import a.Map;\n¦»«¦¦import a.Map.Entry;\n»\nclass X {}\n",
    "classes.kt": "import a.A\n«¦import a.B\n¦»«¦¦import a.C\n»\nclass X\n",
    "uses.rs": "use a::{«¦self, ¦»«¦¦b, »C};\n«¦use b::B;\n¦»«¦¦use c::C;\n»",
    "modules.rs": "mod a;\n«¦pub mod b;\n¦»«¦¦mod c;\n»",
    "system first.cs": "using System;\n«¦using System.IO;\n¦»«¦¦using Acme;\n»",
    "uses.php": "<?php\n\nuse A\\A;\n«¦use A\\B;\n¦»«¦¦use A\\C;\n»",
    "requires.rb": 'require "a"\n«¦require "b"\n¦»«¦¦require "c"\n»',
    "includes.c": "#include <a.h>\n«¦#include <b.h>\n¦»«¦¦#include <c.h>\n»",
}


@pytest.mark.parametrize("name", SORTED)
def test_sorted_imports_stay_sorted_in_both_orders(name: str) -> None:
    base, ours, theirs, merged = expand(SORTED[name])

    assert merged == merge_file(base, ours, theirs, name).content
    assert merged == merge_file(base, theirs, ours, name).content


def test_unsorted_imports_keep_their_order() -> None:
    base, ours, theirs, merged = expand("import os\nimport abc\n«¦import sys\n¦import re\n»")

    assert merged == merge_file(base, ours, theirs, "a.py").content


@pytest.mark.parametrize(
    ("path", "case"),
    [
        ("shop/pay.py", "import os\n«¦\nimport yaml\n¦»«¦¦\nimport shop.cart\n»\nx = 1\n"),
        ("api/src/shop/pay.py", "import os\n«¦\nimport attr\n¦»«¦¦\nfrom shop import cart\n»\nx = 1\n"),
        ("shop/yaml/load.py", "import os\n«¦\nimport attr\n¦\nimport yaml\n¦\nimport attr\nimport yaml\n»"),
        ("pay.py", "import os\n«¦\nimport a\n\nimport own\n¦\nimport z\n¦\nimport a\nimport z\n\nimport own\n»"),
        ("pay.py", "«¦from __future__ import annotations\n\n¦»«¦¦import os\n\n»x = 1\n"),
    ],
)
def test_new_groups_keep_their_sections(path: str, case: str) -> None:
    base, ours, theirs, merged = expand(case)

    assert merged == merge_file(base, ours, theirs, path).content
    assert merged == merge_file(base, theirs, ours, path).content
