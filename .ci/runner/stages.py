"""The CI stages. `.ci/run` has their commands.

A stage named `STAGE/PART` is a part of STAGE that only `all` runs. No part is planned to take more than 30 minutes.
"""

import dataclasses
import enum
from dataclasses import dataclass


class Load(enum.Enum):
    """How a stage uses the machine."""

    COMPILER = enum.auto()  # runs at a low priority, on the CPU time that tests leave
    SHARED = enum.auto()  # runs beside other tests
    EXCLUSIVE = enum.auto()  # has deadlines that other tests would make it miss
    ALONE = enum.auto()  # measures time or memory, which compilers would disturb too


SYSTEM_TEST = ("tools", "build")
WITH_DEBUG_BUILD = (*SYSTEM_TEST, "test-build")


@dataclass(frozen=True)
class Stage:
    name: str
    minutes: float  # the planned elapsed time in `all`, on two cores, until the record has a measured one
    budget: int | None = None  # CPU seconds in a cold merge run, a little above the measured ones; None outside it
    load: Load = Load.SHARED
    needs: tuple[str, ...] = SYSTEM_TEST  # these run first, so that no stage gets the programs of other code
    after: tuple[str, ...] = ()  # waits for these only if they are selected
    target: str | None = None  # the directory of Cargo's that it locks
    shard: tuple[int, int] | None = None  # it runs the first number's share of that many

    @property
    def family(self) -> str:
        return self.name.partition("/")[0]

    @property
    def function(self) -> str:
        """The shell function with its commands, which all shards share."""
        name = self.name[: -len(f"-{self.shard[0]}")] if self.shard else self.name
        return f"stage_{name.replace('-', '_').replace('/', '__')}"

    @property
    def niceness(self) -> int:
        """The debug build goes first, so that the release build is left to use the cores while tests wait."""
        if self.load is not Load.COMPILER:
            return 0
        return 10 if self.name == "test-build" else 19

    def shards(self, count: int) -> list["Stage"]:
        return [dataclasses.replace(self, name=f"{self.name}-{number}", shard=(number, count)) for number in range(1, count + 1)]


def compiles(name: str, minutes: float, budget: int | None = None, target: str = "debug", needs: tuple[str, ...] = (), after: tuple[str, ...] = ()) -> Stage:
    return Stage(name, minutes, budget, Load.COMPILER, needs, after, target)


def parts(family: str, **minutes: float) -> list[Stage]:
    return [Stage(f"{family}/{part.replace('_', '-')}", duration) for part, duration in minutes.items()]


def simulates(name: str, minutes: float) -> Stage:
    """The simulation has its own clock, so it can wait for the CPU like a compiler."""
    return compiles(f"simulation/{name}", minutes, target="simulation", needs=("simulation/build",))


