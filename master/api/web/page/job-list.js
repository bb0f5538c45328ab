// The search for jobs, and the queue on the first page.

import { duration } from "./chart.js";
import { badge, bar, can, command, filters, link, loaded, pages, panel, searchField, selectField, table } from "./components.js";
import { ago, amount, amountsIn, count, number, RESOURCES } from "./format.js";
import { h } from "./dom.js";
import { inCluster } from "./operations.js";
import { leader } from "./state.js";

const STATES = ["", "waiting", "running", "done", "failed", "cancelled"];
const QUEUE_MAX = 12;
const EXPLAINED_MAX = 6;
const EXPLANATION_INTERVAL_MS = 5000;
const CALLS_INTERVAL_MS = 2000;

/** @param {State} state @param {Actions} actions */
export function jobs(state, actions) {
  const { route: { query }, responses: { jobs: response } } = state;
  const is_complete = response?.data && !response.data.next && !query.after;
  return panel("Jobs", { wide: true, aside: is_complete && count(response.data.items.length, "job") },
    filters(searchField("Search", "text", state, actions, { hint: "name, owner or state" }), selectField("State", "state", STATES, state, actions)),
    loaded(response, ({ items }) => table([
      ["Job", jobName],
      ["State", jobState],
      ["Progress", progress],
      ...requestColumns(items),
      items.some((job) => job.command) && ["Command", (job) => job.command && h("code", { class: "excerpt", title: job.command }, job.command)],
      ["Submitted", (job) => ago(job.submitted_at_ms, state.now)],
      ["Duration", (job) => job.state !== "waiting" && duration(Math.max(0, (job.ended_at_ms ?? state.now) - job.submitted_at_ms)), true],
      items.some(problemOf) && ["Problem", (job) => problemOf(job) && h("span", { class: "excerpt", title: problemOf(job) }, problemOf(job))],
    ], items, { key: (job) => job.name, label: "jobs", empty: query.text || query.state ? "No job matches." : ["No jobs yet. ", example(state)] })),
    pages(state, response?.data));
}

/** Returns the options for a listing of jobs. Only the leader knows the calls of running instances, and they cause no events.
 * @param {State} state @param {Result<Bodies["jobs"]>} response */
export function callPolling(state, response) {
  const is_counting = response?.data?.items.some((job) => job.calls && job.running > 0);
  return is_counting && leader(state) && { needs_leader: true, interval_ms: CALLS_INTERVAL_MS };
}

/** Only the leader knows why jobs wait, and it looks at all agents for each, so few are explained.
 * @param {State} state @returns {Requests} */
export function queueRequests(state) {
  const { responses } = state;
  const waiting = (responses.queue?.data?.items ?? []).filter(isWaiting).slice(0, EXPLAINED_MAX);
  /** @param {Api.JobRow} row */
  const explain = ({ name }) =>
    [`explanation ${name}`, { path: `/v1/jobs/${encodeURIComponent(name)}/explanation`, needs_leader: true, interval_ms: EXPLANATION_INTERVAL_MS }];
  return { queue: { path: "/v1/jobs", query: { reverse: true, limit: QUEUE_MAX }, ...callPolling(state, responses.queue) }, ...Object.fromEntries(waiting.map(explain)) };
}

