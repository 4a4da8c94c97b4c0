"""Load Cortex's modules with the probes that `line_coverage.py` has compiled into them.

During a coverage run, every Python process of the virtual environment imports this module at start-up. Tests count
imports, so it uses only `mmap` and modules that the interpreter has already loaded.
"""

import marshal
import mmap
import os
import sys

FOLDER = f"{sys.prefix}/coverage"
# One byte for each source line, which is 1 once the line has run.
HITS_FILE = f"{FOLDER}/hits"
# A constant that stands for the mapped file. Unlike a global, a constant survives the interpreter's shutdown.
PLACEHOLDER = "<line hits>"

CodeType = type((lambda: None).__code__)
SourceFileLoader = type(__spec__.loader)


def locate_compiled(source: str) -> str:
    return f"{FOLDER}/code{source}c"


def bind_probes(code: CodeType, hits: mmap.mmap) -> CodeType:
    constants = list(code.co_consts)
    for position, constant in enumerate(constants):
        kind = type(constant)
        if kind is CodeType:
            constants[position] = bind_probes(constant, hits)
        elif kind is str and constant == PLACEHOLDER:
            constants[position] = hits
    return code.replace(co_consts=tuple(constants))


def install(runner_pid: int) -> None:
    """Record the lines that this process runs, unless the coverage run has ended or is inaccessible."""
    get_plain_code = SourceFileLoader.get_code
    if get_plain_code.__module__ == __name__:  # Python can read a .pth file twice
        return
    try:
        os.kill(runner_pid, 0)
        with open(HITS_FILE, "r+b") as file:
            hits = mmap.mmap(file.fileno(), 0)
    except OSError:
        return

    def get_code(loader: SourceFileLoader, name: str) -> CodeType:
        compiled = locate_compiled(loader.path)
        if not os.access(compiled, os.R_OK):
            return get_plain_code(loader, name)
        return bind_probes(marshal.loads(loader.get_data(compiled)), hits)

    SourceFileLoader.get_code = get_code
