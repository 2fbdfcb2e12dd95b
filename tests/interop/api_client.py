"""An HTTP client that checks requests, responses and events against the server's OpenAPI description."""

import json
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any

from jsonschema import Draft202012Validator
from local_http import OPENER
from nodes import TIMEOUT_SECONDS, Server, wait_for

JSON = "application/json"
EVENTS = "text/event-stream"


def send(url: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> Any:
    """Returns the response, whatever its status."""
    try:
        return OPENER.open(urllib.request.Request(url, body, headers or {}), timeout=TIMEOUT_SECONDS)
    except urllib.error.HTTPError as response:
        return response


def strict(schema: Any, is_branch: bool = False) -> Any:
    """Forbids undescribed fields. The description allows them, so that generated clients survive new ones."""
    if isinstance(schema, list):
        return [strict(item, is_branch) for item in schema]
    if not isinstance(schema, dict):
        return schema
    has_fields = "properties" in schema
    closed = {key: strict(value, has_fields and key in ("oneOf", "anyOf")) for key, value in schema.items()}
    if has_fields and not is_branch:
        closed.setdefault("unevaluatedProperties" if "oneOf" in schema else "additionalProperties", False)
    return closed


class Api:
    """Calls one server, and remembers which operations have not succeeded yet."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.description = wait_for("the description", lambda: server.request("/v1/openapi.json"))
        self.components = strict(self.description["components"])
        self.uncalled = {(method, path) for path, item in self.description["paths"].items() for method in item}

    def check(self, value: Any, schema: dict[str, Any]) -> Any:
        Draft202012Validator({**schema, "components": self.components}).validate(value)
        return value

    def call(self, method: str, route: str, body: Any = None, query: str = "", **names: str) -> Any:
        """Calls an operation that must succeed. `names` fills in the parameters of its path."""
        operation = self.description["paths"][route][method]
        described = {parameter["name"] for parameter in operation["parameters"]}
        assert {pair.split("=")[0] for pair in query.split("&") if pair} <= described
        headers = {"Accept": JSON}
        if method == "post":
            ((headers["Content-Type"], media),) = operation["requestBody"]["content"].items()
            if not isinstance(body, bytes):
                body = json.dumps(self.check(body, media["schema"])).encode()
        with send(f"{self.server.url}{route.format(**names)}?{query}", body, headers) as response:
            data, kind = response.read(), response.headers.get_content_type()
        assert response.status == 200, f"{method} {route}: {response.status} {data}"
        forms = {name.split(";")[0]: form for name, form in operation["responses"]["200"]["content"].items()}
        assert kind in forms, f"{method} {route}"
        self.uncalled.discard((method, route))
        if "x-item-schema" in forms[kind]:
            return [self.check(json.loads(line), forms[kind]["x-item-schema"]) for line in data.splitlines()]
        return self.check(json.loads(data), forms[kind]["schema"]) if kind == JSON else data

    def error(self, path: str, body: bytes | None = None, kind: str = JSON) -> tuple[int, str, bool]:
        """Returns the status, code and retry flag of a request that must fail."""
        with send(self.server.url + path, body, {"Accept": JSON, "Content-Type": kind}) as response:
            assert response.headers.get_content_type() == JSON
            error = self.check(json.load(response), {"$ref": "#/components/schemas/ErrorBody"})["error"]
        assert error["message"]
        return response.status, error["code"], error["retry"]

    def events(self, route: str, query: str = "", last: str = "", **names: str) -> Iterator[dict[str, Any]]:
        """Yields server-sent events as their fields `event`, `data` and, if there is one, `id`."""
        schema = self.description["paths"][route]["get"]["responses"]["200"]["content"][EVENTS]["x-item-schema"]
        url = f"{self.server.url}{route.format(**names)}?{query}"
        with send(url, headers={"Accept": EVENTS, "Last-Event-ID": last}) as response:
            assert response.headers.get_content_type() == EVENTS, response.read()
            self.uncalled.discard(("get", route))
            fields: dict[str, str] = {}
            for line in response:
                if line != b"\n":
                    name, value = line.decode().rstrip("\n").split(": ", 1)
                    fields[name] = value
                    continue
                if "event" in fields:
                    yield fields | self.check({"event": fields["event"], "data": json.loads(fields["data"])}, schema)
                else:
                    yield {"event": "keep-alive", "data": {}}
                fields = {}


def until(events: Iterator[dict[str, Any]], is_last: Callable[[dict[str, Any]], object]) -> list[dict[str, Any]]:
    """Returns the events up to and including the first that satisfies `is_last`."""
    seen, deadline = [], time.monotonic() + TIMEOUT_SECONDS
    for event in events:
        seen.append(event)
        if is_last(event):
            return seen
        if time.monotonic() > deadline:
            break
    raise AssertionError(f"the awaited event is not among {seen}")


def submission(*options: str, games: int = 2, configuration: str = "hex8_2p") -> list[str]:
    """Returns the command that submits a match which needs no network."""
    match = {"do": "evaluate", "seed": 1, "shape": "tiny", "candidate": "heuristic", "opponent": "random"}
    payload = json.dumps({**match, "games": games})
    return ["job", "submit", "--configuration", configuration, "--priority", "255", "--payload", payload, *options]


def submit(server: Server, *options: str, **match: Any) -> str:
    """Submits a match and returns its job's id."""
    return server.run(*submission(*options, **match)).strip()


def wait_for_dates(server: Server) -> None:
    """Waits until a new cluster has raised its level so far that it records dates and traces."""
    wait_for("readiness", lambda: send(f"{server.url}/readyz").status == 200)

    def is_dated() -> bool:
        server.run("config", "set", "started", str(time.time()))
        return bool(server.ask("/v1/settings/changes?key=started")[0]["at_date"])

    wait_for("a change with a date", is_dated)
