"""CORTEX_DATA, the other name of CORTEX_HOME."""

from pathlib import Path

import pytest

from cortex import settings
from cortex.errors import Invalid


@pytest.mark.parametrize("others", [{}, {"CORTEX_HOME": ""}, {"CORTEX_HOME": " "}, {"CORTEX_HOME": "~/data/"}])
def test_it_sets_the_home(tmp_path: Path, others: dict[str, str]) -> None:
    environ = {"HOME": str(tmp_path), "CORTEX_DATA": "${HOME}/data", **others}

    loaded = settings.resolve(environ=environ, cwd=tmp_path)

    assert tmp_path / "data/cortex.db" == loaded.settings.db
    assert tmp_path / "data" == settings.home(environ)
    assert loaded.warnings == ()


def test_cortex_home_overrides_it_with_a_warning(tmp_path: Path) -> None:
    loaded = settings.resolve(environ={"CORTEX_HOME": "new", "CORTEX_DATA": "old"}, cwd=tmp_path)

    assert tmp_path / "new" == loaded.settings.home
    assert loaded.warnings == (f"CORTEX_DATA is ignored: CORTEX_HOME is set to {tmp_path / 'new'}",)


def test_cortex_db_still_selects_the_database(tmp_path: Path) -> None:
    assert tmp_path / "a.db" == settings.load(environ={"CORTEX_DB": "a.db", "CORTEX_DATA": "old"}, cwd=tmp_path).db


@pytest.mark.parametrize(("unset", "used"), [("CORTEX_HOME", "CORTEX_DATA"), ("CORTEX_DATA", "CORTEX_HOME")])
def test_an_unexpanded_placeholder_is_reported(tmp_path: Path, unset: str, used: str) -> None:
    loaded = settings.resolve(environ={unset: "${UNSET}", used: "data"}, cwd=tmp_path)

    assert used == loaded.origins["home"]
    assert loaded.warnings == (f"{unset} is ignored: it contains a placeholder that was not expanded",)


@pytest.mark.parametrize("key", ["data", "home", "CORTEX_DATA"])
def test_a_repository_cannot_set_it(tmp_path: Path, key: str) -> None:
    (tmp_path / ".cortex.toml").write_text(f'{key} = "."')

    with pytest.raises(Invalid, match=f"'{key}'"):
        settings.load(cwd=tmp_path)
