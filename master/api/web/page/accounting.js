// Past usage: a plot of its days, and its sums by role, user or job.

import { Chart } from "./chart.js";
import { command, filters, loaded, pages, panel, selectField, table } from "./components.js";
import { h } from "./dom.js";
import { number } from "./format.js";
import { inCluster } from "./operations.js";
import uPlot from "./uplot.js";

const DAY_S = 86400;
const INTERVAL_MS = 30_000;
const TITLES = { gpu_hours: "GPU hours", cpu_hours: "CPU hours", mem_gib_hours: "GiB hours of memory" };
const RESOURCES = /** @type {(keyof typeof TITLES)[]} */ (Object.keys(TITLES));
const GROUPINGS = ["user", "role", "job"];
const PERIODS = ["30", "7", "90"];

/** @param {Query} query */
function choices(query) {
  return { by: GROUPINGS.includes(query.by) ? query.by : GROUPINGS[0], days: PERIODS.includes(query.days) ? query.days : PERIODS[0] };
}

/** @param {Query} query @returns {Requests} */
export function accountingRequests(query) {
  const { by, days } = choices(query);
  /** @param {QueryValues} rest */
  const request = (rest) => ({ path: "/v1/usage", query: { period_ms: Number(days) * DAY_S * 1000, ...rest }, interval_ms: INTERVAL_MS });
  return { usage_sums: request({ by, after: query.after ?? "" }), usage_days: request({ by: "day" }) };
}

/** @param {State} state @param {Actions} actions */
export function accounting(state, actions) {
  const { route, responses } = state;
  const { by, days } = choices(route.query);
  const has_gpus = responses.usage_days?.data?.items.some((row) => row.gpu_hours > 0);
  const resource = RESOURCES.find((name) => name === route.query.resource) ?? (has_gpus ? "gpu_hours" : "cpu_hours");
  const chosen = { ...state, route: { ...route, query: { ...route.query, by, days, resource } } };
  const title = `${TITLES[resource]} per day`;
  /** @param {keyof typeof TITLES} name @returns {Column<Api.UsageRow>} */
  const column = (name) => [TITLES[name], (row) => number(row[name]), true];
  return [
    panel(title, { wide: true, key: "plot", aside: "requested resources; days are in UTC" },
      filters(selectField("Resource", "resource", Object.entries(TITLES), chosen, actions),
        selectField("Period", "days", PERIODS.map((each) => [each, `${each} days`]), chosen, actions)),
      loaded(responses.usage_days, ({ items }) => items.length > 0
        && h("usage-chart", { role: "img", "aria-label": title, value: { data: items, version: resource, resource, days: Number(days) } }))),
    panel("Usage", { wide: true, aside: by === "role" && "including the roles below each" },
      filters(selectField("Sum by", "by", GROUPINGS, chosen, actions)),
      loaded(responses.usage_sums, ({ items }) => table([["Name", (row) => row.name || "unknown"], ...RESOURCES.map(column)],
        [...items].sort((one, other) => other[resource] - one[resource]), { key: (row) => row.name, label: "usage", empty: "Nothing was used in this period." })),
      pages(state, responses.usage_sums?.data),
      h("p", { class: "sum" }, "For a spreadsheet: ", command(inCluster(state, `trimast usage --since ${days}d --by ${by} --csv`)))),
  ];
}

/** @typedef {{ data: Api.UsageRow[], version: string, resource: keyof typeof TITLES, days: number }} UsageValue */

/** @extends {Chart<UsageValue>} */
class UsageChart extends Chart {
  height() {
    return 200;
  }

  /** @returns {PlotData} */
  data() {
    const { data, resource, days } = this.value;
    const hours = new Map(data.map((row) => [Date.parse(row.name) / 1000 / DAY_S, row[resource]]));
    const today = Math.floor(Date.now() / 1000 / DAY_S);
    const numbers = Array.from({ length: days + 1 }, (_, index) => today - days + index);
    return [numbers, numbers.map((day) => hours.get(day) ?? null)];
  }

  /** @returns {PlotOptions} */
  options() {
    /** @param {number} day */
    const date = (day) => new Date(day * DAY_S * 1000).toLocaleDateString("en", { month: "short", day: "numeric", timeZone: "UTC" });
    return {
      scales: { x: { time: false, range: (_plot, min, max) => [min - 0.5, max + 0.5] }, y: { range: (_plot, _min, max) => [0, max || 1] } },
      series: [{}, { fill: () => this.colour("running"), width: 0, points: { show: false }, paths: uPlot.paths.bars({ size: [0.8, Infinity] }) }],
      axes: [
        this.axis({ size: 28, space: 70, incrs: [1, 2, 7, 14, 28], grid: { show: false }, values: (_plot, splits) => splits.map(date) }),
        this.axis({ size: 56, values: (_plot, splits) => splits.map((each) => each.toLocaleString("en", { notation: "compact" })) }),
      ],
    };
  }
}
customElements.define("usage-chart", UsageChart);
