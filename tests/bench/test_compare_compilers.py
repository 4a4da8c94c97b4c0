"""The script that compares `cortex code callers` with a compiler."""

import importlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from suites import describe_missing

SCRIPTS = Path(__file__).parents[2] / "scripts" / "measure"

# Each project has one direct call of `area`, and one through an interface.
PROJECTS = {
    "go": {
        "go.mod": "module example.com/shapes\n",
        "square/square.go": "package square\ntype Square struct{}\nfunc (Square) Area() int { return 1 }\n",
        "use_test.go": 'package shapes\nimport "example.com/shapes/square"\ntype Shape interface{ Area() int }\n'
        "func sum(one square.Square, any Shape) {\n one.Area()\n any.Area()\n}\n",
    },
    "typescript": {
        "square.ts": "export interface Shape { area(): number }\nexport class Square implements Shape {\n"
        " area() { return 1 }\n}\n",
        "use.test.ts": "import { Shape, Square } from './square'\nfunction sum(one: Square, any: Shape) {\n"
        " one.area()\n any.area()\n}\n",
    },
    "java": {
        "Square.java": "class Square implements Shape {\n public int area() { return 1; }\n}\n",
        "test/Use.java": "interface Shape { int area(); }\nclass Use {\n void sum(Square one, Shape any) {\n"
        "  one.area();\n  any.area();\n }\n}\n",
    },
}
INSTALL_COMMANDS = {
    "go": "apt-get install golang",
    "java": "apt-get install default-jdk-headless",
    "typescript": "make typescript",
}


def make_clone(folder: Path, language: str) -> Path:
    for name, text in PROJECTS[language].items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    subprocess.run(["git", "init", "-q", folder], check=True)
    return folder


def has_compiler(language: str) -> bool:
    if language == "typescript":
        return Path(os.environ.get("NODE_PATH", ""), "typescript").is_dir()
    return shutil.which("go" if language == "go" else "javac") is not None


def test_lines_that_differ_from_the_compiler_lower_the_scores(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(str(SCRIPTS))
    script = importlib.import_module("compare_compilers")
    # This compiler finds no call on line 4, the one through the interface on line 5, and another on line 6.
    records = "file test/Use.java,function 1 Square.java 2 area,call 1 test/Use.java 5 5,call 1 test/Use.java 6 6"
    compiled = script.parse_records(records.replace(" ", "\t").replace(",", "\n"))

    counts = script.count_verdicts(make_clone(tmp_path, "java"), compiled, compiled.functions, verbose=False)

    assert script.format_scores(counts) == [
        "Recall, sure: 0.000 (0 of 2)",
        "Recall, any: 0.500 (1 of 2)",
        "Precision, certain: 0.000 (0 of 1)",
        "Precision, argument: none to judge",
        "Precision, possible: 1.000 (1 of 1)",
    ]


@pytest.mark.soak
@pytest.mark.parametrize("language", PROJECTS)
def test_each_compiler_confirms_a_direct_call_and_one_through_an_interface(tmp_path: Path, language: str) -> None:
    if not has_compiler(language):
        pytest.skip(describe_missing(f"a compiler for {language}", INSTALL_COMMANDS[language]))
    command = [sys.executable, SCRIPTS / "compare_compilers.py", make_clone(tmp_path, language), language]

    lines = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()

    assert {
        "Recall, sure: 1.000 (1 of 1)",
        "Precision, certain: 1.000 (1 of 1)",
        "Precision, possible: 1.000 (1 of 1)",
    } <= set(lines)
