"""Converts dataclasses to and from stored JSON, which has camel-case keys and omits default values."""

import dataclasses
import functools
import re
from datetime import UTC, datetime
from typing import Any, Literal, NamedTuple, Union, get_args, get_origin


class _Field(NamedTuple):
    name: str
    kind: Any
    default: object


@functools.cache
def _fields(kind: Any) -> dict[str, _Field]:
    fields = {}
    for it in dataclasses.fields(kind):
        key = re.sub("_(.)", lambda match: match[1].upper(), it.name)
        default = it.default if it.default_factory is dataclasses.MISSING else it.default_factory()
        fields[key] = _Field(it.name, it.type, default)
    return fields


def encode(value: Any) -> Any:
    """Returns a JSON value. The keys of a field named `rest` stand beside the others."""
    if isinstance(value, datetime):
        return value.astimezone(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    if isinstance(value, list | tuple):
        return [encode(it) for it in value]
    if not dataclasses.is_dataclass(value):
        return value
    found = [(key, it, getattr(value, it.name)) for key, it in _fields(value.__class__).items()]
    fields = {key: encode(actual) for key, it, actual in found if actual != it.default}
    rest = fields.pop("rest", {})
    return fields | rest


def decode(kind: Any, value: Any) -> Any:
    """Returns an instance of `kind`. Raises `TypeError` or `ValueError` if `value` does not fit."""
    if kind is Any or type(value) is kind or (kind is float and type(value) is int):
        return value
    origin, arguments = get_origin(kind), get_args(kind)
    if origin is Union:
        return None if value is None else decode(arguments[0], value)
    if origin is Literal and value in arguments:
        return value
    if origin is list and isinstance(value, list):
        return [decode(arguments[0], it) for it in value]
    if origin is tuple and isinstance(value, list):
        return tuple(map(decode, arguments, value, strict=True))
    if kind is datetime and (time := datetime.fromisoformat(value)).tzinfo:
        return time
    if isinstance(value, dict) and isinstance(kind, type) and dataclasses.is_dataclass(kind):
        fields, rest = dict(_fields(kind)), dict(value)
        found = {"rest": rest} if fields.pop("rest", None) else {}
        return kind(**found, **{it.name: decode(it.kind, rest.pop(key)) for key, it in fields.items() if key in value})
    raise TypeError(f"expected {kind}")
