"""Commands whose hooks have more than two seconds, so that a busy machine does not make them give up."""

import sys

PATIENT_HOOKS = "from cortex.base import limits; limits.HOOK_SECONDS = 20"
PATIENT_CORTEX = (sys.executable, "-P", "-c", f"{PATIENT_HOOKS}; from cortex.__main__ import main; exit(main())")
