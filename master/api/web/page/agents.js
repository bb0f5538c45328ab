// The list of agents, and one agent: its resources, what is reserved on it, and its tasks.

import { api } from "./api-path.js";
import { h } from "./dom.js";
import { buttons, offered } from "./operations.js";
import { badge, can, errorMessage, facts, filters, link, loaded, pages, panel, placeholder, selectField, table, usage } from "./components.js";
import { ago, amount, amountsIn, count, number, RESOURCES, short } from "./format.js";
import { taskTable } from "./tasks.js";

/** @param {State} state */
export function agents(state) {
  const { data } = state.responses.agents ?? {};
  return panel("Agents", { wide: true, aside: data && !data.next && !state.route.query.after && count(data.items.length, "agent") },
    loaded(state.responses.agents, ({ items }) => table([
      ["Agent", (agent) => link(short(agent.id), "agent", agent.id)],
      ["State", (agent) => [agentState(agent), agent.problem ? h("div", { class: "quiet" }, agent.problem) : null, agent.broken_gpus ? [" ", badge("failed", "broken GPUs")] : null]],
      ["Host", (agent) => [agent.name ?? agent.hostname, ...rules(agent).map((fact) => fact[1] && h("div", { class: "quiet" }, fact.join(" ")))]],
      ["Requested cores", (agent) => usage("", "cpus", agent)],
      ["Requested memory", (agent) => usage("", "mem", agent)],
      items.some((agent) => amountsIn(agent.resources).gpus) && ["Requested GPUs", (agent) => (agent.total.gpus ? usage("", "gpus", agent) : null)],
      ["Busy cores", (agent) => agent.usage ? usage("", "cpus", measured(agent)) : "unknown"],
      ["Used memory", (agent) => agent.usage ? usage("", "mem", measured(agent)) : "unknown"],
      ["CPU wait", cpuWait, true],
      ["Tasks", (agent) => number(agent.tasks), true],
      ["Version", (agent) => agent.version],
      ["Since", (agent) => ago(agent.changed_at_ms, state.now)],
    ], items.map(withAmounts), { key: (agent) => agent.id, label: "agents", empty: "No agents have registered yet." })), pages(state, data));
}

/** @param {Pick<Api.AgentRow, "state" | "is_drained">} agent */
function agentState({ state, is_drained }) {
  return [badge(state), is_drained && state !== "draining" && [" ", badge("stopped", "drained")]];
}

/** The work for which an agent is kept, and its planned drain.
 * @param {Pick<Api.AgentRow, "roles" | "needs" | "drain_at_ms">} agent @returns {[string, string][]} */
function rules({ roles = "", needs = "", drain_at_ms }) {
  const drain = drain_at_ms ? new Date(drain_at_ms).toLocaleString([], { dateStyle: "medium", timeStyle: "short" }) : "";
  return [["only for roles", roles.replaceAll(",", ", ")], ["only for work with", needs], ["drains at", drain]];
}

/** @param {Api.AgentRow} row */
function withAmounts(row) {
  return { ...row, total: amountsIn(row.resources), used: amountsIn(row.used) };
}

/** What the whole machine uses, in the units of requests: thousandths of a core, a MiB or a GPU.
 * @param {ReturnType<typeof withAmounts>} agent */
function measured({ usage: machine, total }) {
  /** @param {number} bytes */
  const size = (bytes) => 1000 * Math.round(bytes / 2 ** 20);
  return {
    total: { cpus: 1000 * machine.cpus, mem: size(machine.memory_bytes), disk: size(machine.disk_bytes), gpus: machine.gpus_used === null ? 0 : total.gpus },
    used: { cpus: 1000 * machine.cpus_used, mem: size(machine.memory_used_bytes), disk: size(machine.disk_used_bytes), gpus: 1000 * machine.gpus_used },
  };
}

