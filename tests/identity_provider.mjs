// Run npm's oidc-provider on loopback until standard input closes. See identity_providers.py.
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { json, text } from "node:stream/consumers";
import { pathToFileURL } from "node:url";

const { packages, client, accounts } = JSON.parse(process.argv[2]);
const { default: Provider } = await import(pathToFileURL(createRequire(`${packages}/`).resolve("oidc-provider")));
process.stdin.on("end", () => process.exit()).resume();

const server = createServer().listen(0, "127.0.0.1");
await once(server, "listening");
// For a browser, localhost and 127.0.0.1 are different sites.
const issuer = `http://localhost:${server.address().port}`;
const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
const provider = new Provider(issuer, {
  clients: [{ ...client, grant_types: ["authorization_code", "refresh_token"] }],
  claims: { email: ["email", "email_verified"], profile: ["preferred_username"], groups: ["groups"] },
  cookies: { keys: [randomUUID()] },
  jwks: { keys: [privateKey.export({ format: "jwk" })] },
  pkce: { required: () => true },
  rotateRefreshToken: true,
  ttl: { AccessToken: 3600, Grant: 3600, IdToken: 3600, Interaction: 3600, RefreshToken: 3600, Session: 3600 },
  findAccount: (_, sub) => (accounts[sub] ? { accountId: sub, claims: () => ({ ...accounts[sub], sub }) } : undefined),
  // The built-in pages load a font from another host.
  features: { devInteractions: { enabled: false }, rpInitiatedLogout: { enabled: false } },
  renderError: (context, error) => (context.body = error),
});
let refreshes = 0;
provider.on("grant.success", (context) => (refreshes += context.oidc.params.grant_type === "refresh_token"));

async function signIn(request, response) {
  const { params } = await provider.interactionDetails(request, response);
  if (request.method === "GET") {
    response.setHeader("Content-Type", "text/html");
    return response.end('<title>Acme</title><form method="post"><input name="login"><button>Sign in</button></form>');
  }
  const accountId = new URLSearchParams(await text(request)).get("login");
  if (!accounts[accountId]) {
    return provider.interactionFinished(request, response, { error: "access_denied" });
  }
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  const consent = { grantId: await grant.save() };
  return provider.interactionFinished(request, response, { login: { accountId }, consent });
}

const handleProtocol = provider.callback();
server.on("request", async (request, response) => {
  if (request.url === "/test/accounts") {
    Object.assign(accounts, await json(request));
    response.end();
  } else if (request.url === "/test/refreshes") {
    response.end(String(refreshes));
  } else if (request.url.startsWith("/interaction/")) {
    await signIn(request, response).catch((error) => response.writeHead(400).end(String(error)));
  } else {
    handleProtocol(request, response);
  }
});
console.log(issuer);
