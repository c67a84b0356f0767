"""Which stages run, in which order, and which of them at the same time. No I/O."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from runner.stages import BY_NAME, GROUPS, Load, Stage

COMPILERS_MAX = 2


def stages_named(word: str, full: bool) -> list[Stage]:
    """A stage's name includes its parts in `all`, and if it has nothing but parts."""
    if word in GROUPS:
        return [BY_NAME[name] for name in GROUPS[word]]
    if word in BY_NAME and not full:
        return [BY_NAME[word]]
    return [stage for stage in BY_NAME.values() if word in (stage.name, stage.family)]


def with_prerequisites(stages: Iterable[Stage]) -> list[Stage]:
    def expand(stage: Stage) -> Iterator[Stage]:
        for name in stage.needs:
            yield from expand(BY_NAME[name])
        yield stage

    return list(dict.fromkeys(needed for stage in stages for needed in expand(stage)))


def that_fit(waiting: Sequence[Stage], remaining: Mapping[str, float], seconds_left: float) -> list[Stage]:
    """The waiting stages that can end in time. `remaining` has the seconds that each waiting or running stage is expected to need."""
    return [stage for stage in waiting if sum(remaining.get(needed.name, 0) for needed in with_prerequisites([stage])) <= seconds_left]


def next_stage(waiting: Sequence[Stage], running: Collection[Stage], jobs: int) -> Stage | None:
    """The first waiting stage that may start now. With one job, compilers wait their turn too."""
    if any(stage.load is Load.ALONE for stage in running):
        return None
    unfinished = {stage.name for stage in (*waiting, *running)}
    locked = {stage.target for stage in running if stage.target}
    tests = [stage for stage in running if jobs == 1 or stage.load is not Load.COMPILER]
    has_free_job = len(tests) < jobs and all(stage.load is not Load.EXCLUSIVE for stage in tests)
    for stage in waiting:
        if unfinished.intersection((*stage.needs, *stage.after)) or stage.target in locked or (stage.load is Load.ALONE and running):
            continue
        if stage.load is Load.COMPILER and jobs > 1:
            if len(running) - len(tests) < COMPILERS_MAX:
                return stage
        elif stage.load is Load.EXCLUSIVE and tests:
            has_free_job = False  # later stages must not overtake it for ever
        elif has_free_job:
            return stage
    return None


def estimate(stages: Iterable[Stage], seconds: Mapping[str, float], jobs: int) -> float:
    """The seconds that these stages take together. A compiler takes both cores, and gets half of them while a test runs."""
    waiting, left, total = list(stages), dict[Stage, float](), 0.0
    while waiting or left:
        if stage := next_stage(waiting, left, jobs):
            waiting.remove(stage)
            left[stage] = seconds[stage.name]
            continue
        compilers = sum(stage.load is Load.COMPILER for stage in left)
        speeds = {stage: (0.5 if compilers < len(left) else 1) / compilers if stage.load is Load.COMPILER else 1 for stage in left}
        step = min(left[stage] / speeds[stage] for stage in left)
        total += step
        left = {stage: rest for stage in left if (rest := left[stage] - step * speeds[stage]) > 1e-6}
    return total