/** @param {ReturnType<typeof withAmounts>} agent */
function cpuWait({ usage: machine }) {
  return machine ? `${Math.round(100 * machine.cpu_wait_ratio)}%` : "unknown";
}

/** @param {Shares} amounts */
function bars(amounts) {
  return Object.keys(RESOURCES).filter((name) => amounts.total[name]).map((name) => usage(RESOURCES[name], name, amounts));
}

/** @param {State} state @param {Actions} actions */
export function agent(state, actions) {
  const { data, error } = state.responses.agent ?? {};
  if (!data) return placeholder(state.route.id || "Agent", state.responses.agent, "agents");
  const found = withAmounts(data.agent);
  return [
    panel(found.id, { wide: true, aside: agentState(found) }, errorMessage(error),
      h("p", { class: "quiet" }, "Requested by its tasks"),
      bars(found),
      facts([
        ["name", found.name], ["host", found.http || found.hostname], ["version", found.version], ["state since", ago(found.changed_at_ms, state.now)],
        ["limits of tasks", isolation(state.responses.isolation)], ["attributes", found.attributes], ["GPUs in use", found.gpus], ...rules(found),
        ["problem", found.problem || found.stall], ["remedy", found.remedy], ["broken GPUs", found.broken_gpus], ["not trusted with", found.distrusted],
      ]),
      buttons(state, can(state, "operate") ? offered(state, "agent", api`/v1/agents/${found.id}`) : [], actions)),
    Boolean(found.usage) && panel("Used on its machine", { wide: true, aside: `CPU wait: ${cpuWait(found)}` }, bars(measured(found))),
    Boolean(found.disk_users?.length) && diskUsers(data),
    reservations(data),
    data.volumes.length > 0 && volumes(data),
    panel("Tasks on this agent", { wide: true },
      filters(selectField("Show", "finished", [["", "running tasks"], ["1", "also finished tasks"]], state, actions)),
      taskTable(state, { has_agent: false })),
  ];
}

/** Without cgroups, tasks may use more than they asked for.
 * @param {Result<Api.Isolation>} response */
function isolation({ data, error } = {}) {
  if (!data) return error ? `unknown: ${error}` : "Loading";
  return data.reason ? `none: ${data.reason}` : `enforced by ${data.kind}`;
}

/** @param {Api.AgentDetails} details */
function reservations({ reservations: rows, volumes: kept }) {
  return rows.length > 0 && panel("Reservations", { wide: kept.length === 0 }, table([
    ["Role", ({ role }) => role],
    ["Resources", ({ resources }) => resources],
  ], rows, { key: ({ role }) => role, label: "reservations" }));
}

/** @param {Api.AgentDetails} details */
function volumes({ reservations: rows, volumes: kept }) {
  return panel("Volumes", { wide: rows.length === 0 }, table([
    ["Volume", ({ id }) => id],
    ["Role", ({ role }) => role],
    ["Size", ({ disk_milli }) => amount("disk", disk_milli), true],
    ["Used", ({ used_bytes }) => diskSpace(used_bytes), true],
    ["State", ({ state }) => badge(state)],
  ], kept, { key: ({ id, role, state }) => `${role} ${id} ${state}`, label: "volumes" }));
}

/** @param {Api.AgentDetails} details */
function diskUsers({ agent: row }) {
  return panel("Users of its disk", { wide: true }, table([
    ["User", ({ user, is_over_share }) => [user || "unknown", is_over_share ? [" ", badge("failed", "over their share")] : null]],
    ["Used", ({ used_bytes }) => diskSpace(used_bytes), true],
    ["Files", ({ used_inodes }) => number(used_inodes), true],
  ], row.disk_users, { key: ({ user }) => user, label: "users of the disk" }));
}

/** @param {number | null | undefined} bytes */
function diskSpace(bytes) {
  return typeof bytes === "number" ? amount("disk", 1000 * Math.ceil(bytes / 2 ** 20)) : "unknown";
}
