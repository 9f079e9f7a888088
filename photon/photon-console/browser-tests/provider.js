// An OpenID provider (npm's oidc-provider) over HTTPS, whose ID tokens a test can spoil.

import { createPrivateKey, generateKeyPairSync, sign } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { text } from "node:stream/consumers";

import Provider from "oidc-provider";

import { foreignOrigins, origin, shell } from "./driver.js";

/** The browser's computer on the mock LAN. */
const HOST = "192.168.1.20";
const PORT = 9400;
export const ISSUER = `https://${HOST}:${PORT}`;
const CLI_ORIGIN = "http://127.0.0.1:7281";
export const CLIENT = { id: "photon", secret: "the client's secret: 1+1%" };
const FORM = `<!doctype html><title>Provider</title>
  <form method="post"><label>Account <input name="account" /></label><button>Continue</button></form>`;

const newKey = () => generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });

/** @type {(token: string, changes: Values, key: import("node:crypto").webcrypto.JsonWebKey) => string} */
function signAgain(token, changes, key) {
  const [header, payload] = token.split(".");
  const claims = { ...JSON.parse(`${Buffer.from(payload, "base64url")}`), ...changes };
  const signed = `${header}.${Buffer.from(JSON.stringify(claims)).toString("base64url")}`;
  return `${signed}.${sign("sha256", Buffer.from(signed), createPrivateKey({ key, format: "jwk" })).toString("base64url")}`;
}

function createCertificates() {
  const request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2";
  shell(`${request} -subj /CN=provider-ca -keyout provider-ca.key -out provider-ca.crt
    ${request} -subj /CN=provider -keyout provider.key -out provider.crt -CA provider-ca.crt -CAkey provider-ca.key \
      -addext subjectAltName=IP:${HOST} -addext basicConstraints=CA:FALSE`);
  return { key: readFileSync("provider.key"), cert: readFileSync("provider.crt") };
}

/**
 * Starts the provider. It requires PKCE, and returns groups only from its UserInfo endpoint.
 * @param {Record<string, Values>} accounts The claims, by subject.
 */
export async function startProvider(accounts) {
  const key = newKey();
  const provider = new Provider(ISSUER, {
    clients: [{ client_id: CLIENT.id, client_secret: CLIENT.secret, redirect_uris: [`${origin}/`, `${CLI_ORIGIN}/`] }],
    jwks: { keys: [key] },
    cookies: { keys: ["test"] },
    claims: { email: ["email", "email_verified"], profile: ["preferred_username"], groups: ["groups"] },
    pkce: { required: () => true },
    features: { devInteractions: { enabled: false } },
    ttl: { AccessToken: 600, Grant: 600, IdToken: 600, Interaction: 600, Session: 600 },
    findAccount: (/** @type {unknown} */ _, /** @type {string} */ sub) => ({
      accountId: sub,
      claims: () => ({ ...accounts[sub], sub }),
    }),
  });
  /** @type {(token: string) => string} */
  let spoil = (token) => token;
  provider.use(async (/** @type {Values} */ context, /** @type {() => Promise<void>} */ next) => {
    await next();
    if (context.body?.id_token) context.body.id_token = spoil(context.body.id_token);
  });

  const handle = provider.callback();
  const server = createServer(createCertificates(), async (request, response) => {
    if (!request.url?.startsWith("/interaction/")) return handle(request, response);
    if (request.method === "GET") return response.setHeader("content-type", "text/html").end(FORM);
    const { params } = await provider.interactionDetails(request, response);
    const accountId = new URLSearchParams(await text(request)).get("account");
    const grant = new provider.Grant({ accountId, clientId: params.client_id });
    grant.addOIDCScope(params.scope);
    const result = accountId ? { login: { accountId }, consent: { grantId: await grant.save() } } : { error: "access_denied" };
    await provider.interactionFinished(request, response, result);
  }).listen(PORT, HOST);
  await once(server, "listening");
  foreignOrigins.add(ISSUER).add(CLI_ORIGIN);

  return {
    caPem: readFileSync("provider-ca.crt", "utf8"),
    /**
     * Changes the claims of all further ID tokens, and signs them with the provider's key or another one.
     * @type {(changes: Values, isForged?: boolean) => void}
     */
    alterTokens(changes, isForged) {
      const signingKey = isForged ? newKey() : key;
      spoil = (token) => signAgain(token, changes, signingKey);
    },
    removeSignatures() {
      spoil = (token) => `${Buffer.from('{"alg":"none"}').toString("base64url")}.${token.split(".")[1]}.`;
    },
    close: () => server.close().closeAllConnections(),
  };
}
