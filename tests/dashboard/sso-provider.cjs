// Runs an OpenID Connect provider with a new signing key. It accepts any password. POST /job signs the ID token of a CI job.
// Usage: node sso-provider.cjs ISSUER DIRECTORY    the directory has servers.crt and servers.key
const { generateKeyPairSync, randomUUID, sign } = require("node:crypto");
const { readFileSync } = require("node:fs");
const { createServer } = require("node:https");
const { json } = require("node:stream/consumers");
const { Provider } = require("oidc-provider");

const [issuer, directory] = process.argv.slice(2);
const GROUPS = { ada: ["ops"], bob: ["shop-team"], eve: ["guests"] };
const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
const kid = randomUUID();

const provider = new Provider(issuer, {
  jwks: { keys: [{ ...privateKey.export({ format: "jwk" }), kid }] },
  clients: [
    {
      client_id: "jaco",
      client_secret: "sesame",
      redirect_uris: ["https://jaco.example.org", "http://127.0.0.1:7070"].map((origin) => `${origin}/login/sso/corp/callback`),
    },
  ],
  pkce: { required: () => true },
  claims: { email: ["email", "email_verified"], profile: ["name"], groups: ["groups"] },
  findAccount: (_, id) => ({ accountId: id, claims: () => ({ sub: id, email: `${id}@example.org`, email_verified: true, groups: GROUPS[id] }) }),
});

function jobToken(claims) {
  const now = Math.floor(Date.now() / 1000);
  const common = { iss: issuer, sub: "job", jti: randomUUID(), iat: now, exp: now + 300, repository: "acme/shop", repository_id: "1234" };
  const signed = [{ alg: "RS256", kid }, { ...common, ...claims }].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return `${signed}.${sign("sha256", Buffer.from(signed), privateKey).toString("base64url")}`;
}

const callback = provider.callback();
const tls = { cert: readFileSync(`${directory}/servers.crt`), key: readFileSync(`${directory}/servers.key`) };
const respond = async (request, response) => (request.url === "/job" ? response.end(jobToken(await json(request))) : callback(request, response));
createServer(tls, respond).listen(new URL(issuer).port);
