// The names that a form suggests. Each list is requested only if it is allowed, so that no denial is audited.

import { encodePath, vault } from "../../api/client";
import { ignoreStatus } from "../../api/errors";
import type { Caller } from "../../api/session";
import { loadItems } from "../../api/tasks";
import { includesCapability, ownCapabilities } from "./scope";
import type { Option, Settings } from "./settings";

const PEOPLE_MAX = 5000;

export interface Lookup {
  caller: Caller;
  namespace: string;
  signal: AbortSignal;
}

/** The keys of a LIST request, each with its `key_info`. Vault's API responds to an empty list with 404. */
export async function listWithInfo(path: string, namespace: string, signal?: AbortSignal) {
  const request = vault<{ data: { keys?: string[]; key_info?: Record<string, Settings> } }>(
    `${encodePath(path)}?list=true`,
    { namespace, signal },
  );
  const { keys = [], key_info: info } = (await request.catch(ignoreStatus(404)))?.data ?? {};
  return new Map(keys.map((key) => [key, info?.[key] ?? {}]));
}

export async function mayList(path: string, { caller, namespace, signal }: Lookup): Promise<boolean> {
  const capabilities = await ownCapabilities(caller, namespace, [`${path}/`], signal).catch(ignoreStatus(403));
  return includesCapability(capabilities?.get(`${path}/`), "list");
}

/** `undefined` if the user may not list `path`. */
export async function listOptions(
  path: string,
  lookup: Lookup,
  toOption = (name: string, _info: Settings): Option => ({ value: name, label: name }),
): Promise<Option[] | undefined> {
  if (!(await mayList(path, lookup))) return undefined;
  return [...(await listWithInfo(path, lookup.namespace, lookup.signal))].map((entry) => toOption(...entry));
}

export async function policyOptions(lookup: Lookup): Promise<Option[]> {
  const options = (await listOptions("sys/policies/acl", lookup)) ?? [];
  return options.filter(({ value }) => !["default", "response-wrapping", "root"].includes(value));
}

/** The people who have an entity, by their readable names. */
export async function entityOptions(namespace: string, signal: AbortSignal): Promise<Option[]> {
  const listing = loadItems<{ id: string; name: string }>("people/list", namespace, {}, PEOPLE_MAX, signal);
  const people = (await listing.catch(() => undefined))?.items.filter(({ id }) => !id.includes("/")) ?? [];
  const counts = new Map<string, number>();
  for (const { name } of people) counts.set(name, (counts.get(name) ?? 0) + 1);
  // Names are not unique, and their owners may be able to choose them.
  return people.map(({ id, name }) => ({ value: id, label: counts.get(name) === 1 ? name : `${name} (${id})` }));
}
