// The base of all charts: an element that keeps a uPlot in step with its value, width and theme.

import uPlot from "./uplot.js";

export const FONT = "12px system-ui, sans-serif";
const DARK = matchMedia("(prefers-color-scheme: dark)");

/** Subclasses define `options()` for uPlot, `height()`, `data()` and optionally `listen(area)`.
 * @template {{ data: object, version?: string }} Value */
export class Chart extends HTMLElement {
  /** @type {Value | null} */
  #value = null;
  #observer = new ResizeObserver(() => this.plot?.width !== this.clientWidth && requestAnimationFrame(this.#update));
  #update = () => this.update();

  get value() {
    return this.#value;
  }

  /** The chart is drawn again only if `value.data` is another object, or `value.version` has changed. */
  set value(value) {
    const isChanged = value.data !== this.#value?.data || value.version !== this.#value.version;
    this.#value = value;
    if (isChanged) queueMicrotask(this.#update);
  }

  connectedCallback() {
    this.#observer.observe(this);
    DARK.addEventListener("change", this.#update);
  }

  disconnectedCallback() {
    this.#observer.disconnect();
    DARK.removeEventListener("change", this.#update);
    this.plot?.destroy();
    this.plot = null;
  }

  /** @abstract @returns {PlotOptions} */
  options() {
    throw new Error("not implemented");
  }

  /** @abstract @returns {number} */
  height() {
    throw new Error("not implemented");
  }

  /** @abstract @returns {PlotData} */
  data() {
    throw new Error("not implemented");
  }

  /** @param {HTMLElement} _area */
  listen(_area) {}

  update() {
    if (!this.#value || !this.clientWidth) return;
    this.theme = getComputedStyle(this);
    const size = { width: this.clientWidth, height: this.height() };
    if (this.plot) {
      this.plot.batch(() => {
        this.plot.setSize(size);
        this.plot.setData(this.data());
      });
      return;
    }
    this.plot = new uPlot({ ...size, legend: { show: false }, cursor: { show: false }, ...this.options() }, this.data(), this);
    this.listen(this.plot.over);
  }

  /** Returns the value of a CSS variable in the current theme.
   * @param {string} name */
  colour(name) {
    return this.theme.getPropertyValue(`--${name}`);
  }

  /** @param {PlotAxis} options */
  axis(options) {
    const line = { stroke: () => this.colour("rail"), width: 1 };
    return { font: FONT, stroke: () => this.colour("quiet"), grid: line, ticks: { ...line, size: 4 }, ...options };
  }
}

/** Formats a duration like `trimast job show`: 85ms, 4.2s, 37s, 12m05s, 3h20m.
 * @param {number} ms */
export function duration(ms) {
  const seconds = Math.round(ms / 1000);
  /** @param {number} value */
  const pad = (value) => String(value).padStart(2, "0");
  if (ms < 9950) return ms < 1000 ? `${Math.round(ms)}ms` : `${(ms / 1000).toFixed(1)}s`;
  if (seconds < 3600) return seconds < 60 ? `${seconds}s` : `${Math.floor(seconds / 60)}m${pad(seconds % 60)}s`;
  return `${Math.floor(seconds / 3600)}h${pad(Math.floor(seconds / 60) % 60)}m`;
}

/** Names an agent by its host and the end of its id, since one host may have several agents.
 * @param {{ agent_id: string, hostname?: string, agent_name?: string }} agent */
export function agentName({ agent_id, hostname, agent_name = hostname }) {
  return agent_name ? `${agent_name} (${agent_id.split("-").at(-1)})` : agent_id;
}
