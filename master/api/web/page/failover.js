// The failover strip: who did what in the milliseconds after a leader failed, and its slow motion.

import { h } from "./dom.js";
import { ago, count, number } from "./format.js";

export const SLOWER = 50;

const WIDTH = 1000;
const LEFT = 130;
const RIGHT = 190;
const LANE = 34;
const TOP = 14;

/** The moments of a failover in order, in milliseconds since the last heartbeat of the old leader.
 * @param {Api.RecordFailover} failover */
export function moments(failover) {
  const { candidate_ms, elected_ms, committed_ms, first_offer_ms, agents, frameworks } = failover;
  /** @type {Moment[]} */
  const found = [
    [0, `last heartbeat of ${failover.old_leader}`],
    [candidate_ms, `${failover.new_leader} asks for votes`],
    [elected_ms, `${failover.new_leader} is elected`],
    [committed_ms, `${failover.new_leader} leads`],
    [agents.last_ms, `${agents.returned} of ${count(agents.expected, "agent")} back`],
    [frameworks.last_ms, `${frameworks.returned} of ${count(frameworks.expected, "framework")} back`],
    [first_offer_ms, "first offer"],
  ];
  return found.filter(([ms], index) => index === 0 || ms).sort((a, b) => a[0] - b[0]);
}

/** The end of the strip. Clients that return much later do not squeeze the rest.
 * @param {Api.RecordFailover} failover */
export function end_ms(failover) {
  const { committed_ms, agents, frameworks } = failover;
  const last_ms = Math.max(committed_ms, agents.last_ms, frameworks.last_ms);
  return Math.min(last_ms, 6 * committed_ms + 100) * 1.12 + 5;
}

/** @param {Api.RecordFailover} failover */
export function verdict(failover) {
  const { old_leader, new_leader, committed_ms, tasks, lost, duplicated, restarted, agents } = failover;
  const cause = failover.is_handover ? `${old_leader} transferred leadership.` : `${old_leader} failed.`;
  const away = agents.expected - agents.returned;
  return h("p", { class: "verdict", "aria-live": "polite" },
    `${cause} `, h("strong", {}, `${new_leader} leads after ${committed_ms} ms.`),
    ` ${count(tasks, "task")} ran on: `,
    h("strong", { class: lost + duplicated ? "bad" : "good" }, `${lost} lost`), `, ${duplicated} duplicated, ${restarted} restarted.`,
    failover.cause && ` Cause: ${failover.cause}.`,
    away > 0 && ` ${count(away, "agent")} not back yet.`);
}

/** `at_ms`: the moment to show; null shows all of it.
 * @param {Api.RecordFailover} failover @param {number} at_ms */
export function strip(failover, at_ms) {
  const end = end_ms(failover);
  const now = at_ms ?? end;
  /** @param {number} ms */
  const x = (ms) => LEFT + ((WIDTH - LEFT - RIGHT) * (ms + 0.08 * end)) / (1.08 * end);
  const lanes = lanesOf(failover, end);
  const height = TOP + lanes.length * LANE + 26;
  return h("svg", { class: "strip", viewBox: `0 0 ${WIDTH} ${height}`, role: "img", "aria-label": spoken(failover) },
    ticks(end, x, height),
    lanes.map((lane, index) => drawLane(lane, TOP + index * LANE, now, end, x)),
    h("line", { class: "failure", x1: x(0), x2: x(0), y1: TOP - 6, y2: height - 22 }),
    at_ms !== null && h("line", { class: "playhead", x1: x(now), x2: x(now), y1: TOP - 6, y2: height - 22 }));
}

/** Each lane has bars `[from, to, kind]`, dots `[ms, kind]`, and a text from a moment on.
 * @param {Api.RecordFailover} failover @param {number} end @returns {FailoverLane[]} */
