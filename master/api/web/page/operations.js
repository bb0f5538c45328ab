// Buttons that change something. Each asks for a confirmation, and shows the command that does the same.

import { api } from "./api-path.js";
import { h } from "./dom.js";
import { command, quoted } from "./components.js";

/** An operation has `title`, `effect`, `command`, the `request` for the leader, and `danger` if something stops.
 * @param {State} state @param {Operation[]} operations @param {Actions} actions */
export function buttons(state, operations, actions) {
  const pending = operations.find((operation) => operation && operation.title === state.pending);
  if (pending) return confirmation(pending, state, actions);
  if (operations.length === 0 && !state.notice) return null;
  return h("div", { class: "operations", key: "operations" },
    operations.filter(Boolean).map(({ title }) => h("button", { key: title, on: { click: () => actions.confirm(title) } }, title)),
    state.notice && h("output", {}, state.notice));
}

/** @param {Operation} operation @param {State} state @param {Actions} actions */
function confirmation(operation, state, actions) {
  return h("div", { class: operation.danger ? "confirm stops" : "confirm", key: "confirm", role: "group", "aria-label": operation.title },
    h("p", {}, operation.effect),
    h("button", { class: operation.danger ? "danger" : "primary", on: { click: () => actions.execute(operation) } }, operation.title),
    h("button", { on: { click: () => actions.confirm(null) } }, "Go back"),
    h("span", { class: "quiet" }, "or: ", command(inCluster(state, operation.command))));
}

/** The command line finds other clusters by itself: through a variable, or at the usual address.
 * @param {State} state @param {string} text */
export function inCluster({ localDir }, text) {
  return localDir ? `${text} --dir ${quoted(localDir)}` : text;
}

/** @param {Api.JobRow} job */
export function jobOperations(job) {
  const whose = job.owner ? `This job belongs to ${job.owner}. ` : "";
  /** @param {string} verb @param {string} title @param {string} effect @param {boolean} danger */
  const operation = (verb, title, effect, danger = false) =>
    ({ title, effect: whose + effect, danger, command: `trimast job ${verb} ${quoted(job.name)}`, request: { path: api`/v1/jobs/${job.name}/${verb}`, body: { reason: "in the web UI" } } });
  const is_open = job.ended_at_ms === null;
  if (job.is_cron) {
    return [
      is_open && !job.is_held && operation("hold", "Hold", "Its runs are skipped until it is released. A run that has started continues."),
      is_open && job.is_held && operation("release", "Release", "Its schedule resumes. Skipped runs are not made up."),
      job.state === "cancelled" && operation("retry", "Retry", "Its schedule resumes. Skipped runs are not made up."),
      is_open && operation("cancel", "Cancel job", "Its schedule ends. A run that has started continues, unless you cancel it too.", true),
    ];
  }
  return [
    is_open && !job.is_held && job.state !== "cancelled" && operation("hold", "Hold", "No new instances are started. Running instances continue."),
    is_open && job.is_held && operation("release", "Release", "Scheduling of its waiting instances resumes."),
    job.running > 0 && !job.is_held && job.state !== "cancelled" && operation("restart", "Restart", `Its ${job.running} running instances are restarted${job.is_service ? ", a few at a time" : ""}.`, true),
    (job.failed > 0 || job.state === "cancelled") && operation("retry", "Retry", "Its failed and cancelled instances are started again."),
    is_open && operation("cancel", "Cancel job", `Its ${job.running + job.unreachable} running instances are stopped, and no new ones are started.`, true),
  ];
}

/** @param {Pick<Api.AgentRow, "id" | "state" | "tasks" | "is_drained" | "drain_at_ms">} agent */
export function agentOperations({ id, state, tasks, is_drained, drain_at_ms }) {
  const path = api`/v1/agents/${id}`;
  const activation = { command: `trimast agent activate ${quoted(id)}`, request: { path: `${path}/activate` } };
  return [is_drained && {
    title: "Activate", effect: "It takes new tasks again, whenever it is connected.", ...activation,
  }, !is_drained && drain_at_ms && {
    title: "Cancel the drain", effect: "The planned drain does not happen.", ...activation,
  }, !is_drained && {
    title: "Drain", danger: true, command: `trimast agent drain ${quoted(id)}`, request: { path: `${path}/drain` },
    effect: `It takes no new tasks. Instances of services move to other agents; batch jobs and frameworks' tasks run here until they finish. It has ${tasks} tasks now.`,
  }, ["unreachable", "stopped"].includes(state) && {
    title: "Remove", danger: true, command: `trimast agent remove ${quoted(id)}`, request: { method: "DELETE", path }, next_view: "agents",
    effect: `Remove the agent only if it will never return. Its ${tasks} tasks are reported as gone, and jobs reschedule their instances.`,
  }];
}

/** @param {Api.TaskRow & { is_over: boolean }} task */
export function taskOperations({ id, framework_id, state, paused, is_over }) {
  const path = api`/v1/tasks/${framework_id}/${id}`;
  /** @param {string} title @param {string} effect @param {string} verb */
  const pause = (title, effect, verb) =>
    ({ title, effect, command: `trimast task ${verb} ${quoted(id)}`, request: { path: `${path}/${verb}` } });
  return [
    state === "running" && !paused && pause("Pause", `All processes of ${id} stop, and keep their memory and resources.`, "pause"),
    state === "running" && paused && pause("Resume", `${id} continues where it was paused.`, "resume"),
    !is_over && { title: "Kill task", danger: true, effect: `${id} is stopped.`, command: `trimast task kill ${quoted(id)}`, request: { path: `${path}/kill` } },
  ];
}

export const TRANSFER = {
  title: "Transfer leadership",
  effect: "Another master takes over. Tasks keep running, and no work is lost.",
  command: "trimast transfer-leader",
  request: { path: "/v1/leader/transfer" },
};

/** @param {Master} master @param {number} tolerance */
export function killLeader({ id }, tolerance) {
  return {
    title: "Kill the leader", danger: true, command: "trimast kill-leader", request: { path: "/v1/leader/kill", is_local: true },
    effect: `${id} is killed (kill -9). ${tolerance > 0 ? "Another master takes over, and tasks keep running." : "This loses quorum: tasks keep running, but changes wait until it is started again."}`,
  };
}
