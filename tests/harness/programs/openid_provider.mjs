// A real OpenID provider on loopback. Arguments: its package, its port, a JSON file with the accounts, and redirect URIs.
import { readFileSync } from "node:fs";

const [library, port, accounts, ...redirect_uris] = process.argv.slice(2);
const { Provider } = await import(library);
const provider = new Provider(`http://127.0.0.1:${port}`, {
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
provider.listen(Number(port), "127.0.0.1", () => console.log("listening"));
