"""The verdicts and the plot of `steady-state`, computed from its CSV file alone."""

import csv
import math
import statistics
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

Row = dict[str, str]
Point = tuple[float, float]


class Series(NamedTuple):
    column: str
    title: str
    # A rise of at most this much is no growth, however small the values are.
    noise: float
    # Kills cause spikes, so such a series is judged by its median and drawn on a logarithmic scale.
    has_spikes: bool = False


SERIES = [
    Series("space_mb", "space (MB)", 1),
    Series("space_per_live", "space / live data", 0.01),
    Series("tombstones", "tombstones", 100),
    Series("keys", "stored keys", 100),
    Series("gc_lag_seconds", "GC lag (s)", 2),
    Series("expiry_lag_seconds", "expiry lag (s)", 2),
    Series("rss_mb", "resident memory (MB)", 1),
    Series("p99_ms", "p99 latency (ms)", 5, has_spikes=True),
]
COLUMNS = ["seconds", "phase", "server", "kills", "requests_per_second", "live_mb", *(each.column for each in SERIES)]
GROWTH_MAX = 0.1
COLOURS = {"Quorate": "#332288", "n1": "#0072b2", "n2": "#56b4e9", "n3": "#009e73", "Kvrocks": "#d55e00"}
LIVE_COLOUR = "#000"
WIDTH, HEIGHT = 420, 140
CELL_WIDTH, CELL_HEIGHT = 500, 205


def report(path: Path) -> None:
    """Prints the verdicts, and writes the plot beside the CSV file."""
    with path.open(newline="") as file:
        rows = [*csv.DictReader(file)]
    if not rows:
        print(f"{path} has no samples")
        return
    print_verdicts(rows)
    path.with_suffix(".svg").write_text("\n".join([*plot(rows), ""]))
    print(f"samples: {path}\nplot: {path.with_suffix('.svg')}")


def lines(rows: list[Row], column: str) -> dict[str, list[Point]]:
    """Returns the samples of each server that has any."""
    found = {}
    for row in rows:
        if row[column]:
            found.setdefault(row["server"], []).append((float(row["seconds"]), float(row[column])))
    return found


def load_seconds(rows: list[Row]) -> float:
    return max((float(row["seconds"]) for row in rows if row["phase"] == "load"), default=0)


def print_verdicts(rows: list[Row]) -> None:
    end = load_seconds(rows)
    print(f"\n{'':32}" + "".join(f"{title:>13}" for title in ("middle third", "last third", "their peak", "at rest")))
    for series in SERIES:
        if not (servers := lines(rows, series.column)):
            print(f"{series.title:23}not reported")
        for server, points in servers.items():
            thirds = [[value for at, value in points if n * end < 3 * at <= (n + 1) * end] for n in (1, 2)]
            if not all(thirds):
                print(f"{series.title:23}{server:9}too few samples")
                continue
            middle, last = map(statistics.median if series.has_spikes else statistics.fmean, thirds)
            figures = [middle, last, max(map(max, thirds)), *(value for at, value in points[-1:] if at > end)]
            cells = "".join(f"{figure:13,.{2 if figure < 100 else 0}f}" for figure in figures)
            is_level = last - middle <= max(GROWTH_MAX * middle, series.noise)
            print(f"{series.title:23}{server:9}{cells:52}  {'levels off' if is_level else 'GROWS'}")


def plot(rows: list[Row]) -> Iterator[str]:
    size = f'width="{2 * CELL_WIDTH + 10}" height="{math.ceil(len(SERIES) / 2) * CELL_HEIGHT + 40}"'
    yield f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">'
    yield f'<rect {size} fill="#fff"/>'
    legend = {row["server"]: COLOURS[row["server"]] for row in rows} | {"live data": LIVE_COLOUR}
    for number, (name, colour) in enumerate(legend.items()):
        yield f'<path d="M{65 + 90 * number} 18h18" stroke="{colour}" stroke-width="3"/>'
        yield text(88 + 90 * number, 22, name, "start")
    yield text(65 + CELL_WIDTH + WIDTH, 22, "dashed: kill -9 of n2 or n3; shaded: no load", "end")
    for number, series in enumerate(SERIES):
        yield f'<g transform="translate({65 + number % 2 * CELL_WIDTH} {65 + number // 2 * CELL_HEIGHT})">'
        yield from panel(rows, series)
        yield "</g>"
    yield "</svg>"


def panel(rows: list[Row], series: Series) -> Iterator[str]:
    def x(seconds: float) -> float:
        return round(WIDTH * seconds / end, 1)

    def y(value: float) -> float:
        share = math.log(max(value, 1), ticks[-1]) if series.has_spikes else value / ticks[-1]
        return round(HEIGHT * (1 - share), 1)

    yield f'<text y="-10" font-weight="bold">{series.title}</text>'
    curves = {COLOURS[server]: points for server, points in lines(rows, series.column).items()}
    if not curves:
        yield text(WIDTH / 2, HEIGHT / 2, "not reported", "middle")
        return
    if series.column == "space_mb":
        curves[LIVE_COLOUR] = lines(rows, "live_mb")["Quorate"]

    end, rest = float(rows[-1]["seconds"]), load_seconds(rows)
    peak = max(1, *(value for points in curves.values() for _, value in points))
    ticks = [10**power for power in range(int(math.log10(peak)) + 2)] if series.has_spikes else round_ticks(peak, 5)
    yield f'<rect x="{x(rest)}" width="{x(end - rest)}" height="{HEIGHT}" fill="#f0f0f0"/>'
    for tick in ticks:
        yield f'<path d="M0 {y(tick)}h{WIDTH}" stroke="#ddd"/>' + text(-6, y(tick) + 4, f"{tick:,.10g}", "end")
    unit, length = ("min", 60) if end > 300 else ("s", 1)
    for tick in round_ticks(end / length, 8)[:-1]:
        yield text(x(tick * length), HEIGHT + 17, f"{tick:g} {unit}", "middle")
    for at, kills in lines(rows, "kills")["Quorate"]:
        if kills:
            yield f'<path d="M{x(at)} 0v{HEIGHT}" stroke="#aaa" stroke-dasharray="3"/>'
    for colour, points in curves.items():
        coordinates = " ".join(f"{x(at)},{y(value)}" for at, value in points)
        yield f'<polyline points="{coordinates}" fill="none" stroke="{colour}" stroke-width="1.2"/>'


def round_ticks(peak: float, steps_max: int) -> list[float]:
    """Returns evenly spaced round numbers from 0 to at least `peak`."""
    power = 10 ** math.floor(math.log10(peak / steps_max))
    step = next(power * factor for factor in (1, 2, 5, 10) if power * factor * steps_max >= peak)
    return [number * step for number in range(math.ceil(peak / step) + 1)]


def text(x: float, y: float, content: str, anchor: str) -> str:
    return f'<text x="{x:g}" y="{y:g}" text-anchor="{anchor}">{content}</text>'
