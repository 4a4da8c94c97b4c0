"""The routes that import, list and end the documents of both the shared and the private database."""

from dataclasses import replace

from msgspec import structs

from cortex.documents.imports.documents import (
    EndDocuments,
    ImportedDocument,
    ImportedDocuments,
    ListDocuments,
    list_all,
)
from cortex.documents.imports.import_request import ImportFiles, ImportReport
from cortex.errors import Invalid
from cortex.memory.ops.private.files import BothFiles
from cortex.memory.ops.private.routes import route_by_project


async def import_files(both: BothFiles, request: ImportFiles) -> ImportReport:
    if both.is_remote:
        from cortex.documents import renames  # only a server's client needs it

        await renames.follow_before_import(both, request.project or both.ctx.caller.project, is_private=request.private)
    if request.private:
        both = replace(both, ctx=replace(both.ctx, shared_settings=both.settings))
        if both.is_remote and not request.dry_run:
            from cortex.memory.ops.erasure.received import check_shares  # imported late for fast start-up

            await check_shares(both.ctx, both.shared)
        return await both.private(request)
    if request.all_projects and both.is_remote and both.keeps_user and not both.settings.is_connection:
        # The server reads the files, so `user` facts in them could not be kept private. A connection checks each file.
        raise Invalid(
            "cannot import all projects into a server: the files may contain private `user` facts",
            "export and import one project at a time, or import on the server's machine",
        )
    return await route_by_project(both, request)


async def list_documents(both: BothFiles, request: ListDocuments) -> ImportedDocuments:
    """List a page of shared documents, with the private ones that sort into it.

    The cursor is always a shared name, so that a server never learns a private one.
    """
    if both.is_only_private(request):
        return await both.private(request)
    page = await both.shared(request)
    private = [
        each
        for each in await list_all(both.private, request.project)
        if each.name > (request.cursor or "") and (page.next is None or each.name <= page.next)
    ]
    return structs.replace(page, documents=sorted([*page.documents, *private], key=lambda each: each.name))


async def end_documents(both: BothFiles, request: EndDocuments) -> ImportedDocuments:
    """End each document where it is. If both databases have a name, it means the private document."""
    if request.private or both.is_only_private(request):
        return await both.private(request)
    if request.private is None:
        private = {each.name for each in await list_all(both.private, request.project)}
    else:
        private = set()
    ended: dict[str, ImportedDocument] = {}
    for run, is_private in ((both.shared, False), (both.private, True)):
        if names := [name for name in request.names if (name in private) == is_private]:
            result = await run(structs.replace(request, names=names))
            ended |= {each.name: each for each in result.documents}
    return structs.replace(result, documents=[ended[name] for name in dict.fromkeys(request.names)])
