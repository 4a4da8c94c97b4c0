"""The catalog lists every declared operation."""

import importlib
import pkgutil

from cortex import admin, documents, memory, sessions, sync, trust
from cortex.code import ops as code_ops
from cortex.dispatch.catalog import OPERATIONS
from cortex.ops.operation import Operation


def test_every_operation_that_is_declared_is_in_the_catalog() -> None:
    modules = [
        importlib.import_module(found.name)
        for package in (admin, documents, memory, sessions, sync, trust, code_ops)
        for found in pkgutil.walk_packages(package.__path__, f"{package.__name__}.")
    ]

    values = [value for module in modules for value in vars(module).values()]
    values += [item for value in values if isinstance(value, tuple) for item in value]
    declared = {value.name for value in values if isinstance(value, Operation)}

    assert declared == {operation.name for operation in OPERATIONS}


def test_operations_that_return_secrets_are_flagged() -> None:
    for operation in OPERATIONS:
        public = {"token"} if operation.name == "lock.take" else set()  # a fencing token, which every reader can list
        fields = set(operation.response.__struct_fields__) - public
        has_secret = bool({"secret", "api_key", "token"} & fields)
        names_forgotten_files = operation.name == "team.update"
        assert operation.serving.secret == (has_secret or names_forgotten_files), operation.name
