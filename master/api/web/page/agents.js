// The list of agents, and one agent: its resources, what is reserved on it, and its tasks.

import { h } from "./dom.js";
import { agentOperations, buttons } from "./operations.js";
import { ago, amount, amountsIn, badge, count, errorMessage, link, number, pages, panel, placeholder, RESOURCES, short, table, usage } from "./components.js";
import { taskTable } from "./tasks.js";

export function agents(state) {
  const { data, error } = state.responses.agents ?? {};
  return panel("Agents", { wide: true, aside: data && !data.next && !state.route.query.after && count(data.items.length, "agent") }, errorMessage(error),
    table([
      ["Agent", (agent) => link(short(agent.id), "agent", agent.id)],
      ["State", (agent) => [badge(agent.state), agent.broken_gpus ? [" ", badge("failed", "broken GPUs")] : null]],
      ["Host", (agent) => agent.http || agent.hostname],
      ["Cores", (agent) => usage("", "cpus", agent)],
      ["Memory", (agent) => usage("", "mem", agent)],
      ["Tasks", (agent) => number(agent.tasks), true],
      ["Version", (agent) => agent.version],
      ["Since", (agent) => ago(agent.changed_at_ms, state.now)],
    ], (data?.items ?? []).map(withAmounts), { key: (agent) => agent.id, empty: data ? "No agents have registered yet." : "Loading" }), pages(state, data));
}

function withAmounts(row) {
  return { ...row, total: amountsIn(row.resources), used: amountsIn(row.used) };
}

export function agent(state, actions) {
  const { data, error } = state.responses.agent ?? {};
  if (!data) return placeholder(state.route.id || "Agent", state.responses.agent, "agents");
  const found = withAmounts(data.agent);
  const tasks = state.responses.tasks;
  const facts = [["host", found.http || found.hostname], ["version", found.version], ["state since", ago(found.changed_at_ms, state.now)], ["limits of tasks", isolation(state.responses.isolation)]];
  if (found.attributes) facts.push(["attributes", found.attributes]);
  if (found.gpus) facts.push(["GPUs in use", found.gpus]);
  if (found.broken_gpus) facts.push(["broken GPUs", found.broken_gpus]);
  if (found.distrusted) facts.push(["not trusted with", found.distrusted]);
  return [
    panel(found.id, { wide: true, aside: badge(found.state) }, errorMessage(error),
      Object.keys(RESOURCES).filter((name) => found.total[name]).map((name) => usage(RESOURCES[name], name, found)),
      h("dl", { class: "facts" }, facts.map(([name, value]) => h("div", { key: name }, h("dt", {}, name), h("dd", {}, value)))),
      buttons(state, agentOperations(found), actions)),
    reservations(data),
    data.volumes.length > 0 && volumes(data),
    panel("Tasks on this agent", { wide: true }, errorMessage(tasks?.error), taskTable(tasks, state.now, { has_agent: false }), pages(state, tasks?.data)),
  ];
}

/** Without cgroups, tasks may use more than they asked for. */
function isolation({ data, error } = {}) {
  if (!data) return error ? `unknown: ${error}` : "Loading";
  return data.reason ? `none: ${data.reason}` : `enforced by ${data.kind}`;
}

function reservations({ reservations: rows, volumes: kept }) {
  return rows.length > 0 && panel("Reservations", { wide: kept.length === 0 }, table([
    ["Role", ({ role }) => role],
    ["Resources", ({ resources }) => resources],
  ], rows, { key: ({ role }) => role, label: "reservations" }));
}

function volumes({ reservations: rows, volumes: kept }) {
  return panel("Volumes", { wide: rows.length === 0 }, table([
    ["Volume", ({ id }) => id],
    ["Role", ({ role }) => role],
    ["Size", ({ disk_milli }) => amount("disk", disk_milli), true],
    ["State", ({ state }) => badge(state)],
  ], kept, { key: ({ id, role, state }) => `${role} ${id} ${state}`, label: "volumes" }));
}
