"""The local models: their names, pinned hashes, locations and integrity checks. This imports nothing heavy."""

import hashlib
from pathlib import Path
from typing import Literal

from msgspec import Struct

from cortex.base import limits
from cortex.base.system import files
from cortex.errors import Corrupt, NotFound, Unavailable
from cortex.settings import Settings

DIMENSION = 384

ModelChoice = Literal["english", "multilingual", "reranker"]
State = Literal["whole", "missing", "damaged"]


class PinnedFile(Struct, frozen=True):
    """A file with a pinned size and hash."""

    name: str
    bytes: int
    sha256: str


class LocalModel(Struct, frozen=True, kw_only=True):
    """A MiniLM that Cortex can fetch, convert to 8 bits and run."""

    choice: ModelChoice
    repository: str
    # A commit, because a later one on the main branch may change the files.
    revision: str
    # The files as published in the repository.
    published: PinnedFile
    tokenizer: PinnedFile
    # `quantize.convert` produces the same weights on every machine. `scripts/generate/make_graph.py` wrote the graph.
    weights: PinnedFile
    graph: PinnedFile
    layers: int
    words: int
    tokens_max: int = limits.LOCAL_TOKENS_MAX
    # The memory that the model adds to a process, including working space.
    memory_mb: int
    # Embedders only: texts with a lower cosine are unrelated. Without this limit, every search would find something.
    alike_from: float = 0.0

    @property
    def name(self) -> str:
        return self.repository.partition("/")[2]

    @property
    def version(self) -> str:
        """The model's folder name. It is also stored with each vector, so a new conversion needs a new version."""
        return f"{self.name}-int8-1"

    @property
    def files(self) -> tuple[PinnedFile, ...]:
        return self.graph, self.weights, self.tokenizer

    @property
    def bytes(self) -> int:
        return sum(file.bytes for file in self.files)

    @property
    def reads_pairs(self) -> bool:
        """True if the model scores a pair of texts instead of embedding one."""
        return self.choice == "reranker"

    @property
    def pull_command(self) -> str:
        return "cortex model pull" if self.choice == "english" else f"cortex model pull {self.choice}"

    @property
    def pull_hint(self) -> str:
        return f"get it with `{self.pull_command}`"


