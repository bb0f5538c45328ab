// The instances of a job, as a grid and as a table with filters.

import { agentName, duration } from "./chart.js";
import { badge, filters, link, loaded, pages, panel, searchField, selectField, table } from "./components.js";
import { attemptAddress, clock, number, size } from "./format.js";
import { h } from "./dom.js";
import { hashOf } from "./state.js";

/** @type {Record<string, "done" | "running" | "failed" | "waiting" | "cancelled">} */
const STATES = { d: "done", r: "running", f: "failed", w: "waiting", c: "cancelled" };
const CELLS_LARGE = 600;

/** Cells are for the mouse. The table is their equivalent for keyboards and screen readers.
 * @param {Api.JobRow} row @param {Api.Grid} grid */
export function grid(row, { per_cell, cells }) {
  /** @param {ControlEvent} event */
  const click = ({ target }) => {
    const start = target.getAttribute("data-start");
    if (start !== null) location.hash = per_cell === 1 ? hashOf("attempt", `${row.name}.${start}.latest`) : hashOf("job", row.name, { tab: "instances", start });
  };
  /** @param {string} letter @param {number} index */
  const cell = (letter, index) => {
    const start = index * per_cell;
    const title = `${row.name}.${start}${per_cell > 1 ? ` to ${Math.min(row.count, start + per_cell) - 1}` : ""}: ${STATES[letter]}`;
    return h("i", { key: index, class: letter, "data-start": start, title });
  };
  const present = Object.entries(STATES).filter(([letter, name]) => cells.includes(letter) || row[name] > 0);
  return [
    h("div", { class: cells.length > CELLS_LARGE ? "grid dense" : "grid", role: "img", "aria-label": "The states of the instances, by number", on: { click } }, [...cells].map(cell)),
    h("ul", { class: "grid-legend" },
      present.map(([letter, name]) => h("li", { key: name }, h("i", { class: letter }), link(`${number(row[name])} ${name}`, "job", row.name, { tab: "instances", state: name }))),
      per_cell > 1 && h("li", { key: "scale" }, `Each cell has ${number(per_cell)} instances, and shows a failure if any has failed.`)),
  ];
}

/** @param {State} state @param {Actions} actions @param {Api.JobDetails} details */
export function instances(state, actions, { job: row }) {
  const { route, responses, now } = state;
  const { like, start, agent } = route.query;
  const report = responses.report?.data;
  const scope = [like && `that have failed like ${row.name}.${like}`, start && `from number ${start}`, agent && `on agent ${agent}`].filter(Boolean);
  /** @param {Listing<Api.InstanceRow>} listing */
  const show = (listing) => {
    /** @param {keyof Api.InstanceRow} name */
    const has = (name) => listing.items.some((each) => each[name]);
    return [table([
      ["Instance", (each) => instanceLink(row, each)],
      has("item") && ["Item", (each) => each.item],
      ["State", (each) => badge(each.state)],
      ["Agent", (each) => each.agent_id && link(agentName(each), "agent", each.agent_id)],
      ["Started", (each) => each.started_at_ms && clock(each.started_at_ms)],
      ["Duration", (each) => each.started_at_ms && duration(Math.max(0, (each.ended_at_ms ?? now) - each.started_at_ms)), true],
      has("peak_memory_bytes") && ["Peak memory", (each) => each.peak_memory_bytes && size(each.peak_memory_bytes), true],
      has("message") && ["Message", (each) => (each.last_error_line ? [`exit ${each.exit_code} `, h("code", {}, each.last_error_line)] : each.message)],
    ], listing.items, { key: (each) => each.number, label: "instances", empty: "No instance matches these filters." }), pages(state, listing)];
  };
  return panel("Instances", { wide: true, key: "table" },
    report && row.count > 1 && grid(row, report.grid),
    filters(selectField("State", "state", ["", ...Object.values(STATES)], state, actions), searchField("Number or item", "item", state, actions)),
    scope.length > 0 && h("p", { class: "scope" }, `Only instances ${scope.join(", ")}. `, link("Show all", "job", route.id, { tab: "instances" })),
    loaded(responses.instances, show));
}

/** @param {Api.JobRow} job @param {Api.InstanceRow} instance */
export function instanceLink({ name }, { number: index, task_id, agent_id }) {
  return link(`${name}.${index}`, "attempt", agent_id ? attemptAddress(name, task_id) : `${name}.${index}.latest`);
}
