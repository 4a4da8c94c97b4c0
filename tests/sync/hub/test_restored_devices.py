"""A restore or an import on a device or a hub brings back nothing that was revoked or forgotten."""

import pytest

from cortex import backup as maintenance
from cortex import requests as ask
from cortex.admin.database_file import Backup
from cortex.base.progress import ignore_progress
from cortex.documents.imports.import_request import ImportFiles
from cortex.memory.ops.facts.write import ForgetFact, RetractFact
from cortex.sync.ops.hub.hub import UnsetHub
from cortex.trust.ops.people.api_keys import RevokeKey

PASSPHRASE = "a long passphrase"


def back_up(site):
    site.call(Backup(target=str(site.folder / "b.db")))


def restore(site):
    return maintenance.restore(site.settings, site.folder / "b.db", ignore_progress)


def test_restore_counts_unsynced_facts(laptop):
    back_up(laptop)
    laptop.store("synced")
    withdrawn = laptop.store("retracted later")
    laptop.sync()
    laptop.store("only here")
    laptop.call(RetractFact(id=withdrawn.id))

    dropped = restore(laptop).dropped

    assert dropped.facts == 3
    assert dropped.unsynced_facts == 2


@pytest.mark.parametrize("stored", ["before the backup", "after it"])
@pytest.mark.parametrize("restored", ["hub", "laptop"])
def test_an_erasure_that_was_never_synced_survives_a_restore(hub, laptop, restored, stored):
    site = hub if restored == "hub" else laptop
    if stored == "after it":
        back_up(site)
    facts = [site.store(text) for text in ("Ann is ill", "Bob is ill")]
    laptop.sync()
    if stored == "before the backup":
        back_up(site)
    for fact in facts:
        site.call(ForgetFact(id=fact.id))

    assert len(restore(site).carried_over) == 2
    assert laptop.sync().ok
    assert hub.texts() == []
    assert laptop.texts() == []
    back_up_again = site.folder / "after.db"
    site.call(Backup(target=str(back_up_again)))
    assert maintenance.restore(site.settings, back_up_again, ignore_progress).exit_code == 0  # verifies the ledger


def test_a_revoked_api_key_stays_revoked_on_a_device(laptop):
    laptop.make_key(name="leaver")
    back_up(laptop)
    laptop.call(RevokeKey(id="leaver"))

    assert [change.subject for change in restore(laptop).carried_over] == ["leaver"]
    assert laptop.column("SELECT name FROM api_key WHERE revoked_at IS NULL") == []
    assert laptop.sync().ok is True


def test_import_does_not_undo_an_erasure_from_the_hub(hub, laptop):
    (path := laptop.folder / "s.md").write_text("# Port\nThe API listens on 8080.\n")
    laptop.call(ImportFiles(paths=[str(path)]))
    laptop.sync()
    hub.call(ForgetFact(id=hub.column("SELECT id FROM fact")[0]))
    laptop.sync()

    for site in (laptop, hub):
        assert site.call(ImportFiles(paths=[str(path)])).skipped == 1
        assert site.texts() == []


@pytest.mark.parametrize("is_unset", [True, False])
def test_encrypted_backup_restores_a_lost_hub_but_not_an_unset_one(laptop, is_unset):
    backup = maintenance.back_up_all(laptop.settings, laptop.folder / "all.backup", PASSPHRASE, ignore_progress)
    if is_unset:
        laptop.call(UnsetHub())
    else:
        laptop.settings.hub_file.unlink()

    restored = maintenance.restore_all(laptop.settings, backup.path, PASSPHRASE, ignore_progress)

    assert [change.kind for change in restored.carried_over] == ["hub"] * is_unset
    assert is_unset != laptop.settings.hub_file.exists()


def test_facts_made_private_after_a_backup_are_restored_as_private(sites, hub):
    laptop = sites("laptop")
    laptop.store("A private note", private=True)
    kept, forgotten = (laptop.store(text, project="user") for text in ("I like tea", "I am ill"))
    back_up(laptop)
    laptop.join(hub).call(ForgetFact(id=forgotten.id))

    restored = restore(laptop)

    listed = laptop.call(ask.ListFacts(all_projects=True)).facts
    assert {fact.content for fact in listed} == {"A private note", kept.content}
    assert laptop.texts() == []
    assert restored.exit_code == 0
    assert restored.private.dropped.facts == 0
    assert restored.private.dropped.revisions == 0
