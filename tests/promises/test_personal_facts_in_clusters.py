"""A database of an earlier release brings no personal facts into a cluster."""

import pytest
from tests.cli.conftest import home as home  # noqa: PLC0414 - a fixture
from tests.cli.teams import Teammate
from tests.promises.test_personal_facts import PERSONAL, list_personal, run_earlier
from tests.promises.test_private import ana as ana  # noqa: PLC0414 - a fixture
from tests.promises.test_private import has_text

from suites import needs_program


@pytest.mark.slow
@needs_program("etcd")
def test_new_cluster_gets_no_personal_facts(ana: Teammate) -> None:
    run_earlier(ana, "store", PERSONAL)

    ana.run("cluster", "init")

    assert list_personal(ana) == [PERSONAL]
    assert not has_text(ana.home / ".cortex/cortex.db", PERSONAL)
