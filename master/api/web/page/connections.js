// Connections to all masters, so that the page outlives the one that served it.

import { followMembers } from "./members.js";
import { prepareConnection, sessionHeaders, sessionProtocols } from "./session.js";

const RETRY_MS = 250;
const RETRY_MAX_MS = 4000;
const DISCOVER_MS = 1000;
const IDLE_TIMEOUT_MS = 6000;
const REQUEST_TIMEOUT_MS = 10000;
const LOOPBACK = /^(localhost|127\.0\.0\.1|\[::1\])$/;

/**
 * One connection to each master has its status; one more to any of them has the events.
 * `receive` gets all messages, `cursor` returns the log index to continue at.
 */
export class MasterConnections {
  /** @param {Receiver} receive @param {() => number | null} cursor */
  constructor(receive, cursor) {
    this.receive = receive;
    this.cursor = cursor;
    /** @type {Map<string, Connection>} */
    this.byAddress = new Map();
    /** @type {Pick<Master, "id" | "http">[]} */
    this.masters = [];
    /** @type {Set<Connection>} */
    this.balanced = new Set();
    // A reverse proxy may serve the page below a path, which is then part of the address.
    this.home = location.host + location.pathname.slice(0, location.pathname.lastIndexOf("/"));
    this.open(this.home);
    this.follow(this.home);
    setInterval(() => this.discover(), DISCOVER_MS);
    setInterval(() => followMembers(this.home, this.connected()), DISCOVER_MS);
  }

  isBehindProxy() {
    return this.masters.every(({ http }) => toBrowserAddress(http) !== this.home);
  }

  /** Behind a load balancer, one more connection to the same address may reach a master that has none yet. */
  discover() {
    /** @param {string} id */
    const isMissing = (id) => !this.connected().some((connection) => connection.id === id);
    if (!this.isBehindProxy() || !this.masters.some(({ id }) => isMissing(id))) return;
    const connection = new Connection(this.home, "only=status", (message) => {
      if (message.type === "hello" && isMissing(message.id)) this.balanced.add(connection);
      if (this.balanced.has(connection)) this.onStatus(message);
      else connection.socket.close();
    }, () => this.balanced.delete(connection));
  }

  /** @param {string} address @param {number} retry_ms */
  open(address, retry_ms = RETRY_MS) {
    prepareConnection(address);
    const connection = new Connection(address, "only=status", (message) => this.onStatus(message), () => {
      const next_ms = connection.id ? RETRY_MS : Math.min(2 * retry_ms, RETRY_MAX_MS);
      setTimeout(() => this.open(address, next_ms), retry_ms);
    });
    this.byAddress.set(address, connection);
  }

  /** @param {Message} message */
  onStatus(message) {
    if (message.type === "masters") {
      this.masters = message.masters;
      for (const { http } of message.masters) {
        const address = toBrowserAddress(http);
        if (address && !this.byAddress.has(address)) this.open(address);
      }
      this.moveStreamToLeader();
      followMembers(this.home, this.connected());
    }
    this.receive(message);
  }

  /** Only the leader's totals include offers and disconnected agents. A closed stream resumes at the best master. */
  moveStreamToLeader() {
    const [best] = this.connected();
    const is_elsewhere = this.stream.id && this.stream.id !== best?.id && this.stream.address !== best?.address;
    if (is_elsewhere && best?.status?.state === "leading" && !this.isBehindProxy()) this.stream.socket.close();
  }

  /** Learn of changes from this master, and from another one when it fails. The views request the events themselves.
   * @param {string} address */
  follow(address) {
    const cursor = this.cursor();
    const begin = cursor === null ? "last=1" : `after=${cursor}`;
    const is_stream = true;
    this.stream = new Connection(address, `${begin}&limit=1`, (message) => this.receive({ ...message, is_stream, address }), (id) => {
      // At once if this master has served until now. If not, others may be down, too.
      setTimeout(() => this.follow(this.best(address)), id ? 0 : RETRY_MS);
    });
  }

  /** A connected master, the leader if possible; else the next one in turn.
   * @param {string} failed */
  best(failed) {
    const connected = this.connected().filter((connection) => connection.address !== failed);
    const addresses = [...this.byAddress.keys()];
    const next = addresses[(addresses.indexOf(failed) + 1) % addresses.length];
    const is_home_open = this.isBehindProxy() && this.connected().length > 0;
    return connected[0]?.address ?? (is_home_open ? this.home : next);
  }

