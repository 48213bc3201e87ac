"""Reads rustdoc's JSON, and prints its types as Rust source that compiles outside the documented crate."""

import json
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

Json = dict[str, Any]

# Rustdoc names the module that defines a foreign item, which is often private. By default, an item of the standard
# library is taken to be in its top-level module, and any other item in its crate's root. These are the exceptions.
PUBLIC_MODULES = {
    "core::sync::atomic": "std::sync::atomic",
    "futures_core::future": "futures_core::future",
    "openraft::impls": "openraft::impls",
    "openraft::network::v2": "openraft::network::v2",
    "openraft::raft::responder": "openraft::raft::responder",
    "openraft::storage": "openraft::storage",
    "openraft::type_config::alias": "openraft::type_config::alias",
    "openraft::vote::leader_id::leader_id_adv": "openraft::impls::leader_id_adv",
    "openraft::vote::leader_id::leader_id_std": "openraft::impls::leader_id_std",
    "openraft::vote::leader_id::raft_leader_id": "openraft::vote",
    "openraft_rt": "openraft",
    "openraft_rt_tokio": "openraft::impls",
    "rand::rngs": "rand::rngs",
    "rmp_serde::decode": "rmp_serde::decode",
    "rmp_serde::encode": "rmp_serde::encode",
    "rustls": "tokio_rustls::rustls",
    "rustls::crypto::signer": "tokio_rustls::rustls::sign",
    "rustls::verify::ClientCertVerifier": "tokio_rustls::rustls::server::danger",
    "rustls::verify::ServerCertVerifier": "tokio_rustls::rustls::client::danger",
    "rustls_pki_types": "tokio_rustls::rustls::pki_types",
    "serde_core::de": "serde::de",
    "serde_core::ser": "serde::ser",
    "tokio::io": "tokio::io",
    "tokio::net": "tokio::net",
    "tokio::net::tcp::split_owned": "tokio::net::tcp",
    "tokio::runtime": "tokio::runtime",
    "tokio::runtime::task": "tokio::task",
    "tokio::sync::notify": "tokio::sync::futures",
    "tokio::sync::watch": "tokio::sync::watch",
    "tokio::time": "tokio::time",
    "tokio_util::codec": "tokio_util::codec",
    "tokio_util::sync": "tokio_util::sync",
}
# In the prelude, or imported by lib.rs. This only shortens the generated files.
IN_SCOPE = {
    "boxed": {"Box"},
    "clone": {"Clone"},
    "cmp": {"Eq", "Ord", "PartialEq", "PartialOrd"},
    "convert": {"From", "Into"},
    "default": {"Default"},
    "fmt": {"Debug"},
    "marker": {"Copy", "Send", "Sized", "Sync", "Unpin"},
    "option": {"Option"},
    "panic": {"RefUnwindSafe", "UnwindSafe"},
    "result": {"Result"},
    "string": {"String"},
    "sync": {"Arc"},
    "vec": {"Vec"},
}
KEYWORDS = {"type", "in", "ref", "match", "move", "gen"}


class Unnameable(Exception):
    """A signature contains an item that has no public path."""


def kind_of(item: Json) -> str:
    return next(iter(item["inner"]))


def is_hidden(item: Json) -> bool:
    return {"other": "#[doc(hidden)]"} in item["attrs"]


def identifier(name: str) -> str:
    return f"r#{name}" if name in KEYWORDS else name


def foreign_path(defined: list[str]) -> str:
    for length in range(len(defined), 0, -1):
        if module := PUBLIC_MODULES.get("::".join(defined[:length])):
            return f"{module}::{defined[-1]}"
    if defined[0] not in ("std", "core", "alloc"):
        return f"{defined[0]}::{defined[-1]}"
    return defined[-1] if defined[-1] in IN_SCOPE.get(defined[1], ()) else f"std::{defined[1]}::{defined[-1]}"


