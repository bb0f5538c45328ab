// The search for tasks, and the table that other views show, too.

import { h } from "./dom.js";
import { failed } from "./jobs.js";
import { ago, badge, link, panel, short, table } from "./parts.js";
import { hashOf } from "./state.js";

const STATES = ["", "staging", "starting", "running", "killing", "unreachable", "finished", "failed", "killed", "lost"];
const ROWS = 100;

export function tasks(state, acts) {
  const { query } = state.route;
  const found = state.answers.tasks;
  return panel("Tasks", { wide: true },
    h("form", { class: "filters", on: { submit: (event) => event.preventDefault() } },
      h("label", {}, "Id or name ", h("input", { type: "search", value: query.text ?? "", on: { input: (event) => acts.search({ text: event.target.value, skip: 0 }) } })),
      h("label", {}, "State ", h("select", { value: query.state ?? "", on: { change: (event) => acts.search({ state: event.target.value, skip: 0 }) } },
        STATES.map((each) => h("option", { value: each, key: each }, each || "all")))),
      query.framework && h("span", {}, `of framework ${short(query.framework)} `, link("show all", "tasks"))),
    failed(found?.error), taskTable(found, state.now), more(state, found));
}

export function taskTable(found, now, { has_agent = true } = {}) {
  const rows = found?.answer?.tasks ?? [];
  const own_name = ({ id, name }) => (id.startsWith(name) ? "" : name);
  return table([
    ["Task", (task) => link(task.id, "task", task.id, { framework: task.framework_id, agent: task.agent_id, fence: task.fence })],
    ["State", (task) => badge(task.paused ? "paused" : task.state)],
    rows.some(own_name) && ["Name", own_name],
    has_agent && ["Agent", (task) => link(short(task.agent_id), "agent", task.agent_id)],
    ["Resources", (task) => task.resources],
    ["Launched", (task) => ago(task.launched_at_ms, now)],
    ["Exit code", (task) => task.exit_code ?? "", true],
  ].filter(Boolean), rows, { key: (task) => `${task.framework_id} ${task.id} ${task.fence}`, empty: found?.answer ? "No tasks." : "Loading" });
}

export function more({ route }, found) {
  const skip = Number(route.query.skip ?? 0);
  const page = (text, next) => h("a", { href: hashOf(route.view, route.id, { ...route.query, skip: next }), key: text }, text);
  return (skip > 0 || found?.answer?.more) && h("nav", { class: "pages", "aria-label": "pages" },
    skip > 0 && page("newer", Math.max(0, skip - ROWS)), found?.answer?.more && page("older", skip + ROWS));
}
