"""Values on their way through JSON. One that would arrive as something else is refused, with its place."""

import binascii
import itertools
import json
import math
import os
import re
from typing import Any

from .errors import RiftmeshError

# The libraries whose arrays are nothing but their elements. Those of others have labels or units.
ARRAY_LIBRARIES = ("numpy", "torch", "jax", "jaxlib", "cupy", "array")

# The only key of the object that stands for a numpy array in a result.
ARRAY_KEY = "$numpy"
# The kinds of dtype whose bytes are all that there is to them.
ARRAY_KINDS = "biufcmMSU"

_ENCODER = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False, allow_nan=False)
_DECODER = json.JSONDecoder()
_CONTAINERS = frozenset((list, dict))
# The fields of records and jobs that hold what users have written.
_USERS_FIELD = re.compile(r'"(params|item|result)":\s*')
_TOKEN = re.compile(r'"(?:[^"\\]|\\.)*+"|[][{}]|[^][{}"\s,]+')


class Encoded(bytes):
    """JSON that `encode` passes on as it is."""


class _Unsendable(Exception):
    def __init__(self, kind: type[Exception], why: str) -> None:
        self.kind, self.why, self.place = kind, why, ""


def _refusal(what: str, cure: str = "convert it, or send it as a file") -> _Unsendable:
    return _Unsendable(TypeError, f"{what} is not JSON; {cure}")


def _elements(array: Any) -> Any:
    kind = type(array)
    library = kind.__module__.partition(".")[0]
    if not hasattr(array, "tolist") or library not in ARRAY_LIBRARIES:
        if library == "pandas" and hasattr(array, "to_dict"):
            raise _refusal(kind.__name__, "`to_dict()` keeps its labels, and `to_numpy()` drops them")
        raise _refusal(kind.__name__)
    if library == "numpy":
        # Times would become bare numbers, and records would lose their fields' names.
        if array.dtype.kind not in "biufUTO" or array.dtype.char == "g":
            raise _refusal(f"numpy's {array.dtype}")
        if hasattr(array, "mask") and array.mask.any():
            raise _refusal("a masked array", "`filled()` says what stands in its gaps")
    return array.tolist()


def _packed(array: Any) -> dict[str, Any] | None:
    kind = type(array)
    if kind.__module__ != "numpy" or kind.__name__ not in ("ndarray", "memmap") or array.ndim == 0:
        return None
    # The format of a long double differs between machines.
    if array.dtype.kind not in ARRAY_KINDS or array.dtype.char in "gG":
        return None
    data = binascii.b2a_base64(array.tobytes(), newline=False).decode()
    return {ARRAY_KEY: {"dtype": array.dtype.str, "shape": list(array.shape), "data": data}}


def _unpacked(dtype: Any, shape: Any, data: Any) -> Any:
    try:
        import numpy
    except ImportError:
        raise RiftmeshError("the result has a numpy array; install numpy to read it") from None
    try:
        if not isinstance(dtype, str) or numpy.dtype(dtype).kind not in ARRAY_KINDS:
            raise ValueError(f"its dtype is {dtype!r}")
        return numpy.frombuffer(bytearray(binascii.a2b_base64(data)), dtype).reshape(shape)
    except (TypeError, ValueError, SyntaxError) as error:
        raise RiftmeshError(f"cannot read a numpy array in the result: {error}") from None


def with_arrays(value: Any) -> Any:
    """Returns a decoded result with its numpy arrays."""
    if type(value) is list:
        return value if _CONTAINERS.isdisjoint(map(type, value)) else [with_arrays(part) for part in value]
    if type(value) is not dict or _CONTAINERS.isdisjoint(map(type, value.values())):
        return value
    fields = value.get(ARRAY_KEY)
    if len(value) == 1 and type(fields) is dict and fields.keys() == {"dtype", "shape", "data"}:
        return _unpacked(**fields)
    return {key: with_arrays(part) for key, part in value.items()}


