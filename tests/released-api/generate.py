#!/usr/bin/env python3
"""Generates Rust source that compiles only while every released public item keeps its path and signature.

Usage: generate.py JSON_DIRECTORY > OUTPUT

JSON_DIRECTORY has the rustdoc JSON of the last release, which `.ci/semver` builds.
Each line of the output checks one item. The module `internal` and hidden methods are skipped, because they have no
stable API: see "Public API" in CONTRIBUTING.md. All other hidden items are checked.
"""

import gc
import sys
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from rustdoc import Crate, Json, Printer, Unnameable, identifier, is_hidden, kind_of, named_parameters

NO_GENERICS: Json = {"params": [], "where_predicates": []}
# Unstable traits cannot be named, and users cannot rely on `Drop` as a bound.
IGNORED_TRAITS = {"Drop", "Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}
# Hidden methods have no stable API, except those that were released before that rule.
STABLE_HIDDEN_METHODS = {"<quorate_client::TlsOptions>::for_rustls"}


def scoped(items: str) -> str:
    return f"const _: () = {{ {items} }};"


def angled(names: list[str], prefix: str = "") -> str:
    return f"{prefix}<{', '.join(names)}>" if names else ""


def check_paths(crate: Crate) -> Iterator[str]:
    modules = defaultdict(list)
    for path in sorted(crate.exports):
        module, name = path.rsplit("::", 1)
        modules[module].append(f"{name} as _")
    for module, names in modules.items():
        yield f"use {module}::{{{', '.join(names)}}};"


def check_function(printer: Printer, path: str, function: Json, outer: Json = NO_GENERICS) -> str:
    """A function with the released signature, which calls today's."""
    generics, header = function["generics"], function["header"]
    inputs, output = function["sig"]["inputs"], function["sig"]["output"] or {"tuple": []}
    try:
        types = [printer.type(each) for _, each in inputs]
        where = printer.where(outer, generics)
        # Lifetime elision follows `&self`, which is an ordinary parameter here.
        borrows_self = bool(inputs) and inputs[0][0] == "self" and types[0].startswith("&") and types[0][1] != "'"
        if borrows_self:
            types[0] = f"&'this {types[0][1:]}"
        parameters = printer.parameters(outer, generics, extra=("'this",) if borrows_self else ())
    except Unnameable:
        return scoped(f"fn f() {{ let _ = {path}; }}")
    names = [f"p{index}" for index in range(len(types))]
    call = f"{path}{angled(named_parameters(generics), '::')}({', '.join(names)})"
    if header["is_async"]:
        # Rustdoc does not say whether a future is `Send`. Users spawn these, so all are required to be, unless that
        # depends on a type that the caller supplies.
        is_generic = any("type" in each["kind"] for each in outer["params"] + generics["params"])
        call = f"{call}.await" if is_generic else f"send({call}).await"
    returning = replace(printer, elided="'this") if borrows_self else printer
    try:
        result, body = f" -> {returning.type(output)}", call
    except Unnameable:
        result, body = "", f"let _: {replace(printer, infers=True).type(output)} = {call};"
    qualifier = "async " if header["is_async"] else "const " if header["is_const"] else ""
    declared = ", ".join(f"{name}: {each}" for name, each in zip(names, types, strict=True))
    return scoped(f"{qualifier}fn f{parameters}({declared}){result}{where} {{ {body} }}")


def match_arm(printer: Printer, path: str, item: Json, shape: Json | str, is_variant: bool) -> str:
    """An arm that names each public field with its type, and is exhaustive if users' patterns can be."""
    is_open = "non_exhaustive" in item["attrs"]
    if isinstance(shape, str):
        return f"{path}{' { .. }' if is_open else ''} => {{}}"
    ((kind, value),) = shape.items()
    fields = [printer.crate.index[each] for each in (value if kind == "tuple" else value["fields"])]
    public = [each for each in fields if is_variant or each["visibility"] == "public"]
    is_open = is_open or len(public) < len(fields)
    inferring = replace(printer, infers=True)
    checks = "".join(
        f" is::<{inferring.type(each['inner']['struct_field'])}>(f{index});" for index, each in enumerate(public)
    )
    if kind == "tuple" and not is_open:
        pattern = f"({', '.join(f'f{index}' for index in range(len(public)))})"
    else:
        bindings = [f"{identifier(each['name'])}: f{index}" for index, each in enumerate(public)]
        pattern = f" {{ {', '.join(bindings + ['..'] * is_open)} }}"
    return f"{path}{pattern} => {{{checks} }}"


def check_shape(printer: Printer, path: str, item: Json) -> str:
    ((kind, value),) = item["inner"].items()
    generics = value["generics"]
    whole = path + angled(named_parameters(generics, lifetimes=True))
    printer = replace(printer, self_type=whole)
    if kind == "struct":
        arms = [match_arm(printer, path, item, value["kind"], is_variant=False)]
    else:
        variants = [printer.crate.index[each] for each in value["variants"]]
        arms = [
            match_arm(printer, f"{path}::{each['name']}", each, each["inner"]["variant"]["kind"], is_variant=True)
            for each in variants
        ] + ["_ => {}"] * ("non_exhaustive" in item["attrs"])
    signature = f"fn f{printer.parameters(generics)}(value: &{whole}){printer.where(generics)}"
    return scoped(f"{signature} {{ match value {{ {' '.join(arms)} }} }}")


def check_methods(printer: Printer, block: Json) -> Iterator[str]:
    owner = printer.type(block["for"])
    printer = replace(printer, self_type=owner)
    for member in (printer.crate.index[each] for each in block["items"]):
        if member["visibility"] != "public":
            continue
        path = f"<{owner}>::{identifier(member['name'])}"
        if kind_of(member) != "function":
            yield check_constant(printer, path, member["inner"]["assoc_const"], block["generics"])
        elif not is_hidden(member) or path in STABLE_HIDDEN_METHODS:
            yield check_function(printer, path, member["inner"]["function"], block["generics"])


def check_constant(printer: Printer, path: str, constant: Json, generics: Json = NO_GENERICS) -> str:
    # The length of an array may be a private expression.
    array = constant["type"].get("array")
    expected = f"[{printer.type(array['type'])}; _]" if array else printer.type(constant["type"])
    return scoped(f"fn f{printer.parameters(generics)}(){printer.where(generics)} {{ is::<{expected}>(&{path}); }}")


def check_implementations(printer: Printer, blocks: list[Json]) -> Iterator[str]:
    """Requires each type to implement its released traits, including the auto traits."""
    traits = defaultdict(set)
    for block in blocks:
        name = block["trait"]["path"].rsplit("::", 1)[-1]
        if block["blanket_impl"] or block["is_negative"] or name in IGNORED_TRAITS:
            continue
        try:
            owner, generics = printer.type(block["for"]), block["generics"]
            inner = replace(printer, self_type=owner, elided="'static")
            members = [printer.crate.index[each] for each in block["items"]]
            associated = [each for each in members if kind_of(each) == "assoc_type"]
            bound = inner.path(block["trait"], tuple(associated_types(inner, associated)))
            declared = inner.parameters(generics), inner.parameters(generics, extra=("X",)), inner.where(generics)
        except Unnameable:
            continue
        traits[owner, declared, tuple(named_parameters(generics))].add(bound)
    for (owner, (outer, inner, where), names), bounds in traits.items():
        required = f"{where}, X:" if where else " where X:"
        # A parameter of the type itself implies the relations between its lifetimes.
        yield scoped(
            f"fn need{inner}(_: &{owner}, _: &X){required} {' + '.join(sorted(bounds))} {{}} "
            f"fn f{outer}(value: &{owner}){where} {{ need::<{', '.join([owner, *names])}>(value, value) }}"
        )


def associated_types(printer: Printer, members: list[Json]) -> Iterator[str]:
    """The associated types that are part of an implementation's interface: those that are public and not generic."""
    for member in members:
        value = member["inner"]["assoc_type"]
        if value["generics"]["params"]:
            continue
        try:
            printed = printer.type(value["type"])
        except Unnameable:
            continue
        yield f"{member['name']} = {printed}"


def check_trait(printer: Printer, path: str, trait: Json) -> Iterator[str]:
    """Implements the trait as a user would: once with the required methods, and once with all."""
    members = [printer.crate.index[each] for each in trait["items"]]
    types = {each["name"]: each["inner"]["assoc_type"] for each in members if kind_of(each) == "assoc_type"}
    generics = trait["generics"]
    applied = path + angled(named_parameters(generics, lifetimes=True))
    printer = replace(printer, associated={name: f"Of{name}" for name in types})
    implementor = f"Implementor<(X, {', '.join(printer.associated.values())})>"
    try:
        extra = ("X", *(f"Of{name}: {printer.bounds(value['bounds'])}" for name, value in types.items()))
        where = printer.where(generics, extra=(f"{implementor}: {printer.bounds(trait['bounds'])}",))
        head = f"impl{printer.parameters(generics, extra=extra)} {applied} for {implementor}{where}"
        required, provided = [f"type {name} = Of{name};" for name in types], []
        for member in members:
            if function := member["inner"].get("function"):
                (provided if function["has_body"] else required).append(stub(printer, member["name"], function))
            elif constant := member["inner"].get("assoc_const"):
                line = f"const {member['name']}: {printer.type(constant['type'])} = unreachable!();"
                (provided if constant["value"] else required).append(line)
    except Unnameable:
        # A sealed trait, which users cannot implement.
        return
    for lines in [required] + [required + provided] * bool(provided):
        yield scoped(f"struct Implementor<X>(X); {head} {{ {' '.join(lines)} }}")
    if trait["is_dyn_compatible"] and not types and not generics["params"]:
        yield scoped(f"fn f(_: &dyn {path}) {{}}")


def stub(printer: Printer, name: str, function: Json) -> str:
    generics, signature = function["generics"], function["sig"]
    inputs = ", ".join(f"{'self' if each == 'self' else '_'}: {printer.type(of)}" for each, of in signature["inputs"])
    output = printer.type(signature["output"] or {"tuple": []})
    body = "std::future::pending()" if "impl_trait" in (signature["output"] or {}) else "unreachable!()"
    head = f"{'async ' * function['header']['is_async']}fn {identifier(name)}{printer.parameters(generics)}"
    return f"{head}({inputs}) -> {output}{printer.where(generics)} {{ {body} }}"


def check_item(printer: Printer, path: str, item: Json) -> Iterator[str]:
    ((kind, value),) = item["inner"].items()
    index = printer.crate.index
    if kind in ("struct", "enum"):
        yield check_shape(printer, path, item)
        blocks = [index[each]["inner"]["impl"] for each in value["impls"]]
        yield from sorted(check_implementations(printer, [each for each in blocks if each["trait"]]))
        yield from sorted(line for each in blocks if not each["trait"] for line in check_methods(printer, each))
    elif kind == "trait":
        blocks = [index[each]["inner"]["impl"] for each in value["implementations"]]
        # With a blanket implementation, users do not implement the trait themselves.
        if not any("generic" in each["for"] for each in blocks):
            yield from check_trait(printer, path, value)
        yield from sorted(check_implementations(printer, [each for each in blocks if is_foreign(printer, each["for"])]))
    elif kind == "function":
        yield check_function(printer, path, value)
    elif kind in ("constant", "static"):
        yield check_constant(printer, path, value)
    elif kind == "type_alias":
        generics = value["generics"]
        alias = path + angled(named_parameters(generics, lifetimes=True))
        target = replace(printer, infers=True).type(value["type"])
        yield scoped(f"fn f{printer.parameters(generics)}(value: &{alias}) {{ is::<{target}>(value); }}")
    elif kind not in ("module", "macro"):
        raise ValueError(f"cannot check {path}: unsupported item {kind}")


def is_foreign(printer: Printer, node: Json) -> bool:
    """Whether a type is defined in another crate. Those of this crate list their own implementations."""
    return node.get("resolved_path", {}).get("id") not in printer.crate.index


def main(source: Path) -> None:
    crates = [Crate(file) for file in sorted(source.glob("quorate_*.json"))]
    public = {
        tuple(crate.defined[item]): path
        for crate in crates
        for item, path in crate.shortest.items()
        if item in crate.index and item in crate.defined
    }
    for crate in crates:
        printer = Printer(crate, public)
        lines = list(check_paths(crate))
        for item, path in sorted(crate.shortest.items(), key=lambda pair: pair[1]):
            if item in crate.index:
                lines += check_item(printer, path, crate.index[item])
        print("\n".join(lines))


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    # The JSON becomes millions of objects without cycles, and collecting would take most of the time.
    gc.disable()
    main(Path(sys.argv[1]))
