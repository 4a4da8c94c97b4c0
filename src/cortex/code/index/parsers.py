"""The pool of parser processes, shared by all workspaces. A file that crashes a parser is quarantined."""

import atexit
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext

import msgspec

from cortex.base.system.child_main import READY
from cortex.base.system.child_process import LimitedProcess
from cortex.base.system.machine import count_cores
from cortex.base.system.process_memory import measure_resident_mb
from cortex.code.index.blob_data import DerivedBlob, skip_blob
from cortex.errors import Unavailable

PARSERS_MAX = min(2, count_cores())
FILE_SECONDS_MAX = 8.0
PARSER_BYTES_MAX = 256 << 20
IDLE_SECONDS_MAX = 300

# A syntax tree uses up to 100 times as much memory as its source. Large files are therefore parsed alone, and medium
# ones only alongside small ones. A process that does not release its memory is replaced.
MEDIUM_FILE_BYTES = 100 << 10
LARGE_FILE_BYTES = 256 << 10
_BUSY_PARSER_MB_MAX = 44
_IDLE_PARSER_MB_MAX = 34
_MAIN_MODULE = "cortex.code.index.parser_process"


class _Parser(LimitedProcess):
    """One parser process."""

    _is_ready = False

    def ask(self, request: bytes) -> bytes:
        """Send a request once the process is ready, so that a startup failure is not attributed to the file."""
        if not self._is_ready and self.receive() != READY:
            self.close()
            raise Unavailable("a parser process exited during startup", f"run `python -m {_MAIN_MODULE}` to see why")
        self._is_ready = True
        return super().ask(request)


class ParserPool:
    """A thread-safe pool that starts parser processes on demand and reuses idle ones."""

    def __init__(self, seconds_max: float = FILE_SECONDS_MAX, bytes_max: int = PARSER_BYTES_MAX) -> None:
        self._seconds_max = seconds_max
        self._bytes_max = bytes_max
        self._idle: list[_Parser] = []
        self._used_at = time.monotonic()
        self._lock = threading.Lock()
        self._slots = threading.Semaphore(PARSERS_MAX)
        self._slot_queue = threading.Lock()
        self._medium_slot = threading.Lock()

    def derive(self, content: bytes, language: str, component: str = "") -> DerivedBlob:
        """Parse one file within the limits. After a crash, retry in a new process before quarantining the file."""
        is_large = len(content) > LARGE_FILE_BYTES
        request = msgspec.msgpack.encode((content, language, component))
        detail = "the parser crashed or ran out of memory"
        with self._medium_slot if len(content) > MEDIUM_FILE_BYTES else nullcontext(), self._reserve(alone=is_large):
            for get_parser in (self._take, self._start):
                parser = get_parser()
                if response := parser.ask(request):
                    size_mb = measure_resident_mb(parser.process.pid)
                    self._release(parser, reuse=size_mb <= _BUSY_PARSER_MB_MAX if size_mb else not is_large)
                    return msgspec.msgpack.decode(response, type=DerivedBlob)
                if -parser.close() == getattr(signal, "SIGPROF", None):
                    detail = f"parsing took more than {self._seconds_max:g} s"
                    break
        return skip_blob(language, len(content), "quarantined", detail)

    def warm_up(self) -> None:
        """Start a process in advance, so that the next edit does not wait for one."""
        if self._slots.acquire(blocking=False):
            try:
                self._release(self._take(), reuse=True)
            finally:
                self._slots.release()

    def shrink(self) -> None:
        """Stop all idle processes except one with low memory use."""
        with self._lock:
            idle = self._idle
            self._idle = []
        for parser in idle:
            is_small = (measure_resident_mb(parser.process.pid) or 0) <= _IDLE_PARSER_MB_MAX
            self._release(parser, reuse=is_small and not self._idle)
        if idle:
            self.warm_up()

    def close(self) -> None:
        """Stop the idle processes. The pool remains usable."""
        with self._lock:
            idle = self._idle
            self._idle = []
        for parser in idle:
            parser.close()

    def close_if_idle(self) -> None:
        if time.monotonic() - self._used_at > IDLE_SECONDS_MAX:
            self.close()

    @contextmanager
    def _reserve(self, *, alone: bool) -> Iterator[None]:
        """Wait for a free process slot. With `alone`, wait for all slots."""
        with ExitStack() as slots:
            with self._slot_queue:
                for _ in range(PARSERS_MAX if alone else 1):
                    slots.enter_context(self._slots)
            if alone:
                self.shrink()
            yield

    def _start(self) -> _Parser:
        return _Parser(_MAIN_MODULE, str(self._seconds_max), str(self._bytes_max), bytes_max=self._bytes_max)

    def _take(self) -> _Parser:
        with self._lock:
            while self._idle:
                parser = self._idle.pop()
                if parser.process.poll() is None:
                    return parser
                parser.close()
        return self._start()

    def _release(self, parser: _Parser, *, reuse: bool) -> None:
        self._used_at = time.monotonic()
        if reuse:
            with self._lock:
                self._idle.append(parser)
        else:
            parser.close()


PARSERS = ParserPool()
atexit.register(PARSERS.close)
