"""The process that embeds a tree's symbols after a command has exited. It exits when done or when the worker stops."""

import os
import pickle  # nosec B403
import sys
from functools import cache

from cortex.base import limits
from cortex.base.system import process_memory
from cortex.code.jobs import JobCaller
from cortex.code.search.jobs import ExchangeVectors, TextBatch
from cortex.code.worker.client import CodeClient
from cortex.code.worker.embedding import EmbeddingTicket, TreeEmbedder, is_worker_running
from cortex.code.worker.files import WorkerFiles
from cortex.errors import CortexError
from cortex.memory.embed.batches import BatchEmbedder
from cortex.memory.embed.choose import get_prefixes, open_embedder, share_resident_model
from cortex.memory.embed.embedder import embed_texts
from cortex.settings import Settings

_NICENESS = 10


def embed_tree(settings: Settings, caller: JobCaller, job: ExchangeVectors) -> None:
    if sys.platform != "win32":
        os.nice(_NICENESS)
    share_resident_model(may_start=False)
    files = WorkerFiles(settings.code_folder)
    client = CodeClient(settings, may_start=False)
    load_embedder = cache(lambda: open_embedder(settings))

    def exchange(job: ExchangeVectors) -> TextBatch:
        process_memory.trim()
        return client.run(job, caller)

    if is_worker_running(files):
        # Given several texts, the local model uses a second thread, which takes 9 MB more.
        texts_per_call = 1 if settings.embedder_kind == "local" else limits.EMBED_BATCH
        prefix = get_prefixes(settings).document
        batches = BatchEmbedder(lambda texts: embed_texts(load_embedder(), texts), prefix, texts_per_call)
        embedder = TreeEmbedder(job, exchange, batches.embed_each)
        EmbeddingTicket(files, caller, job).run_in_turn(embedder.embed_all, files.is_running)


if __name__ == "__main__":
    try:
        embed_tree(*pickle.load(sys.stdin.buffer))  # noqa: S301 - from the parent, through a pipe  # nosec B301
    except CortexError as error:
        sys.exit(f"embedding stopped: {error}")
