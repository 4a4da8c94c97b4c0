"""The parser and the editor for each syntax that clients' configuration files have."""

import tomllib
from typing import Protocol, cast

from cortex.errors import Invalid
from cortex.integrations import json_edit
from cortex.integrations.clients import Form
from cortex.integrations.json_edit import Json, Place


class ConfigEditor(Protocol):
    """The functions that `json_edit`, `toml_edit` and `yaml_edit` have in common."""

    def set_value(self, text: str, path: Place, value: Json) -> str: ...

    def remove_value(self, text: str, path: Place) -> str: ...

    def remove_empty(self, text: str, before: str, path: Place) -> str: ...


def parse(text: str, form: Form) -> Json:
    """Parse a configuration. Raises Invalid if it is damaged."""
    if form == "yaml":
        from cortex.integrations import yaml_edit  # PyYAML is slow to import, and few clients need it

        return yaml_edit.parse(text)
    return parse_toml(text) if form == "toml" else json_edit.parse(text, form)


def parse_toml(text: str) -> Json:
    try:
        return cast("Json", tomllib.loads(text))
    except (RecursionError, ValueError) as error:  # TOMLDecodeError, or int() with thousands of digits
        raise Invalid(f"invalid TOML: {error}", "fix that line") from None


def choose_editor(form: Form) -> ConfigEditor:
    if form == "toml":
        from cortex.integrations import toml_edit  # tomlrt is slow to import, and reading does not need it

        return toml_edit
    if form == "yaml":
        from cortex.integrations import yaml_edit  # as in `parse`

        return yaml_edit
    return json_edit
