// The parts of a job's page that only services have: health, addresses and rolling updates.

import { agentName, duration } from "./chart.js";
import { badge, bar, count, link, loaded, number, pages, panel, table } from "./components.js";
import { h } from "./dom.js";
import { instanceLink } from "./job-instances.js";

export function serviceBadge({ healthy, count: total }) {
  return badge(healthy >= total ? "healthy" : healthy > 0 ? "degraded" : "unhealthy");
}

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

export function rollout({ job: row, rollout: { is_updating, newest_version, error } }) {
  const updated = row.running + row.unreachable - row.outdated;
  const text = `${newest_version > row.version ? "Rollback" : "Rolling update"} to version ${row.version}: ${number(updated)} of ${count(row.count, "instance")} replaced`;
  return [
    is_updating && row.ended_at_ms === null && h("div", { class: "comparison" }, h("p", {}, h("strong", {}, text)), bar([["used", updated]], row.count, text)),
    error && !row.reason.includes(error) && h("p", { class: "error sum" }, `The update to version ${newest_version} has failed: ${error}`),
  ];
}

export function replicas(state, row) {
  const show = (listing) => [table([
    ["Instance", (each) => instanceLink(row, each)],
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
