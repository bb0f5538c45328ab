// The parts of a job's page that only services have: health, addresses, rolling updates and versions.

import { agentName, duration } from "./chart.js";
import { badge, bar, link, loaded, pages, panel, table } from "./components.js";
import { ago, attemptAddress, count, number } from "./format.js";
import { h } from "./dom.js";
import { instanceLink } from "./job-instances.js";
import { describeCause } from "./job-report.js";
import { commitOf } from "./provenance.js";

/** @param {Api.JobRow} row @param {Api.JobReport} report @param {number} now */
export function serviceFigures(row, report, now) {
  const is_open = row.ended_at_ms === null;
  const restarts = report?.failure_groups.reduce((sum, group) => sum + group.retried, 0);
  return [
    ["Healthy", number(row.healthy), `of ${count(row.count, "instance")}`, is_open && row.healthy < row.count && "bad"],
    ["Running", number(row.running), row.unreachable > 0 && `${number(row.unreachable)} more unreachable`],
    ["Waiting", number(row.waiting)],
    ["Restarts", report ? number(restarts) : "–", "after failures"],
    ["Version", number(row.version), row.outdated > 0 && `${number(row.outdated)} outdated`],
    ["Age", duration(Math.max(0, (row.ended_at_ms ?? now) - row.submitted_at_ms))],
  ];
}

/** @param {Api.JobDetails} details */
export function rollout({ job: row, rollout: { is_updating, newest_version, error } }) {
  const updated = row.running + row.unreachable - row.outdated;
  const text = `${newest_version > row.version ? "Rollback" : "Rolling update"} to version ${row.version}: ${number(updated)} of ${count(row.count, "instance")} replaced`;
  return [
    is_updating && row.ended_at_ms === null && h("div", { class: "comparison" }, h("p", {}, h("strong", {}, text)), bar([["used", updated]], row.count, text)),
    error && !row.reason.includes(error) && h("p", { class: "error sum" }, `The update to version ${newest_version} has failed: ${error}`),
  ];
}

/** @param {State} state @param {Api.JobRow} row */
export function replicas(state, row) {
  /** @param {Listing<Api.InstanceRow>} listing */
  const show = (listing) => [table([
    ["Instance", (each) => instanceLink(row, each)],
    listing.items.some((each) => each.item) && ["Item", (each) => each.item],
    ["Health", (each) => badge(each.state === "running" ? "healthy" : each.state)],
    listing.items.some((each) => each.address) && ["Address", (each) => each.address && h("code", {}, each.address)],
    ["Agent", (each) => each.agent_id && link(agentName(each), "agent", each.agent_id)],
    ["Version", (each) => each.version !== null && `${each.version}${each.version === row.version ? "" : " (outdated)"}`],
    ["Up for", (each) => each.started_at_ms && !each.ended_at_ms && duration(Math.max(0, state.now - each.started_at_ms)), true],
    ["Failures", (each) => number(each.failures), true],
    listing.items.some((each) => each.restart_reason) && ["Last restart", (each) => each.restart_reason],
  ], listing.items.filter((each) => each.number < row.count || each.version !== null), { key: (each) => each.number, label: "instances", empty: "The service has no instances." }), pages(state, listing)];
  return panel("Instances", { wide: true }, loaded(state.responses.instances, show));
}

/** @param {State} state */
export function versions({ route, responses, now }) {
  /** @param {number} at_ms */
  const when = (at_ms) => at_ms && h("span", { title: new Date(at_ms).toLocaleString("en-GB") }, ago(at_ms, now));
  /** @param {Api.AttemptRow} attempt */
  const failure = (attempt) => {
    const [title, detail] = describeCause(attempt);
    return h("div", { key: attempt.task_id }, link(title, "attempt", attemptAddress(route.id, attempt.task_id), { file: "stderr" }), " ", when(attempt.ended_at_ms), " ", detail && h("code", {}, detail));
  };
  /** @param {Api.ServiceVersions} history */
  const show = (history) => table([
    ["Version", (row) => `version ${row.version}`],
    ["State", (row) => badge(row.state)],
    ["Runs", ({ fields }) => h("code", {}, [fields.image, fields.command ?? fields.args].flat().filter(Boolean).join(" ").slice(0, 120))],
    ["Commit", ({ fields }) => commitOf(fields)],
    ["Submitted", (row) => when(row.submitted_at_ms)],
    ["Rollout ended", (row) => when(row.decided_at_ms)],
    ["Failures", (row) => number(row.failure_count), true],
    ["Last failures", (row) => [row.error && h("div", { class: "error" }, row.error), row.failures.map(failure).reverse()]],
  ], history.versions, { key: (row) => row.version, label: "versions" });
  return panel("Versions", { wide: true }, loaded(responses.versions, show));
}

/** Returns the choices for scaling and rolling back, or null if the job allows neither.
 * @param {State} state @param {Api.JobRow} row */
function choicesOf({ route, responses }, row) {
  if (!row.is_service || row.ended_at_ms !== null) return null;
  const history = responses.versions?.data;
  const earlier = (history?.versions ?? []).filter(({ state }) => state === "replaced").map(({ version }) => version);
  const version = earlier.find((known) => known === Number(route.query.version)) ?? history?.rollback_target ?? earlier[0];
  return { earlier, version, size: route.query.count ?? "" };
}

/** @param {State} state @param {Actions} actions @param {Api.JobRow} row */
export function serviceInputs(state, actions, row) {
  const choices = choicesOf(state, row);
  if (!choices) return null;
  /** @param {string} name @returns {Props["on"]} */
  const choose = (name) => ({ input: (event) => actions.search({ [name]: event.target.value }) });
  return h("div", { class: "operations", key: "choices" },
    h("label", {}, "New count ", h("input", { inputmode: "numeric", size: 5, placeholder: row.count, value: choices.size, on: choose("count") })),
    choices.earlier.length > 1 && h("label", {}, "Earlier version ",
      h("select", { value: String(choices.version), on: choose("version") }, choices.earlier.map((version) => h("option", { key: version }, version)))));
}

/** The scaling and the rollback that the user has chosen, as the query for the job's actions.
 * @param {State} state @param {Api.JobRow} row */
export function serviceChoices(state, row) {
  const { size = "", version = "" } = choicesOf(state, row) ?? {};
  return { count: /^\d+$/.test(size) ? size : "", version };
}
