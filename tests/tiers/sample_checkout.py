"""A small git repository with groups of tests, in which the tiers' commands and plugin run as they do in Cortex's."""

import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
HEAVY_GROUPS = ("browser", "cluster", "code", "images", "postgres", "votes")
TABLE = """
[promises]
"It starts" = "tests/memory/test_memory.py::test_promise"

[groups.core]
inputs = ["src/memory/", "*.md", "pytest.ini"]

[groups.browser]
tests = ["tests/*_browser.py"]
quick = false

[groups.cluster]
tests = ["tests/cluster/"]
inputs = ["src/cluster/"]
programs = ["etcd"]

[groups.code]
tests = ["tests/code/"]
inputs = ["src/code/"]

[groups.images]
tests = ["tests/images/"]
inputs = ["Dockerfile*"]

[groups.postgres]
tests = ["tests/postgres/"]
needs = ["PostgreSQL"]
also_in = ["tests/memory/"]

[groups.votes]
tests = ["tests/votes/"]
"""
FILES = {
    ".gitignore": "__pycache__/\n.pytest_cache/\n",
    "pytest.ini": "[pytest]\ntestpaths = tests\nmarkers =\n  soak\n  system\n",
    "src/memory/facts.py": "",
    "src/cluster/members.py": "",
    "tests/tiers/groups.toml": TABLE,
    "tests/memory/test_memory.py": "def test_promise(): pass\n",
    "tests/memory/test_pages_browser.py": "def test_page(): pass\n",
    "tests/cluster/test_cluster.py": "def test_cluster(): pass\n",
    "tests/code/test_code.py": "def test_code(): pass\n",
    "tests/images/test_images.py": "GUIDE = 'deploy.md'\ndef test_images(): pass\n",
    "tests/postgres/test_postgres.py": "def test_postgres(): pass\n",
    "tests/votes/test_votes.py": "def test_votes(): pass\n",
}


class Checkout:
    """A repository whose only commit is also the main branch of its remote."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.write(FILES)
        self.git("init", "-q", "-b", "main", "--template=")
        self.git("update-ref", "refs/remotes/origin/main", self.commit())

    def write(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text)

    def git(self, *words: str) -> str:
        command = ["git", "-c", "user.name=Tester", "-c", "user.email=tester@example.org", *words]
        return subprocess.check_output(command, cwd=self.root, text=True).strip()

    def commit(self) -> str:
        self.git("add", "-A")
        self.git("commit", "-q", "--allow-empty", "-m", "Change")
        return self.git("rev-parse", "HEAD")

    def run(self, module: str, *words: str) -> subprocess.CompletedProcess[str]:
        environ = os.environ | {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        command = [sys.executable, "-m", module, *words]
        return subprocess.run(command, cwd=self.root, env=environ, capture_output=True, text=True, check=False)

    def run_tests(self, *options: str) -> subprocess.CompletedProcess[str]:
        return self.run("pytest", "-q", "-rp", "-p", "xdist.plugin", "-p", "tests.tiers.plugin", *options)

    def list_passing(self, *options: str) -> list[str]:
        """Run tests, and return the names of those that passed."""
        lines = self.run_tests(*options).stdout.splitlines()
        return sorted(line.rpartition("::")[2] for line in lines if line.startswith("PASSED"))