class Crate:
    """One crate's items, with every path by which other crates can name them, except through the module `internal`."""

    def __init__(self, file: Path) -> None:
        document = json.loads(file.read_bytes())
        self.name: str = file.stem
        self.index: dict[int, Json] = {int(key): item for key, item in document["index"].items()}
        self.defined: dict[int, list[str]] = {int(key): entry["path"] for key, entry in document["paths"].items()}
        self.exports: dict[str, int] = dict(self._exports(document["root"], self.name, {document["root"]}))
        self.shortest: dict[int, str] = {}
        for path in sorted(self.exports, key=lambda path: (len(path), path)):
            self.shortest.setdefault(self.exports[path], path)

    def _exports(self, module: int, prefix: str, ancestors: set[int]) -> Iterator[tuple[str, int]]:
        for child in self.index[module]["inner"]["module"]["items"]:
            item = self.index[child]
            name = item["name"]
            if item["visibility"] != "public" or (name == "internal" and is_hidden(item)):
                continue
            if use := item["inner"].get("use"):
                if use["is_glob"]:
                    yield from self._exports(use["id"], prefix, ancestors)
                    continue
                name, child = use["name"], use["id"]
            path = f"{prefix}::{identifier(name)}"
            yield path, child
            if child in self.index and kind_of(self.index[child]) == "module" and child not in ancestors:
                yield from self._exports(child, path, ancestors | {child})


