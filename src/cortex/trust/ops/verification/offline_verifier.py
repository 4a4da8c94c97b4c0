"""The path of the standalone verifier (`verify.py`)."""

from pathlib import Path

PATH = Path(__file__).parents[3] / "verify.py"
