// The element <timeline-chart>: zooming, panning, tooltips and clicks.

import { agentName, Chart, duration } from "./chart.js";
import { attemptAddress, clock, count, exactJobName } from "./format.js";
import { hashOf } from "./state.js";
import { describeMarker, drawTimeline, layOut } from "./timeline-drawing.js";

const AXIS_HEIGHT = 28;
const RANGE_MIN_MS = 20;
/** A gesture changes the address, and so causes a request, only after this pause. */
const SETTLE_MS = 200;
const DRAG_MIN = 5;
/** By key: the factor of the length of the range, and its shift as a share of that length.
 * @type {Record<string, [number, number]>} */
const KEYS = { "+": [0.5, 0], "=": [0.5, 0], "-": [2, 0], ArrowLeft: [1, -0.25], ArrowRight: [1, 0.25] };

/** @extends {Chart<TimelineValue>} */
export class TimelineChart extends Chart {
  /** The range that the user has chosen, until the data for it arrives.
   * @type {[number, number] | null} */
  chosen = null;
  pointers = new Map();

  constructor() {
    super();
    this.addEventListener("keydown", (event) => {
      if (!event.ctrlKey && !event.metaKey && !event.altKey && this.press(event.key)) event.preventDefault();
    });
  }

  get range() {
    return this.chosen ?? [this.value.data.from_ms, this.value.data.to_ms];
  }

  update() {
    if (!this.timer && this.pointers.size === 0) this.chosen = null;
    this.layout = this.value && layOut(this.value.data);
    super.update();
  }

  height() {
    return this.layout.height + AXIS_HEIGHT;
  }

  /** @returns {PlotData} */
  data() {
    return [this.range, [0, 1]];
  }

  /** @returns {PlotOptions} */
  options() {
    /** @type {PlotAxis["values"]} */
    const values = (_plot, splits, _axis, _space, step) => splits.map((ms) => formatTick(ms, step));
    return {
      ms: 1, padding: [0, 0, 0, 0], series: [{}, { paths: () => null, points: { show: false } }],
      scales: { x: { range: () => this.range } },
      axes: [this.axis({ size: AXIS_HEIGHT, space: tickSpace, values, filter: (plot, splits) => splits.map((ms) => (isInside(plot, ms) ? ms : null)) }), { show: false }],
      hooks: { draw: [() => drawTimeline(this)] },
    };
  }

  /** Returns whether the key has a meaning.
   * @param {string} key */
  press(key) {
    if (key === "0") this.reset();
    else if (key in KEYS) this.move(...KEYS[key]);
    return key === "0" || key in KEYS;
  }

  /** Scales the range around `anchor`, which is a share of the width, and then shifts it.
   * @param {number} factor @param {number} shift @param {number} anchor */
  move(factor, shift, anchor = 0.5) {
    const [from, to] = this.range;
    const length = Math.max(RANGE_MIN_MS, (to - from) * factor);
    this.choose(from + anchor * (to - from - length) + shift * length, length);
  }

  /** @param {number} from @param {number} length */
  choose(from, length) {
    const [first, last] = [this.value.first_ms, this.value.last_ms ?? Math.max(Date.now(), this.value.data.to_ms)];
    if (length >= last - first) return this.reset();
    const begin = Math.round(Math.max(first, Math.min(from, last - length)));
    this.chosen = [begin, begin + Math.max(RANGE_MIN_MS, Math.round(length))];
    this.plot.setData(this.data());
    clearTimeout(this.timer);
    this.timer = setTimeout(() => {
      this.timer = null;
      if (this.isConnected) this.value.setQuery({ from: this.chosen[0], to: this.chosen[1] });
    }, SETTLE_MS);
  }

  reset() {
    clearTimeout(this.timer);
    this.timer = undefined;
    this.value.setQuery({ from: "", to: "" });
  }

