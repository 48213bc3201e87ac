"""One test per cell of cells.py, adoption.py and security.py.

Cells mostly wait, and share their servers, a barrier and the limit on starting processes. They therefore run in
threads instead of 40 pytest-xdist workers, and each test waits for the result of its cell.
"""

import functools
import resource
import shutil
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing
from multiprocessing.pool import AsyncResult, ThreadPool

import pytest
from adoption import ADOPTION
from cells import CELLS, leader_kill
from holders import BUILD, IMPLEMENTATIONS, Cell
from kazoo.client import KazooClient
from run import PARSER
from security import SECURED
from servers import LIMIT_S, Configured, Quorate, Secured

from tests.support.fixtures import suite_options

KILLS = {f"leader_kill-{it}": (leader_kill, it) for it in IMPLEMENTATIONS}
ALL = KILLS | {f"{scenario.__name__}-{it}": (scenario, it) for scenario, it in CELLS} | SECURED | ADOPTION


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    words = suite_options(metafunc.config, PARSER).filters or [""]
    metafunc.parametrize("name", [it for it in ALL if any(word in it for word in words)])


@pytest.fixture(scope="module")
def results(request: pytest.FixtureRequest) -> Iterator[dict[str, AsyncResult[None]]]:
    options = suite_options(request.config, PARSER)
    names = [it.callspec.params["name"] for it in request.session.items if it.module is request.module]
    kills = len(KILLS.keys() & names)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(files_max, 8192), files_max))
    directory = BUILD / ("zookeeper" if options.zookeeper else "quorate")
    shutil.rmtree(directory, ignore_errors=True)
    print(f"the events and logs are in {directory}")
    servers, admins = {}, {}

    def run(name: str) -> None:
        (scenario, implementation), group = ALL[name], "secured" if name in SECURED else "cells"
        if name in KILLS:
            scenario, group = functools.partial(scenario, barrier=barrier), "kill"
        cell = Cell(servers[group], admins[group], implementation, name, directory / group, options.released)
        with closing(cell):
            scenario(cell)

    # Unlike an executor, this pool does not wait for a cell that has timed out.
    with ExitStack() as cleanup, ThreadPool(max(options.jobs, kills)) as pool:
        for group in ("cells", "kill", "secured"):
            (directory / group).mkdir(parents=True)
            if group == "secured":
                servers[group] = Secured(cleanup, directory / group, not options.zookeeper)
            else:
                servers[group] = (
                    Configured(cleanup, directory / group, False) if options.zookeeper else Quorate(cleanup)
                )
            admins[group] = KazooClient(",".join(servers[group].addresses), timeout=40)
            admins[group].start(LIMIT_S)
            cleanup.callback(admins[group].stop)
        # One kill serves all implementations, on servers that no other cell uses.
        barrier = threading.Barrier(kills or 1, servers["kill"].kill_leader)
        yield {it: pool.apply_async(run, [it]) for it in names}


def test_cell(name: str, results: dict[str, AsyncResult[None]]) -> None:
    results[name].get()
