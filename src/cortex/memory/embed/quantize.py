"""Conversion of the published fp32 weights to the small int8 file that a model's graph reads, using only NumPy.

Each matrix gets one scale per output. Quantized values range from -64 to 64, which is one bit less than a byte.
Processors without VNNI multiply unsigned by signed bytes in pairs and add each pair in 16 bits. That silently overflows
for 8-bit values (2 * 255 * 127 > 32767) but never for this range (2 * 255 * 64 < 32767). Products are thus the same on
any processor. The price is that rounding steps are twice as large.

IEEE 754 defines exactly one result for every operation used (maximum, division, rounding, one addition, no sums). The
output file is therefore the same on every machine, and its hash is pinned too.
"""

import hashlib
import math
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any, BinaryIO

import msgspec
import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from cortex.errors import Corrupt
from cortex.memory.embed.model_files import ENGLISH, LocalModel

MODEL_HEADER_BYTES_MAX = 1 << 20

type Array = NDArray[Any]

WIDTH = 384
INNER = 1536
HEADS = 12

# The source tensors of each layer's matrices and norms, by their names in the graph.
_MATRICES = {
    "qkv": ("attention.self.query", "attention.self.key", "attention.self.value"),
    "mix": ("attention.output.dense",),
    "up": ("intermediate.dense",),
    "down": ("output.dense",),
}
_SHAPES = {"qkv": (WIDTH, 3 * WIDTH), "mix": (WIDTH, WIDTH), "up": (WIDTH, INNER), "down": (INNER, WIDTH)}
_NORMS = {"mixed": "attention.output.LayerNorm", "out": "output.LayerNorm"}

# The source tensors and output sizes of the reranker's last two layers. They process one token and stay in fp32.
_HEAD = {"pooler": ("pooler.dense", WIDTH), "classifier": ("classifier", 1)}

_MATRIX_CODE = 64
_WORD_CODE = 127
_ROWS_AT_ONCE = 2_048
_ALIGNMENT = 64


class Tensor(Struct, frozen=True):
    """A tensor of the weights file."""

    name: str
    dtype: str
    shape: tuple[int, ...]
    offset: int

    @property
    def bytes(self) -> int:
        return math.prod(self.shape) * np.dtype(self.dtype).itemsize


class _Entry(Struct):
    """A tensor's entry in a safetensors header."""

    dtype: str
    shape: list[int]
    data_offsets: tuple[int, int]


