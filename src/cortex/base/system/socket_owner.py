"""A check that an IPv4 loopback TCP connection was opened by the current user."""

import os
import platform
import shutil
import socket
import subprocess
import sys
from pathlib import Path

Address = tuple[str, int]

_PROC_NET = Path("/proc/net")
_ESTABLISHED = "01"
# The kernel lists sockets a page at a time, and can skip one while others open and close.
_TABLE_READS_MAX = 3
_LSOF_SECONDS_MAX = 10


def is_own_connection(client: Address, server: Address) -> bool:
    """Check whether this user owns the client's socket. Return False if the system does not list that socket."""
    if sys.platform == "win32":
        return False
    if not (_PROC_NET / "tcp").exists():
        return _is_listed_by_lsof(client, server, os.geteuid())
    for _ in range(_TABLE_READS_MAX):
        if (owner := _read_owner(client, server)) is not None:
            return owner == os.geteuid()
    return False


def can_identify_browser() -> bool:
    """Check whether `is_own_connection` would recognize this user's browser, by trying it on a test connection."""
    if is_wsl():
        return False  # the browser is a Windows process that connects through a relay
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        return is_own_connection(client.getsockname(), server.getsockname())


def is_wsl() -> bool:
    return "microsoft" in platform.release().lower()


def _read_owner(client: Address, server: Address) -> int | None:
    # A client may reach an IPv4 address through an IPv6 socket.
    for table, prefix in (("tcp", b""), ("tcp6", bytes(10) + b"\xff\xff")):
        # The kernel lists a closed socket as owned by root, so check only established connections.
        wanted = [_format_address(client, prefix), _format_address(server, prefix), _ESTABLISHED]
        try:
            lines = (_PROC_NET / table).read_text(encoding="utf-8").splitlines()
        except OSError:
            continue
        for columns in map(str.split, lines):
            if columns[1:4] == wanted:
                return int(columns[7])
    return None


def _format_address(address: Address, prefix: bytes) -> str:
    """Format an address like /proc/net: 32-bit words in the machine's byte order, then the port."""
    packed = prefix + socket.inet_aton(address[0])
    words = (int.from_bytes(packed[start : start + 4], sys.byteorder) for start in range(0, len(packed), 4))
    return "".join(f"{word:08X}" for word in words) + f":{address[1]:04X}"


def _is_listed_by_lsof(client: Address, server: Address, user: int) -> bool:
    if (program := shutil.which("lsof", path=f"{os.defpath}{os.pathsep}/usr/sbin")) is None:
        return False
    near, far = (f"{host}:{port}" for host, port in (client, server))
    command = [program, "-nPw", "-Fn", "-a", f"-u{user}", f"-iTCP@{near}"]
    try:
        listed = subprocess.run(command, capture_output=True, timeout=_LSOF_SECONDS_MAX, check=False)  # noqa: S603
    except subprocess.TimeoutExpired, OSError:
        return False
    return f"n{near}->{far}" in os.fsdecode(listed.stdout).splitlines()
