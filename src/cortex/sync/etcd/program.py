"""Locating the etcd program and checking its version."""

import os
import platform
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from cortex.errors import Unavailable
from cortex.settings import Settings

VERSION_SECONDS = 30

# The oldest patch release of each etcd series that Cortex accepts without a warning.
_CURRENT_PATCH = {(3, 4): 42, (3, 5): 28, (3, 6): 9}
# The first version of each Linux distribution whose package of etcd is recent enough.
_APT_SINCE = {"debian": (12,), "ubuntu": (24, 4)}
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


@dataclass(frozen=True)
class EtcdProgram:
    """An etcd program with a supported version."""

    path: Path
    version: str


def find_etcd(settings: Settings) -> EtcdProgram:
    """Find etcd from the etcd.bin setting, or else on PATH. Raises Unavailable with installation advice."""
    if os.name == "nt":
        raise Unavailable("Cortex cannot manage etcd on Windows", "run etcd yourself, and set CORTEX_ETCD_ENDPOINTS")
    path = shutil.which(settings.etcd_bin or "etcd")
    if path is None:
        missing = f"{settings.etcd_bin} (etcd.bin) is not a program" if settings.etcd_bin else "there is none on PATH"
        raise Unavailable(f"a cluster needs etcd, and {missing}", _advise_install())
    try:
        output = subprocess.check_output(  # noqa: S603 - the operator's program, without a shell
            [path, "--version"], env=make_environment(), stderr=subprocess.STDOUT, timeout=VERSION_SECONDS
        )
    except (OSError, subprocess.SubprocessError) as error:
        raise Unavailable(f"cannot run {path}: {error}", _advise_install()) from None
    match = re.search(rb"etcd Version: (\d+\.\d+\.\d+)", output)
    if match is None:
        raise Unavailable(f"{path} is not etcd", _advise_install())
    check_version(match[1].decode(), _advise_install())
    return EtcdProgram(Path(path).absolute(), match[1].decode())


def _advise_install() -> str:
    return f"install a supported etcd with `{_choose_install_command()}`, or set CORTEX_ETCD_BIN to one"


def _choose_install_command() -> str:
    """Return a command that installs a supported etcd on this system."""
    if sys.platform == "darwin":
        return "brew install etcd"
    sudo = "sudo " if shutil.which("sudo") else ""
    if _has_recent_apt_package():
        return f"{sudo}apt-get install etcd-server"
    series = max(_CURRENT_PATCH)
    version = "v{}.{}.{}".format(*series, _CURRENT_PATCH[series])
    archive = f"etcd-{version}-linux-{_ARCHITECTURES.get(platform.machine(), platform.machine())}"
    url = f"https://github.com/etcd-io/etcd/releases/download/{version}/{archive}.tar.gz"
    return f"curl -fL {url} | {sudo}tar -xz -C /usr/local/bin --strip-components=1 {archive}/etcd"


def _has_recent_apt_package() -> bool:
    try:
        system = platform.freedesktop_os_release()
    except OSError:
        return False
    since = _APT_SINCE.get(system["ID"])
    return since is not None and parse_version(system.get("VERSION_ID", "")) >= since


def parse_version(version: str) -> tuple[int, ...]:
    return tuple(int(number) for number in re.findall(r"\d+", version)[:3])


def check_version(version: str, hint: str = "upgrade it to 3.6 or 3.7 from https://etcd.io") -> None:
    """Raise Unavailable for a version of etcd that is known to lose or corrupt data."""
    if _can_lose_data(parse_version(version)):
        raise Unavailable(
            f"unsupported etcd version {version}: versions below 3.4.22, and 3.5.0 to 3.5.5, can lose data",
            hint,
        )


def list_version_warnings(version: str) -> list[str]:
    """Return warnings for an outdated or unsafe version. An external etcd may have changed since it was checked."""
    numbers = parse_version(version)
    if _can_lose_data(numbers):
        return [f"etcd {version} can lose data: upgrade it"]
    if not any(series <= numbers < (*series, patch) for series, patch in _CURRENT_PATCH.items()):
        return []
    detour = "; upgrade to 3.5.26 or later before 3.6" if (3, 5, 1) <= numbers <= (3, 5, 19) else ""
    return [f"etcd {version} works but is out of date: a current 3.6 or 3.7 is recommended{detour}"]


def _can_lose_data(numbers: tuple[int, ...]) -> bool:
    return numbers < (3, 4, 22) or (3, 5, 0) <= numbers <= (3, 5, 5)


def make_environment() -> dict[str, str]:
    """Return the environment for etcd. Omit Cortex's secrets, proxy settings, and variables that override flags."""
    environment = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("ETCD_", "CORTEX_")) and not name.lower().endswith("_proxy")
    }
    if platform.machine() in {"aarch64", "arm64"}:
        environment["ETCD_UNSUPPORTED_ARCH"] = "arm64"  # etcd 3.4 does not start on ARM without this.
    return environment
