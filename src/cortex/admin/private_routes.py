"""The routes that add the private database to `status` and `doctor`."""

from typing import TYPE_CHECKING

from msgspec import structs

from cortex.admin.database_file import ReadStatus, Status, read_figures
from cortex.memory.ops.private.files import BothFiles
from cortex.sessions.kept import captured, turns
from cortex.sessions.learned.status import read_learning_status
from cortex.sessions.ops.kept_turns import count_unembedded_turns

if TYPE_CHECKING:
    from cortex.admin.doctor import Diagnose, Diagnosis


async def read_status(both: BothFiles, request: ReadStatus) -> Status:
    # A local shared database already counts the review queue of both databases.
    private = await (both.private(request) if both.is_remote else read_figures(both.ctx))
    facts = private.facts - sum((await both.ctx.database.read(captured.count_candidates)).values())
    shared = await both.shared(request)
    last = max(filter(None, (private.last_activity_at, shared.last_activity_at)), default=None)
    waiting = shared.review_waiting + private.review_waiting
    pending = shared.review_pending + private.review_pending
    learning = await both.ctx.database.read(lambda tx: read_learning_status(tx, both.settings, private.project))
    return structs.replace(
        shared,
        private_path=private.path,
        private_facts=facts,
        current_private_facts=private.current_facts,
        kept_turns=await both.ctx.database.read(turns.count_turns),
        private_pending=private.pending + await count_unembedded_turns(both.ctx),
        last_activity_at=last,
        review_waiting=waiting,
        review_pending=pending,
        learning=learning,
    )


async def diagnose(both: BothFiles, request: Diagnose) -> Diagnosis:
    shared = await both.shared(request)
    private = await both.private(request)
    failed = [check for check in private.checks if not check.ok and check not in shared.checks]
    added = [structs.replace(check, name=f"private {check.name}") for check in failed]
    return structs.replace(shared, ok=shared.ok and not added, checks=[*shared.checks, *added])
