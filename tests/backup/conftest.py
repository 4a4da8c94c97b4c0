"""Fixtures for the tests of backups."""

from tests.cli.working_folder import empty_folder, leave_checkout  # noqa: F401 - fixtures
