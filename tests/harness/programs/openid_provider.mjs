// A real OpenID provider on loopback. Arguments: its package, its port, its certificate and key, a JSON file with the accounts, and redirect URIs.
import { readFileSync } from "node:fs";
import { createServer } from "node:https";

const [library, port, pem, accounts, ...redirect_uris] = process.argv.slice(2);
const { Provider } = await import(library);
const provider = new Provider(`https://127.0.0.1:${port}`, {
  clients: [{
    client_id: "trimast",
    token_endpoint_auth_method: "none",
    grant_types: ["authorization_code", "refresh_token", "urn:ietf:params:oauth:grant-type:device_code"],
    redirect_uris,
  }],
  claims: { profile: ["preferred_username"], groups: ["groups"] },
  features: { deviceFlow: { enabled: true } },
  findAccount(_context, sub) {
    const claims = JSON.parse(readFileSync(accounts))[sub];
    return claims && { accountId: sub, claims: () => ({ sub, ...claims }) };
  },
});
const tls = { cert: readFileSync(pem), key: readFileSync(pem) };
createServer(tls, provider.callback()).listen(Number(port), "127.0.0.1", () => console.log("listening"));
