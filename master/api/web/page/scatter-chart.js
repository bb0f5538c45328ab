// The element <scatter-chart>, which plots one column of a table against another, and the order and format of cells.

import { Chart } from "./chart.js";

export const COLOURS = ["leading", "electing", "running", "magenta", "bad", "ended"];
/** Up to this many numbers are spaced evenly, which suits both 1, 2, 3 and 0.001, 0.01, 0.1. */
const CATEGORIES_MAX = 16;
const MEDIANS_MAX = 100;
const LOGARITHMIC_RATIO = 100;
const CELL_CHARS_MAX = 60;
const LABEL_PX = 70;
const COLLATOR = new Intl.Collator("en", { numeric: true });
/** The numbers that the API sends as strings. */
const LARGE_NUMBER = /^-?(Infinity|\d{16,})$/;

/** @param {unknown} value */
export function formatCell(value) {
  if (value === null || value === undefined) return "";
  if (typeof value === "number") return formatNumber(value);
  const text = typeof value === "string" ? value : JSON.stringify(value);
  return text.length > CELL_CHARS_MAX ? `${text.slice(0, CELL_CHARS_MAX)}…` : text;
}

/** Rounds to six digits, but never replaces digits by zeros.
 * @param {number} value */
function formatNumber(value) {
  if (Math.abs(value) > Number.MAX_SAFE_INTEGER) return value.toExponential(5);
  return String(Math.abs(value) >= 1e5 ? Math.round(value) : Number(value.toPrecision(6)));
}

/** Numbers come before everything else.
 * @param {unknown} one @param {unknown} other */
export function compareCells(one, other) {
  const [is_number, is_other_number] = [one, other].map((value) => typeof value === "number" || LARGE_NUMBER.test(String(value)));
  if (is_number && is_other_number) return Number(one) - Number(other) || 0;
  return Number(is_other_number) - Number(is_number) || COLLATOR.compare(String(one), String(other));
}

/** The different values of a column, in order.
 * @param {Cells[]} rows @param {string} name */
export function distinct(rows, name) {
  return [...new Set(rows.map((row) => row[name]))].filter((value) => value !== null).sort(compareCells);
}

/** @param {number[]} values */
function median(values) {
  const sorted = Float64Array.from(values).sort();
  return sorted[(sorted.length - 1) >> 1] / 2 + sorted[sorted.length >> 1] / 2;
}

/** @param {unknown[]} levels @param {number} ticks_max @returns {UnitScale} */
function categoryScale(levels, ticks_max) {
  const positions = new Map(levels.map((level, index) => [level, (index + 0.5) / levels.length]));
  const stride = Math.ceil(levels.length / ticks_max);
  return { position: (value) => positions.get(value), ticks: levels.filter((_level, index) => index % stride === 0), slot: 1 / levels.length };
}

/** @param {number[]} levels @param {number} ticks_max @param {boolean} is_log @returns {UnitScale} */
function numberScale(levels, ticks_max, is_log) {
  const transform = is_log ? Math.log10 : Number;
  const low = transform(levels[0]);
  const span = transform(levels.at(-1)) - low;
  if (span === 0 || span === Infinity) return categoryScale(levels, ticks_max);
  /** @param {number} value */
  const position = (value) => 0.04 + 0.92 * ((transform(value) - low) / span);
  const power = 10 ** Math.floor(Math.log10(span / ticks_max));
  const step = power * [1, 2, 5, 10].find((factor) => factor * power * ticks_max >= span);
  const multiples = Array.from({ length: ticks_max + 2 }, (_tick, index) => (Math.floor(low / step) + index) * step);
  const ticks = is_log ? multiples.map((exponent) => Number((10 ** exponent).toPrecision(span > 1 ? 1 : 3))) : multiples;
  return { position, ticks: ticks.filter((tick) => position(tick) >= 0 && position(tick) <= 1), slot: 0 };
}

/** @typedef {{ data: Cells[], version: string, x: string, y: string, colour: string, groups: unknown[], is_log: boolean }} ScatterValue */

/** Both scales of the plot go from 0 to 1, so that categories and numbers of any magnitude are drawn alike.
 * @extends {Chart<ScatterValue>} */
class ScatterChart extends Chart {
  height() {
    return 320;
  }

  /** @returns {PlotData} */
  data() {
    return [[0, 1], [null, null]];
  }

