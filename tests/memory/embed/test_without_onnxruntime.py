"""Cortex in an environment that has the model and every dependency but onnxruntime, as on the newest Python."""

import json
import os
import subprocess
import sys
import sysconfig
from pathlib import Path

import msgspec
import pytest

import cortex
import local_model
from suites import needs_package

pytestmark = local_model.needs_model

INSTALLED = Path(msgspec.__file__).parents[1]
NOTICE = "the local model needs onnxruntime"
FACT = "Invoices go out on the 3rd"


class Environment:
    """A virtual environment of links to the installed packages, and a home folder."""

    def __init__(self, home: Path) -> None:
        self._home = home
        subprocess.run([sys._base_executable, "-m", "venv", "--without-pip", home / "venv"], check=True)
        self.packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(home / "venv")}))
        (self.packages / "sources.pth").write_text(str(Path(cortex.__file__).parents[1]))
        for path in INSTALLED.iterdir():
            if not path.name.startswith("onnxruntime") and path.suffix != ".pth":
                (self.packages / path.name).symlink_to(path)

    def run_python(
        self, *words: str, stdin: str = "", models: Path = local_model.MODELS, fails: bool = False, python: str = ""
    ) -> str:
        environ = {
            "PATH": os.environ["PATH"],
            "HOME": str(self._home),
            "CORTEX_RESIDENT": "off",
            "CORTEX_EMBEDDER_FOLDER": str(models),
            "CORTEX_EMBEDDER_TIMEOUT_MS": "60000",
            "HF_HUB_OFFLINE": "1",
        }
        command = [python or self._home / "venv/bin/python", *words]
        done = subprocess.run(
            command, input=stdin, cwd=self._home, env=environ, capture_output=True, text=True, check=False
        )
        assert bool(done.returncode) == fails, done.stdout + done.stderr
        return " ".join((done.stdout + done.stderr).split())

    def run(self, *words: str, stdin: str = "") -> str:
        return self.run_python("-m", "cortex", *words, stdin=stdin)


@pytest.fixture
def environment(tmp_path: Path) -> Environment:
    return Environment(tmp_path)


def test_only_the_first_search_explains_it(environment: Environment) -> None:
    prompt = json.dumps({"session_id": "1", "prompt": "when do the invoices go out?"})

    outputs = [
        environment.run("store", FACT),
        environment.run("hook", "claude-code", "UserPromptSubmit", stdin=prompt),
        environment.run("search", "invoices"),
        environment.run("search", "when invoices"),
        environment.run("recall", "invoices"),
        environment.run("store", "Refunds take a week"),
    ]

    assert [number for number, output in enumerate(outputs) if "onnxruntime" in output] == [2]
    assert NOTICE in outputs[2]
    assert FACT in outputs[3]


@pytest.mark.parametrize("command", ["status", "model status", "install --client codex --yes"])
def test_commands_about_the_model_explain_it(environment: Environment, command: str) -> None:
    environment.run("store", FACT)

    assert NOTICE in environment.run(*command.split())


@pytest.mark.parametrize("has_database", [True, False])
def test_doctor_warns_once(environment: Environment, has_database: bool) -> None:
    if has_database:
        environment.run("store", FACT)

    output = environment.run("doctor")

    assert f"WARN semantic search: search matches only words {NOTICE}" in output
    assert output.count(NOTICE) == 1


def test_doctor_warns_while_clients_start_the_installation_without_the_model(environment: Environment) -> None:
    environment.run("install", "--client", "codex", "--yes")
    assert "another installation" not in environment.run("doctor")

    output = environment.run_python("-m", "cortex", "doctor", python=sys.executable)

    assert "WARN program: your clients start another installation of Cortex" in output


def test_nothing_warns_if_the_embedder_is_turned_off(environment: Environment) -> None:
    environment.run("config", "set", "embedder.kind", "none")
    environment.run("store", FACT)

    assert NOTICE not in environment.run("doctor") + environment.run("status")


@pytest.mark.parametrize(
    ("system", "advice"),
    [
        (
            "sys.version_info = (3, 15)",
            "no build for Python 3.15: use an HTTP embedder, or remove this installation",
        ),
        (
            "sys.platform = 'darwin'; os.uname = lambda: os.uname_result(['x86_64'] * 5)",
            "no build for Intel Macs: use an HTTP embedder",
        ),
    ],
    ids=["newer Python", "Intel Mac"],
)
def test_advice_fits_the_system(environment: Environment, system: str, advice: str) -> None:
    program = (
        f"import os, sys; from cortex.memory.embed import choose; {system}; print(choose.explain_missing_runtime())"
    )

    assert advice in environment.run_python("-c", program)


def test_model_pull_refuses_before_it_downloads(environment: Environment, tmp_path: Path) -> None:
    output = environment.run_python("-m", "cortex", "model", "pull", models=tmp_path / "models", fails=True)

    assert NOTICE in output
    assert not (tmp_path / "models").exists()


def test_quickstart_downloads_no_model(environment: Environment, tmp_path: Path) -> None:
    output = environment.run_python("-m", "cortex", "quickstart", models=tmp_path / "models")

    assert NOTICE in output
    assert not (tmp_path / "models").exists()


def test_installing_onnxruntime_later_turns_on_semantic_search(environment: Environment) -> None:
    environment.run("store", FACT)
    environment.run("search", "when do we bill customers")

    (environment.packages / "onnxruntime").symlink_to(INSTALLED / "onnxruntime")

    assert FACT in environment.run("search", "when do we bill customers")


@needs_package("usearch")
def test_the_graph_index_needs_no_onnxruntime(environment: Environment) -> None:
    environment.run_python("-c", "from cortex.memory.index import hnsw; hnsw._create_empty_index(384)")
