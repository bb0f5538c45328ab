// The search for tasks, and the table that other views show, too.

import { h } from "./dom.js";
import { ago, badge, errorMessage, link, pages, panel, short, table } from "./components.js";

const STATES = ["", "staging", "starting", "running", "killing", "unreachable", "finished", "failed", "killed", "lost"];

export function tasks(state, actions) {
  const { query } = state.route;
  const found = state.responses.tasks;
  return panel("Tasks", { wide: true },
    h("form", { class: "filters", on: { submit: (event) => event.preventDefault() } },
      h("label", {}, "Id or name ", h("input", { type: "search", value: query.text ?? "", on: { input: (event) => actions.search({ text: event.target.value, after: "" }) } })),
      h("label", {}, "State ", h("select", { value: query.state ?? "", on: { change: (event) => actions.search({ state: event.target.value, after: "" }) } },
        STATES.map((each) => h("option", { value: each, key: each }, each || "all")))),
      query.framework && h("span", {}, `of framework ${short(query.framework)} `, link("show all", "tasks"))),
    errorMessage(found?.error), taskTable(found, state.now), pages(state, found?.data));
}

export function taskTable(found, now, { has_agent = true } = {}) {
  const rows = found?.data?.items ?? [];
  const own_name = ({ id, name }) => (id.startsWith(name) ? "" : name);
  return table([
    ["Task", (task) => link(task.id, "task", task.id, { framework: task.framework_id, agent: task.agent_id, fence: task.fence })],
    ["State", (task) => badge(task.paused ? "paused" : task.state)],
    rows.some(own_name) && ["Name", own_name],
    has_agent && ["Agent", (task) => link(short(task.agent_id), "agent", task.agent_id)],
    ["Resources", (task) => task.resources],
    ["Launched", (task) => ago(task.launched_at_ms, now)],
    ["Exit code", (task) => task.exit_code ?? "", true],
  ].filter(Boolean), rows, { key: (task) => `${task.framework_id} ${task.id} ${task.fence}`, empty: found?.data ? "No tasks." : "Loading" });
}