  update() {
    if (!this.value) return;
    const { data, x, y, is_log } = this.value;
    const levels = distinct(data, x);
    const ticks_max = Math.max(2, Math.floor(this.clientWidth / LABEL_PX) - 1);
    this.is_ordered = levels.every((level) => typeof level === "number");
    if (this.is_ordered && levels.length > CATEGORIES_MAX) {
      const is_geometric = levels[0] > 0 && levels.at(-1) >= LOGARITHMIC_RATIO * levels[0] && median(levels) < levels.at(-1) / 5;
      this.x = numberScale(levels, ticks_max, is_geometric);
    } else {
      const label_px = 7 * levels.reduce((longest, level) => Math.max(longest, formatCell(level).length + 2), 0);
      this.x = categoryScale(levels, Math.max(1, Math.floor((this.clientWidth - LABEL_PX) / label_px)));
    }
    this.y = numberScale(distinct(data, y), 7, is_log);
    super.update();
  }

  /** @returns {PlotOptions} */
  options() {
    /** @param {"x" | "y"} name @param {PlotAxis["size"]} size */
    const axis = (name, size) => this.axis({ size, splits: () => this[name].ticks.map(this[name].position), values: () => this[name].ticks.map(formatCell) });
    return {
      padding: [8, 16, 0, 0],
      scales: { x: { time: false, range: [0, 1] }, y: { range: [0, 1] } },
      series: [{}, {}],
      axes: [axis("x", 30), axis("y", () => 20 + 7 * Math.max(2, ...this.y.ticks.map((tick) => formatCell(tick).length)))],
      hooks: { draw: [(plot) => this.drawGroups(plot)] },
    };
  }

  /** @param {Plot} plot */
  drawGroups(plot) {
    const { data, colour, groups } = this.value;
    const series = colour ? groups.map((group) => data.filter((row) => row[colour] === group)) : [data];
    const band = Math.min(0.12, 0.5 * this.x.slot) / series.length;
    plot.ctx.save();
    for (const draw of [this.drawDots, this.drawMedians]) {
      series.forEach((rows, index) => {
        plot.ctx.fillStyle = plot.ctx.strokeStyle = this.colour(COLOURS[index]);
        draw.call(this, plot, rows, band * (index - (series.length - 1) / 2), band);
      });
    }
    plot.ctx.restore();
  }

  /** @param {Plot} plot @param {unknown} x @param {number} y @param {number} shift @returns {[number, number]} */
  locate(plot, x, y, shift) {
    return [plot.valToPos(this.x.position(x) + shift, "x", true), plot.valToPos(this.y.position(y), "y", true)];
  }

  /** The dots of a category are spread over a band, so that they do not hide each other.
   * @param {Plot} plot @param {Cells[]} rows @param {number} shift @param {number} band */
  drawDots(plot, rows, shift, band) {
    const { data, x, y } = this.value;
    const is_dense = data.length > 1000;
    const spread = 0.8 * band * Math.min(1, rows.length * this.x.slot / 50);
    plot.ctx.globalAlpha = is_dense ? 0.3 : 0.7;
    for (const row of rows) {
      const jitter = spread * (((row.number * Math.SQRT2) % 1) - 0.5);
      plot.ctx.beginPath();
      plot.ctx.arc(...this.locate(plot, row[x], row[y], shift + jitter), (is_dense ? 1.6 : 3.5) * devicePixelRatio, 0, 2 * Math.PI);
      plot.ctx.fill();
    }
  }

  /** @param {Plot} plot @param {Cells[]} rows @param {number} shift */
  drawMedians(plot, rows, shift) {
    const { x, y } = this.value;
    const { ctx } = plot;
    const levels = distinct(rows, x);
    if (levels.length > MEDIANS_MAX || x === "number") return;
    const points = levels.map((level) => this.locate(plot, level, median(rows.filter((row) => row[x] === level).map((row) => row[y])), shift));
    Object.assign(ctx, { globalAlpha: 1, lineWidth: 2 * devicePixelRatio, fillStyle: this.colour("panel") });
    ctx.beginPath();
    for (const point of points) ctx.lineTo(...point);
    if (this.is_ordered) ctx.stroke();
    for (const point of points) {
      ctx.beginPath();
      ctx.arc(...point, 4 * devicePixelRatio, 0, 2 * Math.PI);
      ctx.fill();
      ctx.stroke();
    }
  }
}
customElements.define("scatter-chart", ScatterChart);
