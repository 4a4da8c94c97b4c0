"""Print everything that a Cortex offers to programs, one name a line. This script also runs with the last release.

Standard input may have an earlier release's lines. Their commands and tool arguments count if they work, even if they are hidden.
"""

import inspect
import itertools
import json
import subprocess
import sys
import urllib.request

import click

import cortex
from cortex.cli.command_tree import build_root

CORTEX = [sys.executable, "-m", "cortex"]


def run_cortex(*words):
    return json.loads(subprocess.run([*CORTEX, *words, "--json"], stdout=subprocess.PIPE, check=True).stdout)


def list_next_words(lines, prefix):
    return {line.removeprefix(prefix).split()[0] for line in lines if line.startswith(f"{prefix} ")}


def list_commands(command, path, earlier):
    context = click.Context(command)
    yield path
    for option in command.get_params(context):
        if isinstance(option, click.Option):
            yield from (f"{path} {name}" for name in (*option.opts, *option.secondary_opts))
    if isinstance(command, click.Group):
        for name in list_next_words(earlier, path).union(command.list_commands(context)):
            if subcommand := command.get_command(context, name):
                yield from list_commands(subcommand, f"{path} {name}", earlier)


def list_settings():
    return [f"setting {setting['name']}" for setting in run_cortex("config", "show")["settings"]]


def list_python_names():
    yield from (f"python cortex.{name}" for name in cortex.__all__)
    for name, method in inspect.getmembers(cortex.Cortex, inspect.isfunction):
        if not name.startswith("_"):
            yield from (f"python Cortex.{name}({argument})" for argument in inspect.signature(method).parameters)


def list_tools(earlier):
    hello = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}
    with subprocess.Popen(
        [*CORTEX, "mcp", "start"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as server:

        def send(**message):
            print(json.dumps({"jsonrpc": "2.0", **message}), file=server.stdin, flush=True)

        def request(method, **params):
            send(id=next(ids), method=method, params=params)
            return json.loads(server.stdout.readline())["result"]

        def is_accepted(tool, argument):
            return "has no field" not in str(request("tools/call", name=tool, arguments={argument: None}))

        ids = itertools.count()
        request("initialize", **hello)
        send(method="notifications/initialized")
        for tool in request("tools/list")["tools"]:
            prefix = f"tool {tool['name']}"
            listed = tool["inputSchema"].get("properties", {}).keys()
            yield prefix
            yield from (f"{prefix} {name}" for name in listed)
            for name in list_next_words(earlier, prefix) - listed:
                assert not is_accepted(tool["name"], "invented")
                if is_accepted(tool["name"], name):
                    yield f"{prefix} {name}"


def list_fields(schema, schemas, seen=()):
    """List the paths of the JSON fields in a schema of an OpenAPI document."""
    name = schema.get("$ref", "").rpartition("/")[2]
    if name and name not in seen:
        yield from list_fields(schemas[name], schemas, (*seen, name))
    for part in [*schema.get("anyOf", []), *schema.get("allOf", []), *schema.get("oneOf", [])]:
        yield from list_fields(part, schemas, seen)
    if isinstance(schema.get("items"), dict):
        yield from list_fields(schema["items"], schemas, seen)
    for field, part in schema.get("properties", {}).items():
        yield field
        yield from (f"{field}.{inner}" for inner in list_fields(part, schemas, seen))


def fetch_openapi_document():
    key = run_cortex("key", "create", "--name", "test", "--scopes", "admin")["secret"]
    with subprocess.Popen([*CORTEX, "serve", "--port", "0"], stdout=subprocess.PIPE, text=True) as server:
        try:
            url = f"{server.stdout.readline().strip()}/openapi.json"
            request = urllib.request.Request(url, headers={"Authorization": f"Bearer {key}"})
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
                return json.load(response)
        finally:
            server.terminate()


def list_routes():
    document = fetch_openapi_document()
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            route = f"route {method} {path}"
            yield route
            yield from (f"{route} parameter {parameter.get('name')}" for parameter in operation.get("parameters", []))
            bodies = {"request": operation.get("requestBody", {})}
            bodies |= {status: body for status, body in operation["responses"].items() if status.startswith("2")}
            for part, body in bodies.items():
                schema = body.get("content", {}).get("application/json", {}).get("schema", {})
                yield from (f"{route} {part} {name}" for name in list_fields(schema, document["components"]["schemas"]))


def main():
    earlier = sys.stdin.read().splitlines()
    commands = list_commands(build_root(), "cortex", earlier)
    print(*commands, *list_settings(), *list_python_names(), *list_tools(earlier), *list_routes(), sep="\n")


if __name__ == "__main__":
    main()
