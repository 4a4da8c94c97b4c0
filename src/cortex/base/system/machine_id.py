"""The id that the operating system has for this machine. Unlike the host name, it does not follow the network."""

import sys
from contextlib import suppress
from functools import cache
from pathlib import Path

_ID_FILES = (Path("/etc/machine-id"), Path("/var/lib/dbus/machine-id"))


@cache
def read_machine_id() -> str:
    """Return the id, or "" if there is none, as in most containers. It is confidential, so share only a hash."""
    if sys.platform == "win32":
        import winreg

        path = r"SOFTWARE\Microsoft\Cryptography"
        access = winreg.KEY_READ | winreg.KEY_WOW64_64KEY
        with suppress(OSError), winreg.OpenKey(winreg.HKEY_LOCAL_MACHINE, path, access=access) as key:
            return str(winreg.QueryValueEx(key, "MachineGuid")[0])
    elif sys.platform == "darwin":
        import ctypes  # slow to import

        uuid = ctypes.create_string_buffer(16)
        timeout = (ctypes.c_long * 2)(5, 0)
        if ctypes.CDLL(None).gethostuuid(uuid, timeout) == 0:
            return uuid.raw.hex()
    else:
        for file in _ID_FILES:
            with suppress(OSError):
                return file.read_bytes().strip().hex()
    return ""