ENGLISH = LocalModel(
    choice="english",
    repository="sentence-transformers/all-MiniLM-L6-v2",
    revision="1110a243fdf4706b3f48f1d95db1a4f5529b4d41",
    published=PinnedFile(
        "model.safetensors", 90_868_376, "53aa51172d142c89d9012cce15ae4d6cc0ca6895895114379cacb4fab128d9db"
    ),
    tokenizer=PinnedFile("tokenizer.json", 466_247, "be50c3628f2bf5bb5e3a7f17b1f74611b2561a3a27eeab05e5aa30f411572037"),
    weights=PinnedFile("minilm.bin", 23_058_432, "a7664f48cbffac76173385cb8b4ddd276eb1ecb250a1b274fad685be55a1920c"),
    graph=PinnedFile("minilm.onnx", 19_315, "4a060c29fde8b94995bff2e4ce2273cf98797827ab9d75d9068ba545a596c698"),
    layers=6,
    words=30_522,
    memory_mb=50,
    # This threshold leaves the `retrieval` benchmark's scores unchanged. At 0.2 or more, correct results are lost.
    alike_from=0.15,
)
MULTILINGUAL = LocalModel(
    choice="multilingual",
    repository="sentence-transformers/paraphrase-multilingual-MiniLM-L12-v2",
    revision="e8f8c211226b894fcb81acc59f3b34ba3efd5f42",
    published=PinnedFile(
        "model.safetensors", 470_641_600, "eaa086f0ffee582aeb45b36e34cdd1fe2d6de2bef61f8a559a1bbc9bd955917b"
    ),
    tokenizer=PinnedFile(
        "tokenizer.json", 9_081_518, "2c3387be76557bd40970cec13153b3bbf80407865484b209e655e5e4729076b8"
    ),
    weights=PinnedFile(
        "multilingual.bin", 119_049_856, "567c25b53c716b433b41061be0946e3b39c747d7920f783ff39701c45c1b1605"
    ),
    graph=PinnedFile("multilingual.onnx", 38_993, "2e3a44fc3ca6bcaa6c43b073c7a3fd80b9032173b8fd8a2790621e667422a68d"),
    layers=12,
    words=250_037,
    memory_mb=200,
    # In tests/languages, about 1% of the correct facts and two thirds of the other facts score below this.
    alike_from=0.15,
)
RERANKER = LocalModel(
    choice="reranker",
    repository="cross-encoder/ms-marco-MiniLM-L6-v2",
    revision="233902d25c440f23af6f7d6e94d2946bac0bee0a",
    published=PinnedFile(
        "model.safetensors", 90_870_598, "821d1aa69520101d6e0737f78a042ae25b19e5cb9160701909d10434f4aeb0ae"
    ),
    tokenizer=PinnedFile("tokenizer.json", 711_396, "d241a60d5e8f04cc1b2b3e9ef7a4921b27bf526d9f6050ab90f9267a1f9e5c66"),
    weights=PinnedFile("reranker.bin", 23_457_796, "248141fc5027dc002fbcf63b359c99e2d9d84280d69221fe22d7c3ef6748b339"),
    graph=PinnedFile("reranker.onnx", 20_417, "489ba716b38575b12989445b6cb31bb16089ba483ca089a8bfdabd3696f29f31"),
    layers=6,
    words=30_522,
    tokens_max=128,
    memory_mb=50,
)
MODELS = {model.choice: model for model in (ENGLISH, MULTILINGUAL, RERANKER)}

# The default model's version.
VERSION = ENGLISH.version


def find_embedder(name: str | None) -> LocalModel | None:
    return next((model for model in (ENGLISH, MULTILINGUAL) if model.version == name), None)


def get_configured_model(settings: Settings) -> LocalModel:
    return MODELS[settings.embedder_local_model]


def locate_graph(model: LocalModel = ENGLISH) -> Path:
    return Path(__file__).with_name(model.graph.name)


def locate_model(settings: Settings, model: LocalModel | None = None) -> Path:
    """Return the folder of a model, by default the configured one. It may not exist yet."""
    return settings.embedder_folder / (model or get_configured_model(settings)).version


def is_installed(folder: Path, model: LocalModel = ENGLISH) -> bool:
    """Check quickly that all files exist with the right size, without hashing them."""
    return all(
        (status := files.stat_or_none(folder / file.name)) is not None and status.st_size == file.bytes
        for file in model.files
    )


def check(folder: Path, model: LocalModel = ENGLISH) -> None:
    """Verify every file. Raises NotFound for a missing one, and Corrupt for a damaged one."""
    for file in model.files:
        check_file(folder / file.name, file, model.pull_hint)


def check_file(path: Path, pinned: PinnedFile, hint: str = "") -> None:
    """Raise NotFound if the file is missing, and Corrupt if its content differs from the pinned one."""
    status = files.stat_or_none(path)
    if status is None:
        raise NotFound(f"{path} does not exist", hint)
    if status.st_size != pinned.bytes:
        raise Corrupt(f"{path} has {status.st_size} bytes instead of {pinned.bytes}", hint)
    try:
        with path.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
    except OSError as error:
        raise Unavailable(f"cannot read {path} ({error.strerror})", "make it readable") from None
    if digest != pinned.sha256:
        raise Corrupt(f"{path} was altered: its SHA-256 is {digest}", hint)


def read_state(folder: Path, model: LocalModel = ENGLISH) -> State:
    try:
        check(folder, model)
    except NotFound:
        return "missing"
    except Corrupt:
        return "damaged"
    return "whole"