def _plain(value: Any, packs_arrays: bool) -> Any:
    if value is None or isinstance(value, (str, int)):
        return value
    if isinstance(value, float):
        if math.isfinite(value):
            return value
        raise _Unsendable(ValueError, f"{float(value)} is not JSON; send None or text in its place")
    if not isinstance(value, (dict, list, tuple)):
        if isinstance(value, os.PathLike):
            return os.fsdecode(value)
        return (packs_arrays and _packed(value)) or _plain(_elements(value), packs_arrays)
    if hasattr(value, "_fields"):
        raise _refusal(type(value).__name__, "`_asdict()` keeps its fields' names, and `list()` drops them")
    is_dict, parts = isinstance(value, dict), []
    for key, part in value.items() if isinstance(value, dict) else enumerate(value):
        if is_dict and not isinstance(key, str):
            raise _refusal(f"the key {key!r}", "use text as keys, or send a list of pairs")
        try:
            parts.append(_plain(part, packs_arrays))
        except _Unsendable as error:
            error.place = f"[{key!r}]{error.place}"
            raise
    return dict(zip(value, parts, strict=True)) if is_dict else parts


def encode(value: object, name: str = "the value", *, packs_arrays: bool = False) -> bytes:
    """Returns compact JSON. Tuples become lists, paths text, and the numbers and arrays of numpy plain ones."""
    # Setting up the encoder takes longer than a short job.
    if type(value) is int:
        return b"%d" % value
    if value is None or type(value) is Encoded:
        return value or b"null"
    try:
        # Half of a surrogate pair has no UTF-8, and this writes it as JSON's own escape.
        return _ENCODER.encode(_plain(value, packs_arrays)).encode(errors="backslashreplace")
    except _Unsendable as error:
        raise error.kind(f"{name}{error.place}: {error.why}") from None
    except RecursionError:
        raise ValueError(f"{name} contains itself, or is nested too deeply") from None


def encode_fields(fields: dict[str, Any]) -> bytes:
    """Returns the JSON of an object, some of whose fields may be `Encoded`."""
    ready = {key: value for key, value in fields.items() if type(value) is Encoded}
    rest = encode({key: value for key, value in fields.items() if key not in ready})
    parts = [b"%s:%s" % (encode(key), value) for key, value in ready.items()]
    return b"{%s}" % b",".join(filter(None, [rest[1:-1], *parts]))


def nesting(text: str) -> int:
    """Returns the most lists and objects inside each other."""
    steps = ((token[0] in ("[", "{")) - (token[0] in ("]", "}")) for token in _TOKEN.finditer(text))
    return max(itertools.accumulate(steps), default=0)


def _end_of_value(text: str, start: int) -> int:
    depth = 0
    for token in _TOKEN.finditer(text, start):
        depth += (token[0] in ("[", "{")) - (token[0] in ("]", "}"))
        if depth == 0:
            return token.end()
    return len(text)


def decode(data: bytes) -> Any:
    """Reads JSON. A result, an item or parameters that Python cannot read become an error in that place alone."""
    text = data.decode()
    try:
        return _DECODER.decode(text)
    except (RecursionError, ValueError):
        pass
    frame, values, end = [], [], 0
    while field := _USERS_FIELD.search(text, end):
        # JSON has no NaN, so it can mark the places.
        frame += [text[end : field.end()], "NaN"]
        try:
            value, end = _DECODER.raw_decode(text, field.end())
        except (RecursionError, ValueError) as error:
            why = "it is nested too deeply" if isinstance(error, RecursionError) else error
            value, end = RiftmeshError(f"Python cannot read the {field[1]}: {why}"), _end_of_value(text, field.end())
        values.append(value)
    values.reverse()
    return json.loads("".join(frame) + text[end:], parse_constant=lambda _: values.pop())


def readable(value: Any) -> Any:
    """Returns a value that `decode` has read, or raises the error that stands in its place."""
    if isinstance(value, RiftmeshError):
        raise value
    return value
