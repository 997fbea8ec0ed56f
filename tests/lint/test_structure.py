"""The structure of the code: modules depend on lower layers only and never in a circle, and tests mirror them."""

import ast
import re
import sys
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

from tests.support.nodes import ROOT

SOURCES = [*sorted((ROOT / "gossip").rglob("*.py")), ROOT / "gossipcar.py"]

LAYERS = [
    ["bounded", "clock", "parsing", "threads"],
    ["observability", "client", "pacing"],
    ["config"],
    ["container"],
    ["context"],
    ["store"],
    ["pubsub"],
    ["net", "security"],
    ["sync"],
    ["atomic"],
    ["keyspace"],
    ["input"],
    ["seeds"],
    ["frontends", "frontends.limits", "frontends.services"],
    ["frontends.connection"],
    ["frontends.http", "frontends.memcached", "frontends.redis"],
    ["frontends.peer"],
    ["frontends.layer"],
    ["node"],
    ["cli"],
    ["__main__"],
]
"""From bottom to top: packages and modules of `gossip/`. A layer imports from lower layers, or from within itself."""

LAYER = {name: number for number, layer in enumerate(LAYERS) for name in layer}


def module_of(path: Path) -> str:
    parts = path.relative_to(ROOT).with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


def imports_of(path: Path) -> set[str]:
    """Returns the modules that a file imports, also if only for the type checker."""
    tree = ast.parse(path.read_text())
    found = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom) and node.module:
            folder = ".".join(path.relative_to(ROOT).parent.parts)
            module = f"{folder}.{node.module}" if node.level else node.module
            found |= {f"{module}.{alias.name}" for alias in node.names} | {module}
        elif isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
    return found


MODULES = {module_of(path): imports_of(path) for path in SOURCES}


def part_of(module: str) -> str:
    """Returns the name under which `LAYERS` lists a module."""
    names = module.split(".")[1:]
    return ".".join(names[: 2 if names[0] == "frontends" else 1])


def test_every_module_belongs_to_a_layer() -> None:
    assert {part_of(name) for name in MODULES if "." in name} == set(LAYER)


@pytest.mark.parametrize("module", [name for name in MODULES if "." in name])
def test_module_imports_lower_layers_only(module: str) -> None:
    own = part_of(module)
    others = {part_of(name) for name in MODULES[module] & set(MODULES) if "." in name} - {own}
    assert {name for name in others if LAYER[name] >= LAYER[own]} == set()


def test_modules_do_not_import_each_other_in_a_circle() -> None:
    graph = {name: imports & set(MODULES) for name, imports in MODULES.items()}
    assert len([*TopologicalSorter(graph).static_order()]) == len(MODULES)


CORE = {"gossip.store.table", "gossip.store.merge", "gossip.sync.round.diff", "gossip.sync.wire.codec"}

CORE_PARTS = {
    *(f"gossip.store.{name}" for name in ("errors", "hooks", "merkle", "outbox", "recent")),
    *(f"gossip.store.entries.{name}" for name in ("attributes", "collection", "entry", "sorted_set", "value_types")),
    "gossip.sync.wire.messages",
}
"""The core's own data structures, and the formats of entries and messages."""


@pytest.mark.parametrize("module", sorted(CORE | CORE_PARTS))
def test_core_imports_no_feature(module: str) -> None:
    others = {name for name in MODULES[module] & set(MODULES) if "." in name} - CORE - CORE_PARTS
    features = {name for name in others if LAYER[part_of(name)] >= LAYER["store"]}
    assert features == set(), "put the rule into a hook in gossip/store/features.py"


def test_core_imports_no_rule_about_entries() -> None:
    used = {name for module in CORE for name in MODULES[module] - set(MODULES) if ".entries." in name}
    assert {name.rpartition(".")[2] for name in used} == {"Entry", "INTERNAL", "entry_size", "new_entry"}


FRONT_ENDS = {module_of(path) for path in (ROOT / "gossip" / "frontends").glob("*/**/*.py")}
"""The modules of each front end. `frontends/services.py` and `layer.py` only hold the node's parts for them."""


def front_ends_importing(*names: str) -> set[str]:
    """Returns the front-end modules that import one of the names."""
    return {module for module in FRONT_ENDS for used in MODULES[module] if used.rpartition(".")[2] in names}


def test_front_ends_leave_it_to_the_executor_how_a_command_runs() -> None:
    assert len(FRONT_ENDS) > 50
    assert front_ends_importing("AtomicCommands", "Bootstrap", "KeyLocks", "Job") == set()


