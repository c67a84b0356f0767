"""Which stages run, in which order, and which of them at the same time. No I/O."""

from collections.abc import Collection, Iterable, Iterator, Sequence

from runner.stages import BY_NAME, GROUPS, Load, Stage

COMPILERS_MAX = 2


def stages_named(word: str, full: bool) -> list[Stage]:
    """A stage's name includes its parts if it runs in full, or has nothing but parts."""
    if word in GROUPS:
        return [BY_NAME[name] for name in GROUPS[word]]
    if word in BY_NAME and not full:
        return [BY_NAME[word]]
    return [stage for stage in BY_NAME.values() if word in (stage.name, stage.unsharded_name, stage.family)]


def with_prerequisites(stages: Iterable[Stage]) -> list[Stage]:
    def expand(stage: Stage) -> Iterator[Stage]:
        for name in stage.needs:
            yield from expand(BY_NAME[name])
        yield stage

    return list(dict.fromkeys(needed for stage in stages for needed in expand(stage)))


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
