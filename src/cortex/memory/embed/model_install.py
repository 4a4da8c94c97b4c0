"""Installation of a downloaded model. It is verified and converted, then each file is moved into place atomically."""

import os
import shutil
import stat
from pathlib import Path

from msgspec import Struct

from cortex.base.system import files
from cortex.errors import Internal, Invalid, NotFound
from cortex.memory.embed import model_files
from cortex.memory.embed.model_files import LocalModel, PinnedFile


class DownloadedModel(Struct, frozen=True):
    """Verified files to install from. The weights are either as published or already converted."""

    weights: Path
    tokenizer: Path
    converted: bool


def from_path(path: Path, model: LocalModel) -> DownloadedModel:
    """Verify a path from the user. It is a weights file next to `tokenizer.json`, or the folder with both."""
    status = files.stat_or_none(path)
    if status is None:
        raise NotFound(f"{path} does not exist", _describe_accepted(model))
    if stat.S_ISDIR(status.st_mode):
        return from_folder(path, model)
    if not stat.S_ISREG(status.st_mode):
        raise Invalid(f"{path} is not a file", _describe_accepted(model))
    return _verify_files(path, path.with_name(model.tokenizer.name), model, converted=path.name == model.weights.name)


def from_folder(folder: Path, model: LocalModel) -> DownloadedModel:
    for pinned in (model.weights, model.published):
        if files.stat_or_none(folder / pinned.name) is not None:
            return _verify_files(
                folder / pinned.name, folder / model.tokenizer.name, model, converted=pinned is model.weights
            )
    raise Invalid(f"{folder} contains no model", _describe_accepted(model))


def install(downloaded: DownloadedModel, work: Path, target: Path, model: LocalModel) -> None:
    """Move the model's files into `target` one by one. That is safe, since each file has only one valid content.

    Raises OSError if `target` cannot be written.
    """
    from cortex.memory.embed.quantize import convert  # it loads NumPy

    weights = work / model.weights.name
    if downloaded.converted:
        shutil.copyfile(downloaded.weights, weights)
    elif (digest := convert(downloaded.weights, weights, model)) != model.weights.sha256:
        raise Internal(
            f"converting the model gave an unexpected hash on this machine ({digest})", "report this as a bug in Cortex"
        )
    shutil.copyfile(downloaded.tokenizer, work / model.tokenizer.name)
    shutil.copyfile(model_files.locate_graph(model), work / model.graph.name)
    model_files.check(work, model)
    target.mkdir(parents=True, exist_ok=True)
    for file in model.files:
        _move_into_place(work / file.name, target / file.name, file, model.pull_hint)
    files.sync_folder(target)


def _move_into_place(source: Path, target: Path, pinned: PinnedFile, hint: str) -> None:
    with source.open("rb+") as written:
        os.fsync(written.fileno())
    try:
        source.replace(target)
    except PermissionError:
        # Windows cannot replace a file that another process has open. That is fine if its content is already right.
        model_files.check_file(target, pinned, hint)


def _describe_accepted(model: LocalModel) -> str:
    weights = f"{model.published.name} of {model.name}"
    return f"pass {weights} with {model.tokenizer.name} next to it, or their folder (docs/concepts/search.md)"


def _verify_files(weights: Path, tokenizer: Path, model: LocalModel, *, converted: bool) -> DownloadedModel:
    model_files.check_file(weights, model.weights if converted else model.published, _describe_accepted(model))
    model_files.check_file(
        tokenizer, model.tokenizer, f"put the matching tokenizer next to the weights; {_describe_accepted(model)}"
    )
    return DownloadedModel(weights, tokenizer, converted)
