"""Handlers of the export jobs. They find dependencies with the same functions as `impact`, so that both agree."""

import hashlib
import math
import time
from collections import Counter
from collections.abc import Callable, Iterator
from functools import cache, partial

from msgspec.structs import replace

from cortex.base.sensitive.secret_files import is_secret_file, mask_hash
from cortex.code.answers.impact import list_direct_users, list_further_users
from cortex.code.answers.inquiry import Inquiry, is_anonymous
from cortex.code.answers.steps import GUESSES_FOLLOWED_MAX, list_incoming_steps
from cortex.code.context import JobContext
from cortex.code.export import jobs
from cortex.code.export.jobs import UnitAddress
from cortex.code.index import search_rows
from cortex.code.index.documents import UNIT_RECORD
from cortex.code.index.view import IndexedTree
from cortex.code.testing import is_test_case
from cortex.code.units import MODULE_UNIT, UnitId
from cortex.code.versions import rows as version_rows
from cortex.code.versions.model import FileVersion
from cortex.code.versions.store import MAIN_TREE_NAME
from cortex.code.workspaces.access import OpenedTree, ask_tree

PAGE_ITEMS = 2_000
PAGE_SECONDS = 0.25
# Pages are larger outside the worker. There, no other query is waiting, and each page costs a folder scan.
INLINE_PAGE_SECONDS = 2.0


def read_stamps(ctx: JobContext, job: jobs.ReadExportStamps) -> jobs.ExportStamps:
    return ask_tree(ctx, job, _make_stamps)


def export_sources(ctx: JobContext, job: jobs.ExportSources) -> jobs.SourcePage:

    def read_page(opened: OpenedTree) -> jobs.SourcePage:
        stamps = _make_stamps(opened)
        files = []
        items = 0
        for file in _list_sources(opened, job.after, stamps.model):
            files.append(file)
            items += 1 + len(file.versions) + len(file.units)
            if items >= PAGE_ITEMS:
                return jobs.SourcePage(stamps.files, file.path, stamps.model, files)
        return jobs.SourcePage(stamps.files, None, stamps.model, files)

    return ask_tree(ctx, job, read_page)


def export_dependencies(ctx: JobContext, job: jobs.ExportDependencies) -> jobs.DependencyPage:
    """Export the next page of dependencies. It ends after the symbol at which the item or time limit is reached."""

    def read_page(opened: OpenedTree) -> jobs.DependencyPage:
        inquiry = Inquiry(opened, math.inf, ctx.check_cancelled)
        stamp = _stamp_tree(opened)
        addresses = cache(partial(_list_addresses, opened.view))
        dependencies: list[jobs.UnitDependency] = []
        deadline = time.monotonic() + (PAGE_SECONDS if ctx.in_worker else INLINE_PAGE_SECONDS)
        for position, unit in _list_targets(inquiry, job.after):
            dependencies += _list_dependencies(inquiry, unit, lambda one: addresses(one.path)[one.ordinal])
            if len(dependencies) >= PAGE_ITEMS or time.monotonic() >= deadline:
                return jobs.DependencyPage(stamp, position, dependencies)
        return jobs.DependencyPage(stamp, None, dependencies)

    return ask_tree(ctx, job, read_page)


def _stamp_tree(opened: OpenedTree) -> str:
    view = opened.view
    [(index_version,)] = view.db.execute("SELECT version FROM state")
    return f"{index_version} {view.tree.revision} {len(view.sources)}"


def _make_stamps(opened: OpenedTree) -> jobs.ExportStamps:
    db = opened.view.db
    workspace = opened.workspace
    tree = _stamp_tree(opened)
    vector_id, model = next(db.execute("SELECT id, model FROM text_vector ORDER BY id DESC LIMIT 1"), (0, None))
    # A version's `author` and `omitted` are set after the insert, so the last row id alone would miss changes.
    [(versions,)] = workspace.work_db.execute(
        "SELECT group_concat(concat_ws(' ', v.id, v.author, v.cause, v.omitted))"
        " FROM tree AS t JOIN version AS v ON v.tree = t.id WHERE t.name = ?",
        (MAIN_TREE_NAME,),
    )
    record = workspace.record
    parts = (tree, record.created_at, record.project, search_rows.read_generation(db), vector_id, versions)
    return jobs.ExportStamps(hashlib.sha256(repr(parts).encode()).hexdigest(), tree, model)


