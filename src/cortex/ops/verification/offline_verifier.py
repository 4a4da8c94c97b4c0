"""The path of the standalone verifier (`verify.py`), and a wrapper that imports it on first use."""

import importlib
from pathlib import Path
from typing import Any

PATH = Path(__file__).parents[2] / "verify.py"


def verify_offline(*args: Any, **options: Any) -> Any:
    """Call the verifier's `verify_path`. This blocks."""
    return importlib.import_module("cortex.verify").verify_path(*args, **options)
