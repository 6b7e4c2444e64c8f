// Scaleway's SDK for JavaScript, unmodified, against a running Conclave cluster. Started by tests/product/apis/scaleway, which gives the
// node by the variables that `conclave dev env` prints. It calls every method, and meets every error.

import assert from "node:assert/strict";
import { createClient, Errors } from "@scaleway/sdk-client";
import { Secretv1beta1 } from "@scaleway/sdk-secret";

const { env } = process;
// Of one run; others in the same cluster have their own.
const folder = `/${(env.CONCLAVE_INTEROP_PREFIX ?? "node").replace(/^\/|\/$/g, "")}`;
const tag = folder.slice(1);
const patienceMs = 30_000;
const strangersKey = "11111111-1111-4111-8111-111111111111";

// Without `apiURL` the SDK would ask elsewhere; it reads no variables itself.
assert.match(env.SCW_API_URL ?? "", /^https:\/\/127\.0\.0\.1:/, "this program asks nodes of this machine only");
const called = new Set();
const api = holding(env.SCW_SECRET_KEY);

if (env.CONCLAVE_INTEROP_STAGE === "alone") {
  await checkAlone();
} else if (env.CONCLAVE_INTEROP_STAGE === "crowded") {
  await checkCrowded();
} else {
  assert.equal(decoded(await kept("latest_enabled")), "kept");
  const secret = await checkSecret();
  await checkVersions(secret);
  await checkLists();
  await checkEnds();
  await checkDeletion(secret);
  await checkRefusals();
  const missed = Object.keys(api).filter((name) => typeof api[name] === "function" && !called.has(name));
  assert.deepEqual(missed.filter((name) => !name.startsWith("pageOf")), [], "not called");
}

function holding(secretKey) {
  const client = createClient({
    accessKey: env.SCW_ACCESS_KEY,
    secretKey,
    apiURL: env.SCW_API_URL,
    defaultProjectId: env.SCW_DEFAULT_PROJECT_ID,
    defaultRegion: env.SCW_DEFAULT_REGION,
  });
  const note = (target, name) => {
    called.add(name);
    return target[name];
  };
  return new Proxy(new Secretv1beta1.API(client), { get: note });
}

// What another API wrote, before a node was killed.
function kept(revision) {
  return api.accessSecretVersionByPath({ secretPath: "/", secretName: "kept", revision });
}

// Too few other nodes are left to tell.
async function checkAlone() {
  const error = await fails(503, Errors.TransientStateError, () => kept("latest"));
  assert.ok(error.resource && error.currentState);
}

// This node allows few requests a second.
async function checkCrowded() {
  const answers = await Promise.allSettled(Array.from({ length: 50 }, () => api.listTags()));
  const refused = answers.filter(({ status }) => status === "rejected").map(({ reason }) => reason);
  assert.ok(refused.length > 0 && refused.every((error) => error instanceof Errors.TooManyRequestsError), String(refused));
  assert.ok(refused[0].helpMessage && refused[0].resetSeconds > 0);
}

async function checkSecret() {
  const wanted = { name: "first", path: folder, description: "größe", tags: [tag, "b"], protected: false };
  const made = await api.createSecret({ ...wanted, type: "opaque" });
  for (const [field, value] of Object.entries(wanted)) assert.deepEqual(made[field], value, field);
  assert.deepEqual([made.projectId, made.region], [env.SCW_DEFAULT_PROJECT_ID, env.SCW_DEFAULT_REGION]);
  assert.ok(made.createdAt instanceof Date && made.updatedAt instanceof Date);
  assert.deepEqual(await api.getSecret({ secretId: made.id }), made);
  const taken = await fails(409, Errors.AlreadyExistsError, () => api.createSecret(wanted));
  assert.equal(taken.resource, "secret");

  const secretId = made.id;
  const moved = await api.updateSecret({ secretId, name: "renamed", path: `${folder}/deeper/`, tags: [], description: "" });
  assert.deepEqual([moved.name, moved.path, moved.tags, moved.description], ["renamed", `${folder}/deeper`, [], ""]);
  return api.updateSecret({ secretId, name: "first", path: folder });
}

async function checkVersions({ id: secretId, path: secretPath, name: secretName }) {
  await fails(404, Errors.ResourceNotFoundError, () => api.getSecretVersion({ secretId, revision: "latest" }));
  const put = (text, more) => api.createSecretVersion({ secretId, data: encoded(text), ...more });
  const first = await put("one", { description: "the first" });
  assert.deepEqual([first.revision, first.latest, first.status, first.description], [1, true, "enabled", "the first"]);
  // The CRC-32 of "two".
  const second = await put("two", { dataCrc32: 0x11ca8a66, disablePrevious: true });
  assert.equal(second.revision, 2);
  const read = async (revision) => decoded(await api.accessSecretVersionByPath({ secretPath, secretName, revision }));
  assert.equal(await read("latest"), "two");
  assert.equal((await api.accessSecretVersion({ secretId, revision: "2" })).dataCrc32, 0x11ca8a66);
  await fails(412, Errors.PreconditionFailedError, () => read("1"));

  // Disabling the newest version rolls back.
  await api.enableSecretVersion({ secretId, revision: "1" });
  assert.equal((await api.disableSecretVersion({ secretId, revision: "2" })).status, "disabled");
  assert.equal(await read("latest_enabled"), "one");
  await api.enableSecretVersion({ secretId, revision: "2" });

  const expiresAt = new Date(Date.now() + 86_400_000);
  const ephemeralProperties = { action: "disable", expiresAt, expiresOnceAccessed: false };
  const changed = await api.updateSecretVersion({ secretId, revision: "1", description: "of old", ephemeralProperties });
  assert.deepEqual([changed.description, changed.ephemeralProperties.expiresAt], ["of old", expiresAt]);

  assert.equal(await api.deleteSecretVersion({ secretId, revision: "1" }), undefined);
  const all = await api.listSecretVersions({ secretId, pageSize: 1 }).all();
  assert.deepEqual(all.map(({ revision, status }) => [revision, status]), [[2, "enabled"], [1, "scheduled_for_deletion"]]);
  assert.equal((await api.listSecretVersions({ secretId, status: ["enabled", "disabled"] })).totalCount, 1);
  assert.notEqual((await api.restoreSecretVersion({ secretId, revision: "1" })).status, "scheduled_for_deletion");
}

