// The results of a job, as a plot and as a sortable table. The masters build the rows.

import { badge, command, errorMessage, filters, hashWith, link, loaded, panel, selectField } from "./components.js";
import { h } from "./dom.js";
import { count, number } from "./format.js";
import { COLOURS, compareCells, distinct, formatCell } from "./scatter-chart.js";

const ROWS = 50;
const LOADED_ROWS_MAX = 50_000;
const VALUES_MAX = 100;
const PROBLEMS_SHOWN = 5;
const INSTANCES_SHOWN = 8;
const RETRY_MS = 30_000;

/** The page is drawn every second, so whatever visits all rows is computed only when its arguments change.
 * @template {unknown[]} Arguments @template Value @param {(...values: Arguments) => Value} compute @returns {(...values: Arguments) => Value} */
function memoize(compute) {
  /** @type {{ values: Arguments, result: Value }} */
  let last;
  return (...values) => {
    const is_same = last?.values.length === values.length && values.every((value, index) => value === last.values[index]);
    if (!is_same) last = { values, result: compute(...values) };
    return last.result;
  };
}

/** The starts of the pages that have arrived, and of the next one.
 * @param {State} state */
function pageStarts({ responses }) {
  const starts = [0];
  for (let next = responses["results 0"]?.data?.next; next && next < LOADED_ROWS_MAX; next = responses[`results ${next}`]?.data?.next) starts.push(next);
  return starts;
}

/** @param {State} state @param {string} path @param {Partial<ApiRequest>} pace @returns {Requests} */
export function resultRequests(state, path, pace) {
  return Object.fromEntries(pageStarts(state).map((start) => {
    // An agent or a store may return after the job has finished.
    const is_incomplete = state.responses[`results ${start}`]?.data?.rows.some((row) => row.problem && row.cells.state === "done");
    const interval_ms = is_incomplete && pace.interval_ms === Infinity ? RETRY_MS : pace.interval_ms;
    return [`results ${start}`, { path: `${path}/results`, query: { start }, is_local: true, ...pace, interval_ms }];
  }));
}

const joinPages = memoize((/** @type {Api.JobResults[]} */ ...pages) => {
  /** @type {Cells[]} */
  const rows = [];
  /** @type {Map<string, number[]>} */
  const problems = new Map();
  for (const { cells, problem } of pages.flatMap((page) => page.rows)) {
    rows.push(Object.setPrototypeOf(cells, null)); // A value may be named `constructor`.
    if (!problem) continue;
    if (!problems.has(problem)) problems.set(problem, []);
    problems.get(problem).push(cells.number);
  }
  const { parameters } = pages[0];
  const all_values = [...new Set(pages.flatMap((page) => page.values))];
  const values = all_values.slice(0, VALUES_MAX);
  const columns = ["number", ...parameters, "state", "duration_s", "version", ...values];
  const numeric = new Set(columns.filter((name) => rows.some((row) => typeof row[name] === "number")));
  const levels = new Map([...parameters, "state", "version"].map((name) => [name, distinct(rows, name)]));
  const is_cut = pages.at(-1).next >= LOADED_ROWS_MAX || all_values.length > VALUES_MAX;
  return { rows, problems, parameters, values, columns, numeric, levels, is_cut };
});
/** @typedef {ReturnType<typeof joinPages>} Results */

/** Empty cells and NaN come last in both directions. */
const sortRows = memoize((/** @type {Cells[]} */ rows, /** @type {string} */ name, /** @type {number} */ direction) => {
  /** @param {Cells} row */
  const isEmpty = (row) => (row[name] ?? "NaN") === "NaN";
  const filled = rows.filter((row) => !isEmpty(row));
  filled.sort((one, other) => direction * compareCells(one[name], other[name]));
  return filled.concat(rows.filter(isEmpty));
});

const selectPoints = memoize((/** @type {Cells[]} */ rows, /** @type {string} */ y, /** @type {boolean} */ is_log) =>
  rows.filter((row) => row.state === "done" && typeof row[y] === "number" && (row[y] > 0 || !is_log)));

/** @param {State} state @param {Actions} actions @param {Api.JobDetails} details */
export function results(state, actions, { job }) {
  const responses = pageStarts(state).map((start) => state.responses[`results ${start}`]);
  const pages = responses.map((response) => response?.data).filter(Boolean);
  if (pages.length === 0) return panel("Results", { wide: true }, loaded(responses[0], () => null));
  const table = joinPages(...pages);
  const progress = pages.length < responses.length && h("span", { role: "status" }, `Loading: ${number(table.rows.length)} of ${number(job.count)}`);
  const partial = table.problems.size > 0 || job.done + job.failed < job.count ? " --partial" : "";
  return [
    table.rows.length > 1 && table.numeric.has("duration_s") && plot(state, actions, table, progress),
    panel("Results", { wide: true, aside: [progress, command(`trimast job results ${job.name} --csv${partial}`)] },
      errorMessage(responses.find((response) => response?.error)?.error),
      table.is_cut && h("p", { class: "hint note" }, `This page has only the first ${count(table.rows.length, "instance")} and ${count(table.values.length, "value")}. The command prints all.`),
      table.values.length === 0 && h("p", { class: "hint note" }, "For more columns, let each instance write an object such as ", h("code", {}, '{"loss": 0.25}'), " to result.json."),
      problemList(job, table),
      sortableTable(state, actions, job, table)),
  ];
}

