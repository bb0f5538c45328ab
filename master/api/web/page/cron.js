// The parts of a job's page that only cron jobs have: the next run and the past ones.

import { duration } from "./chart.js";
import { badge, link, panel, table } from "./components.js";
import { ago, clock, number } from "./format.js";
import { h } from "./dom.js";

/** @param {Api.JobDetails} details @param {number} now */
export function cronFigures({ schedule: { next_run_ms, runs: rows } }, now) {
  const last = rows.find((run) => run.ended_at_ms !== null);
  const failed = rows.filter((run) => run.state === "failed").length;
  return [
    ["Next run", ...(next_run_ms ? [`in ${duration(Math.max(1, Math.round((next_run_ms - now) / 1000)) * 1000).replace(".0", "")}`, dateAndTime(next_run_ms)] : ["–", "none is scheduled"])],
    ["Last result", last?.state ?? "–", last && ago(last.ended_at_ms, now), last?.state === "failed" && "bad"],
    ["Running", number(rows.filter((run) => run.ended_at_ms === null).length)],
    ["Failed runs", number(failed), `of the last ${number(rows.length)}`, failed > 0 && "bad"],
  ];
}

/** @param {Api.Schedule} schedule @param {number} now */
export function runs({ runs: rows, skip_reason, skipped_ms }, now) {
  return panel("Runs", { wide: true },
    skip_reason && h("p", { class: "hint scope" }, `The run of ${dateAndTime(skipped_ms)} was skipped: ${skip_reason}`),
    table([
      ["Run", (run) => link(run.name, "job", run.name)],
      ["State", (run) => badge(run.state)],
      ["Started", (run) => dateAndTime(run.submitted_at_ms)],
      ["Duration", (run) => duration(Math.max(0, (run.ended_at_ms ?? now) - run.submitted_at_ms)), true],
      rows.some((run) => run.reason) && ["Reason", (run) => run.reason],
    ], rows, { key: (run) => run.name, label: "runs", empty: "No run has started yet." }));
}

/** @param {number} at_ms */
function dateAndTime(at_ms) {
  return `${new Date(at_ms).toLocaleDateString("en-GB", { day: "numeric", month: "short" })}, ${clock(at_ms)}`;
}
