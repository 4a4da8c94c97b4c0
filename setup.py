"""Build steps that record the label for `cortex --version`. The rest of the build is in pyproject.toml."""

import shutil
import sys
from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py
from setuptools.command.sdist import sdist

sys.path.insert(0, str(Path(__file__).resolve().parent / "src"))

from cortex.base.build_label import label_sources
from cortex.base.version import BUILD

VERSION_FILE = "cortex/base/version.py"


def record_label(folder: Path) -> None:
    """Set `BUILD` in the copy of the package in `folder`. A wheel that is built from an sdist keeps its label."""
    if BUILD:
        return
    path = folder / VERSION_FILE
    text = path.read_text(encoding="utf-8")
    path.unlink()  # the copy may be a hard link to the source
    path.write_text(text.replace('BUILD = ""', f'BUILD = "{label_sources()}"'), encoding="utf-8")


class BuildPackage(build_py):
    def run(self) -> None:
        if self.editable_mode:
            super().run()
            return
        # setuptools would ship the files of an earlier build, including its label and modules that were since deleted.
        earlier_build = Path(self.build_lib, "cortex")
        if earlier_build.exists() and not earlier_build.samefile("src/cortex"):
            shutil.rmtree(earlier_build)
        super().run()
        record_label(Path(self.build_lib))


class BuildSourceArchive(sdist):
    def make_release_tree(self, base_dir: str, files: list[str]) -> None:
        super().make_release_tree(base_dir, files)
        record_label(Path(base_dir, "src"))


setup(cmdclass={"build_py": BuildPackage, "sdist": BuildSourceArchive})
