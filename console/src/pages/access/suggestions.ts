// The names that a form suggests. Each list is requested only if it is allowed, so that no denial is audited.

import { encodePath, vault } from "../../api/client";
import { ignoreStatus } from "../../api/errors";
import type { Caller } from "../../api/session";
import { type ListPage, task } from "../../api/tasks";
import { mapConcurrently } from "../../lib/concurrency";
import { includesCapability, ownCapabilities } from "./scope";
import type { Option, Settings } from "./settings";

interface Entity {
  id: string;
  name: string;
  is_application?: boolean;
}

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

/** A page of the people who have an entity. The users without one come last, so the list ends at the first of them. */
async function entityPage(namespace: string, after: string | null, signal: AbortSignal): Promise<ListPage<Entity>> {
  const page = await task<ListPage<Entity>>("people/list", namespace, { after }, signal);
  const items = page.items.filter(({ id }) => !id.includes("/"));
  return { items, next: items.length < page.items.length ? null : page.next };
}

/** Names are not unique, and their owners may be able to choose them. Only a name known to be unique omits the ID. */
function toEntityOptions(people: Entity[], isEveryone: boolean): Option[] {
  const counts = new Map<string, number>();
  for (const { name } of people) counts.set(name, (counts.get(name) ?? 0) + 1);
  return people.map(({ id, name }) => ({
    value: id,
    label: isEveryone && counts.get(name) === 1 ? name : `${name} (${id})`,
  }));
}

/** All people who have an entity, by their readable names. Empty if they cannot be listed. */
export async function entityOptions(namespace: string, signal: AbortSignal): Promise<Option[]> {
  const people: Entity[] = [];
  let after: string | null = null;
  do {
    const page: ListPage<Entity> | undefined = await entityPage(namespace, after, signal).catch(() => undefined);
    if (!page) return [];
    people.push(...page.items);
    after = page.next;
  } while (after);
  return toEntityOptions(people, true);
}

/** The readable names of a few entities. It lists one page of people, and reads the rest individually. */
export async function entityNames(ids: string[], { caller, namespace, signal }: Lookup): Promise<Option[]> {
  const page = ids.length > 0 && (await entityPage(namespace, null, signal).catch(() => undefined));
  if (!page) return [];
  if (!page.next) return toEntityOptions(page.items, true);
  const pathOf = (id: string) => `identity/entity/id/${id}`;
  const unlisted = ids.filter((id) => !page.items.some((person) => person.id === id));
  const capabilities = await ownCapabilities(caller, namespace, unlisted.map(pathOf), signal).catch(() => undefined);
  const readable = unlisted.filter((id) => includesCapability(capabilities?.get(pathOf(id)), "read"));
  const pages = await mapConcurrently(readable, (person) =>
    task<ListPage<Entity>>("people/find", namespace, { person }, signal).catch(() => undefined),
  );
  const others = pages.flatMap((other) => other?.items ?? []).filter((entity) => !entity.is_application);
  return toEntityOptions([...page.items, ...others], false);
}
