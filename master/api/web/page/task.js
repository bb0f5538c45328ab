// One task: its life so far, what it uses, its output and its files.

import { h } from "./dom.js";
import { files, output } from "./files.js";
import { buttons, taskOperations } from "./operations.js";
import { ago, badge, clock, errorMessage, link, number, panel, short } from "./components.js";
import { agentOf } from "./state.js";
import { taskUsage } from "./usage.js";

const ENDS = new Set(["finished", "failed", "killed", "lost", "gone", "dropped", "error", "gone_by_operator"]);

export function task(state, actions) {
  const { id } = state.route;
  const { data, error } = state.responses.task ?? {};
  const row = data?.task;
  const is_over = !row || ENDS.has(row.state);
  const now_in = row ? (row.paused ? "paused" : row.state) : data?.events.at(-1).state;
  return [
    panel(id, { wide: true, aside: now_in && badge(now_in) }, errorMessage(error), data && lifeline(data, state.now), row && [facts(data), buttons(state, taskOperations({ ...row, is_over }), actions)], launches(state)),
    row && !is_over && taskUsage(state.samples),
    output(state),
    files(state),
  ];
}

function facts({ task: row, hostname, command }) {
  return h("dl", { class: "facts" }, [
    command && ["command", h("code", {}, command)],
    ["agent", link(hostname || short(row.agent_id), "agent", row.agent_id)],
    ["framework", row.framework_id],
    ["resources", row.resources],
    row.gpus && ["GPUs", row.gpus],
    row.exit_code !== null && ["exit code", row.exit_code],
    row.message && ["message", row.message],
  ].filter(Boolean).map(([name, value]) => h("div", { key: name, class: name === "command" && "wide" }, h("dt", {}, name), h("dd", {}, value))));
}

/** Ids are used again: says which launch is shown if the agent has the files of several. */
function launches(state) {
  const { route, responses } = state;
  const fences = responses.launches?.data?.fences ?? [];
  const shown = Number(route.query.fence ?? fences[0]);
  return fences.length > 1 && h("p", { class: "sum" }, `This is the launch at log ${number(shown)}${shown === fences[0] ? ", the newest" : ""}. Others with this id: `,
    fences.filter((fence) => fence !== shown).map((fence) => [link(`log ${number(fence)}`, "task", route.id, { framework: route.query.framework ?? "", agent: agentOf(state), fence }), " "]));
}

/** The states of the task, each with its time and the index of the log entry that says so. */
function lifeline({ task: row, events }, now) {
  const steps = events.length > 0 ? events : [{ state: row.state, at_ms: row.launched_at_ms, index: row.fence }];
  return h("ol", { class: "lifeline", "aria-label": "states of this task" }, steps.map((step, place) => {
    const since = place > 0 ? `+${duration(step.at_ms - steps[place - 1].at_ms)}` : clock(step.at_ms);
    return h("li", { key: `${step.index} ${step.state} ${place}` },
      badge(step.state), h("span", {}, since), h("span", { class: "quiet" }, `log ${number(step.index)}`));
  }), h("li", { class: "quiet", key: "now" }, ago(steps.at(-1).at_ms, now)));
}

function duration(ms) {
  return ms < 1000 ? `${ms} ms` : `${number(ms / 1000)} s`;
}
