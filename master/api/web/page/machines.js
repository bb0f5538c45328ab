// The list of agents, and one agent: its resources, what is reserved on it, and its tasks.

import { h } from "./dom.js";
import { failed } from "./jobs.js";
import { agentOrders, buttons } from "./orders.js";
import { ago, amount, badge, count, link, number, panel, RESOURCES, short, table, usage } from "./parts.js";
import { more, taskTable } from "./tasks.js";

export function agents(state) {
  const { answer, error } = state.answers.agents ?? {};
  return panel("Agents", { wide: true, aside: answer && count(answer.agents.length, "agent") }, failed(error),
    table([
      ["Agent", (agent) => link(short(agent.id), "agent", agent.id)],
      ["State", (agent) => [badge(agent.state), agent.broken_gpus ? [" ", badge("failed", "broken GPUs")] : null]],
      ["Host", (agent) => agent.http || agent.hostname],
      ["Cores", (agent) => usage("", "cpus", agent)],
      ["Memory", (agent) => usage("", "mem", agent)],
      ["Tasks", (agent) => number(agent.tasks), true],
      ["Version", (agent) => agent.version],
      ["Since", (agent) => ago(agent.changed_at_ms, state.now)],
    ], answer?.agents ?? [], { key: (agent) => agent.id, empty: answer ? "No agents have registered yet." : "Loading" }));
}

export function agent(state, acts) {
  const { answer, error } = state.answers.agents ?? {};
  const found = answer?.agents.find(({ id }) => id === state.route.id);
  if (!found) return panel(short(state.route.id) || "Agent", { wide: true }, failed(error) || (answer ? "This agent is not registered." : "Loading"));
  const tasks = state.answers.tasks;
  const reserved = state.answers.reserved?.answer;
  const facts = [["host", found.http || found.hostname], ["version", found.version], ["state since", ago(found.changed_at_ms, state.now)], ["limits of tasks", isolation(reserved)], ...Object.entries(found.attributes)];
  if (found.gpus) facts.push(["GPUs in use", found.gpus]);
  if (found.broken_gpus) facts.push(["broken GPUs", found.broken_gpus]);
  if (found.distrusted) facts.push(["not trusted with", found.distrusted]);
  return [
    panel(found.id, { wide: true, aside: badge(found.state) },
      Object.keys(RESOURCES).filter((name) => found.total[name]).map((name) => usage(RESOURCES[name], name, found)),
      h("dl", { class: "facts" }, facts.map(([name, value]) => h("div", { key: name }, h("dt", {}, name), h("dd", {}, value)))),
      buttons(state, agentOrders(found), acts)),
    reserved && reservations(reserved),
    reserved?.volumes.length > 0 && volumes(reserved),
    panel("Tasks on this agent", { wide: true }, failed(tasks?.error), taskTable(tasks, state.now, { has_agent: false }), more(state, tasks)),
  ];
}

/** Without cgroups, tasks may use more than they asked for. */
function isolation(reserved) {
  if (!reserved) return "Loading";
  const { kind, why } = reserved.isolation;
  return why ? `none: ${why}` : `enforced by ${kind}`;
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
