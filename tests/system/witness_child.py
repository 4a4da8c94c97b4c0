"""A witness process that prints its address and serves until it is stopped."""

import logging
import os
import sys
from pathlib import Path

from cortex.errors import CortexError
from cortex.server import witness
from cortex.trust.witness_server import state as state_file


def serve_witness(state: Path, logs: Path, name: str, bounds: dict[str, int]) -> None:
    """Serve, or exit with the error. `bounds` overrides limit constants, so that a test can reach them."""
    logging.basicConfig(stream=sys.stderr, format="%(message)s")
    for bound, number in bounds.items():
        (owner,) = (module for module in (witness, state_file) if hasattr(module, bound))
        setattr(owner, bound, number)
    try:
        witness.serve(state, logs, name=name, ready=lambda address: os.write(1, address.encode() + b"\n"))
    except CortexError as error:
        sys.exit(f"{type(error).__name__}: {error}")
