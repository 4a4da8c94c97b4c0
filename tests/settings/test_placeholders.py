"""Settings that no shell expanded, and variables that are empty."""

from pathlib import Path

import pytest

from cortex import settings
from cortex.errors import Invalid
from cortex.settings import SETTINGS, value_types


def resolve(home: Path, **variables: str) -> settings.Loaded:
    return settings.resolve(environ={"HOME": str(home), "DATA": str(home), **variables}, cwd=home / "work")


@pytest.mark.parametrize(
    "start",
    [
        "$HOME/",
        "${HOME}/",
        "%USERPROFILE%\\",
        "%UserProfile%/",
        "$env:USERPROFILE\\",
        "${userHome}${/}",
        "${env:DATA}/",
        "${UNSET:-~}/",
        "${UNSET:-${DATA}}/",
    ],
)
def test_every_path_setting_expands_placeholders(tmp_path: Path, start: str) -> None:
    for setting in (setting for setting in SETTINGS if setting.kind is value_types.PATH):
        loaded = resolve(tmp_path, **{setting.environment: f"{start}mem"})

        assert tmp_path / "mem" == getattr(loaded.settings, setting.name)


def test_flags_the_config_file_and_witnesses_expand_them_too(tmp_path: Path) -> None:
    (tmp_path / "config.toml").write_text('witnesses = ["file:$DATA/seen"]')
    environ = {"CORTEX_HOME": "${DATA}", "DATA": str(tmp_path)}

    loaded = settings.load(flags={"db": "%DATA%/m.db"}, environ=environ, cwd=tmp_path)

    assert loaded.db == tmp_path / "m.db"
    assert loaded.witnesses == (f"file:{tmp_path / 'seen'}",)
    assert tmp_path == settings.home(environ)


@pytest.mark.parametrize("path", ["$UNSET/m.db", "%APPDATA%/m.db", "${workspaceFolder}/m.db", "/a/${UNSET}/m.db"])
def test_a_path_with_an_unknown_placeholder_is_refused(tmp_path: Path, path: str) -> None:
    with pytest.raises(Invalid, match=r"CORTEX_DB.*is not set"):
        resolve(tmp_path, CORTEX_DB=path)


@pytest.mark.parametrize("name", ["a$b.db", "100%.db", "x%C3%A9.db", "$HOME"])
def test_special_characters_in_real_file_names_are_preserved(tmp_path: Path, name: str) -> None:
    (tmp_path / "$HOME").touch()

    assert tmp_path / name == resolve(tmp_path, CORTEX_DB=str(tmp_path / name)).settings.db


@pytest.mark.parametrize("text", ["", " ", "${user_config.value}", "${CORTEX_DB}"])
def test_an_empty_or_unfilled_variable_is_as_if_unset(tmp_path: Path, text: str) -> None:
    loaded = resolve(tmp_path, **{setting.environment: text for setting in SETTINGS})

    assert resolve(tmp_path).settings == loaded.settings
    assert (len(SETTINGS) if "$" in text else 0) == len(loaded.warnings)


def test_only_path_settings_expand_variables(tmp_path: Path) -> None:
    loaded = resolve(tmp_path, CORTEX_KEY="${DATA}", CORTEX_ADMIN_PASSPHRASE="$DATA", CORTEX_READERS="${N:-3}").settings

    assert loaded.key is None
    assert loaded.admin_passphrase == "$DATA"
    assert loaded.readers == 3


def test_file_at_the_unexpanded_path_gives_a_warning(tmp_path: Path) -> None:
    (tmp_path / "work" / "$HOME").mkdir(parents=True)
    (tmp_path / "work" / "$HOME" / "m.db").touch()

    (warning,) = resolve(tmp_path, CORTEX_DB="$HOME/m.db").warnings

    assert str(tmp_path / "work" / "$HOME" / "m.db") in warning