  /** Open connections, the one to the leader first. A frozen leader has an older epoch than the next one. */
  connected() {
    /** @param {Connection} connection */
    const rank = ({ status }) => (status?.state === "leading" ? status.epoch : 0);
    return [...this.byAddress.values(), ...this.balanced].filter((connection) => connection.isOpen).sort((a, b) => rank(b) - rank(a));
  }

  hasLeader() {
    return this.connected().some((connection) => connection.status?.state === "leading");
  }

  /** Send a request to the HTTP API. Without `needs_leader`, any master may respond from its replica.
   * With `prefers_leader`, that happens only while no master leads.
   * @param {ApiRequest} request */
  async request({ method = "GET", path, query = {}, body, needs_leader = method !== "GET", prefers_leader, is_local }) {
    const connected = this.connected();
    const leading = connected.find((connection) => connection.status?.state === "leading");
    const following = connected.find((connection) => connection.status?.state === "following");
    const forwarding = prefers_leader || this.isBehindProxy() ? following : undefined;
    const to_leader = leading ?? forwarding;
    const asks_leader = needs_leader || (prefers_leader && Boolean(to_leader));
    // Followers have the same registry, and less to do.
    const connection = asks_leader ? to_leader : (following ?? connected[0]);
    if (!connection) throw new Error(connected.length > 0 ? "no master leads at this moment" : "no master can be reached");
    const parameters = asks_leader || is_local ? query : { ...query, stale: true };
    const given = Object.entries(parameters).map(([name, value]) => [name, String(value)]).filter(([, value]) => value !== "");
    // A browser repeats a request by itself if its connection is reset.
    if (method !== "GET" && !is_local) given.push(["request_id", crypto.getRandomValues(new Uint32Array(4)).join("-")]);
    /** @type {RequestInit} */
    const options = { method, headers: sessionHeaders(), body: body && JSON.stringify(body), credentials: "include", cache: "no-store", signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) };
    const response = await fetch(`//${connection.address}${path}?${new URLSearchParams(given)}`, options).catch(() => {
      throw new Error(method === "GET" ? "the master does not respond" : "the master did not respond, so the outcome is unknown");
    });
    const content = await response.json().catch(/** @returns {null} */ () => null);
    if (!response.ok || !content) {
      throw Object.assign(new Error(content?.error ?? `the master's response is incomplete (status ${response.status})`), { status: response.status });
    }
    return content;
  }
}

class Connection {
  /** @param {string} address @param {string} query @param {Receiver} receive @param {(id: string) => void} closed */
  constructor(address, query, receive, closed) {
    this.address = address;
    this.status = null;
    this.id = null;
    /** @type {string[] | null} */
    this.members = null;
    this.socket = new WebSocket(`${location.protocol === "https:" ? "wss" : "ws"}://${address}/watch?${query}`, sessionProtocols());
    this.socket.onmessage = ({ data }) => this.on(JSON.parse(data), receive);
    this.socket.onclose = () => this.end(receive, closed);
    this.resetTimeout();
  }

  get isOpen() {
    return this.socket.readyState === WebSocket.OPEN;
  }

  /** @param {Message} message @param {Receiver} receive */
  on(message, receive) {
    this.resetTimeout();
    if (message.type === "hello") this.id = message.id;
    if (message.type === "masters") {
      this.status = message.own;
      this.members = message.masters.map(({ http }) => toBrowserAddress(http));
    }
    receive(message);
  }

  /** Masters send a message every few seconds. An unresponsive one may have lost its power or its network. */
  resetTimeout() {
    clearTimeout(this.timer);
    this.timer = setTimeout(() => this.socket.onclose(new CloseEvent("close")), IDLE_TIMEOUT_MS);
  }

  /** @param {Receiver} receive @param {(id: string) => void} closed */
  end(receive, closed) {
    clearTimeout(this.timer);
    this.socket.onclose = this.socket.onmessage = null;
    this.socket.close();
    this.status = null;
    if (this.id) receive({ type: "disconnected", id: this.id });
    closed(this.id);
  }
}

/** A browser on the same machine may know it as localhost, and the masters know it as 127.0.0.1.
 * @param {string} http */
function toBrowserAddress(http) {
  const at = http.lastIndexOf(":");
  const [host, port] = [http.slice(0, at), http.slice(at + 1)];
  return LOOPBACK.test(host) && LOOPBACK.test(location.hostname) ? `${location.hostname}:${port}` : http;
}
