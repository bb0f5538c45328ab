// The list of jobs, and one job: its progress, why it waits, and its failures.

import { h } from "./dom.js";
import { buttons, jobOperations } from "./operations.js";
import { badge, bar, count, errorMessage, link, number, panel, placeholder, short, table } from "./components.js";

export function job(state, actions) {
  const { data, error } = state.responses.job ?? {};
  if (!data) return placeholder(state.route.id || "Job", state.responses.job, "jobs");
  const { job: row, instances, failures, successes } = data;
  const explanation = state.responses.explanation?.data?.lines ?? [];
  return [
    panel(row.name, { wide: true, aside: badge(row.state) }, errorMessage(error), progress(row),
      h("p", { class: "sum" }, `${number(row.done)} of ${count(row.count, "instance")} done, ${away(row, `${number(row.running)} running`)}, ${number(row.waiting)} waiting, ${number(row.failed)} failed.`),
      row.results ? h("p", {}, "Results are in ", h("code", {}, row.results)) : null,
      h("ul", { class: "explanation" }, reasons(row, explanation).map((line) => h("li", { key: line }, line.trim()))),
      buttons(state, jobOperations(row), actions)),
    panel("Open instances", { wide: true, aside: instances.length > 0 && instances.length < row.running + row.unreachable + row.waiting && "those with the lowest numbers" },
      instanceTable("open instances", instances, "No instance is running or waiting for a retry.")),
    failures.length > 0 && panel("Failures", { wide: true }, instanceTable("failures", failures.toReversed(), "")),
    successes.length > 0 && panel("Done", { wide: true, aside: successes.length < row.done && "those with the lowest numbers" },
      instanceTable("done", successes, "")),
  ];
}

/** Why instances wait, as `trimast explain` says it; its first line has the numbers that are shown already. */
function reasons(row, explanation) {
  if (row.waiting > 0 && row.ended_at_ms === null && explanation.length > 1) return explanation.slice(1);
  return row.reason ? [`${row.state}: ${row.reason}`] : [];
}

function progress(job) {
  return bar([["done", job.done], ["used", job.running], ["away", job.unreachable], ["failed", job.failed]], job.count,
    `${job.done} done, ${away(job, `${job.running} running`)}, ${job.failed} failed of ${job.count}`);
}

/** Adds the instances on agents that the masters cannot reach; they may be running. */
function away({ unreachable }, running) {
  return unreachable > 0 ? `${running}, ${number(unreachable)} unreachable` : running;
}

function instanceTable(label, rows, empty) {
  return table([
    ["Instance", (row) => (row.agent_id ? link(row.task_id, "task", row.task_id, { framework: "jobs", agent: row.agent_id }) : row.task_id)],
    ["State", (row) => badge(row.state)],
    ["Agent", (row) => row.agent_id && link(short(row.agent_id), "agent", row.agent_id)],
    ["Exit code", (row) => row.exit_code ?? "", true],
    ["Message", (row) => [row.message, row.last_error_line && h("code", {}, ` ${row.last_error_line}`)]],
  ], rows, { key: (row) => row.task_id, empty, label });
}