function lanesOf(failover, end) {
  const { old_leader, new_leader, candidate_ms, elected_ms, committed_ms, agents, frameworks, tasks } = failover;
  const before = -0.08 * end;
  /** @param {Api.RecordFailover["agents"]["first"][number]} client @returns {Moment} */
  const client = ({ after_ms }) => [after_ms, "back"];
  /** @type {FailoverLane[]} */
  const lanes = [
    { name: old_leader, bars: [[before, 0, "leading"]], texts: [[0, failover.is_handover ? "transferred" : "no heartbeat"]] },
    {
      name: new_leader,
      bars: [[before, candidate_ms, "following"], [candidate_ms, committed_ms, "electing"], [committed_ms, end, "leading"]],
      dots: [[elected_ms, "elected"]],
      texts: [[candidate_ms, "asks for votes"], [elected_ms, "elected"], [committed_ms, `leads after ${committed_ms} ms`]],
    },
    {
      name: "agents",
      bars: [[before, 0, "connected"], [agents.last_ms, end, "connected"]],
      dots: agents.first.map(client),
      texts: [[0, "reconnect"], [agents.last_ms, `${agents.returned} of ${agents.expected} back: ${agents.last_ms} ms`]],
    },
    {
      name: "frameworks",
      bars: [[before, 0, "connected"], [frameworks.last_ms, end, "connected"]],
      dots: frameworks.first.map(client),
      texts: [[0, "reconnect"], [frameworks.last_ms, `${frameworks.returned} of ${frameworks.expected} back: ${frameworks.last_ms} ms`]],
    },
    { name: "tasks", bars: [[before, end, "running"]], texts: [[before, `${count(tasks, "task")} kept running`]] },
  ];
  /** @type {Record<string, boolean>} */
  const absent = { agents: !agents.expected, frameworks: !frameworks.expected };
  return lanes.filter(({ name }) => !absent[name]);
}

/** @param {FailoverLane} lane @param {number} y @param {number} now @param {number} end @param {Scale} x */
function drawLane({ name, bars, dots = [], texts }, y, now, end, x) {
  const text = texts.filter(([ms]) => ms <= now).at(-1)?.[1] ?? "";
  const middle = y + LANE / 2;
  /** @param {number} from @param {number} to @param {string} kind @param {boolean} seen */
  const drawn = (from, to, kind, seen) => h("rect", {
    class: `${kind}${seen ? "" : " future"}`, x: x(from), y: middle - 7, height: 14, rx: 3,
    width: Math.max(0, x(Math.min(to, end)) - x(from)),
  });
  return h("g", { class: "lane", key: name },
    h("text", { class: "name", x: LEFT - 14, y: middle + 5, "text-anchor": "end" }, name),
    h("line", { class: "rail", x1: x(-0.08 * end), x2: x(end), y1: middle, y2: middle }),
    bars.filter(([from, to]) => to > from && from <= now).map(([from, to, kind]) => drawn(from, Math.min(to, now), kind, true)),
    dots.filter(([ms]) => ms <= now && ms <= end).map(([ms, kind]) => h("circle", { class: kind, cx: x(ms), cy: middle, r: 5 })),
    h("text", { class: "now", x: WIDTH - RIGHT + 14, y: middle + 5 }, text));
}

/** @param {number} end @param {Scale} x @param {number} height */
function ticks(end, x, height) {
  const step = [10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10000].find((each) => end / each <= 8) ?? 30000;
  const at = Array.from({ length: Math.floor(end / step) + 1 }, (_, index) => index * step);
  return at.map((ms) => h("g", { class: "tick", key: `at ${ms}` },
    h("line", { x1: x(ms), x2: x(ms), y1: TOP, y2: height - 22 }),
    h("text", { x: x(ms), y: height - 6, "text-anchor": "middle" }, ms ? `${number(ms)} ms` : "last heartbeat")));
}

/** @param {Api.RecordFailover} failover */
function spoken(failover) {
  return moments(failover).map(([ms, text]) => `${ms} ms: ${text}`).join("; ");
}

/** @param {Api.RecordFailover} failover @param {State["replay"]} replay @param {number} now @param {{ play: Actions["replay"], more: Content }} options */
export function failoverPanel(failover, replay, now, { play, more }) {
  const is_playing = replay?.epoch === failover.epoch;
  return h("section", { class: "panel wide failover", key: "failover" },
    h("header", {},
      h("h2", {}, "Last failover"),
      h("div", { class: "aside" },
        is_playing && h("output", { class: "stopwatch" }, `${number(Math.round(Math.max(0, replay.ms)))} ms`),
        h("span", { class: "quiet" }, `epoch ${failover.epoch}, ${ago(failover.began_at_ms, now)}`),
        h("button", { on: { click: () => play(is_playing ? null : failover.epoch) } },
          is_playing ? "Stop" : `Replay, ${SLOWER} times slower`))),
    h("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": "failover timeline" }, strip(failover, is_playing ? replay.ms : null)),
    h("ol", { class: "moments" }, moments(failover).map(([ms, text]) => h("li", { class: is_playing && ms > replay.ms && "quiet" }, h("strong", {}, `${number(ms)} ms`), text))),
    verdict(failover),
    more);
}
