// Connects the pure parts of the page to the world: address, clock, connections and DOM.

import { render } from "./dom.js";
import { end_ms, moments, SLOWER } from "./failover.js";
import { Links } from "./links.js";
import { page } from "./page.js";
import { requests } from "./requests.js";
import { hashOf, reduce, routeOf, START } from "./state.js";

const ASK_AGAIN_MS = 1000;
const REPLAY_PAUSE_MS = 1500;
/** Views that show more than the events tell of. */
const LIVE_VIEWS = new Set(["task", "framework"]);

let state = { ...START, now: Date.now(), route: routeOf(location.hash) };
let is_drawing = false;
let asked_at = null;

function dispatch(message) {
  state = reduce(state, message);
  if (is_drawing) return;
  is_drawing = true;
  requestAnimationFrame(draw);
}

function draw() {
  is_drawing = false;
  document.title = `${state.route.id || state.route.view} · Trimast ${state.cluster}`;
  render(document.getElementById("page"), page(state, acts));
}

const links = new Links(dispatch, () => state.cursor);

const acts = {
  /** Change the query in the address, without an entry in the history for each letter. */
  search(changes) {
    const { view, id, query } = state.route;
    history.replaceState(null, "", hashOf(view, id, { ...query, ...changes }));
    go();
  },
  confirm: (order) => dispatch({ type: "confirming", order }),
  order({ title, request }) {
    links.request({ method: "POST", ...request })
      .then(() => `${title}: done.`, (error) => error.message)
      .then((text) => dispatch({ type: "noticed", text }))
      .then(askAll);
  },
  replay,
};

function go() {
  dispatch({ type: "went", route: routeOf(location.hash) });
  askAll();
}

function askAll() {
  const { route } = state;
  asked_at = state.cursor;
  for (const [name, request] of Object.entries(requests(state))) {
    const answered = (result) => state.route === route && dispatch({ type: "answered", name, ...result });
    links.request(request).then((answer) => answered({ answer }), (error) => answered({ error: error.message, code: error.code }));
  }
}

/** Replay a failover in slow motion; null stops it. Without motion, it goes from moment to moment. */
function replay(epoch) {
  const failover = state.failovers.find((each) => each.epoch === epoch);
  const began = performance.now();
  const has_motion = !matchMedia("(prefers-reduced-motion: reduce)").matches;
  dispatch({ type: "replayed", epoch: failover ? epoch : null, ms: 0 });
  if (!failover) return;
  const end = end_ms(failover);
  const step = (now) => {
    if (state.replay?.epoch !== epoch) return;
    const ms = (now - began) / SLOWER;
    if (ms > end + REPLAY_PAUSE_MS / SLOWER) {
      dispatch({ type: "replayed", epoch: null });
      return;
    }
    const reached = moments(failover).filter(([at]) => at <= ms).at(-1)?.[0] ?? 0;
    dispatch({ type: "replayed", epoch, ms: Math.min(end, has_motion ? ms : reached) });
    requestAnimationFrame(step);
  };
  requestAnimationFrame(step);
}

addEventListener("hashchange", go);
setInterval(() => {
  dispatch({ type: "ticked", now: Date.now() });
  if (!document.hidden && (state.cursor !== asked_at || LIVE_VIEWS.has(state.route.view))) askAll();
}, ASK_AGAIN_MS);
setTimeout(askAll, 100);
draw();
