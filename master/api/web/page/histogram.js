// The element <duration-histogram>, whose data are the `durations` of a job's report.

import { Chart, duration } from "./chart.js";
import uPlot from "./uplot.js";

const STEPS_MS = [1, 2, 5, 10, 20, 50, 100, 200, 500, ...[1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1800].map((s) => s * 1000), ...[1, 2, 6, 12, 24, 120, 720].map((hours) => hours * 3_600_000)];
const COUNTS = [1, 10, 100, 1e3, 1e4, 1e5, 1e6].flatMap((power) => [power, 2 * power, 5 * power]);

/** @typedef {{ data: Api.Durations }} HistogramValue */

/** @extends {Chart<HistogramValue>} */
class DurationHistogram extends Chart {
  height() {
    return 150;
  }

  /** @returns {PlotData} */
  data() {
    const { bounds_ms, bins } = this.value.data;
    return [bounds_ms, [...bins.map((each) => each || null), null]];
  }

  /** @returns {PlotOptions} */
  options() {
    const colour = () => this.colour("leading");
    return {
      padding: [8, 24, 0, 0],
      scales: { x: { time: false }, y: { range: (_plot, _min, max) => [0, max] } },
      // The outline keeps a bin with a single instance visible.
      series: [{}, { fill: colour, stroke: colour, width: 1, points: { show: false }, paths: uPlot.paths.bars({ align: 1, size: [0.92, Infinity] }) }],
      axes: [
        this.axis({ size: 28, space: 60, incrs: STEPS_MS, grid: { show: false }, values: (_plot, splits, _axis, _space, step) => splits.map((ms) => (ms >= 1000 && step < 1000 ? `${ms / 1000}s` : duration(ms))) }),
        this.axis({ size: 44, incrs: COUNTS, values: (_plot, splits) => splits.map((each) => each.toLocaleString("en", { notation: "compact" })) }),
      ],
    };
  }
}
customElements.define("duration-histogram", DurationHistogram);