  /** @param {HTMLElement} area */
  listen(area) {
    const [tooltip, selection] = ["tooltip", "selection"].map((className) => area.appendChild(Object.assign(document.createElement("div"), { className, hidden: true })));
    let [start, isDrag] = [0, false];
    /** @param {PointerEvent} event */
    const isSelecting = (event) => event.pointerType === "mouse" && !event.shiftKey;
    /** @param {PointerEvent} event */
    const release = (event) => {
      this.pointers.delete(event.pointerId);
      selection.hidden = tooltip.hidden = true;
    };
    area.addEventListener("pointerdown", (event) => {
      if (event.button !== 0) return;
      area.setPointerCapture(event.pointerId);
      this.pointers.set(event.pointerId, event.offsetX);
      [start, isDrag] = [event.offsetX, this.pointers.size > 1];
    });
    area.addEventListener("pointermove", (event) => {
      const [x, before] = [event.offsetX, this.pointers.get(event.pointerId)];
      if (before === undefined) return this.hover(area, tooltip, event);
      isDrag ||= Math.abs(x - start) >= DRAG_MIN;
      if (!isDrag) return;
      tooltip.hidden = true;
      this.pointers.set(event.pointerId, x);
      const other = [...this.pointers].find(([id]) => id !== event.pointerId)?.[1];
      selection.hidden = !isSelecting(event);
      if (isSelecting(event)) Object.assign(selection.style, { left: `${Math.min(start, x)}px`, width: `${Math.abs(x - start)}px` });
      else if (other === undefined) this.move(1, (before - x) / area.clientWidth);
      else this.move((Math.abs(before - other) + 1) / (Math.abs(x - other) + 1), 0, other / area.clientWidth);
    });
    area.addEventListener("pointerup", (event) => {
      if (!this.pointers.has(event.pointerId)) return;
      const [from, to] = [start, event.offsetX].map((x) => this.plot.posToVal(x, "x")).sort((a, b) => a - b);
      const hash = !isDrag && this.find(event)?.hash;
      if (!selection.hidden) this.choose(from, to - from);
      release(event);
      if (hash) location.hash = hash;
    });
    area.addEventListener("pointercancel", release);
    area.addEventListener("pointerleave", () => (tooltip.hidden = true));
    area.addEventListener("wheel", (event) => {
      if (event.ctrlKey || event.metaKey) this.move(Math.exp(Math.max(-0.4, Math.min(0.4, event.deltaY / 100))), 0, event.offsetX / area.clientWidth);
      else if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) this.move(1, event.deltaX / area.clientWidth);
      else return;
      event.preventDefault();
    }, { passive: false });
  }

  /** @param {HTMLElement} area @param {HTMLElement} tooltip @param {PointerEvent} event */
  hover(area, tooltip, event) {
    const found = this.find(event);
    area.classList.toggle("on-link", Boolean(found?.hash));
    tooltip.hidden = !found;
    if (!found) return;
    tooltip.textContent = found.text;
    const left = Math.max(0, Math.min(event.offsetX + 12, area.clientWidth - tooltip.offsetWidth));
    Object.assign(tooltip.style, { left: `${left}px`, top: `${event.offsetY + 16}px` });
  }

  /** Returns the `text` and `hash` of what is under the pointer, or null.
   * @param {PointerEvent} event */
  find({ offsetX: x, offsetY: y }) {
    const { data } = this.value;
    const [ms, pixel_ms] = [this.plot.posToVal(x, "x"), (this.range[1] - this.range[0]) / this.plot.width];
    const row = this.layout.rows.find(({ top, height }) => y >= top && y < top + height);
    const slot = row && Math.floor((y - row.top) / this.layout.slot);
    /** @param {number} slack */
    const near = (slack) => row?.lane.bars.findLast((each) => each.slot === slot && each.from_ms - slack <= ms && ms <= each.to_ms + slack);
    const bar = near(0) ?? near(2 * pixel_ms);
    if (bar) {
      const hash = bar.framework_id === "jobs" ? hashOf("attempt", attemptAddress(exactJobName(bar.task_id), bar.task_id)) : hashOf("task", bar.task_id, { framework: bar.framework_id });
      return { hash, text: `${bar.task_id}: ${bar.result}\n${duration(bar.to_ms - bar.from_ms)} from ${clock(bar.from_ms)}\n${agentName(row.lane)}` };
    }
    const marker = data.markers.find((each) => Math.abs(each.at_ms - ms) < 5 * pixel_ms);
    if (marker) return { text: `${clock(marker.at_ms)} ${describeMarker(marker, data)}` };
    const index = Math.floor(((ms - data.from_ms) / (data.to_ms - data.from_ms)) * row?.lane.load.length);
    const load = row?.lane.load[index];
    return load === undefined ? null : { text: `${clock(ms)}: ${load} running, ${count(row.lane.failures[index], "failure")}` };
  }
}
customElements.define("timeline-chart", TimelineChart);

/** Returns whether the label of a tick fits between the edges.
 * @param {Plot} plot @param {number} ms */
function isInside(plot, ms) {
  const x = plot.valToPos(ms, "x");
  return x > 34 && x < plot.width - 34;
}

/** @param {number} ms @param {number} step_ms */
function formatTick(ms, step_ms) {
  if (ms === null) return "";
  if (step_ms >= 86_400_000) return new Date(ms).toLocaleDateString("en-GB", { day: "numeric", month: "short" });
  return step_ms >= 60_000 ? clock(ms).slice(0, 5) : clock(ms) + (step_ms < 1000 ? ((ms % 1000) / 1000).toFixed(step_ms < 100 ? 3 : 1).slice(1) : "");
}

/** Labels without seconds need less room. Otherwise a phone gets no label for a range of a few minutes.
 * @param {Plot} _plot @param {number} _axis @param {number} from_ms @param {number} to_ms @param {number} width */
function tickSpace(_plot, _axis, from_ms, to_ms, width) {
  return width < 600 && (55 * (to_ms - from_ms)) / width > 30000 && to_ms - from_ms < 3600000 ? 55 : 90;
}
