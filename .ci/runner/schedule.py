"""The CI stages, and which of them may run at the same time. `.ci/run` has their commands."""

import enum
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass


class Load(enum.Enum):
    """How a stage uses the machine."""

    COMPILER = enum.auto()  # runs at a low priority, on the CPU time that tests leave
    SHARED = enum.auto()  # runs beside other tests
    EXCLUSIVE = enum.auto()  # has deadlines that other tests would make it miss


@dataclass(frozen=True)
class Stage:
    name: str
    budget: int | None = None  # CPU seconds in a cold merge set; None outside it
    load: Load = Load.SHARED
    after: tuple[str, ...] = ("tools", "build")  # waits for these if they are selected, and is skipped if they fail
    target: str | None = None  # the directory of Cargo's that it locks

    @property
    def niceness(self) -> int:
        """The debug build goes first, so that the release build is left to use the cores while tests wait."""
        if self.load is not Load.COMPILER:
            return 0
        return 10 if self.name == "test-build" else 19


def compiles(name: str, budget: int | None, target: str = "debug", after: tuple[str, ...] = ()) -> Stage:
    return Stage(name, budget, Load.COMPILER, after, target)


# In order of priority. The release build runs during `test-build` and `tests`, and clippy during the system tests.
MERGE = (
    Stage("format", 10, after=()),
    Stage("python", 30, after=()),
    Stage("features", 30, after=()),
    Stage("tools", 250, after=()),
    compiles("test-build", 1400),
    compiles("build", 1700, "release"),
    Stage("tests", 900, Load.EXCLUSIVE, ("test-build",), "debug"),
    Stage("client-events", 60, Load.EXCLUSIVE),  # @platformatic/kafka gives up after three seconds
    Stage("shells", 10, after=("tools", "test-build"), target="debug"),
    Stage("scale", 50, after=("build", "test-build"), target="debug"),
    compiles("released-api", 120, after=("test-build",)),
    Stage("upgrade", 120),
    Stage("clients", 170),
    Stage("migration", 100),
    Stage("cluster", 100),
    Stage("tree-histories", 100),
    Stage("consumer-groups", 100, after=("tools", "build", "test-build")),
    Stage("transactions", 100),
    Stage("share-groups", 100),
    Stage("tiered", 100),
    Stage("model", 50),
    Stage("dashboards", 50),
    Stage("bad-input", 50),
    Stage("secure", 100),
    Stage("console", 100),
    Stage("compat", 100, after=("tools", "build", "test-build", "released-api")),
    Stage("s3", 100),
    Stage("packages", 100),
    Stage("zookeeper", 100),
    Stage("coordinators", 50),
    Stage("dump-tool", 50),
    Stage("sasl", 50),
    Stage("containers", 50),
    Stage("helm", 50),
    compiles("generated", 60, after=("build",)),
    compiles("clippy", 500, after=("build",)),
    Stage("first-steps", 60, after=("tools", "build", "test-build"), target="debug"),  # mounts an overlay on Cargo's directory, which must not change meanwhile
)
ONLY_IN_ALL = (
    *map(Stage, ["certificates", "real-data", "kafka-tools", "haproxy", "podman", "manual", "mirror", "suites", "curator", "soak"]),
    *map(Stage, ["zookeeper-programs", "zookeeper-differential", "flink", "s3-power-cuts", "partition-heals", "balance", "power-cuts"]),
    *map(Stage, ["differential", "applications", "testcontainers", "schemas", "kafka-tests", "wide-consumers", "kerberos"]),
    Stage("compare", after=("tools", "build", "test-build")),
    Stage("drill", load=Load.EXCLUSIVE),
    compiles("doc", None),
    Stage("simulation", after=(), target="simulation"),
    Stage("mutants", after=(), target="debug"),
    Stage("tree-mutant", after=("tools",), target="debug"),
)
# `tests` includes the first two, and `manual` the third.
PARTS = (Stage("unit", after=(), target="debug"), Stage("tidy", after=(), target="debug"), Stage("guides"))
QUICK = ("format", "python", "features", "clippy", "unit", "tidy")
BY_NAME = {stage.name: stage for stage in (*MERGE, *ONLY_IN_ALL, *PARTS)}


def select(names: Iterable[str]) -> list[Stage]:
    """The named stages and the debug builds that they need. System tests use the binaries of the last `build`."""
    needed = (other for name in names for other in (*BY_NAME[name].after, name) if other == name or BY_NAME[other].target == "debug")
    return [BY_NAME[name] for name in dict.fromkeys(needed)]


def next_stage(waiting: Sequence[Stage], running: Collection[Stage], jobs: int) -> Stage | None:
    """The first waiting stage that may start now. With one job, compilers wait their turn too."""
    unfinished = {stage.name for stage in (*waiting, *running)}
    locked = {stage.target for stage in running if stage.target}
    tests = [stage for stage in running if jobs == 1 or stage.load is not Load.COMPILER]
    has_free_job = len(tests) < jobs and all(stage.load is not Load.EXCLUSIVE for stage in tests)
    for stage in waiting:
        if unfinished.intersection(stage.after) or stage.target in locked:
            continue
        if stage.load is Load.COMPILER and jobs > 1:
            return stage
        if stage.load is Load.EXCLUSIVE and tests:
            has_free_job = False  # later stages must not overtake it for ever
        elif has_free_job:
            return stage
    return None
