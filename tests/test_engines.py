"""Each model and each engine describes itself completely, and no other code asks which one it has."""

import ast
import re
from pathlib import Path

import pytest

from tests.builders import make_settings
from vacnet.cli.checks.engines.table import CHECKS
from vacnet.config import engines
from vacnet.config.engines import ENGINES, HOST_ENGINES, MODEL_TRAITS, TRAITS_OF_KIND, EngineTraits, Model
from vacnet.config.options import FILE_SECTIONS
from vacnet.drivers.libvirt.disks import LAYOUTS
from vacnet.factory.drivers import MAKERS, Drivers
from vacnet.machines.driver import Driver, DriverImages
from vacnet.one_off.run import MACHINES

PACKAGE = Path(__file__).parent.parent / "vacnet"
DECLARED = {name: value for name, value in vars(engines).items() if isinstance(value, EngineTraits)}

each_engine = pytest.mark.parametrize("engine", DECLARED.values(), ids=lambda engine: engine.name)
each_model = pytest.mark.parametrize("model", Model)


@each_model
def test_a_model_has_traits(model):
    assert model in MODEL_TRAITS


@each_model
def test_one_engine_runs_a_model_on_a_host(model):
    assert sum(model in engine.models for engine in HOST_ENGINES) == 1


@each_model
def test_models_with_one_code_are_of_one_kind(model):
    traits = MODEL_TRAITS[model]
    other = TRAITS_OF_KIND[traits.kind.code]
    assert traits.kind == other.kind
    assert traits.has_own_kernel == other.has_own_kernel, "logs are cleaned up by the code alone"


def test_libvirt_knows_the_disks_of_its_models():
    assert LAYOUTS.keys() == engines.LIBVIRT.models


@each_engine
def test_an_engine_is_listed(engine):
    assert engine in ENGINES


@each_engine
def test_an_engine_has_a_field_in_the_settings(engine):
    assert f"runtimes.{engine.name}" in FILE_SECTIONS


@each_engine
def test_a_factory_can_make_the_driver_of_an_engine(engine):
    assert engine in MAKERS


@pytest.mark.parametrize("engine", HOST_ENGINES, ids=lambda engine: engine.name)
def test_an_engine_of_a_host_has_its_checks(engine):
    assert engine in CHECKS


@pytest.mark.parametrize("engine", HOST_ENGINES, ids=lambda engine: engine.name)
def test_exec_works_on_an_engine_that_runs_programs(engine):
    assert (engine in MACHINES) == any(MODEL_TRAITS[model].runs_program for model in engine.models)


@each_engine
async def test_the_driver_of_an_engine_has_all_that_a_factory_uses(engine, tmp_path):
    in_cloud = f'[runtimes.{engine.name}]\ncloud = "far"\n' if engine.is_remote else ""
    settings = make_settings(in_cloud, state_directory=str(tmp_path))
    drivers = Drivers(lambda: settings, "f", None, None)
    await drivers.close()
    driver = drivers.by_model[min(engine.models)]
    assert driver.traits == engine
    assert _lacks(driver, Driver) == []
    assert _lacks(driver.images, DriverImages) == []


def _lacks(thing, protocol):
    names = (*vars(protocol), *vars(protocol).get("__annotations__", ()))
    return [name for name in names if not name.startswith("_") and not hasattr(thing, name)]


# --- who may ask ------------------------------------------------------------------------------------

MAY_ASK = {
    "config/engines.py": "declares them",
    "config/site.py": "says which engine a factory uses",
    "cli/checks/engines/table.py": "has a row for each engine",
    "factory/drivers.py": "has a row for each engine",
    "one_off/run.py": "has a row for each engine",
}
NAMES = {*Model, *TRAITS_OF_KIND, *(engine.name for engine in ENGINES)}
_HOLDS_A_NAME = re.compile(r"(\b|_)(model|kind|engine)(\.code|\.name|\.value)?$|traits\.name$")
_MAY_MATTER = re.compile(
    r"Model\.|config\.engines|import .*engines|Driver\b|\.cloud\b|" + "|".join(f'"{name}"' for name in NAMES)
)
"""Parsing only the files with such a text takes a tenth of the time."""


