"""The memory named ":memory:". It uses a temporary folder, because a memory has several files and connections."""

from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cortex import settings as settings_module
from cortex.base.system.invocation import ENVIRON
from cortex.base.system.temporary_folders import make_temporary_folder
from cortex.errors import Invalid, Unavailable
from cortex.memory.embed import model_files
from cortex.ops.context import Context
from cortex.settings import ENVIRONMENT_PREFIX, Settings

if TYPE_CHECKING:
    from cortex.memory.embed.embedder import Embedder

NAME = ":memory:"

# A code worker would outlive the folder.
_DEFAULTS = {"project": "default", "code_worker": "off"}
_EMBEDDER_PREFIX = f"{ENVIRONMENT_PREFIX}EMBEDDER_"

# The loaded models, by folder. Loading one takes longer than most tests.
_models: dict[Path, Embedder] = {}


def make_settings(flags: Mapping[str, Any], labels: Mapping[str, str], cleanup: ExitStack) -> Settings:
    """Create a folder that `cleanup` removes, and return settings that ignore the user's own memory and server."""
    for name in ("url", "home"):
        if name in flags:
            raise Invalid(f"cannot use {NAME!r} with the argument {name}", "remove one of them")
    try:
        home = cleanup.enter_context(make_temporary_folder())
    except OSError as error:
        raise Unavailable(f"cannot create a temporary folder: {error.strerror}", "check TMPDIR") from None
    environ = {
        name: value
        for name, value in ENVIRON.items()
        if name.startswith(_EMBEDDER_PREFIX) or not name.startswith(ENVIRONMENT_PREFIX)
    }
    own = {**_DEFAULTS, **flags, "home": home, "db": home / "cortex.db"}
    return settings_module.load(flags=own, environ=environ, written=labels)


def keep_model(context: Context) -> None:
    if (model := context.semantic_index.embedder.local_model) is not None:
        _models[model_files.locate_model(context.settings)] = model


def find_model(settings: Settings) -> Embedder | None:
    return _models.get(model_files.locate_model(settings)) if settings.embedder_kind == "local" else None
