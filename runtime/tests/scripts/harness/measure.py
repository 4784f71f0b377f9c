"""Measurements for the benchmarks. Those of a process need Linux."""

import csv
import os
import re
import statistics
from collections.abc import Iterable, Sequence
from pathlib import Path

from .checks import expect
from .commands import attempt, require


def redis_benchmark(port: int, flags: str) -> dict[str, float]:
    """Runs one test of redis-benchmark, and returns its columns, such as `rps` and `p50_latency_ms`."""
    require("redis-tools", "redis-benchmark")
    done = attempt("redis-benchmark", "-p", port, "--csv", *flags.split())
    expect(done.returncode == 0 and "Error" not in done.stderr, done.stderr.strip())
    return {
        name: float(cell) for name, cell in next(csv.DictReader(done.stdout.splitlines())).items() if name != "test"
    }


def cpu_seconds(pids: Iterable[int]) -> float:
    """Returns the total CPU time of these processes."""
    fields = [Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split() for pid in pids]
    return sum(int(each[11]) + int(each[12]) for each in fields) / os.sysconf("SC_CLK_TCK")


def peak_memory_kib(pid: int) -> int:
    """Returns the peak resident memory of a process, or 0 if it is a zombie."""
    found = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    return int(found[1]) if found else 0


def print_medians(title: str, columns: Sequence, rounds: list[list[dict[str, float]]], widths: tuple[int, int]) -> None:
    """Prints a table of the median of each metric. Each round has the metrics of each column."""
    print(f"{title:<{widths[0]}}" + "".join(f"{column:>{widths[1]}}" for column in columns))
    for metric in rounds[0][0]:
        medians = [statistics.median(each[metric] for each in column) for column in zip(*rounds, strict=True)]
        print(f"{metric:<{widths[0]}}" + "".join(f"{median:>{widths[1]},.0f}" for median in medians))
