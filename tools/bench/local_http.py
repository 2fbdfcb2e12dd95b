"""Requests to the nodes of this machine, with their owner's key. The benchmarks and `tests/interop` share it."""

import os
import sys
import urllib.request
from pathlib import Path
from urllib.parse import urlsplit

ROOT = Path(__file__).resolve().parents[2]
# The nodes that this program starts leave no keys in the home folder.
os.environ["XDG_STATE_HOME"] = str(ROOT / "target/tmp/state")
sys.path.append(str(ROOT / "python"))

from riftmesh._owner import find  # noqa: E402


def owner_key(url: str) -> str | None:
    """Returns the owner's key of the node at `url`, if one runs there."""
    parts = urlsplit(url)
    found = find(parts.hostname or "", parts.port or 80)
    return found.key if found else None


def owner_headers(url: str) -> dict[str, str]:
    key = owner_key(url)
    return {"Authorization": f"Bearer {key}"} if key else {}


class _AsOwner(urllib.request.BaseHandler):
    def http_request(self, request: urllib.request.Request) -> urllib.request.Request:
        request.headers = {**owner_headers(request.full_url), **request.headers}
        return request


# It ignores proxy variables, which would divert requests to loopback. A request's own `Authorization` goes first.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}), _AsOwner())