@dataclass(frozen=True)
class Printer:
    """Prints the types, bounds and generics of one crate."""

    crate: Crate
    # The public path of each of the project's items, by the path of its definition.
    public: dict[tuple[str, ...], str]
    # What to print for `Self`, for its associated types, and for an elided lifetime.
    self_type: str = "Self"
    associated: dict[str, str] = field(default_factory=dict)
    elided: str = "'_"
    # Prints `_` for a type without a public path, where the compiler can infer it.
    infers: bool = False

    def name(self, item: int) -> str:
        if path := self.crate.shortest.get(item) if item in self.crate.index else None:
            return path
        defined = self.crate.defined.get(item)
        if defined and not defined[0].startswith("quorate"):
            return foreign_path(defined)
        if path := self.public.get(tuple(defined or ())):
            return path
        raise Unnameable

    def path(self, path: Json, constraints: tuple[str, ...] = ()) -> str:
        return self.name(path["id"]) + self.arguments(path["args"], constraints)

    def lifetime(self, name: str | None) -> str:
        return self.elided if name in (None, "'_") else name

    def arguments(self, arguments: Json | None, constraints: tuple[str, ...] = ()) -> str:
        parts = []
        if arguments and (call := arguments.get("parenthesized")):
            # Elided lifetimes in `Fn(&T)` belong to the closure.
            inner = replace(self, elided="'_")
            output = f" -> {inner.type(call['output'])}" if call["output"] else ""
            return f"({', '.join(map(inner.type, call['inputs']))}){output}"
        if arguments:
            for argument in arguments["angle_bracketed"]["args"]:
                if "type" in argument:
                    parts.append(self.type(argument["type"]))
                elif "lifetime" in argument:
                    parts.append(self.lifetime(argument["lifetime"]))
                else:
                    parts.append(argument["const"]["expr"])
            for constraint in arguments["angle_bracketed"]["constraints"]:
                binding = constraint["binding"]
                if "equality" in binding:
                    parts.append(f"{constraint['name']} = {self.type(binding['equality']['type'])}")
                else:
                    parts.append(f"{constraint['name']}: {self.bounds(binding['constraint'])}")
        parts += constraints
        return f"<{', '.join(parts)}>" if parts else ""

    def binder(self, parameters: list[Json]) -> str:
        return f"for<{', '.join(parameter['name'] for parameter in parameters)}> " if parameters else ""

    def bound(self, bound: Json) -> str:
        if "outlives" in bound:
            return self.lifetime(bound["outlives"])
        if "use" in bound:
            names = (self.lifetime(each["lifetime"]) if "lifetime" in each else each["param"] for each in bound["use"])
            return f"use<{', '.join(names)}>"
        bound = bound["trait_bound"]
        maybe = "?" if bound["modifier"] == "maybe" else ""
        return self.binder(bound["generic_params"]) + maybe + self.path(bound["trait"])

    def bounds(self, bounds: list[Json]) -> str:
        return " + ".join(map(self.bound, bounds))

    def type(self, node: Json) -> str:
        ((kind, value),) = node.items()
        match kind:
            case "resolved_path":
                try:
                    return self.path(value)
                except Unnameable:
                    if self.infers:
                        return "_"
                    raise
            case "generic":
                return self.self_type if value == "Self" else value
            case "primitive":
                return "!" if value == "never" else value
            case "tuple":
                return f"({', '.join(map(self.type, value))}{',' if len(value) == 1 else ''})"
            case "slice":
                return f"[{self.type(value)}]"
            case "array":
                return f"[{self.type(value['type'])}; {value['len']}]"
            case "borrowed_ref":
                lifetime = self.lifetime(value["lifetime"])
                target = self.type(value["type"])
                if target.startswith(("dyn ", "impl ")) and " + " in target:
                    target = f"({target})"
                reference = "&" if lifetime == "'_" else f"&{lifetime} "
                return reference + ("mut " if value["is_mutable"] else "") + target
            case "impl_trait":
                return f"impl {self.bounds(value)}"
            case "dyn_trait":
                parts = [self.binder(each["generic_params"]) + self.path(each["trait"]) for each in value["traits"]]
                return "dyn " + " + ".join(parts + ([self.lifetime(value["lifetime"])] if value["lifetime"] else []))
            case "function_pointer":
                call = {"inputs": [each for _, each in value["sig"]["inputs"]], "output": value["sig"]["output"]}
                return "fn" + self.arguments({"parenthesized": call})
            case "qualified_path":
                owner = self.type(value["self_type"])
                if value["self_type"] == {"generic": "Self"} and value["name"] in self.associated:
                    return self.associated[value["name"]]
                if value["trait"] and value["trait"]["path"]:
                    owner = f"<{owner} as {self.path(value['trait'])}>"
                return f"{owner}::{value['name']}{self.arguments(value['args'])}"
        raise ValueError(f"unsupported kind of type in rustdoc's JSON: {kind}")

    def parameters(self, *generics: Json, extra: tuple[str, ...] = ()) -> str:
        """The parameter list of a function that has all these generics."""
        declared = list(extra)
        for parameter in (each for one in generics for each in one["params"]):
            ((kind, value),) = parameter["kind"].items()
            if kind == "const":
                declared.append(f"const {parameter['name']}: {self.type(value['type'])}")
            elif not value.get("is_synthetic"):
                bounds = " + ".join(value["outlives"]) if kind == "lifetime" else self.bounds(value["bounds"])
                declared.append(parameter["name"] + (f": {bounds}" if bounds else ""))
        declared.sort(key=lambda parameter: not parameter.startswith("'"))
        return f"<{', '.join(declared)}>" if declared else ""

    def where(self, *generics: Json, extra: tuple[str, ...] = ()) -> str:
        clauses = list(extra)
        for predicate in (each for one in generics for each in one["where_predicates"]):
            if value := predicate.get("bound_predicate"):
                subject = self.binder(value["generic_params"]) + self.type(value["type"])
                clauses.append(f"{subject}: {self.bounds(value['bounds'])}")
            else:
                value = predicate["lifetime_predicate"]
                clauses.append(f"{value['lifetime']}: {' + '.join(value['outlives'])}")
        return f" where {', '.join(clauses)}" if clauses else ""


def named_parameters(*generics: Json, lifetimes: bool = False) -> list[str]:
    """The names of the parameters that a caller can specify."""
    return [
        parameter["name"]
        for one in generics
        for parameter in one["params"]
        if (lifetimes or "lifetime" not in parameter["kind"])
        and not parameter["kind"].get("type", {}).get("is_synthetic")
    ]
