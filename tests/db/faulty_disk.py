"""A SQLite VFS that injects disk errors."""

import apsw

Failure = type[apsw.Error]

FOREVER = 1_000_000


class Disk(apsw.VFS):
    """A VFS that uses the real disk until `fail` is called. Use it as `Database.open(vfs=disk.name)`."""

    def __init__(self, name: str) -> None:
        super().__init__(name, "")
        self.name = name
        self.reset()

    def xOpen(self, name: str | apsw.URIFilename | None, flags: list[int]) -> _File:  # noqa: N802 - SQLite's name
        return _File(self, name, flags)

    def fail(self, operation: str, at: int, error: Failure, *, times: int = 1) -> None:
        """Make `operation` ("write" or "sync") fail `times` times in a row, starting at its `at`-th call from now."""
        self._operation, self._failing, self._error = operation, range(at, at + times), error
        self.seen = 0

    def reset(self) -> None:
        """Stop injecting errors, and reset `failed`."""
        self.fail("nothing", 0, apsw.IOError)
        self.failed = False

    def step(self, operation: str) -> None:
        """Count one operation, and raise the error if it is due."""
        if operation != self._operation:
            return
        self.seen += 1
        if self.seen in self._failing:
            self.failed = True
            raise self._error(f"{operation} {self.seen} failed on purpose")


class _File(apsw.VFSFile):
    def __init__(self, disk: Disk, name: str | apsw.URIFilename | None, flags: list[int]) -> None:
        super().__init__("", name, flags)
        self._disk = disk

    def xWrite(self, data: bytes, offset: int) -> None:  # noqa: N802 - SQLite's name
        try:
            self._disk.step("write")
        except apsw.Error:
            # A real write that fails has often written part of its data.
            super().xWrite(bytes(data[: len(data) // 2]), offset)
            raise
        super().xWrite(data, offset)

    def xSync(self, flags: int) -> None:  # noqa: N802 - SQLite's name
        self._disk.step("sync")
        super().xSync(flags)
