"""The client's end of a connection to a background process.

The thin client imports this module, so it uses only modules that Python loads at start-up. Importing `socket`,
`pathlib` or `multiprocessing` would each double the start-up time.
"""

import _socket
import os
import sys
import zlib

TYPE_CHECKING = False
if TYPE_CHECKING:
    from multiprocessing.connection import Connection

    if sys.platform == "win32":
        from multiprocessing.connection import PipeConnection

        type Channel = Connection | PipeConnection
    else:
        type Channel = SocketChannel | Connection

PACKAGE = os.path.dirname(os.path.dirname(os.path.realpath(__file__)))
# Connecting waits only while the listener's backlog is full.
CONNECT_SECONDS = 1.0
_READ_BYTES = 1 << 16
_HEADER_BYTES = 4


class SocketChannel:
    """Messages over a Unix socket, with the same framing as `multiprocessing.connection`."""

    def __init__(self, address: str) -> None:
        self._socket = _create_socket()
        self._received = bytearray()
        try:
            self._socket.settimeout(CONNECT_SECONDS)
            self._socket.connect(address)
        except OSError:
            self.close()
            raise

    def send_bytes(self, data: bytes) -> None:
        self._socket.settimeout(None)
        self._socket.sendall(len(data).to_bytes(_HEADER_BYTES) + data)

    def poll(self, seconds: float) -> bool:
        """Wait for a complete message or the end of the connection. Return False after `seconds` without data."""
        try:
            self._fill(seconds)
        except TimeoutError:
            return False
        return True

    def recv_bytes(self) -> bytes:
        """Receive one message. Raises EOFError if the other process has closed the connection."""
        if (end := self._fill(None)) is None:
            raise EOFError
        message = bytes(self._received[_HEADER_BYTES:end])
        del self._received[:end]
        return message

    def close(self) -> None:
        self._socket.close()

    def _fill(self, seconds: float | None) -> int | None:
        """Read until the next message is complete. Return its end offset, or None if the connection closes."""
        self._socket.settimeout(seconds)
        while len(self._received) < (end := _HEADER_BYTES + int.from_bytes(self._received[:_HEADER_BYTES])):
            if not (data := self._socket.recv(_READ_BYTES)):
                return None
            self._received += data
        return end


def _create_socket() -> _socket.socket:
    if sys.platform == "win32":
        raise OSError("Python has no Unix sockets on Windows")
    return _socket.socket(_socket.AF_UNIX)


def read_niceness() -> int:
    """Return this process's nice value. A process cannot lower it again."""
    if sys.platform == "win32":
        return 0
    return os.nice(0)


def read_parent_pid() -> int:
    """Return the pid of the process that started this one, or 0 on Windows.

    There the parent is a shell or a virtual environment's launcher, which says nothing about the client behind it.
    """
    return 0 if sys.platform == "win32" else os.getppid()


def read_namespace(kind: str, pid: str = "self") -> str:
    """Return the id of a process's `mnt` or `pid` namespace, or "" if the system does not show it."""
    try:
        return os.readlink(f"/proc/{pid}/ns/{kind}") if sys.platform == "linux" else ""
    except OSError:
        return ""


def identify_view() -> str:
    """Return an id for the files that this process sees: its mount namespace, and its root in case of `chroot`."""
    if sys.platform != "linux":
        return ""
    root = os.stat("/")
    return f"{read_namespace('mnt')} {root.st_dev} {root.st_ino}"


def read_mount_table() -> bytes:
    try:
        with open("/proc/self/mountinfo", "rb") as table:
            return table.read()
    except OSError:
        return b""


def hash_path(path: str) -> str:
    return f"{zlib.crc32(os.fsencode(path)):08x}"


def locate_resident(home: str) -> tuple[str, str, str]:
    """Return the resident process's folder, the Cortex home that it serves, and this installation's name."""
    home = os.path.realpath(home)
    # Two environments may share one checkout, and differ in their Python or their libraries.
    return os.path.join(home, ".resident"), home, PACKAGE + os.path.realpath(sys.prefix)


def build_path_stem(folder: str, place: str, installation: str) -> str:
    """Return the path of a background process's files, without a suffix.

    The name includes a hash of `place`, so a copy of the folder does not connect to the original's process.
    """
    return os.path.join(folder, f"{hash_path(place)}-{hash_path(installation)}")


def read_address(address_file: str | os.PathLike[str]) -> str | None:
    try:
        with open(address_file, "rb") as file:
            return os.fsdecode(file.read()) or None
    except FileNotFoundError:
        return None


def connect(address_file: str | os.PathLike[str]) -> Channel | None:
    """Connect to a background process, or return None if none is listening. Raises OSError if sockets are denied."""
    address = read_address(address_file)
    if address is None or "\0" in address:
        return None
    try:
        if sys.platform == "win32":
            from multiprocessing.connection import Client  # slow to import, and needed only for named pipes

            return Client(address)
        # If the temporary folder was deleted, another user may have created one with the same name.
        return SocketChannel(address) if os.lstat(address).st_uid == os.geteuid() else None
    except FileNotFoundError, ConnectionError:
        return None
