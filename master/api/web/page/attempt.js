// The page of one attempt of a job's instance. Its record outlasts the task and the agent.

import { api } from "./api-path.js";
import { agentName, duration } from "./chart.js";
import { badge, errorMessage, facts, link, panel, placeholder, table } from "./components.js";
import { attemptAddress, clock } from "./format.js";
import { h } from "./dom.js";
import { files } from "./files.js";
import { comparison, describeCause } from "./job-report.js";
import { logRequests, logViewer } from "./logs.js";
import { taskUsage } from "./usage.js";

const LIVE_MS = 2000;

/** @param {State} state @returns {Requests} */
export function attemptRequests(state) {
  const found = attemptOf(state);
  if (!found) return {};
  const { route, responses } = state;
  const path = api`/v1/jobs/${found.name}`;
  const instance = responses.instance?.data;
  const once = { interval_ms: Infinity, needs_leader: true };
  const source = found.agent_id && sourceOf(found);
  /** @param {string} name @param {QueryValues} [query] */
  const onAgent = (name, query) => ({ path: `${source.sandbox}/${name}`, query, is_local: true, interval_ms: source.is_live ? LIVE_MS : Infinity });
  return {
    instance: { path: `${path}/instances/${found.number}`, needs_leader: true, interval_ms: LIVE_MS, if_changed: true },
    attempts: { path: `${path}/attempts`, query: { instance: found.number }, ...once, version: [instance?.task_id, instance?.state] },
    definition: { path: `${path}/definition`, ...once },
    usage: found.running && onAgent("usage"),
    ...(source && responses.definition?.data?.may_read_output && { ...logRequests(state, source), directory: onAgent("directory", { path: route.query.directory ?? "" }) }),
  };
}

/** Returns the attempt that the address names as `JOB.NUMBER.ATTEMPT` or `JOB.NUMBER.latest`, or null.
 * @param {State} state */
function attemptOf({ route, responses }) {
  const [, name, number, which] = /^(.+)\.(\d+)\.(\d+|latest)$/.exec(route.id) ?? [];
  if (!name) return null;
  const instance = responses.instance?.data;
  const records = responses.attempts?.data?.items ?? [];
  const any_id = instance?.task_id || records[0]?.task_id;
  const task_id = which === "latest" ? instance?.task_id || records.at(-1)?.task_id : any_id ? any_id.replace(/\d+$/, which) : route.id;
  const record = records.find((each) => each.task_id === task_id);
  const running = !record && instance?.agent_id && !instance.ended_at_ms && instance.task_id === task_id ? instance : null;
  return { name, number, task_id, record, running, agent_id: (record ?? running)?.agent_id };
}

/** Returns the source for the log viewer.
 * @param {ReturnType<typeof attemptOf>} attempt */
function sourceOf({ name, number, task_id, record, agent_id }) {
  return {
    sandbox: api`/v1/agents/${agent_id}/tasks/jobs/${task_id}`, job: name, instance: number, attempt: task_id.split(".").at(-1),
    is_live: !record, default_file: record?.last_error_line && "stderr",
  };
}

/** @param {State} state @param {Actions} actions */
export function attempt(state, actions) {
  const { route, responses } = state;
  const found = attemptOf(state);
  if (!found) return placeholder(route.id || "Attempt", { error: "The address of an attempt ends with JOB.NUMBER.ATTEMPT.", status: 404 }, "jobs");
  const missing = /** @type {const} */ (["instance", "attempts"]).find((name) => !responses[name]?.data);
  if (missing) return placeholder(route.id, responses[missing], "jobs");
  const { name, number, task_id, record, running, agent_id } = found;
  const [instance, records] = [responses.instance.data, responses.attempts.data.items];
  const { fields, may_read_output, may_control } = responses.definition?.data ?? {};
  const started_ms = (record ?? running)?.started_at_ms;
  const [cause, detail] = record ? describeCause(record) : [];
  const is_latest = task_id === instance.task_id;
  const status = record ? badge(resultOf(record)) : is_latest ? badge(instance.state) : badge("error", "not found");
  const others = [...records, ...(instance.agent_id && !records.some((each) => each.task_id === instance.task_id) ? [instance] : [])];
  return [
    panel(task_id || `${name}.${number}`, { wide: true, key: "attempt", aside: status }, errorMessage(responses.instance.error),
      !agent_id && h("p", {}, is_latest ? `This instance is ${instance.state}, and has no record of an attempt.` : "There is no record of this attempt. The masters keep the latest attempt of each instance, and the last 250 before those."),
      record && resultOf(record) !== "done" && h("p", { class: "cause" }, h("strong", {}, cause), " ", detail && h("code", {}, detail)),
      facts([
        ["job", link(name.replace(/~1$/, ""), "job", name)],
        ["instance", instance.item ? `${number} (${instance.item})` : number],
        ["agent", agent_id && link(agentName({ ...(record ?? running), agent_id }), "agent", agent_id)],
        ["started", started_ms && new Date(started_ms).toLocaleString("en-GB")],
        [record ? "took" : "has run", started_ms && duration(Math.max(0, (record?.ended_at_ms ?? state.now) - started_ms))],
        ["exit code", record?.exit_code],
        ["address", running?.address],
        ["message", running?.message],
        ["resumed from", typeof record?.resumed_from === "number" && `attempt ${record.resumed_from}`],
        ["checkpoint", record?.resume_note],
        ["results", record?.is_stored && "in the result store"],
        ["task", running && link(may_control ? "pause or kill" : "its states", "task", task_id, { framework: "jobs" })],
      ])),
    agent_id && may_read_output && [panel("Output", { wide: true }, logViewer(state, actions, sourceOf(found))), files(state, sourceOf(found))],
    agent_id && may_read_output === false && panel("Output", { wide: true }, h("p", { class: "empty" }, "You may not read the output of this job.")),
    running && taskUsage(state.samples),
    record && fields && (record.peak_memory_bytes || record.cpu_ms) && panel("Used and requested", { wide: true }, comparison({
      cpus: fields.cpus ?? 0, cpus_used: record.cpu_ms === null ? null : record.cpu_ms / Math.max(1, record.ended_at_ms - record.started_at_ms),
      memory_bytes: (fields.memory ?? 0) * 2 ** 20, peak_memory_bytes: record.peak_memory_bytes,
    })),
    others.some((each) => each.task_id !== task_id) && panel("Attempts of this instance", { wide: true }, table([
      ["Attempt", (each) => (each.task_id === task_id ? each.task_id : link(each.task_id, "attempt", attemptAddress(name, each.task_id)))],
      ["Result", (each) => ("is_deciding" in each ? badge(resultOf(each), describeCause(each)[0]) : badge(each.state))],
      ["Agent", (each) => link(agentName(each), "agent", each.agent_id)],
      ["Started", (each) => each.started_at_ms && clock(each.started_at_ms)],
    ], others.toReversed(), { key: (each) => each.task_id, label: "attempts" })),
    records.some((each) => each.may_lack_earlier) && panel("Earlier attempts", { wide: true }, h("p", { class: "quiet" }, "The masters may have forgotten earlier attempts of this instance.")),
  ].flat();
}

/** @param {Api.AttemptRow} row */
function resultOf({ is_failure, reason }) {
  return is_failure ? "failed" : reason === "exited" ? "done" : "stopped";
}
