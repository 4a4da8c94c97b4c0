"""Makes a clone follow the documents that its server's project follows. Hooks import this module."""

from contextlib import suppress
from pathlib import Path

from msgspec import structs

from cortex.documents.watchlist import check, checkouts, sources
from cortex.documents.watchlist.sources import FollowedSource
from cortex.errors import Unavailable
from cortex.settings import Settings, project_detection


def find_clone(folder: Path) -> Path | None:
    """Return the main checkout of the repository that contains a folder, if it has a remote."""
    root = project_detection.find_repository_root(folder, home=project_detection.find_user_home() or Path("/"))
    if root is None or not checkouts.list_remotes(checkouts.locate_git_folders(root)[1]):
        return None
    return checkouts.find_main_checkout(root)


def notice_stamp(settings: Settings, project: str, folder: Path, stamp: str) -> bool:
    """Make a clone's published sources due if the stamp of the server's record has changed. Return whether it has."""
    root = find_clone(folder)
    if root is None or project == project_detection.USER:
        return False
    with suppress(Unavailable):  # `doctor` reports a list that is damaged or cannot be written
        listed = check.select_sources(sources.list_sources(settings), [project])
        for gone in [each for each in listed if each.kind == "project" and check.explain_pause(each)]:
            sources.remove_source(settings, gone)  # its clone was deleted, moved or replaced
            listed.remove(gone)
        adopted = next((each for each in listed if each.kind == "project" and each.path == str(root)), None)
        if adopted is not None and adopted.options == {"stamp": stamp}:
            return False
        # Without a stamp, the server may have been restored to a time before the first import.
        published = [each for each in listed if sources.read_state(settings, each).remote]
        if adopted is not None and stamp > str(adopted.options.get("stamp") or stamp):
            # A clone has imported since, so the server's text is at least as new as it was.
            for each in {each.id: each for each in (*published, adopted)}.values():
                check.ask_for_check(settings, each)
            sources.record_stamp(settings, adopted, stamp)
            return True
        if stamp or published:
            for each in published:
                sources.expire_source(settings, each)
            source = adopted or describe_clone(settings, project, folder)
            sources.add_source(settings, structs.replace(source, options={"stamp": stamp}))
            return True
    return False


def describe_clone(settings: Settings, project: str, folder: Path) -> FollowedSource:
    from cortex.documents.following import starting  # these modules are slow to import, and needed once for each clone
    from cortex.documents.imports.renamed_folders import build_folder_naming

    naming = build_folder_naming(settings, folder, project, shared=False)
    assert naming.root is not None, "the folder is in a clone"
    # The source has no author of its own, because a server's client imports as its caller.
    return starting.locate_in_main(starting.describe_source("project", naming.root, naming, actor=""))
