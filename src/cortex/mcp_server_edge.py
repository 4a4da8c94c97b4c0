"""`python -m cortex.mcp_server_edge`, the CORTEX 4 name of `cortex mcp start --edge-mode`."""

import sys

from cortex.__main__ import main

if __name__ == "__main__":
    sys.argv[1:1] = ["mcp", "start", "--edge-mode"]
    sys.exit(main())