/** @param {State} state @param {Actions} actions @param {Results} table @param {Content} progress */
function plot(state, actions, { rows, parameters, values, numeric, levels }, progress) {
  const { query } = state.route;
  /** @param {string} name @param {string[]} options */
  const choose = (name, options) => (options.includes(query[name]) ? query[name] : options[0]);
  const varying = [...levels.keys()].filter((name) => levels.get(name).length > 1);
  const y_options = [...values, "duration_s"].filter((name) => numeric.has(name));
  const x_options = [...parameters.filter((name) => varying.includes(name)), "number"];
  const x = choose("x", x_options);
  const y = choose("y", y_options);
  const colour_options = varying.filter((name) => name !== x && levels.get(name).length <= COLOURS.length);
  const colour = choose("colour", ["", ...colour_options]);
  const is_log = query.scale === "log";
  const points = selectPoints(rows, y, is_log);
  const groups = levels.get(colour) ?? [];
  const chosen = { ...state, route: { ...state.route, query: { ...query, x, y, colour } } };
  /** @param {string} label @param {string} name @param {(string | string[])[]} options */
  const field = (label, name, options) => selectField(label, name, options, chosen, actions, { reset: {} });
  const title = `${y} by ${x}`;
  const value = { data: points, version: JSON.stringify([x, colour]), x, y, colour, groups, is_log };
  return panel(title, { wide: true, key: "plot", aside: progress || `${number(points.length)} of ${count(rows.length, "instance")}` },
    filters(field("Value", "y", y_options), field("Parameter", "x", x_options),
      colour_options.length > 0 && field("Colour", "colour", [["", "none"], ...colour_options]), field("Scale", "scale", [["", "linear"], ["log", "logarithmic"]])),
    points.length > 0 ? h("scatter-chart", { role: "img", "aria-label": title, value }) : h("p", { class: "empty" }, is_log ? "A logarithmic scale needs positive values." : "No instance with this value has succeeded."),
    h("ul", { class: "series" }, groups.map((group, index) => h("li", { class: `series-${COLOURS[index]}` }, `${colour} = ${formatCell(group)}`)),
      h("li", {}, "Dots are successful instances, and rings are medians.")));
}

/** @param {Api.JobRow} job @param {Results} table */
function problemList(job, { problems }) {
  const lines = [...problems].slice(0, PROBLEMS_SHOWN).map(([problem, numbers]) => h("p", {},
    h("strong", {}, count(numbers.length, "instance")), `: ${problem} (`,
    numbers.slice(0, INSTANCES_SHOWN).map((index, position) => [position > 0 && ", ", attemptLink(job, index)]), numbers.length > INSTANCES_SHOWN && ", …", ")"));
  return problems.size > 0 && h("div", { class: "hint note problems" }, lines, problems.size > PROBLEMS_SHOWN && h("p", {}, `and ${count(problems.size - PROBLEMS_SHOWN, "more reason")}`));
}

/** @param {Api.JobRow} job @param {number} index */
function attemptLink({ name }, index) {
  return link(String(index), "attempt", `${name}.${index}.latest`);
}

/** @param {State} state @param {Actions} actions @param {Api.JobRow} job @param {Results} table */
function sortableTable({ route }, actions, job, { rows, columns, parameters, numeric }) {
  const sort = columns.includes(route.query.sort) ? route.query.sort : "number";
  const order = route.query.order === "descending" ? "descending" : "ascending";
  const first = Math.max(0, Math.min(Math.trunc(Number(route.query.row)) || 0, rows.length - 1));
  const shown = sortRows(rows, sort, order === "ascending" ? 1 : -1).slice(first, first + ROWS);
  /** @param {string} name */
  const alignment = (name) => name !== "number" && numeric.has(name) && "number";
  /** @param {string} name */
  const heading = (name) => {
    const click = () => actions.search({ sort: name, order: name === sort && order === "ascending" ? "descending" : "", row: "" });
    return h("th", { scope: "col", class: alignment(name), "aria-sort": name === sort && order }, h("button", { on: { click } }, name));
  };
  /** @param {Cells} row @param {string} name */
  const cell = (row, name) => {
    if (name === "number") return attemptLink(job, row.number);
    if (name === "state") return badge(row.state);
    return parameters.includes(name) ? String(row[name] ?? "") : formatCell(row[name]);
  };
  /** @param {string} text @param {number} row */
  const page = (text, row) => h("a", { key: text, href: hashWith(route, { row }) }, text);
  return [
    h("div", { class: "scroll results", key: "table", tabindex: 0, role: "region", "aria-label": "table of results" }, h("table", {},
      h("thead", {}, h("tr", {}, columns.map(heading))),
      h("tbody", {}, shown.map((row) => h("tr", { key: row.number }, columns.map((name) => h("td", { class: alignment(name), "data-label": name, title: wholeValue(row[name]) }, cell(row, name)))))))),
    rows.length > ROWS && h("nav", { class: "pages", "aria-label": "pages" },
      h("span", { class: "quiet" }, `Rows ${number(first + 1)} to ${number(first + shown.length)} of ${number(rows.length)}`),
      first > 0 && page("previous page", Math.max(0, first - ROWS)), first + ROWS < rows.length && page("next page", first + ROWS)),
  ];
}

/** The tooltip of a cell that is rounded or shortened.
 * @param {unknown} value */
function wholeValue(value) {
  const text = typeof value === "string" ? value : JSON.stringify(value ?? undefined);
  return text !== formatCell(value) && text;
}
