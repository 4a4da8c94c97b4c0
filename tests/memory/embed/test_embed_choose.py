"""Which embedder the settings choose."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from tests.local_model import MODELS, needs_model

from cortex import settings
from cortex.errors import NotFound, Unavailable
from cortex.memory.embed import choose, model_files
from cortex.settings import Settings

URL = "http://127.0.0.1:9/v1/embeddings"


def make_settings(tmp_path: Path, **flags: Any) -> Settings:
    named = {f"embedder_{name}": value for name, value in flags.items()}
    return settings.load(flags={"embedder_folder": tmp_path, **named}, environ={"CORTEX_HOME": str(tmp_path)})


def test_missing_local_model_suggests_pull(tmp_path: Path) -> None:
    given = make_settings(tmp_path)

    assert choose.get_embedder_name(given) == model_files.VERSION
    assert "cortex model pull" in (choose.explain_unavailable(given) or "")
    with pytest.raises(NotFound, match="does not exist"):
        choose.open_embedder(given)


@needs_model
def test_installed_local_model_is_opened(tmp_path: Path) -> None:
    given = make_settings(tmp_path, folder=MODELS)

    assert choose.explain_unavailable(given) is None
    assert choose.try_embedder(given) is None
    assert choose.open_embedder(given).name == model_files.VERSION


def test_truncated_model_is_not_ready(tmp_path: Path) -> None:
    (tmp_path / model_files.VERSION).mkdir()
    for file in model_files.ENGLISH.files:
        (tmp_path / model_files.VERSION / file.name).write_bytes(b"")

    assert "missing or incomplete" in (choose.explain_unavailable(make_settings(tmp_path)) or "")


@pytest.mark.parametrize(
    ("flags", "missing"), [({}, "embedder.url"), ({"url": URL}, "embedder.model"), ({"model": "m"}, "embedder.url")]
)
def test_http_embedder_requires_a_url_and_a_model(tmp_path: Path, flags: dict[str, Any], missing: str) -> None:
    given = make_settings(tmp_path, kind="http", **flags)

    assert choose.explain_unavailable(given) == f"embedder.kind is http, but {missing} is not set"
    with pytest.raises(Unavailable):
        choose.open_embedder(given)


def test_opening_an_http_embedder_sends_no_request(tmp_path: Path) -> None:
    given = make_settings(tmp_path, kind="http", url=URL, model="m", key="secret", timeout_ms=2_000)

    assert choose.explain_unavailable(given) is None
    assert "m" == choose.get_embedder_name(given) == choose.open_embedder(given).name
    assert "cannot be reached" in (choose.try_embedder(given) or "")


def test_kind_none_disables_the_embedder(tmp_path: Path) -> None:
    given = make_settings(tmp_path, kind="none")

    assert choose.get_embedder_name(given) is None
    assert "embedding is turned off" in (choose.explain_unavailable(given) or "")
    with pytest.raises(Unavailable):
        choose.open_embedder(given)


def test_choosing_imports_nothing_heavy() -> None:
    code = (
        "import sys; from cortex import settings; from cortex.memory.embed import choose, download, model_files\n"
        "choose.explain_unavailable(settings.load())\n"
        "print(sorted({'numpy', 'onnxruntime', 'tokenizers', 'huggingface_hub'} & set(sys.modules)))"
    )

    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)

    assert done.stdout == "[]\n"
