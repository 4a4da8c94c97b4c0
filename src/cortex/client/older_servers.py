"""Erasures on a server of an earlier release.

Such a server erases only the named version of a statement, and its result has no list of `erased` ids.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from msgspec import structs

from cortex.errors import CortexError, NotFound
from cortex.memory.erasure_plan import ForgottenText
from cortex.memory.model import ForgetReceipt
from cortex.ops.facts.erasure_notes import add_copies, format_ids
from cortex.ops.facts.read import FactHistory, ReadHistory
from cortex.ops.facts.write import ForgetFact
from cortex.ops.private.forgetting import describe_part

Ask = Callable[[Any], Awaitable[Any]]

_NOTE = (
    "The server runs an older Cortex, so earlier versions of the text may remain there, and may be current again: "
    "upgrade it, then search for the text"
)


async def erase_on_server(ask: Ask, request: Any) -> Any:
    """Send an erasure. If the server is older, erase the versions that can be found, and say that others may remain."""
    history = None
    if isinstance(request, ForgetFact):
        with suppress(NotFound):  # the erasure reports it
            history = await ask(ReadHistory(id=request.id))
    result = await ask(request)
    if result.erased or result.state == "preview" or getattr(result, "facts", None) == 0:
        return result
    result = structs.replace(result, state="erased", note=f"{_NOTE}. {result.note}")
    return await _erase_versions(ask, result, history) if history else result


async def _erase_versions(ask: Ask, receipt: ForgetReceipt, history: FactHistory) -> ForgetReceipt:
    """Erase the other values of a fact's key that came from the same file and contain a forgotten line."""
    parts = [describe_part(fact) for fact in history.revisions]
    text = ForgottenText(parts)
    files = set(parts[0].list_files())
    # A key that the file's author chose can have several values, which are separate statements.
    is_entry = str(parts[0].key).startswith(tuple(f"{name}#" for name in files))
    copies = list(dict.fromkeys(one.id for one in history.slot if one.id != receipt.id and text.occurs_in(one.content)))
    erased = []
    for fact_id in copies:
        with suppress(CortexError):  # the receipt names the facts that remain
            first = (await ask(ReadHistory(id=fact_id))).revisions[0]
            if is_entry and files.intersection(describe_part(first).list_files()):
                await ask(ForgetFact(id=fact_id))
                erased.append(fact_id)
    note = f"Other versions erased: {format_ids(erased)}. {receipt.note}" if erased else receipt.note
    receipt = structs.replace(receipt, erased=[*erased, receipt.id], note=note)
    result: ForgetReceipt = add_copies(receipt, [one for one in copies if one not in erased], [])
    return result