# In order of priority. The release build runs during `test-build` and `tests`, and clippy during the system tests.
MERGE = (
    Stage("format", 0.3, 10, needs=()),
    Stage("python", 1.5, 60, needs=()),
    Stage("features", 0.5, 20, needs=()),
    Stage("tools", 4, 250, needs=()),
    compiles("test-build", 16, 1650),
    compiles("build", 19, 2000, "release"),
    Stage("tests", 11, 1050, Load.EXCLUSIVE, ("test-build",), target="debug"),
    Stage("client-events", 1.5, 20, Load.EXCLUSIVE),  # @platformatic/kafka gives up after three seconds
    Stage("shells", 0.3, 10, needs=("tools", "test-build"), target="debug"),
    Stage("scale", 1, 40, needs=("build", "test-build"), target="debug"),
    compiles("released-api", 3, 200, needs=("test-build",)),
    Stage("upgrade", 3, 110),
    Stage("clients", 5, 140),
    Stage("migration", 2, 70),
    Stage("cluster", 1.5, 80),
    Stage("tree-histories", 2, 40),
    Stage("consumer-groups", 10, 40, needs=WITH_DEBUG_BUILD),
    Stage("transactions", 6, 40),
    Stage("share-groups", 2, 50),
    Stage("tiered", 2, 30),
    Stage("model", 2, 30),
    Stage("bad-input", 2, 40),
    Stage("secure", 8, 70),
    Stage("compat", 3, 100, needs=(*WITH_DEBUG_BUILD, "released-api")),
    Stage("s3", 10, 80),
    Stage("packages", 1, 120),
    Stage("coordinators", 6, 30),
    Stage("sasl", 4, 30),
    compiles("generated", 1, 60, after=("build",)),
    compiles("clippy", 8, 900, after=("build",)),
    Stage("first-steps", 1.5, 30, needs=WITH_DEBUG_BUILD, target="debug"),  # mounts an overlay on Cargo's directory, which must not change meanwhile
)
OLD_BUILDS = compiles("upgrade/old-builds", 11, target="releases").shards(3)
ONLY_IN_ALL = (
    Stage("console", 8),
    Stage("zookeeper", 4),
    Stage("dashboards", 2),
    Stage("helm", 2),
    *Stage("kubernetes/scenarios", 21).shards(2),
    Stage("containers", 1.5),
    Stage("dump-tool", 0.5),
    Stage("certificates", 3),
    Stage("real-data", 1),
    Stage("kafka-tools", 5),
    Stage("haproxy", 0.5),
    Stage("podman", 6),
    Stage("manual", 14),
    Stage("mirror", 3),
    Stage("curator", 20),
    Stage("zookeeper-programs", 6),
    Stage("zookeeper-differential", 3),
    Stage("flink", 4),
    Stage("s3-power-cuts", 4),
    Stage("differential", 4),
    Stage("applications", 7),
    Stage("testcontainers", 5),
    Stage("schemas", 8),
    Stage("wide-consumers", 2),
    Stage("kerberos", 4),
    Stage("compare", 5, needs=WITH_DEBUG_BUILD),
    *OLD_BUILDS,
    Stage("upgrade/older-releases", 20, needs=(*SYSTEM_TEST, *(stage.name for stage in OLD_BUILDS))),
    *parts("migration", kafka=12),
    *parts("share-groups", power_cuts=6, differential=4),
    *parts("tiered", leader_changes=7, failures=8),
    *parts("model", generated=12, busy=12),
    *parts("tree-histories", every_fault=10),
    *parts("cluster", one_broker=14),
    *Stage("cluster/two-brokers", 18).shards(2),
    *Stage("cluster/three-brokers", 18).shards(2),
    *parts("power-cuts", writeback=2, fsync=6, syncfs=6, witness=8),
    *parts("suites", librdkafka=16, librdkafka_consumers=6, librdkafka_secured=8, crates=12, modules=14),
    Stage("partition-heals", 10, load=Load.EXCLUSIVE),
    Stage("balance", 2, load=Load.EXCLUSIVE),
    Stage("soak", 21, load=Load.ALONE),
    Stage("drill/compared", 12, load=Load.ALONE),
    Stage("drill/libraries", 5, load=Load.ALONE),
    Stage("drill/restarts", 5, load=Load.ALONE),
    Stage("drill/secured", 6, load=Load.ALONE),
    *Stage("kafka-tests/classes", 15, load=Load.ALONE).shards(4),
    *Stage("client-events/compared", 19, load=Load.ALONE).shards(4),
    compiles("doc", 3),
    compiles("simulation/build", 19, target="simulation"),
    simulates("models", 14),
    *simulates("scenarios", 14).shards(2),
    simulates("fresh-seeds", 6),
    compiles("simulation/raft-assertions", 18, target="variants"),
    compiles("mutants", 8, target="variants"),
    Stage("tree-mutant", 2, needs=("tools",), after=("mutants",), target="variants"),
    compiles("packages/crates", 10, target="crates"),
    compiles("packages/instrumented", 26, target="dist"),
    Stage("packages/profile", 10, load=Load.EXCLUSIVE, needs=("build", "packages/instrumented"), target="release"),
    compiles("packages/optimized", 28, target="dist", needs=("packages/profile",)),
    Stage("packages/static", 2, needs=("tools", "packages/optimized"), target="dist"),
)
# `tests` includes the first two, and `manual` the third.
SUBSETS = (Stage("unit", 3, needs=(), target="debug"), Stage("tidy", 1, needs=(), target="debug"), Stage("guides", 4))
ALL = (*MERGE, *ONLY_IN_ALL)
BY_NAME = {stage.name: stage for stage in (*ALL, *SUBSETS)}
GROUPS = {
    "quick": ("format", "python", "features", "clippy", "unit", "tidy"),
    "compile": ("test-build", "build", "released-api", "generated", "clippy"),
}
PREREQUISITES = frozenset(name for stage in ALL for name in stage.needs)
# They run no test, so a failure that a repetition cures was the machine's or the network's.
SETUP = frozenset({"tools", *(name for name in PREREQUISITES if BY_NAME[name].load is Load.COMPILER)})
# They make the programs that other stages run.
PROGRAM_BUILDS = ("test-build", "build")