def _list_sources(opened: OpenedTree, after: str, model: str | None) -> Iterator[jobs.ExportedSource]:
    view = opened.view
    store = opened.workspace.store
    stored = version_rows.find_tree(store.db, MAIN_TREE_NAME)
    base = store.read_listing(stored.base) if stored else {}
    changed = {version.path for version in version_rows.list_latest(store.db, stored.id)} if stored else set()
    for path in sorted(path for path in changed.union(view.files) if path > after):
        versions = version_rows.list_file_versions(store.db, stored.id, path) if stored else []
        if path in base:
            versions.append(FileVersion(path, 1, base[path].blob, base[path].mode))
        blob = view.files[path].blob if path in view.files else None
        if is_secret_file(path) or any(version.omitted == "secret" for version in versions):
            blob = mask_hash(blob)
            versions = [replace(each, blob=mask_hash(each.blob)) for each in versions]
        units = _list_units(view, path, model) if path in view.sources else []
        yield jobs.ExportedSource(path, blob, view.language(path), versions, units)


def _list_units(view: IndexedTree, path: str, model: str | None) -> list[jobs.ExportedUnit]:
    blob = view.sources[path]
    records = UNIT_RECORD.iter_unpack(search_rows.read_records(view.db, [blob]).get(blob, b""))
    keys = {ordinal: record[0] for ordinal, record in enumerate(records)}
    vectors = dict(search_rows.read_vectors(view.db, model, list(keys.values()))) if model else {}
    return [
        jobs.ExportedUnit(address, unit, is_test_case(path, unit), vectors.get(keys.get(ordinal, 0)))
        for ordinal, (address, unit) in enumerate(zip(_list_addresses(view, path), view.units(path), strict=True))
    ]


def _list_addresses(view: IndexedTree, path: str) -> list[UnitAddress]:
    seen: Counter[str] = Counter()
    addresses = []
    for unit in view.units(path):
        seen[unit.qualified_name] += 1
        addresses.append(UnitAddress(path, unit.qualified_name, seen[unit.qualified_name]))
    return addresses


def _list_targets(inquiry: Inquiry, after: str) -> Iterator[tuple[str, UnitId]]:
    first_path = after.partition("\0")[0]
    for path in filter(inquiry.has_edges, sorted(path for path in inquiry.view.sources if path >= first_path)):
        addresses = enumerate(_list_addresses(inquiry.view, path))
        for position, unit in sorted((address.position, UnitId(path, ordinal)) for ordinal, address in addresses):
            if position > after and not is_anonymous(inquiry.get_unit(unit)):
                yield position, unit


def _list_dependencies(
    inquiry: Inquiry, target: UnitId, locate: Callable[[UnitId], UnitAddress]
) -> list[jobs.UnitDependency]:
    if target.ordinal == MODULE_UNIT:
        direct = list_incoming_steps(inquiry, target, inquiry.ask(inquiry.resolver.importers, target.path))
        further = []
    else:
        direct = list_direct_users(inquiry, target)
        is_followed = direct and not is_test_case(target.path, inquiry.get_unit(target))
        further = list_further_users(inquiry, target) if is_followed else []
    transitive = {step.unit for step in further if step.certainty != "possible"}
    # If many edges rest only on a name, drop them. Otherwise every `get` method would link to every unknown `get` call.
    if sum(step.is_guess for step in direct) > GUESSES_FOLLOWED_MAX:
        direct = [step for step in direct if not step.is_guess]
    most_certain = {step.unit: step for step in sorted(direct, key=lambda step: -step.doubt)}
    return [
        jobs.UnitDependency(locate(user), locate(target), step.relation, step.certainty, step.lines, user in transitive)
        for user, step in most_certain.items()
    ]


HANDLERS = (read_stamps, export_sources, export_dependencies)
