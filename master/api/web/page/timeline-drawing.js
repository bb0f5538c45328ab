// Lays out the lanes of a timeline, and draws them. All lengths are in CSS pixels.

import { agentName, FONT } from "./chart.js";

const TITLE = 20;
const GAP = 6;
const MARKER_ROW = 18;
const LOAD_HEIGHT = 44;
/** The height that all slots share, unless each would get less than two pixels. */
const SLOTS_HEIGHT = 300;
const COLOURS = { done: "leading", running: "running", slow: "electing", failed: "bad", stopped: "following" };

/** Returns the height of a slot and of the whole, and the `top` and `height` of each lane.
 * @param {Api.Timeline} timeline */
export function layOut({ lanes, markers }) {
  const slots = lanes.reduce((sum, lane) => sum + lane.slots, 0);
  const slot = Math.max(slots > 2 * SLOTS_HEIGHT ? 1 : 2, Math.min(20, Math.floor(SLOTS_HEIGHT / slots)));
  let y = markers.length > 0 ? MARKER_ROW : 0;
  const rows = lanes.map((lane) => {
    const row = { lane, top: y + TITLE, height: lane.load.length > 0 ? LOAD_HEIGHT : slot * lane.slots };
    y = row.top + row.height + GAP;
    return row;
  });
  return { slot, rows, height: Math.max(60, y) };
}

/** @param {Api.Bar} bar @param {string[]} slow */
export function kindOf(bar, slow) {
  return slow.includes(bar.task_id) ? "slow" : bar.result;
}

/** @param {Api.Marker} marker @param {Api.Timeline} timeline */
export function describeMarker({ kind, id }, { lanes }) {
  if (kind === "failover" || kind === "handover") return `${kind} to ${id}`;
  return `${agentName(lanes.find((lane) => lane.agent_id === id) ?? { agent_id: id })} ${kind}`;
}

/** @param {import("./timeline-chart.js").TimelineChart} chart */
export function drawTimeline(chart) {
  const { plot, layout, value: { data, slow } } = chart;
  const { ctx, bbox } = plot;
  const width = bbox.width / devicePixelRatio;
  /** @param {number} ms */
  const x = (ms) => plot.valToPos(ms, "x");
  const colours = Object.fromEntries(Object.entries(COLOURS).map(([result, name]) => [result, chart.colour(name)]));
  const pen = { ctx, x, width, colours, panel: chart.colour("panel") };
  ctx.save();
  ctx.translate(bbox.left, bbox.top);
  ctx.scale(devicePixelRatio, devicePixelRatio);
  ctx.beginPath();
  ctx.rect(0, 0, width, layout.height);
  ctx.clip();
  Object.assign(ctx, { font: FONT, textAlign: "left", textBaseline: "alphabetic" });
  const peak = Math.max(0.001, ...data.lanes.flatMap((lane) => lane.load));
  for (const row of layout.rows) {
    if (row.lane.load.length > 0) drawLoad(pen, row, data, peak);
    else drawBars(pen, row, layout.slot, slow);
  }
  drawMarkers(pen, data, layout, chart.colour("text"));
  for (const { lane, top } of layout.rows) {
    const load = lane.load.length > 0 ? `, load up to ${Math.max(...lane.load)}` : "";
    drawLabel(pen, agentName(lane) + load, 0, top - 6, chart.colour("quiet"));
  }
  ctx.restore();
}

/** Failed bars are hatched and running ones are pointed, so that colour is not the only signal.
 * @param {Pen} pen @param {LaneRow} row @param {number} slot @param {string[]} slow */
function drawBars({ ctx, x, width, colours, panel }, { lane, top }, slot, slow) {
  const height = slot > 4 ? slot - 2 : Math.max(1, slot - 0.5);
  for (const bar of lane.bars) {
    const [left, right] = [Math.max(-9, x(bar.from_ms)), Math.min(width + 9, x(bar.to_ms))];
    if (right < 0 || left > width) continue;
    const [y, length] = [top + bar.slot * slot, Math.max(1, right - left - (right - left > 3 ? 1 : 0))];
    ctx.fillStyle = colours[kindOf(bar, slow)];
    ctx.beginPath();
    if (bar.result === "stopped") ctx.rect(left, y + height / 4, length, height / 2);
    else ctx.roundRect(left, y, length, height, bar.result === "running" ? [2, height, height, 2] : Math.min(2, length / 4));
    ctx.fill();
    if (bar.result !== "failed" || length < 4) continue;
    ctx.save();
    ctx.clip();
    ctx.beginPath();
    for (let at = left - height; at < right; at += 6) {
      ctx.moveTo(at, y + height);
      ctx.lineTo(at + height, y);
    }
    Object.assign(ctx, { strokeStyle: panel, lineWidth: 1, globalAlpha: 0.6 });
    ctx.stroke();
    ctx.restore();
  }
}

/** Failures are marks below the load.
 * @param {Pen} pen @param {LaneRow} row @param {Api.Timeline} timeline @param {number} peak */
function drawLoad({ ctx, x, colours }, { lane, top, height }, { from_ms, to_ms }, peak) {
  const step = (x(to_ms) - x(from_ms)) / lane.load.length;
  const base = top + height - 6;
  lane.load.forEach((load, index) => {
    const [left, tall] = [x(from_ms) + index * step, load > 0 ? Math.max(1, ((height - 6) * load) / peak) : 0];
    ctx.fillStyle = colours.done;
    ctx.fillRect(left, base - tall, step + 0.5, tall);
    ctx.fillStyle = colours.failed;
    if (lane.failures[index] > 0) ctx.fillRect(left, base + 2, Math.max(2, step - 1), 4);
  });
}

/** @param {Pen} pen @param {Api.Timeline} data @param {Layout} layout @param {string} colour */
function drawMarkers(pen, data, layout, colour) {
  const { ctx, x, width } = pen;
  let free = 0;
  for (const marker of data.markers) {
    const [at, text] = [Math.round(x(marker.at_ms)), describeMarker(marker, data)];
    if (at < 0 || at > width) continue;
    const row = layout.rows.find(({ lane }) => lane.agent_id === marker.id);
    Object.assign(ctx, { strokeStyle: colour, lineWidth: 1.5 });
    ctx.setLineDash(row ? [] : [5, 3]);
    ctx.beginPath();
    ctx.moveTo(at, row ? row.top - TITLE + 4 : 2);
    ctx.lineTo(at, row ? row.top + row.height : layout.height);
    ctx.stroke();
    const label = row ? marker.kind : text;
    const length = ctx.measureText(label).width;
    const left = at + 5 + length > width ? at - 5 - length : at + 5;
    if (row) {
      if (left > ctx.measureText(agentName(row.lane)).width + 6) drawLabel(pen, label, left, row.top - 6, colour);
    } else if (left >= free) {
      drawLabel(pen, label, left, 13, colour);
      free = left + length + 8;
    }
  }
}

/** @param {Pen} pen @param {string} text @param {number} left @param {number} y @param {string} colour */
function drawLabel({ ctx, panel }, text, left, y, colour) {
  ctx.fillStyle = panel;
  ctx.fillRect(left - 2, y - 11, ctx.measureText(text).width + 4, 15);
  ctx.fillStyle = colour;
  ctx.fillText(text, left, y);
}
