"""The public modules offer what the manual says."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from cortex import requests, results, telemetry
from cortex.base import metrics
from cortex.dispatch.catalog import OPERATIONS

RESULTS_PAGE = Path(__file__).parents[2] / "docs/reference/python-results.md"


def test_requests_has_every_request():
    for operation in OPERATIONS:
        assert getattr(requests, operation.request.__name__) is operation.request


def test_results_has_every_response():
    for operation in OPERATIONS:
        assert getattr(results, operation.response.__name__) is operation.response


def test_every_documented_class_is_public():
    names = re.findall(r"^## (\w+)$", RESULTS_PAGE.read_text(), re.MULTILINE)

    assert "Fact" in names
    assert [name for name in names if not hasattr(results, name)] == []


def test_importing_a_fact_does_not_load_code_memory():
    program = "import sys; from cortex.results import Fact, Hit; assert 'cortex.code' not in sys.modules"

    subprocess.run([sys.executable, "-c", program], check=True)


def test_an_unknown_result_is_an_import_error():
    with pytest.raises(ImportError, match="Nothing"):
        exec("from cortex.results import Nothing")


def test_telemetry_is_the_public_name_of_the_metrics():
    assert telemetry.VERIFICATION_RUNS.of("votes", "valid") is metrics.VERIFICATION_RUNS.labels("votes", "valid")
