"""A `cortex` command with a longer hook timeout, so that hooks do not time out on a busy machine."""

import sys

PATIENT_HOOKS = "from cortex.base import limits; limits.HOOK_SECONDS = 20"
PATIENT_CORTEX = (sys.executable, "-P", "-c", f"{PATIENT_HOOKS}; from cortex.__main__ import main; exit(main())")
