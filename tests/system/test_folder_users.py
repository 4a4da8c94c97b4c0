"""A folder counts as used while another process holds it, or a file in it, open."""

import os
import subprocess
import sys

import pytest

from cortex.base.system.folder_users import find_folder_user


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux lists a process's open folders")
@pytest.mark.parametrize("name", [".", "notes.txt"])
def test_an_open_file_or_folder_is_found(tmp_path, name):
    (tmp_path / "notes.txt").touch()
    handle = os.open(tmp_path / name, os.O_RDONLY)

    with subprocess.Popen(["cat"], cwd="/", stdin=subprocess.PIPE, pass_fds=[handle]) as process:
        os.close(handle)
        assert find_folder_user(tmp_path).pid == process.pid

    assert find_folder_user(tmp_path) is None
