// Single sign-on of a browser: the authorization code flow of OpenID Connect, with PKCE.

const STORAGE_KEY = "sign-on";
const RETRY_MS = 500;
const ATTEMPTS_MAX = 20;
const TIMEOUT_MS = 10000;

export const randomSecret = () => Array.from(crypto.getRandomValues(new Uint8Array(32)), (byte) => byte.toString(16).padStart(2, "0")).join("");
const redirectUri = () => location.origin + location.pathname;

/** Send a request that needs no session. It is repeated for as long as an election takes.
 * @param {string} path
 * @param {object} fields */
export async function postToLeader(path, fields, attempts = ATTEMPTS_MAX) {
  const body = JSON.stringify(fields);
  for (let attempt = 0; attempt < attempts; attempt++) {
    const response = await fetch(path, { method: "POST", body, signal: AbortSignal.timeout(TIMEOUT_MS) }).catch(/** @returns {null} */ () => null);
    if (response?.ok) return response.json();
    if (response && response.status !== 503) throw new Error((await response.json()).error);
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
  throw new Error("the leader cannot be reached, or this browser does not trust its certificate");
}

/** Add the button for single sign-on, if the cluster has a provider.
 * @param {HTMLElement} parent */
export async function offerSignOn(parent) {
  const response = await fetch("v1/sign-on").catch(/** @returns {null} */ () => null);
  if (!response?.ok || !(await response.json()).provider) return;
  const button = document.createElement("button");
  const problem = document.createElement("p");
  button.textContent = "Log in with single sign-on";
  button.addEventListener("click", () => leaveForProvider().catch((error) => problem.replaceChildren(`Cannot log in: ${error.message}`)));
  parent.prepend(button, problem);
}

async function leaveForProvider() {
  const url = new URL((await postToLeader("v1/sign-on/authorizations", {})).url);
  const flow = { state: randomSecret(), nonce: randomSecret(), code_verifier: randomSecret(), hash: location.hash };
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(flow.code_verifier));
  const code_challenge = btoa(String.fromCharCode(...new Uint8Array(digest))).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
  const query = { redirect_uri: redirectUri(), state: flow.state, nonce: flow.nonce, code_challenge, code_challenge_method: "S256" };
  for (const [name, value] of Object.entries(query)) url.searchParams.set(name, value);
  sessionStorage.setItem(STORAGE_KEY, JSON.stringify(flow));
  location.assign(url);
}

export const isBackFromProvider = () => new URLSearchParams(location.search).has("state");

/** Exchange the provider's code for the secret of a new session. Throws an error for the user. */
export async function finishSignOn() {
  const query = new URLSearchParams(location.search);
  const flow = JSON.parse(sessionStorage.getItem(STORAGE_KEY));
  sessionStorage.removeItem(STORAGE_KEY);
  history.replaceState(null, "", location.pathname + (flow?.hash ?? ""));
  // Otherwise, a link could log this tab in as its author.
  if (query.get("state") !== flow?.state) throw new Error("this tab has not begun that sign-on");
  if (query.has("error")) throw new Error(`the sign-on provider refuses: ${query.get("error_description") ?? query.get("error")}`);
  const secret = randomSecret();
  const { nonce, code_verifier } = flow;
  await postToLeader("v1/sign-on/sessions", { code: query.get("code"), redirect_uri: redirectUri(), nonce, code_verifier, secret });
  return secret;
}