def test_only_the_redis_and_memcached_ports_know_of_event_loops() -> None:
    users = front_ends_importing("may_block", "blocking_allowed", "NeedsThread", "Poller")
    assert {module.split(".")[2] for module in users} <= {"connection", "redis", "memcached"}


def test_only_the_peer_port_has_the_signer_and_only_reports_have_all_layers() -> None:
    assert front_ends_importing("Signer", "Credentials") == {"gossip.frontends.peer.exchange"}
    assert front_ends_importing("StoreLayer", "SyncLayer", "KeyspaceLayer", "SeedLayer") == {
        "gossip.frontends.http.reports.node_status"
    }


def test_peer_port_does_not_import_the_services_of_clients_even_indirectly() -> None:
    reached = {name for name in MODULES if name.startswith("gossip.frontends.peer.")}
    while more := {used for name in reached for used in MODULES[name] if used in MODULES} - reached:
        reached |= more
    assert "gossip.sync.round.responder" in reached
    assert reached & {"gossip.frontends.services", "gossip.frontends.http.services"} == set()


def test_front_ends_do_not_import_the_encoding_of_attributes() -> None:
    assert {module for module in FRONT_ENDS if "gossip.store.entries.attributes" in MODULES[module]} == set()
    assert front_ends_importing("PERSISTENT", "MIN_TYPED_BYTES", "encode_attributes") == set()


def test_only_discovery_imports_dnspython() -> None:
    importers = {name for name, imports in MODULES.items() if any(used.split(".")[0] == "dns" for used in imports)}
    assert importers == {"gossip.sync.peers.discovery"}


def test_client_needs_nothing_but_the_standard_library() -> None:
    names = {used for name, imports in MODULES.items() if name.startswith("gossip.client") for used in imports}
    assert {name.split(".")[0] for name in names} - sys.stdlib_module_names == {"gossip", "pytest"}, (
        "pytest for its fixture"
    )
    assert [name for name in names if name.startswith("gossip.") and not name.startswith("gossip.client")] == []


def test_only_doctor_the_file_check_and_the_import_from_redis_load_modules_of_the_node() -> None:
    cli = ROOT / "gossip" / "cli"
    loaded_lazily = {"doctor", "file_check.py", "redis_import", "run_node.py"}
    paths = [path for path in cli.rglob("*.py") if path.relative_to(cli).parts[0] not in loaded_lazily]
    trees = [ast.parse(path.read_text()) for path in paths]
    names = {node.module or "" for tree in trees for node in tree.body if isinstance(node, ast.ImportFrom)}
    ours = {".".join(name.split(".")[:2]) for name in names if name.split(".")[0] == "gossip"}
    assert ours == {"gossip.client", "gossip.cli", "gossip.parsing"}
    assert [name for name in names if name.startswith(("gossip.cli.file_check", "gossip.cli.redis_import"))] == []


def test_only_the_clock_reads_the_wall_clock() -> None:
    names = "time.time", "time.time_ns", "datetime.now"
    readers = {
        module_of(path)
        for path in SOURCES
        if any(name in path.read_text() for name in names)
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Attribute) and ast.unparse(node) in names
    }
    assert readers == {"gossip.clock"}


def test_benchmarks_import_only_the_support_of_the_tests() -> None:
    used = {name for path in (ROOT / "bench").rglob("*.py") for name in imports_of(path) if name.startswith("tests")}
    assert [name for name in used if not name.startswith("tests.support")] == []


def test_no_test_module_imports_another() -> None:
    paths = [path for path in (ROOT / "tests").rglob("*.py") if "node_modules" not in path.parts]
    imported = {name for path in paths for name in imports_of(path)}
    assert [name for name in imported if re.fullmatch(r"tests\..*\b(test_\w+|conftest)", name)] == []


def test_each_folder_of_unit_tests_has_the_name_of_a_package() -> None:
    folders = {path.parent.relative_to(ROOT / "tests/unit") for path in (ROOT / "tests/unit").rglob("test_*.py")}
    assert [folder for folder in folders if not (ROOT / "gossip" / folder / "__init__.py").exists()] == []


def test_one_module_creates_all_tls_contexts() -> None:
    creators = [path for path in SOURCES if re.search(r"(SSLContext|create_default_context)\(", path.read_text())]
    assert [*map(module_of, creators)] == ["gossip.security.tls_context"]
