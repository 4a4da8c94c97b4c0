"""The offline verifier, which outsiders run by itself: where it is, and what it says. Loaded when it is first asked."""

import importlib
from pathlib import Path
from typing import Any

PATH = Path(__file__).parents[2] / "verify.py"


def verify_offline(*given: Any, **options: Any) -> Any:
    """What `verify_path` of the verifier reports. Blocks."""
    return importlib.import_module("cortex.verify").verify_path(*given, **options)
