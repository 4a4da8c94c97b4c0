"""The path of the standalone verifier (`verify.py`)."""

from pathlib import Path

PATH = Path(__file__).parents[2] / "verify.py"
