"""The installed models, for tests that need real embeddings. They are located before the tests change HOME."""

from pathlib import Path

import pytest

from cortex import settings
from cortex.memory.embed import model_files
from suites import describe_missing, needs

MODELS = settings.load().embedder_folder
FOLDER: Path = MODELS / model_files.VERSION
MULTILINGUAL_FOLDER: Path = MODELS / model_files.MULTILINGUAL.version
RERANKER_FOLDER: Path = MODELS / model_files.RERANKER.version


needs_model = pytest.mark.skipif(
    not model_files.is_installed(FOLDER, model_files.ENGLISH),
    reason=describe_missing("the English model", "make model"),
)
needs_multilingual = needs(
    "large models", model_files.is_installed(MULTILINGUAL_FOLDER, model_files.MULTILINGUAL), "make large-models"
)
needs_reranker = needs(
    "large models", model_files.is_installed(RERANKER_FOLDER, model_files.RERANKER), "make large-models"
)
