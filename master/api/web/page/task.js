// One task: its life so far, what it uses, its output and its files.

import { api } from "./api-path.js";
import { badge, errorMessage, facts, link, panel, placeholder } from "./components.js";
import { ago, amount, amountsIn, clock, exactJobName, number, short, size } from "./format.js";
import { h } from "./dom.js";
import { files } from "./files.js";
import { logRequests, logViewer } from "./logs.js";
import { actionsRequest, buttons, offered } from "./operations.js";
import { taskUsage } from "./usage.js";

const TERMINAL_STATES = new Set(["finished", "failed", "killed", "lost", "gone", "dropped", "error", "gone_by_operator"]);
const LIVE_MS = 2000;
const USAGE_MS = 1000;

/** @param {State} state @returns {Requests} */
export function taskRequests(state) {
  const { id, query } = state.route;
  const task = { path: api`/v1/tasks/${frameworkOf(state)}/${id}`, query: { fence: query.fence ?? "" } };
  const source = sourceOf(state);
  if (!source) return { task };
  /** @param {string} name @param {number} interval_ms @param {QueryValues} [filters] */
  const onAgent = (name, interval_ms, filters) => ({ path: `${source.sandbox}/${name}`, query: filters, is_local: true, interval_ms });
  const usage = source.is_live && onAgent("usage", USAGE_MS);
  const row = state.responses.task?.data?.task;
  const actions = source.is_live && actionsRequest(pathOf(row), [row.state, row.paused]);
  if (!mayRead(state)) return { task, usage, actions };
  const interval_ms = source.is_live ? LIVE_MS : Infinity;
  return {
    task, usage, actions, ...logRequests(state, source),
    directory: onAgent("directory", interval_ms, { fence: source.fence, path: query.directory ?? "" }),
    launches: onAgent("launches", interval_ms),
  };
}

/** @param {Api.TaskRow} row */
function pathOf({ framework_id, id }) {
  return api`/v1/tasks/${framework_id}/${id}`;
}

/** @param {State} state @param {Actions} actions */
export function task(state, actions) {
  const { route: { id }, responses } = state;
  const { data, error, status } = responses.task ?? {};
  const source = sourceOf(state);
  // An agent keeps a sandbox for a while after the masters have forgotten its task.
  if (!data && !(source && responses.directory?.data)) return placeholder(id || "Task", responses.task, "tasks");
  const row = data?.task;
  const current = row ? (row.paused ? "paused" : row.state) : data?.events.at(-1).state;
  const is_rotated = !source?.job && responses.directory?.data?.entries.some(({ name }) => name === `${state.route.query.file || "stdout"}.rotated.1`);
  return [
    panel(row?.id ?? id, { wide: true, aside: current && badge(current) }, status !== 404 && errorMessage(error),
      data?.omitted_events > 0 && h("p", { class: "quiet" }, `These are only the latest ${data.events.length} of ${number(data.events.length + data.omitted_events)} events.`),
      data?.events.length > 0 && lifeline(data.events, state.now),
      row ? describe(data, state) : h("p", { class: "sum" }, "The masters have forgotten the details of this task."),
      data?.may_control && buttons(state, source?.is_live ? offered(state, "task", pathOf(row)) : [], actions),
      launches(state)),
    source?.is_live && taskUsage(state.samples),
    source && (mayRead(state) ? [
      panel("Output", { wide: true },
        is_rotated && h("p", { class: "quiet note" }, "This is only the newest part of the file. trimast task logs prints the older parts, too."),
        logViewer(state, actions, source)),
      files(state, source),
    ] : panel("Output", { wide: true }, h("p", { class: "empty" }, "You do not have the permission to read the output and files of this task."))),
  ].flat();
}

/** @param {State} state */
function frameworkOf({ route }) {
  return route.query.framework || "jobs";
}

/** @param {State} state */
function mayRead({ responses }) {
  return responses.task.data?.may_read_output ?? true;
}

/** The source for the log viewer, or null while the task's agent is unknown.
 * @param {State} state */