/** @param {State} state */
export function queue(state) {
  const { responses, counts } = state;
  const aside = [["running", "waiting"].map((name) => counts?.jobs[name] > 0 && badge(name, `${number(counts.jobs[name])} ${name}`)), link("all jobs", "jobs")];
  return panel("Queue", { wide: true, aside }, loaded(responses.queue, ({ items, next }) => {
    /** @param {Api.JobRow} job */
    const reasons = (job) => {
      const lines = isWaiting(job) ? responses[`explanation ${job.name}`]?.data?.lines.slice(1) : !job.is_cron && job.reason && [job.reason];
      return lines ? h("ul", { class: "reasons" }, lines.slice(0, 3).map((line) => h("li", {}, line.trim())), lines.length > 3 && h("li", {}, link("more", "job", job.name))) : isWaiting(job) && link("show the reason", "job", job.name);
    };
    return [
      table([["Job", jobName], ["State", jobState], ["Progress", progress], ...requestColumns(items), items.some(reasons) && ["Why it waits", reasons]], items,
        { key: (job) => job.name, label: "queue", empty: ["No job is running or waiting. ", example(state)] }),
      next && h("p", { class: "sum" }, `These are the newest ${QUEUE_MAX}. Show all `, link("running", "jobs", "", { state: "running" }), " or ", link("waiting", "jobs", "", { state: "waiting" }), " jobs."),
    ];
  }));
}

/** The columns that say who requests what.
 * @param {Api.JobRow[]} items @returns {Column<Api.JobRow>[]} */
function requestColumns(items) {
  /** @param {Api.JobRow} job */
  const resources = (job) => h("ul", { class: "amounts" },
    Object.entries(amountsIn(job.resources ?? "")).map(([name, milli]) => h("li", {}, `${RESOURCES[name] ?? name}: ${amount(name, milli)}`)));
  return [
    items.some((job) => job.owner) && ["Owner", (job) => job.owner],
    items.some((job) => job.role !== "*") && ["Role", (job) => job.role],
    ["Each instance", resources],
  ];
}

/** @param {Api.JobRow} job */
function problemOf(job) {
  return job.error || (job.is_service && job.ended_at_ms === null && job.reason);
}

/** @param {Api.JobRow} job */
function isWaiting(job) {
  return job.waiting > 0 && !job.is_cron;
}

/** @param {State} state */
function example(state) {
  return can(state, "run") && command(inCluster(state, "trimast submit").concat(" -- sleep 60"));
}

/** @param {Api.JobRow} row */
function jobName({ name, is_service, is_cron }) {
  return [link(name, "job", name), (is_service || is_cron) && [" ", h("span", { class: "kind" }, is_cron ? "cron" : "service")]];
}

/** The state is that of `trimast jobs`.
 * @param {Api.JobRow} job */
export function jobState(job) {
  return [job.is_preparing ? badge("starting", "preparing") : badge(job.state), job.is_held && job.ended_at_ms === null && [" ", badge("held")]];
}

/** @param {Api.JobRow} job */
function progress(job) {
  if (job.is_cron) return job.reason;
  if (job.calls) return callProgress(job.calls);
  const is_serving = job.is_service && job.state !== "cancelled";
  const counts = { failed: job.failed, running: is_serving ? 0 : job.running, unreachable: job.unreachable, waiting: job.waiting, cancelled: job.cancelled };
  const others = Object.entries(counts).filter(([, value]) => value > 0).map(([name, value]) => `${number(value)} ${name}`);
  const head = is_serving ? `${number(job.healthy)} of ${number(job.count)} healthy` : !job.is_service && `${number(job.done)} of ${number(job.count)} done`;
  const text = [head, ...others].filter(Boolean).join(", ");
  /** @type {BarPart[]} */
  const parts = is_serving ? [["done", job.healthy], ["used", Math.max(0, job.running - job.healthy)]] : [["done", job.done], ["failed", job.failed], ["used", job.running]];
  return labelledBar([...parts, ["away", job.unreachable]], job.count, text);
}

/** @param {Api.Calls} calls */
function callProgress({ count: total, done, failed }) {
  const text = `${number(done)} of ${count(total, "call")} done${failed > 0 ? `, ${number(failed)} failed` : ""}`;
  return labelledBar([["done", done], ["failed", failed]], total, text);
}

/** @param {BarPart[]} parts @param {number} total @param {string} text */
function labelledBar(parts, total, text) {
  return h("div", { class: "job-progress" }, bar(parts, total, text), h("span", { "aria-hidden": "true" }, text));
}