def compute_layout(model: LocalModel = ENGLISH) -> tuple[Tensor, ...]:
    """Return the tensors of the weights file in order. The graph is generated from this layout."""
    tensors: list[Tensor] = []
    end = 0
    for name, dtype, shape in _describe_tensors(model):
        tensor = Tensor(name, dtype, shape, -(-end // _ALIGNMENT) * _ALIGNMENT)
        end = tensor.offset + tensor.bytes
        tensors.append(tensor)
    return tuple(tensors)


def convert(source: Path, target: Path, model: LocalModel = ENGLISH) -> str:
    """Write the weights file `target` from the safetensors file `source`, and return its SHA-256.

    Raises Corrupt if `source` does not match the model, and OSError if `target` cannot be written.
    """
    digest = hashlib.sha256()
    with target.open("wb") as file:
        parts = _convert_tensors(_Source(source, model), model)
        for tensor in compute_layout(model):
            gap = bytes(tensor.offset - file.tell())
            file.write(gap)
            digest.update(gap)
            _fill(file, tensor, parts, digest)
        file.flush()
        os.fsync(file.fileno())
    return digest.hexdigest()


def _fill(file: BinaryIO, tensor: Tensor, parts: Iterator[Array], digest: hashlib._Hash) -> None:
    end = tensor.offset + tensor.bytes
    while file.tell() < end:
        part = np.ascontiguousarray(next(parts))
        assert part.dtype == tensor.dtype, f"{tensor.name} is {part.dtype}"
        file.write(part.data)
        digest.update(part.data)
    assert file.tell() == end, f"{tensor.name} is longer than the graph says"


def _describe_tensors(model: LocalModel) -> Iterator[tuple[str, str, tuple[int, ...]]]:
    yield "words.codes", "int8", (model.words, WIDTH)
    yield "words.scales", "float32", (model.words, 1)
    yield "positions", "float32", (1, model.tokens_max, WIDTH)
    yield from _describe_norm("words")
    for layer in range(model.layers):
        for name, (inputs, outputs) in _SHAPES.items():
            yield f"{layer}.{name}.codes", "int8", (inputs, outputs)
            yield f"{layer}.{name}.scales", "float32", (outputs,)
            yield f"{layer}.{name}.bias", "float32", (outputs,)
        for name in _NORMS:
            yield from _describe_norm(f"{layer}.{name}")
    if model.reads_pairs:
        yield "types", "float32", (2, WIDTH)
        for name, (_, outputs) in _HEAD.items():
            yield f"{name}.weight", "float32", (WIDTH, outputs)
            yield f"{name}.bias", "float32", (outputs,)


def _describe_norm(name: str) -> Iterator[tuple[str, str, tuple[int, ...]]]:
    yield f"{name}.gain", "float32", (WIDTH,)
    yield f"{name}.shift", "float32", (WIDTH,)


def _convert_tensors(source: _Source, model: LocalModel) -> Iterator[Array]:
    """Yield the data for `_describe_tensors`, in order. The largest tensor comes in blocks, to save memory."""
    words = source.read_tensor("embeddings.word_embeddings.weight", model.words, WIDTH)
    blocks = [words[at : at + _ROWS_AT_ONCE] for at in range(0, model.words, _ROWS_AT_ONCE)]
    for block in blocks:
        yield _quantize(block, _compute_scales(block, _WORD_CODE), _WORD_CODE)
    for block in blocks:
        yield _compute_scales(block, _WORD_CODE)
    positions = source.read_tensor("embeddings.position_embeddings.weight", 512, WIDTH)[: model.tokens_max]
    types = source.read_tensor("embeddings.token_type_embeddings.weight", 2, WIDTH)
    # For single texts, all tokens have type 0.
    yield positions if model.reads_pairs else positions + types[:1]
    yield from _read_norm(source, "embeddings.LayerNorm")
    for layer in range(model.layers):
        prefix = f"encoder.layer.{layer}."
        for name, origins in _MATRICES.items():
            yield from _convert_matrix(source, [prefix + origin for origin in origins], *_SHAPES[name])
        for origin in _NORMS.values():
            yield from _read_norm(source, prefix + origin)
    if model.reads_pairs:
        yield types
        for origin, outputs in _HEAD.values():
            yield source.read_tensor(f"{origin}.weight", outputs, WIDTH).T
            yield source.read_tensor(f"{origin}.bias", outputs)


def _convert_matrix(source: _Source, origins: list[str], inputs: int, outputs: int) -> Iterator[Array]:
    each = outputs // len(origins)
    rows = np.concatenate([source.read_tensor(f"{origin}.weight", each, inputs) for origin in origins])
    scales = _compute_scales(rows, _MATRIX_CODE)
    yield _quantize(rows, scales, _MATRIX_CODE).T
    yield scales[:, 0]
    yield np.concatenate([source.read_tensor(f"{origin}.bias", each) for origin in origins])


def _read_norm(source: _Source, origin: str) -> Iterator[Array]:
    yield source.read_tensor(f"{origin}.weight", WIDTH)
    yield source.read_tensor(f"{origin}.bias", WIDTH)


def _compute_scales(rows: Array, code: int) -> Array:
    """Return each row's quantization step, chosen so that the row's largest magnitude maps to `code`."""
    steps = np.abs(rows).max(axis=1, keepdims=True) / np.float32(code)
    return np.where(steps == 0, np.float32(1), steps).astype(np.float32)


def _quantize(rows: Array, scales: Array, code: int) -> Array:
    codes: Array = np.clip(np.rint(rows / scales), -code, code).astype(np.int8)
    return codes


class _Source:
    """A safetensors file: a JSON header, then the data. Every header value is validated before use."""

    def __init__(self, path: Path, model: LocalModel) -> None:
        self._model = model
        try:
            with path.open("rb") as file:
                length = int.from_bytes(file.read(8), "little")
                if not 2 <= length <= MODEL_HEADER_BYTES_MAX:
                    raise self._make_mismatch_error(f"invalid header length {length}")
                self._entries = msgspec.json.decode(file.read(length), type=dict[str, Any])
                self._bytes = np.memmap(path, dtype=np.uint8, mode="r", offset=8 + length)
        except (msgspec.DecodeError, ValueError, RecursionError) as error:
            raise self._make_mismatch_error(str(error)[:100]) from None

    def read_tensor(self, name: str, *shape: int) -> Array:
        """Return the fp32 tensor with this name and shape. If the model has a head, its encoder is under `bert`."""
        try:
            entry = msgspec.convert(self._entries.get(name) or self._entries.get(f"bert.{name}"), _Entry)
        except msgspec.ValidationError:
            raise self._make_mismatch_error(f"it has no tensor {name}") from None
        start, end = entry.data_offsets
        fits = 0 <= start <= end <= len(self._bytes) and end - start == 4 * math.prod(shape)
        if entry.dtype != "F32" or tuple(entry.shape) != shape or not fits:
            raise self._make_mismatch_error(f"the tensor {name} has the wrong type, shape or size")
        array: Array = np.frombuffer(self._bytes[start:end], dtype="<f4").reshape(shape)
        return array

    def _make_mismatch_error(self, what: str) -> Corrupt:
        return Corrupt(f"the weights do not match {self._model.name} ({what})", self._model.pull_hint)
