"""Makes a client with `openapi-python-client`, and checks that it understands what a server answers."""

import importlib
import json
import os
import subprocess
import sys
from pathlib import Path
from types import ModuleType
from typing import Any

import attrs
import httpx
from harness import program
from local_http import owner_headers
from nodes import TIMEOUT_SECONDS, Server

# These routes need a task or an upload, and have a test of their own.
TASK_ROUTES = ("/v1/tasks", "/v1/uploads")


class FirstChunk(httpx.HTTPTransport):
    """Ends a stream after its first chunk, because a generated client waits for the whole body."""

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        response = super().handle_request(request)
        if "x-accel-buffering" not in response.headers:
            return response
        first = next(response.iter_raw(), b"")
        response.close()
        return httpx.Response(response.status_code, headers=response.headers, content=first)


def assert_typed(value: Any, place: str) -> None:
    """Fails where the client did not recognise a value or a field, which it then keeps as plain JSON."""
    assert not isinstance(value, dict), f"{place} fits no schema: {value}"
    if isinstance(value, list):
        for item in value:
            assert_typed(item, place)
    elif attrs.has(type(value)):
        fields = [field for field in attrs.fields(type(value)) if field.name != "additional_properties"]
        assert not (fields and getattr(value, "additional_properties", None)), f"{place} has unknown fields: {value}"
        for field in fields:
            if "Any" not in str(field.type):
                assert_typed(getattr(value, field.name), f"{place}.{field.name}")


class GeneratedClient:
    """A package that is generated from a server's description. Any warning of the generator fails the test."""

    def __init__(self, server: Server, folder: Path) -> None:
        self.description = server.request("/v1/openapi.json")
        self.package = f"{server.name}_client"
        (folder / "openapi.json").write_text(json.dumps(self.description))
        # The hooks only format the code.
        (folder / "config.json").write_text(json.dumps({"post_hooks": []}))
        options = ["--path", "openapi.json", "--config", "config.json", "--output-path", self.package, "--meta", "none"]
        command = [program("openapi-python-client"), "generate", "--fail-on-warning", *options]
        subprocess.run(command, cwd=folder, check=True, timeout=TIMEOUT_SECONDS)
        sys.path.insert(0, os.fspath(folder))
        self.models = self.module("models")
        sys.path.remove(os.fspath(folder))
        self.client = self.module("client").Client(
            server.url,
            headers={"Accept": "application/json", **owner_headers(server.url)},
            timeout=TIMEOUT_SECONDS,
            httpx_args={"transport": FirstChunk()},
        )

    def module(self, name: str) -> ModuleType:
        return importlib.import_module(f"{self.package}.{name}")

    def call(self, method: str, route: str, *in_path: str, status: int = 200, **arguments: Any) -> Any:
        """Calls an operation and returns its parsed answer, which must hold all of the JSON."""
        operation = self.description["paths"][route][method]
        function = self.module(f"api.{operation['tags'][0]}.{operation['operationId']}").sync_detailed
        response = function(*in_path, client=self.client, **arguments)
        assert response.status_code == status, f"{method} {route}: {response.content}"
        assert response.parsed is not None, f"{method} {route}"
        is_untyped = operation["responses"]["200"]["content"].get("application/json") == {"schema": {}}
        if response.headers["content-type"] == "application/json" and not is_untyped:
            assert_typed(response.parsed, route)
            is_list = isinstance(response.parsed, list)
            again = [item.to_dict() for item in response.parsed] if is_list else response.parsed.to_dict()
            assert again == json.loads(response.content), f"{method} {route}"
        return response.parsed

    def call_reads(self, **names: str) -> None:
        """Calls every GET but those of tasks. `names` fills in the parameters of the paths."""
        for route, item in self.description["paths"].items():
            if "get" in item and not route.startswith(TASK_ROUTES):
                in_path = [names[one["name"]] for one in item["get"]["parameters"] if one["in"] == "path"]
                # Without it, the stream is silent until something changes.
                start = {"after": "0"} if route == "/v1/events" else {}
                self.call("get", route, *in_path, **start)
