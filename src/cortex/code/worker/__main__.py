"""The entry point of the worker process, which `launch.py` starts."""

from cortex.code.worker.server import main

if __name__ == "__main__":
    main()
