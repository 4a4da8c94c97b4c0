"""A workspace whose database is unreadable for a moment, as when another system has it open."""

from unittest import mock

import pytest

from cortex.code import work_file
from cortex.code.workspaces import registry
from cortex.code.workspaces.locating import TreeLocation
from cortex.errors import Unavailable


def test_no_second_workspace_hides_the_first(tmp_path):
    folder = tmp_path / "code"
    folder.mkdir()
    (tmp_path / "shop").mkdir()
    location = TreeLocation(tmp_path / "shop", tmp_path / "shop", None)
    first = registry.adopt_workspace(folder, location, "shop")
    outcomes = [Unavailable("another system has it open"), mock.DEFAULT]

    with (
        mock.patch.object(work_file, "read_record", wraps=work_file.read_record, side_effect=outcomes),
        pytest.raises(Unavailable, match="was in use"),
    ):
        registry.adopt_workspace(folder, location, "shop")

    assert registry.adopt_workspace(folder, location, "shop").id == first.id
    assert len(registry.list_workspaces(folder).workspaces) == 1
