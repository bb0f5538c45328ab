"""The usual figures of a schedule, as a table and as a plot."""

from collections.abc import Iterator, Mapping
from statistics import fmean
from typing import Final

from tests.bench.traces.swf_reference import Starts

SLOWDOWN_BOUND_S: Final = 10
"""A shorter job counts as this long, so that the shortest jobs do not decide the mean."""
_LABEL_WIDTH: Final = 210
_PANEL_WIDTH: Final = 180
_BAR_WIDTH: Final = 120
_ROW_HEIGHT: Final = 28

Figures = dict[str, float]


def summarize(starts: Starts, processors: int) -> Figures:
    """Return the figures by their titles. A wide job needs at least a quarter of the machine."""
    waits_s = {job: start_s - job.submit_s for job, start_s in starts.items()}
    slowdowns = (
        max(1, (wait_s + job.run_s) / max(job.run_s, SLOWDOWN_BOUND_S))
        for job, wait_s in waits_s.items()
    )
    figures = {
        "mean wait, minutes": fmean(waits_s.values()) / 60,
        "bounded slowdown": fmean(slowdowns),
        "longest wait, hours": max(waits_s.values()) / 3600,
    }
    wide_waits_s = [wait_s for job, wait_s in waits_s.items() if 4 * job.processors >= processors]
    if wide_waits_s:
        figures["wide jobs, minutes"] = fmean(wide_waits_s) / 60
    return figures


def format_table(results: Mapping[str, Figures]) -> Iterator[str]:
    """Yield the lines of a Markdown table with a row for each scheduler."""
    titles = next(iter(results.values()))
    yield f"| scheduler | {' | '.join(titles)} |"
    yield "|---" * (1 + len(titles)) + "|"
    for scheduler, figures in results.items():
        cells = " | ".join(f"{value:.1f}" for value in figures.values())
        yield f"| {scheduler} | {cells} |"


def format_ratios(figures: Figures, reference: Figures) -> str:
    """Return a last line for the table."""
    ratios = (f"{figures[title] / of:.2f}" if of else "-" for title, of in reference.items())
    return f"| ratio to EASY | {' | '.join(ratios)} |"


def draw_plot(results: Mapping[str, Figures]) -> Iterator[str]:
    """Yield the lines of an SVG with a bar chart for each figure. The last scheduler stands out."""
    titles = next(iter(results.values()))
    width = _LABEL_WIDTH + _PANEL_WIDTH * len(titles)
    height = _ROW_HEIGHT * (len(results) + 1) + 8
    yield f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}"'
    yield f'  viewBox="0 0 {width} {height}" font-family="sans-serif" font-size="12">'
    yield '<rect width="100%" height="100%" fill="white"/>'
    for row, scheduler in enumerate(results, start=1):
        yield f'<text x="8" y="{row * _ROW_HEIGHT + 15}">{scheduler}</text>'
    for column, title in enumerate(titles):
        left = _LABEL_WIDTH + column * _PANEL_WIDTH
        values = [figures[title] for figures in results.values()]
        yield f'<text x="{left}" y="18" font-weight="bold">{title}</text>'
        for row, value in enumerate(values, start=1):
            top = row * _ROW_HEIGHT
            length = round(_BAR_WIDTH * value / (max(values) or 1))
            color = "#1f6feb" if row == len(values) else "#afb8c1"
            yield f'<rect x="{left}" y="{top}" width="{length}" height="20" fill="{color}"/>'
            yield f'<text x="{left + length + 5}" y="{top + 15}">{value:.1f}</text>'
    yield "</svg>"