def test_no_code_outside_an_engines_own_files_asks_which_engine_it_has():
    places = [
        f"{path.relative_to(PACKAGE)}:{line}"
        for path in sorted(PACKAGE.rglob("*.py"))
        if not _may_ask(path.relative_to(PACKAGE))
        for line in _lines_that_ask(path.read_text(encoding="utf-8"))
    ]
    assert places == [], "ask for a trait from config/engines.py instead"


@pytest.mark.parametrize("file", MAY_ASK)
def test_each_exception_is_needed(file):
    assert _lines_that_ask((PACKAGE / file).read_text(encoding="utf-8"))


@pytest.mark.parametrize(
    "code",
    [
        "target.machine_model is Model.DOCKER",
        'is_guest = machine.kind == "VM"',
        "model in {Model.VM, Model.VM_RAW}",
        "targets_with(settings, Model.PROCESS)",
        "PLACES = {Model.DOCKER: '/etc'}",
        'target.machine_model == "docker"',
        'row.kind in ("DC", "SC")',
        'target.traits.kind.code != "VM"',
        'driver.traits.name == "libvirt"',
        'NAMES = {"PR": "process"}',
        "from vacnet.config.engines import DOCKER",
        "from vacnet.config import engines\nengines.DOCKER",
        "isinstance(driver, DockerDriver | LibvirtDriver)",
        "LibvirtDriver.traits.models",
        "if not settings.openstack.cloud: pass",
    ],
)
def test_a_question_for_the_engine_is_found(code):
    assert _lines_that_ask(code)


@pytest.mark.parametrize(
    "code",
    [
        "DEFAULT = Model.DOCKER",
        "options = {'machine_model': Model.PROCESS}",
        "return Model.CERNVM3 if is_iso else Model.VM_RAW",
        "from vacnet.config.engines import MODEL_TRAITS",
    ],
)
def test_choosing_a_model_or_reading_its_traits_is_no_question(code):
    assert not _lines_that_ask(code)


def _may_ask(file):
    """An engine's own files have its name as the first word of theirs, or of their folder's."""
    words = {re.split(r"[_.]", part)[0] for part in file.parts}
    return any(engine.name in words for engine in ENGINES) or str(file) in MAY_ASK


def _lines_that_ask(source):
    if not _MAY_MATTER.search(source):
        return []
    nodes = list(ast.walk(ast.parse(source)))
    chosen = {value for node in nodes for value in _chosen_values(node) if _is_model(value)}
    return sorted({node.lineno for node in nodes if node not in chosen and _asks(node)})


def _chosen_values(node):
    """Return the expressions that a node only stores or hands on."""
    match node:
        case ast.Assign(value=value) | ast.AnnAssign(value=value) | ast.Return(value=value):
            return [value]
        case ast.Call(func=ast.Attribute(attr="setdefault"), args=[_, value]):
            return [value]
        case ast.IfExp(body=one, orelse=other):
            return [one, other]
        case ast.Dict(values=values):
            return values
    return []


def _is_model(node):
    return isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id == "Model"


def _asks(node):
    return _names_a_member(node) or _tests_a_name(node)


def _names_a_member(node):
    match node:
        case ast.Attribute() if _is_model(node):
            return True
        case ast.Attribute(value=ast.Name(id="engines"), attr=name):
            return name in DECLARED
        case ast.Attribute(value=ast.Name(id=owner), attr="traits"):
            return owner.endswith("Driver")
        case ast.ImportFrom(module="vacnet.config.engines", names=names):
            return any(one.name in DECLARED for one in names)
    return False


def _tests_a_name(node):
    match node:
        case ast.Call(func=ast.Name(id="isinstance"), args=[_, classes]):
            return bool(re.search(r"Driver\b", ast.unparse(classes)))
        case ast.Compare(left=left, comparators=others):
            sides = (left, *others)
            return any(map(_is_name, sides)) and any(_HOLDS_A_NAME.search(ast.unparse(one)) for one in sides)
        case ast.Dict(keys=keys):
            return any(isinstance(key, ast.Constant) and key.value in TRAITS_OF_KIND for key in keys)
        case ast.If(test=test) | ast.IfExp(test=test):
            return "openstack.cloud" in ast.unparse(test)
    return False


def _is_name(node):
    return any(isinstance(part, ast.Constant) and part.value in NAMES for part in ast.walk(node))
