"""The published model, in whichever form it is at hand, and installing it: checked, converted, each file whole."""

import importlib
import os
import shutil
import stat
from pathlib import Path

from msgspec import Struct

from cortex.base.system import files
from cortex.errors import Internal, Invalid, NotFound
from cortex.retrieval.embed import model_files
from cortex.retrieval.embed.model_files import LocalModel, PinnedFile


class DownloadedModel(Struct, frozen=True):
    """Checked files to install from: weights as published, or converted already."""

    weights: Path
    tokenizer: Path
    converted: bool


def from_path(path: Path, model: LocalModel) -> DownloadedModel:
    """What a user gives: a weights file with `tokenizer.json` beside it, or the folder of both."""
    at = files.stat_or_none(path)
    if at is None:
        raise NotFound(f"there is no {path}", _accepted(model))
    if stat.S_ISDIR(at.st_mode):
        return found_in(path, model)
    if not stat.S_ISREG(at.st_mode):
        raise Invalid(f"{path} is not a file", _accepted(model))
    return _checked(path, path.with_name(model.tokenizer.name), model, converted=path.name == model.weights.name)


def found_in(folder: Path, model: LocalModel) -> DownloadedModel:
    """The model in a folder: converted or as published."""
    for pinned in (model.weights, model.published):
        if files.stat_or_none(folder / pinned.name) is not None:
            return _checked(
                folder / pinned.name, folder / model.tokenizer.name, model, converted=pinned is model.weights
            )
    raise Invalid(f"{folder} holds no model", _accepted(model))


def install(found: DownloadedModel, work: Path, target: Path, model: LocalModel) -> None:
    """Put the model's files into `target`, one by one and each whole: a file of it has only one right content.

    Raises OSError where that cannot be written.
    """
    weights = work / model.weights.name
    if found.converted:
        shutil.copyfile(found.weights, weights)
    elif (
        digest := importlib.import_module("cortex.retrieval.embed.quantize").convert(found.weights, weights, model)
    ) != (model.weights.sha256):
        raise Internal(f"the conversion gave another result here ({digest})", "report this as a fault of Cortex")
    shutil.copyfile(found.tokenizer, work / model.tokenizer.name)
    shutil.copyfile(model_files.graph_file(model), work / model.graph.name)
    model_files.check(work, model)
    target.mkdir(parents=True, exist_ok=True)
    for file in model.files:
        _take_place(work / file.name, target / file.name, file, model.pull_hint)
    files.sync_folder(target)


def _take_place(source: Path, target: Path, pinned: PinnedFile, hint: str) -> None:
    with source.open("rb+") as written:
        os.fsync(written.fileno())
    try:
        source.replace(target)
    except PermissionError:
        # Windows replaces no file that another process has open: that is well where it is the right one.
        model_files.check_file(target, pinned, hint)


def _accepted(model: LocalModel) -> str:
    weights = f"{model.published.name} of {model.name}"
    return f"give {weights} with {model.tokenizer.name} beside it, or their folder (docs/model.md)"


def _checked(weights: Path, tokenizer: Path, model: LocalModel, *, converted: bool) -> DownloadedModel:
    model_files.check_file(weights, model.weights if converted else model.published, _accepted(model))
    model_files.check_file(tokenizer, model.tokenizer, f"put the one beside it that belongs to it; {_accepted(model)}")
    return DownloadedModel(weights, tokenizer, converted)
