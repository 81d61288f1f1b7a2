#!/usr/bin/env python3
"""Checks the direction of imports.

The check fails on an import cycle between sibling modules, on an import from a higher layer of the
runtime, if protocol/ uses I/O, a clock or a mutex, and if the lock's core uses the single flights.

An import counts as a dependency between the two sibling modules at which the paths of the importer
and the target diverge. A child may use its parent's items, since that is how an `impl` is split
over several files. Test code is ignored.
"""

import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

Module = tuple[str, ...]

ROOT = Path(__file__).resolve().parent.parent
CRATES = [
    "cache-lock-runtime",
    "cache-lock-macros",
    "cache-lock-cli",
    "tests/fault-lab",
    "tests/simulation",
    "benches/comparison/suite",
]
TESTS = {"tests", "view", "snapshots", "loom_tests"}
# The diagram of docs/internals/architecture.md, from the top.
LAYERS = [
    ["private", "testing"],
    ["combine", "single_flight", "fenced"],
    ["task"],
    ["api"],
    ["engine"],
    ["redis"],
    ["store", "telemetry"],
    ["protocol", "driver"],
    ["types"],
    ["util"],
]
DEPTHS: dict[Module, int] = {(name,): depth for depth, layer in enumerate(LAYERS) for name in layer}
IMPURE = re.compile(r"\btokio\b|\bredis::|\bMutex\b|Instant::now|\.elapsed\(")
# Single flight is a client of the lock. The manager only owns the table of flights, and the stores keep the values.
FLIGHTS = re.compile(r"\bflights\b|\bvalues::|\bbackend\.values\b")
KNOW_FLIGHTS: list[Module] = [
    ("single_flight",),
    ("engine", "flights"),
    ("engine", "manager_core"),
    ("api", "manager"),
    ("store",),
    ("redis",),
]


def sources(crate: str) -> Iterator[tuple[Module, str]]:
    """Yields each module of a crate with its code, without comments and tests."""
    folder = ROOT / crate / "src"
    for path in sorted(folder.rglob("*.rs")):
        module = path.relative_to(folder).with_suffix("").parts
        if TESTS.isdisjoint(module):
            code = re.sub(r"//.*", "", path.read_text().split("\nmod tests {")[0])
            yield (() if module in [("lib",), ("main",)] else module), code


def paths(code: str) -> Iterator[Module]:
    """Yields the paths that start with `crate`, `super` or `self`, with their braces expanded."""
    for start in re.finditer(r"(?<![\w:$])(?<!pub\(in )(?:crate|super|self)::", code):
        prefixes: list[Module] = []
        path: Module = ()
        for token in re.finditer(r"\w+|::|\S", code[start.start() :]):
            word = token.group()
            if word == "{" and (prefixes or code[start.start() + token.start() - 1] == ":"):
                prefixes.append(path)
            elif word in ",}" and prefixes:
                yield path
                path = prefixes[-1] if word == "," else prefixes.pop()
            elif word.isidentifier():
                path += (word,)
            elif word != "::":
                yield path
                break


def resolve(module: Module, path: Module) -> Module:
    for part in path:
        if part == "crate":
            module = ()
        elif part == "super":
            module = module[:-1]
        elif part != "self":
            module += (part,)
    return module


def layer_problems(modules: set[Module], imports: dict[Module, set[Module]]) -> Iterator[str]:
    for module in sorted(module for module in modules if len(module) == 1):
        if module not in DEPTHS:
            yield f"{module[0]} has no layer: add it to docs/internals/architecture.md and to LAYERS"
            continue
        for target in sorted(imports[module]):
            if DEPTHS.get(target, len(LAYERS)) < DEPTHS[module]:
                yield f"{module[0]} imports {target[0]}, which is in a higher layer: move the shared item down"


def uses_flights(module: Module, code: str) -> bool:
    is_allowed = any(module[: len(allowed)] == allowed for allowed in KNOW_FLIGHTS)
    return not is_allowed and bool(FLIGHTS.search(re.sub(r'"[^"]*"|mod flights;', "", code)))


def problems(crate: str) -> Iterator[str]:
    modules = dict(sources(crate))
    imports: dict[Module, set[Module]] = defaultdict(set)
    for module, code in modules.items():
        if module[:1] == ("protocol",) and (found := IMPURE.search(code)):
            yield f"{crate}: {'::'.join(module)} uses `{found.group()}`"
        if crate == "cache-lock-runtime" and uses_flights(module, code):
            yield f"{'::'.join(module)} uses the single flights: keep their state in engine/flights"
        for path in paths(code):
            target = resolve(module, path)
            depth = next((n for n, pair in enumerate(zip(module, target), 1) if pair[0] != pair[1]), 0)
            if depth and target[:depth] in modules:
                imports[module[:depth]].add(target[:depth])
    if crate == "cache-lock-runtime":
        yield from layer_problems(set(modules), imports)
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as error:
        yield f"{crate}: import cycle: " + " -> ".join("::".join(module) for module in reversed(error.args[1]))


def main() -> None:
    found = [problem for crate in CRATES for problem in problems(crate)]
    if found:
        sys.exit("\n".join(found))


if __name__ == "__main__":
    main()
