"""The advice for a missing etcd names a command that installs a supported version."""

import platform
import sys

import pytest

from cortex import settings
from cortex.errors import Unavailable
from cortex.sync.etcd.program import find_etcd

APT = "`apt-get install etcd-server`"
DOWNLOAD = "linux-arm64.tar.gz | tar -xz -C /usr/local/bin"


@pytest.mark.skipif(sys.platform != "linux", reason="it describes Linux distributions")
@pytest.mark.parametrize(
    ("system", "command"),
    [
        ({"ID": "debian", "VERSION_ID": "12"}, APT),
        ({"ID": "ubuntu", "VERSION_ID": "24.04"}, APT),
        ({"ID": "ubuntu", "VERSION_ID": "22.04"}, DOWNLOAD),
        ({"ID": "arch"}, DOWNLOAD),
    ],
)
def test_install_command_fits_the_system(tmp_path, monkeypatch, system, command):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(platform, "freedesktop_os_release", lambda: system)
    monkeypatch.setattr(platform, "machine", lambda: "aarch64")

    with pytest.raises(Unavailable) as raised:
        find_etcd(settings.load())

    assert command in raised.value.hint
