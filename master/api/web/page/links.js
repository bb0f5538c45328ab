// Connections to all masters, so that the page outlives the one that served it.

const RETRY_MS = 250;
const RETRY_MAX_MS = 4000;
const SILENCE_MAX_MS = 6000;
const RESPONSE_MAX_MS = 10000;
const LOOPBACK = /^(localhost|127\.\d+\.\d+\.\d+|\[::1\])$/;

/**
 * One connection to each master has its status; one more to any of them has the events.
 * `receive` gets all messages, `cursor` returns the log index to continue at.
 */
export class Links {
  constructor(receive, cursor) {
    this.receive = receive;
    this.cursor = cursor;
    this.byAddress = new Map();
    this.open(location.host);
    this.follow(location.host);
  }

  open(address, retry_ms = RETRY_MS) {
    const link = new Link(address, "only=status", (message) => this.onStatus(link, message), () => {
      const next_ms = link.id ? RETRY_MS : Math.min(2 * retry_ms, RETRY_MAX_MS);
      setTimeout(() => this.open(address, next_ms), retry_ms);
    });
    this.byAddress.set(address, link);
  }

  onStatus(link, message) {
    if (message.type === "masters") {
      for (const { http } of message.masters) {
        const address = asSeenFromHere(http);
        if (address && !this.byAddress.has(address)) this.open(address);
      }
    }
    this.receive(message);
  }

  /** Receive the events of this master, and of another one when it fails. */
  follow(address) {
    const cursor = this.cursor();
    const begin = cursor === null ? "last=50" : `after=${cursor}`;
    const is_stream = true;
    new Link(address, `${begin}&limit=100`, (message) => this.receive({ ...message, is_stream, address }), (id) => {
      // At once if this master has served until now. If not, others may be down, too.
      setTimeout(() => this.follow(this.best(address)), id ? 0 : RETRY_MS);
    });
  }

  /** A connected master, the leader if possible; else the next one in turn. */
  best(failed) {
    const connected = this.connected().filter((link) => link.address !== failed);
    const addresses = [...this.byAddress.keys()];
    const next = addresses[(addresses.indexOf(failed) + 1) % addresses.length];
    return connected[0]?.address ?? next;
  }

  /** Open connections, the one to the leader first. A frozen leader has an older epoch than the next one. */
  connected() {
    const rank = ({ status }) => (status?.state === "leading" ? status.epoch : 0);
    return [...this.byAddress.values()].filter((link) => link.isOpen).sort((a, b) => rank(b) - rank(a));
  }

  /** Send a request to the HTTP API. Without `of_leader`, any master may respond from its replica. */
  async request({ method = "GET", path, query = {}, body, of_leader = method !== "GET", is_local }) {
    const connected = this.connected();
    const leading = connected.find((link) => link.status?.state === "leading");
    const following = connected.find((link) => link.status?.state === "following");
    // Followers know the same, and have less to do.
    const link = of_leader ? leading : (following ?? leading);
    if (!link) throw new Error("no master leads at this moment");
    const given = Object.entries({ ...query, ...(of_leader || is_local ? {} : { stale: true }) }).filter(([, value]) => value !== "");
    const options = { method, body: body && JSON.stringify(body), credentials: "include", cache: "no-store", signal: AbortSignal.timeout(RESPONSE_MAX_MS) };
    const response = await fetch(`//${link.address}${path}?${new URLSearchParams(given)}`, options).catch(() => {
      throw new Error(method === "GET" ? "the master does not respond" : "the master did not respond, so the outcome is unknown");
    });
    const content = await response.json();
    if (!response.ok) throw Object.assign(new Error(content.error), { code: content.code });
    return content;
  }
}

class Link {
  constructor(address, query, receive, closed) {
    this.address = address;
    this.status = null;
    this.id = null;
    this.socket = new WebSocket(`${location.protocol === "https:" ? "wss" : "ws"}://${address}/watch?${query}`);
    this.socket.onmessage = ({ data }) => this.on(JSON.parse(data), receive);
    this.socket.onclose = () => this.end(receive, closed);
    this.listen();
  }

  get isOpen() {
    return this.socket.readyState === WebSocket.OPEN;
  }

  on(message, receive) {
    this.listen();
    if (message.type === "hello") this.id = message.id;
    if (message.type === "masters") this.status = message.own;
    receive(message);
  }

  /** Masters send a message every few seconds. A silent one may have lost its power or its network. */
  listen() {
    clearTimeout(this.alarm);
    this.alarm = setTimeout(() => this.socket.onclose(), SILENCE_MAX_MS);
  }

  end(receive, closed) {
    clearTimeout(this.alarm);
    this.socket.onclose = this.socket.onmessage = null;
    this.socket.close();
    this.status = null;
    if (this.id) receive({ type: "disconnected", id: this.id });
    closed(this.id);
  }
}

/** A browser on the same machine may know it as localhost, and the masters know it as 127.0.0.1. */
function asSeenFromHere(http) {
  const at = http.lastIndexOf(":");
  const [host, port] = [http.slice(0, at), http.slice(at + 1)];
  return LOOPBACK.test(host) && LOOPBACK.test(location.hostname) ? `${location.hostname}:${port}` : http;
}
