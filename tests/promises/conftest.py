"""Fixtures for the tests of the promises."""

from tests.cli.working_folder import empty_folder, leave_checkout  # noqa: F401 - fixtures
