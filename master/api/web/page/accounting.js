// Past usage: a plot of its days, and its sums by role, user or job.

import { Chart } from "./chart.js";
import { command, filters, loaded, pages, panel, quoted, selectField, table } from "./components.js";
import { h } from "./dom.js";
import { inCluster } from "./operations.js";
import uPlot from "./uplot.js";

const DAY_S = 86400;
const INTERVAL_MS = 30_000;
const TITLES = { gpu_hours: "GPU hours", cpu_hours: "CPU hours", mem_gib_hours: "GiB hours of memory" };
const RESOURCES = /** @type {(keyof typeof TITLES)[]} */ (Object.keys(TITLES));
const GROUPINGS = ["user", "role", "job"];
const DEFAULT_DAYS = 30;

/** @param {number} ms */
const dateOf = (ms) => new Date(ms).toISOString().slice(0, 10);
/** @param {string} date */
const dayOf = (date) => Date.parse(date) / 1000 / DAY_S;

/** @param {State} state */
function choices({ route: { query }, now }) {
  return {
    by: GROUPINGS.includes(query.by) ? query.by : GROUPINGS[0],
    from: query.from || dateOf(now - DEFAULT_DAYS * DAY_S * 1000),
    to: query.to || dateOf(now),
  };
}

/** @param {State} state @returns {Requests} */
export function accountingRequests(state) {
  const { by, from, to } = choices(state);
  /** @param {QueryValues} rest */
  const request = (rest) => ({ path: "/v1/usage", query: { first_date: from, last_date: to, ...rest }, interval_ms: INTERVAL_MS });
  return { usage_sums: request({ by, after: state.route.query.after ?? "" }), usage_days: request({ by: "day" }) };
}

/** @param {State} state @param {Actions} actions */
export function accounting(state, actions) {
  const { route, responses } = state;
  const { by, from, to } = choices(state);
  const has_gpus = responses.usage_days?.data?.items.some((row) => row.gpu_hours > 0);
  const resource = RESOURCES.find((name) => name === route.query.resource) ?? (has_gpus ? "gpu_hours" : "cpu_hours");
  const chosen = { ...state, route: { ...route, query: { ...route.query, by, resource } } };
  const title = `${TITLES[resource]} per day`;
  /** @param {keyof typeof TITLES} name @returns {Column<Api.UsageRow>} */
  const column = (name) => [TITLES[name], (row) => row[name].toLocaleString("en", { maximumFractionDigits: 3 }), true];
  /** Both dates go into the address, so that it means the same period on another day.
   * @param {string} label @param {string} name @param {string} value */
  const dateField = (label, name, value) => h("label", { key: name }, h("span", {}, label),
    h("input", { type: "date", value, on: { change: ({ target }) => target.value && actions.search({ from, to, after: "", [name]: target.value }) } }));
  return [
    panel(title, { wide: true, key: "plot", aside: "requested resources; days are in UTC" },
      filters(selectField("Resource", "resource", Object.entries(TITLES), chosen, actions),
        dateField("From", "from", from), dateField("To", "to", to)),
      loaded(responses.usage_days, ({ items }) => items.length > 0
        && h("usage-chart", { role: "img", "aria-label": title, value: { data: items, version: `${resource} ${from} ${to}`, resource, from, to } }))),
    panel("Usage", { wide: true, aside: by === "role" && "including the roles below each" },
      filters(selectField("Sum by", "by", GROUPINGS, chosen, actions)),
      loaded(responses.usage_sums, ({ items }) => table([["Name", (row) => row.name || "unknown"], ...RESOURCES.map(column)],
        [...items].sort((one, other) => other[resource] - one[resource]), { key: (row) => row.name, label: "usage", empty: "Nothing was used in this period." })),
      pages(state, responses.usage_sums?.data),
      h("p", { class: "sum" }, "For a spreadsheet: ", command(inCluster(state, `trimast usage --from ${quoted(from)} --to ${quoted(to)} --by ${by} --csv`)))),
  ];
}

/** @typedef {{ data: Api.UsageRow[], version: string, resource: keyof typeof TITLES, from: string, to: string }} UsageValue */

/** @extends {Chart<UsageValue>} */
class UsageChart extends Chart {
  height() {
    return 200;
  }

  /** @returns {PlotData} */
  data() {
    const { data, resource, from, to } = this.value;
    const hours = new Map(data.map((row) => [dayOf(row.name), row[resource]]));
    const last = Math.min(dayOf(to), dayOf(dateOf(Date.now())));
    const numbers = Array.from({ length: last - dayOf(from) + 1 }, (_, index) => dayOf(from) + index);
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