function sourceOf(state) {
  const { route, route: { query }, responses } = state;
  const { task: row, attempt: record, events = [] } = responses.task?.data ?? {};
  // The address may name an instance, such as web.0, but agents know only the ids of tasks.
  const id = row?.id ?? route.id;
  const agent = row?.agent_id || query.agent || events.findLast((event) => event.agent_id)?.agent_id;
  if (!agent || !responses.task) return null;
  const [, instance, attempt] = (row?.framework_id === "jobs" && id.match(/\.(\d+)\.(\d+)$/)) || [];
  const job = attempt && exactJobName(id);
  return {
    sandbox: api`/v1/agents/${agent}/tasks/${frameworkOf(state)}/${id}`, fence: query.fence ?? "", agent, job, instance, attempt,
    is_live: Boolean(row) && !TERMINAL_STATES.has(row.state),
    default_file: record?.last_error_line && "stderr",
  };
}

/** @param {Api.TaskDetails} details @param {State} state */
function describe({ task: row, hostname, agent_name = hostname, command: line, attempt }, state) {
  const { job } = sourceOf(state);
  const requested = amountsIn(row.resources);
  /** @param {string} name @param {string} used */
  const beside = (name, used) => `${used}${requested[name] ? ` of ${amount(name, requested[name])} requested` : ""}`;
  const run_ms = attempt && attempt.ended_at_ms - attempt.started_at_ms;
  return facts([
    ["command", line && h("code", {}, line), true],
    job ? ["job", link(job.replace(/~1$/, ""), "job", job)] : ["framework", link(short(row.framework_id), "framework", row.framework_id)],
    ["agent", link(agent_name ? `${agent_name} (${short(row.agent_id)})` : short(row.agent_id), "agent", row.agent_id)],
    ["started", `${clock(row.launched_at_ms)}, ${ago(row.launched_at_ms, state.now)}`],
    attempt && ["ran for", duration(run_ms)],
    ["exit code", row.exit_code],
    ["requested", row.resources],
    ["GPUs", row.gpus],
    attempt?.peak_memory_bytes && ["peak memory", beside("mem", size(attempt.peak_memory_bytes))],
    attempt?.cpu_ms && run_ms && ["mean cores", beside("cpus", amount("cpus", (1000 * attempt.cpu_ms) / run_ms))],
    attempt && attempt.reason !== "exited" && ["end reason", attempt.reason.replaceAll("_", " ")],
    ["message", row.message],
    attempt?.last_error_line && [attempt.exit_code === 0 ? "warning" : "error on stderr", h("code", {}, attempt.last_error_line), true],
  ]);
}

/** Ids are used again: says which launch is shown if the agent has the files of several.
 * @param {State} state */
function launches(state) {
  const { route, responses } = state;
  const fences = responses.launches?.data?.fences ?? [];
  const shown = Number(route.query.fence ?? fences[0]);
  return fences.length > 1 && h("p", { class: "sum" }, `This is the launch at log ${number(shown)}${shown === fences[0] ? ", the newest" : ""}. Others with this id: `,
    fences.filter((fence) => fence !== shown).map((fence) => [link(`log ${number(fence)}`, "task", route.id, { framework: frameworkOf(state), agent: sourceOf(state).agent, fence }), " "]));
}

/** The states of the task, each with its time.
 * @param {Api.TaskEvent[]} steps @param {number} now */
function lifeline(steps, now) {
  return h("ol", { class: "lifeline", "aria-label": "states of this task" }, steps.map((step, place) =>
    h("li", { key: `${step.index} ${step.state} ${place}`, title: `log index ${number(step.index)}` },
      badge(step.state), h("span", {}, place > 0 ? `+${duration(step.at_ms - steps[place - 1].at_ms)}` : clock(step.at_ms)))),
  h("li", { class: "quiet", key: "now" }, ago(steps.at(-1).at_ms, now)));
}

/** @param {number} ms */
function duration(ms) {
  return ms < 1000 ? `${ms} ms` : `${number(ms / 1000)} s`;
}
