"""Runs a history in a process of its own, so that no client, port or broker outlives it."""

import multiprocessing
import os
import pathlib
import time
import traceback
from dataclasses import dataclass
from multiprocessing.connection import Connection

from model.checks import check_all
from model.deployment import Environment
from model.history import History, Step
from model.operation import OPERATIONS, NotApplicable
from model.operations.records import health
from model.state import Violation
from model.system import System

# A step has several waits. This many deadlines end one that hangs inside a client library.
STEP_DEADLINES = 5
UNFINISHED = "the test's process hangs or dies"


@dataclass(frozen=True)
class Result:
    executed: History  # without the steps that did not apply; after a failure, it ends with the step that failed
    rule: str | None = None
    detail: str = ""

    @property
    def signature(self) -> str | None:
        return self.rule and f"{self.executed.steps[-1].operation if self.executed.steps else 'setup'}: {self.rule}"


def execute(history: History, environment: Environment, home: pathlib.Path, give_up: float = float("inf")) -> Result:
    """`give_up` is a monotonic time."""
    context = multiprocessing.get_context("spawn")
    receiver, sender = context.Pipe(duplex=False)
    child = context.Process(target=run_steps, args=(history, environment, home, sender), daemon=True)
    child.start()
    sender.close()
    result = Result(History(history.setup, ()), UNFINISHED)
    try:
        while receiver.poll(max(0, min(STEP_DEADLINES * environment.deadline, give_up - time.monotonic()))):
            result = receiver.recv()
        child.kill()
    except EOFError:
        pass
    child.join()
    return Result(result.executed, UNFINISHED, f"exit code {child.exitcode}") if result.rule == UNFINISHED else result


def run_steps(history: History, environment: Environment, home: pathlib.Path, results: Connection) -> None:
    """Before each step it sends the result that holds if no other follows."""
    system, executed = System(environment, home, history.setup), list[Step]()

    def report(rule: str | None, detail: str = "") -> None:
        results.send(Result(History(history.setup, tuple(executed)), rule, detail))

    with open(home / "steps.log", "w", buffering=1) as log:
        try:
            system.start()
            for step in history.steps:
                executed.append(step)
                report(UNFINISHED)
                began = time.time()
                try:
                    OPERATIONS[step.operation].run(system, **step.arguments)
                except NotApplicable:
                    executed.pop()
                    continue
                ended = time.time()
                check_all(system)
                if history.setup.probe:
                    health(system)
                    system.model.allow_cleanup()
                print(time.strftime("%T", time.gmtime(began)), f"{ended - began:.2f} s, checks {time.time() - ended:.2f} s: {step}", file=log)
            report(None)
        except Exception as error:
            traceback.print_exc(file=log)
            report(error.rule if isinstance(error, Violation) else type(error).__name__, str(error))
        finally:
            for cluster in system.deployments:
                cluster.kill()
            system.servers.close()
            os._exit(0)  # the clients' destructors would wait for the brokers
