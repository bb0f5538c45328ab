// The session of a browser that was logged in by `trimast web --link`, or by single sign-on.
//
// It is not a cookie: a cookie would reach only one master, but every port of its machine, where tasks may listen.

import { finishSignOn, isBackFromProvider, postToLeader, randomSecret } from "./sign-on.js";

const STORAGE_KEY = "session";
const LINK_PREFIX = "#link=";
const MOVED = /^#session=([^#]+)(.*)$/;
const CHECK_MS = 5000;
const BLOB_KEPT_MS = 60000;

/** The secret of this tab's session, or null.
 * @type {string | null} */
let secret = null;

export const hasLink = () => location.hash.startsWith(LINK_PREFIX);
export const hasSession = () => secret !== null;
export const sessionHeaders = () => (secret ? { Authorization: `Bearer ${secret}` } : {});
export const sessionProtocols = () => (secret ? ["trimast-session", secret] : []);

export class LoggedOut extends Error {}

/** Open or resume the session, if this is the page for sessions. Throws an error for the user.
 * `notify` learns why the masters refuse this user, and `showProgress` what the login waits for.
 * @param {(text: string) => void} notify @param {(text: string) => void} showProgress */
export async function startSession(notify, showProgress) {
  if (location.pathname.endsWith("/ui")) await openSession(showProgress);
  setInterval(() => reportEnd(notify), CHECK_MS);
}

/** @param {(text: string) => void} showProgress */
async function openSession(showProgress) {
  if (hasLink()) {
    const link = location.hash.slice(LINK_PREFIX.length);
    history.replaceState(null, "", location.pathname);
    sessionStorage.setItem(STORAGE_KEY, await exchange(link, showProgress));
  } else if (MOVED.test(location.hash)) {
    const [, moved, route] = location.hash.match(MOVED);
    history.replaceState(null, "", location.pathname + route);
    sessionStorage.setItem(STORAGE_KEY, moved);
  } else if (isBackFromProvider()) {
    sessionStorage.setItem(STORAGE_KEY, await finishSignOn());
  }
  secret = sessionStorage.getItem(STORAGE_KEY);
  if (!secret) throw new LoggedOut("This tab is not logged in. To get a link, run: trimast web --link");
  addEventListener("click", (event) => download(event).catch((error) => alert(`Cannot download the file: ${error.message}`)));
}

/** Load the same view from another master. Each master has its own storage, so the fragment carries the session.
 * @param {string} address */
export function moveTo(address) {
  location.replace(`//${address}${location.pathname}${secret ? `#session=${secret}` : ""}${location.hash}`);
}

/** Forget a session that has ended, and everything that the page shows. */
export function forgetSession() {
  sessionStorage.removeItem(STORAGE_KEY);
  location.reload();
}

/** Masters ask for an optional certificate. Chromium cancels WebSockets until a plain request has declined that.
 * @param {string} address */
export function prepareConnection(address) {
  if (!secret) return;
  /** @type {RequestInit} */
  const options = { headers: sessionHeaders(), credentials: "include", signal: AbortSignal.timeout(CHECK_MS) };
  fetch(`//${address}/v1/permissions`, options).catch(/** @returns {null} */ () => null);
}

/** Exchange the link for a new secret.
 * @param {string} link @param {(text: string) => void} showProgress */
async function exchange(link, showProgress) {
  const chosen = randomSecret();
  showProgress("Logging in. That needs a leader; if this takes long, see: trimast status");
  await postToLeader("v1/sessions", { link, secret: chosen }, Infinity);
  showProgress("");
  return chosen;
}

/** A refused WebSocket does not say why, so the end of the session would look like an outage.
 * @param {(text: string) => void} notify */
async function reportEnd(notify) {
  const response = await fetch("v1/permissions", { headers: sessionHeaders() }).catch(/** @returns {null} */ () => null);
  if (response?.ok) notify("");
  if ([401, 403].includes(response?.status)) notify((await response.json()).error);
}

/** A link cannot carry the session's header, so its file is fetched here.
 * @param {Event} event */
async function download(event) {
  /** @type {HTMLAnchorElement} */
  const link = /** @type {Element} */ (event.target).closest("a[href^='//']");
  if (!link) return;
  event.preventDefault();
  const response = await fetch(link.href, { headers: sessionHeaders() });
  if (!response.ok) throw new Error((await response.json()).error);
  const saver = document.createElement("a");
  saver.href = URL.createObjectURL(new Blob([await response.blob()], { type: "application/octet-stream" }));
  saver.download = new URL(link.href).searchParams.get("path").split("/").at(-1);
  saver.click();
  setTimeout(() => URL.revokeObjectURL(saver.href), BLOB_KEPT_MS);
}
