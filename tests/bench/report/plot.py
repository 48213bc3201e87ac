"""Draws write latency against throughput."""

from pathlib import Path
from statistics import median

import matplotlib
from matplotlib.figure import Figure
from matplotlib.ticker import LogLocator, NullFormatter, StrMethodFormatter

from tests.bench.report.tables import COLUMNS, Run

# Clients x requests in flight, as in `curve()` of tests/bench/src/compare.rs.
LOADS = ["3 x 1", "9 x 1", "30 x 1", "30 x 3", "30 x 10", "30 x 30"]
# Colours that stay distinct with colour blindness.
COLOURS = {"Quorate": "#0072b2", "ZooKeeper": "#d55e00", "etcd": "#009e73"}


def distances(rounds: list[list[float]]) -> list[list[float]]:
    """Returns how far each point's range extends below and above its median."""
    return [[median(it) - min(it) for it in rounds], [max(it) - median(it) for it in rounds]]


def draw(run: Run, file: Path) -> None:
    figure = Figure(figsize=(8, 4.2), layout="constrained")
    axes = figure.add_subplot(xlabel="Writes per second", ylabel="p99 latency (ms)")
    for title, api, system in COLUMNS:
        samples = run[f"load-{api}"]
        rates, latencies = (
            [samples.of(system, f"set, 1 KiB, {it}: {unit}") for it in LOADS] for unit in ["ops/s", "p99 ms"]
        )
        axes.errorbar(
            [median(it) for it in rates],
            [median(it) for it in latencies],
            xerr=distances(rates),
            yerr=distances(latencies),
            fmt="o-" if api == "zookeeper" else "s--",
            color=COLOURS[system],
            elinewidth=0.6,
            label=title,
        )
    axes.set(xscale="log", yscale="log")
    for axis in [axes.xaxis, axes.yaxis]:
        axis.set_major_locator(LogLocator(subs=[1, 2, 5]))
        axis.set_major_formatter(StrMethodFormatter("{x:,g}"))
        axis.set_minor_formatter(NullFormatter())
    axes.grid(alpha=0.3)
    axes.legend()
    # The same samples give the same file.
    with matplotlib.rc_context({"svg.hashsalt": "quorate", "svg.fonttype": "none"}):
        figure.savefig(file, metadata={"Date": None, "Creator": None})
