// node-vault, unmodified, against a running Conclave cluster. Started by tests/product/apis/vault, which gives the node by the
// variables that `conclave dev env` prints.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import vault from "node-vault";

const prefix = process.env.CONCLAVE_INTEROP_PREFIX ?? "";

// It reads VAULT_ADDR and VAULT_TOKEN by itself, but not VAULT_CACERT.
const authority = process.env.VAULT_CACERT && readFileSync(process.env.VAULT_CACERT);
const holding = (token) => vault({ token, requestOptions: authority ? { ca: authority } : {} });
const root = holding(process.env.VAULT_TOKEN);

await checkNode();
await checkKept();
await checkVersions();
await checkTokensAndPolicies();
await checkMounts();
await checkLogins();
await checkRefusals();

async function checkNode() {
  assert.equal((await root.initialized()).initialized, true);
  assert.equal((await root.status()).sealed, false);
  const health = await root.health();
  assert.deepEqual([health.initialized, health.sealed], [true, false]);
}

// What was written before a node was killed.
async function checkKept() {
  const name = process.env.CONCLAVE_INTEROP_KEPT;
  if (name) assert.deepEqual((await root.read(`secret/data/${name}`)).data.data, { value: "kept" });
}

async function checkVersions() {
  const path = `${prefix}node/versions`;
  const data = `secret/data/${path}`;
  await fails(404, () => root.read(data));
  const secret = { user: "a", größe: [1, 2.5, null] };
  const written = await root.write(data, { data: secret, options: { cas: 0 } });
  assert.equal(written.data.version, 1);
  await fails(400, () => root.write(data, { data: secret, options: { cas: 0 } }), /did not match/);
  await root.update(data, { data: { user: "b" } });
  assert.deepEqual((await root.read(data)).data.data, { ...secret, user: "b" });
  assert.deepEqual((await root.read(`${data}?version=1`)).data.data, secret);
  assert.deepEqual((await root.list(`secret/metadata/${prefix}node`)).data.keys, ["versions"]);

  await root.delete(data);
  await fails(404, () => root.read(data));
  await root.write(`secret/undelete/${path}`, { versions: [2] });
  await root.destroySecretVersions({ path, versions: [1] });
  const { versions } = (await root.read(`secret/metadata/${path}`)).data;
  assert.deepEqual([versions[1].destroyed, versions[2].destroyed], [true, false]);
  await root.delete(`secret/metadata/${path}`);
  await fails(404, () => root.read(`secret/metadata/${path}`));
}

async function checkTokensAndPolicies() {
  const name = `node-${prefix.replace("/", "")}`;
  const data = `secret/data/${prefix}node/tokens`;
  await root.write(data, { data: { a: "b" } });
  const rules = `path "${data}" { capabilities = ["read"] }`;
  await root.addPolicy({ name, rules });
  assert.equal((await root.getPolicy({ name })).rules, rules);
  assert.ok((await root.policies()).policies.includes(name));

  // A client goes on with the token that it made.
  const app = holding(process.env.VAULT_TOKEN);
  const { auth } = await app.tokenCreate({ policies: [name], ttl: "1h", metadata: { team: "a" } });
  assert.deepEqual([app.token, auth.policies], [auth.client_token, ["default", name]]);
  assert.deepEqual((await app.read(data)).data.data, { a: "b" });
  await fails(403, () => app.write(data, { data: {} }), /permission denied/);
  assert.equal((await app.tokenLookupSelf()).data.accessor, auth.accessor);
  assert.equal((await app.tokenRenewSelf({ increment: 7200 })).auth.lease_duration, 7200);
  await root.tokenRevokeAccessor({ accessor: auth.accessor });
  await fails(403, () => app.read(data), /permission denied/);
  await root.removePolicy({ name });
}

async function checkMounts() {
  const mount_point = `node-${prefix.replace("/", "")}-kv`;
  await root.mount({ mount_point, type: "kv", options: { version: "1" } });
  assert.equal((await root.mounts()).data[`${mount_point}/`].options.version, "1");
  await root.write(`${mount_point}/a`, { x: "y" });
  assert.deepEqual((await root.read(`${mount_point}/a`)).data, { x: "y" });
  await root.unmount({ mount_point });
  await fails(404, () => root.read(`${mount_point}/a`));
}

async function checkLogins() {
  const mount_point = `node-${prefix.replace("/", "")}`;
  const role_name = "app";
  await root.enableAuth({ mount_point: `${mount_point}-approle`, type: "approle" });
  const approle = { mount_point: `${mount_point}-approle`, role_name };
  await root.addApproleRole({ ...approle, token_ttl: 600 });
  const { role_id } = (await root.getApproleRoleId(approle)).data;
  const { secret_id } = (await root.getApproleRoleSecret(approle)).data;
  const app = holding();
  // It takes the token of its answer.
  const { auth } = await app.approleLogin({ ...approle, role_id, secret_id });
  assert.deepEqual([app.token, auth.lease_duration], [auth.client_token, 600]);
  assert.equal((await app.tokenLookupSelf()).data.meta.role_name, role_name);
  await app.tokenRevokeSelf();
  await fails(403, () => app.tokenLookupSelf(), /permission denied/);
  await root.disableAuth(approle);

  const userpass = { mount_point: `${mount_point}-userpass`, username: "somebody" };
  await root.enableAuth({ ...userpass, type: "userpass" });
  await root.write(`auth/${userpass.mount_point}/users/somebody`, { password: "correct horse" });
  const somebody = holding();
  assert.ok((await somebody.userpassLogin({ ...userpass, password: "correct horse" })).auth.renewable);
  await fails(400, () => somebody.userpassLogin({ ...userpass, password: "wrong" }), /invalid username or password/);
  await root.disableAuth(userpass);
}

async function checkRefusals() {
  for (const token of ["", "s.wrong"]) {
    const somebody = holding();
    somebody.token = token;
    await fails(403, () => somebody.read("secret/data/any"), /permission denied/);
  }
}

async function fails(status, call, words = /./) {
  await assert.rejects(call, (error) => {
    assert.equal(error.response?.statusCode, status, String(error));
    assert.match(error.message, words);
    return true;
  });
}
