"""Parts of a page that may fail without the rest."""

import logging
from collections.abc import Awaitable

from cortex.errors import CortexError, Internal

logger = logging.getLogger("cortex.dashboard")


async def read_panel[T](reading: Awaitable[T]) -> T | CortexError:
    """Return a panel's content or its error, so that the other panels still load if the database is damaged."""
    try:
        return await reading
    except CortexError as error:
        return error
    except Exception:  # logged and shown in the panel, so that the rest of the page still loads
        logger.exception("a panel of a page failed")
        return Internal("this part of the page failed", "the server's log has the details")
