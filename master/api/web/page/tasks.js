// The search for tasks, and the table that other views show, too.

import { badge, filters, link, loaded, pages, panel, searchField, selectField, table } from "./components.js";
import { ago, short } from "./format.js";
import { h } from "./dom.js";

const STATES = ["", "staging", "starting", "running", "killing", "unreachable", "finished", "failed", "killed", "lost"];

/** @param {State} state @param {Actions} actions */
export function tasks(state, actions) {
  const { query } = state.route;
  return panel("Tasks", { wide: true },
    filters(
      searchField("Id or name", "text", state, actions, { hint: "such as sweep.350" }),
      selectField("State", "state", STATES, state, actions),
      query.framework && h("p", {}, `Only framework ${short(query.framework)}; `, link("show all", "tasks"))),
    taskTable(state, { empty: query.text || query.state ? "No task matches. The tasks of forgotten jobs are not listed." : "No tasks." }));
}

/** @param {State} state @param {{ has_agent?: boolean, empty?: string }} options */
export function taskTable(state, { has_agent = true, empty = "No tasks." }) {
  /** @param {Api.TaskRow} row */
  const ownName = (row) => (row.id.startsWith(row.name) || shownId(row).startsWith(row.name) ? "" : row.name);
  return loaded(state.responses.tasks, (listing) => [table([
    ["Task", (task) => link(shownId(task), "task", task.id, { framework: task.framework_id, agent: task.agent_id, fence: task.fence })],
    ["State", (task) => badge(task.paused ? "paused" : task.state)],
    listing.items.some((task) => task.owner) && ["Owner", (task) => task.owner],
    listing.items.some(ownName) && ["Name", ownName],
    listing.items.some((task) => task.item) && ["Item", (task) => task.item],
    has_agent && ["Agent", (task) => link(short(task.agent_id), "agent", task.agent_id)],
    ["Requested", (task) => task.resources],
    ["Launched", (task) => ago(task.launched_at_ms, state.now)],
    ["Exit code", (task) => task.exit_code ?? "", true],
  ], listing.items, { key: (task) => `${task.framework_id} ${task.id} ${task.fence}`, empty, label: "tasks" }), pages(state, listing)]);
}

/** Users do not know the suffix that tells jobs of one name apart. The owner's column does that.
 * @param {Api.TaskRow} task */
function shownId({ id, framework_id }) {
  return framework_id === "jobs" ? id.replace(/~\d+(?=\.)/, "") : id;
}