async function checkLists() {
  const path = `${folder}/lists`;
  const names = ["a", "b", "c"];
  for (const name of names) await api.createSecret({ name, path, tags: [tag, "listed"], protected: false });
  const where = { path, projectId: env.SCW_DEFAULT_PROJECT_ID, scheduledForDeletion: false };
  assert.deepEqual((await api.listSecrets({ ...where, pageSize: 2 }).all()).map(({ name }) => name), names);
  const filtered = await api.listSecrets({ ...where, tags: [tag, "listed"], name: "b", type: "opaque", ephemeral: false });
  assert.deepEqual([filtered.secrets[0].name, filtered.totalCount], ["b", 1]);

  const level = await api.browseSecrets({ prefix: folder, projectId: env.SCW_DEFAULT_PROJECT_ID });
  const kinds = level.items.map(({ name, folder: isFolder }) => [name.replaceAll("/", ""), Boolean(isFolder)]);
  assert.deepEqual(kinds, [["lists", true], ["first", false]]);
  assert.ok((await api.listTags().all()).includes(tag));
  assert.ok((await api.listSecretTypes().all()).includes("opaque"));
}

async function checkEnds() {
  const ephemeralPolicy = { action: "disable", timeToLive: "1800s", expiresOnceAccessed: true };
  const made = await api.createSecret({ name: "ends", path: folder, protected: false, ephemeralPolicy });
  assert.deepEqual(made.ephemeralPolicy, ephemeralPolicy);
  const secretId = made.id;
  const access = (revision) => api.accessSecretVersion({ secretId, revision });
  await api.createSecretVersion({ secretId, data: encoded("once") });
  assert.equal(decoded(await access("latest")), "once");
  await fails(412, Errors.PreconditionFailedError, () => access("latest"));

  await api.updateSecret({ secretId, ephemeralPolicy: { action: "disable", timeToLive: "1s" } });
  await api.createSecretVersion({ secretId, data: encoded("short") });
  const until = Date.now() + patienceMs;
  while (await access("2").then(() => true, () => false)) assert.ok(Date.now() < until, "it never ends");
  // The SDK knows this error by another type than the SDK for Go, whose type the service sends.
  const ended = await fails(410, Errors.ScalewayError, () => access("2"));
  assert.equal(ended.body.type, "resource_expired");
}

async function checkDeletion({ id: secretId }) {
  assert.equal((await api.protectSecret({ secretId })).protected, true);
  const refused = await fails(412, Errors.PreconditionFailedError, () => api.deleteSecret({ secretId }));
  assert.equal(refused.precondition, "protected_resource");
  assert.equal((await api.unprotectSecret({ secretId })).protected, false);
  assert.equal(await api.addSecretOwner({ secretId, product: "edge_services" }), undefined);
  assert.equal(await api.deleteSecret({ secretId }), undefined);
  assert.ok((await api.getSecret({ secretId })).deletionRequestedAt instanceof Date);
  assert.equal((await api.restoreSecret({ secretId })).deletionRequestedAt, undefined);
  assert.equal(decoded(await api.accessSecretVersion({ secretId, revision: "latest" })), "two");
}

async function checkRefusals() {
  const wrong = await fails(400, Errors.InvalidArgumentsError, () => api.createSecret({ name: "a/b", protected: false }));
  assert.equal(wrong.details[0].argumentName, "name");
  const missing = await fails(404, Errors.ResourceNotFoundError, () => api.getSecret({ secretId: strangersKey }));
  assert.deepEqual([missing.resource, missing.resourceId], ["secret", strangersKey]);
  const denied = await fails(401, Errors.DeniedAuthenticationError, () => holding(strangersKey).listTags());
  assert.deepEqual([denied.method, denied.reason], ["api_key", "not_found"]);
  const reader = holding(env.CONCLAVE_INTEROP_READER);
  const refused = await fails(403, Errors.PermissionsDeniedError, () => reader.createSecret({ name: "x", protected: false }));
  assert.ok(refused.list[0].resource && refused.list[0].action);
}

function encoded(text) {
  return Buffer.from(text).toString("base64");
}

function decoded({ data }) {
  return Buffer.from(data, "base64").toString();
}

async function fails(status, type, call) {
  try {
    await call();
  } catch (error) {
    assert.ok(error instanceof type, `not ${type.name}: ${error}`);
    assert.equal(error.status, status, String(error));
    return error;
  }
  throw new assert.AssertionError({ message: `${type.name} was expected` });
}
