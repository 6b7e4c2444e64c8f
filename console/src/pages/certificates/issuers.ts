// Lists and names the issuers of a mount.

import { encodePath, vault } from "../../api/client";
import { ignoreStatus } from "../../api/errors";
import type { Option } from "../access/settings";
import type { OpenMount } from "./model";

export interface Issuer {
  id: string;
  issuer_name: string;
  is_default: boolean;
  revoked?: boolean;
  /** An SSH issuer has none. */
  subject?: string;
  /** Empty if a PKI mount lacks its key. */
  key_id?: string;
}

export interface PkiIssuer extends Issuer {
  serial_number: string;
  not_after: string;
}

/** The default issuer comes first, and then those that can sign. Only an SSH mount requires a permission. */
export async function loadIssuers<T extends Issuer = PkiIssuer>(mount: OpenMount, signal: AbortSignal): Promise<T[]> {
  if (mount.kind === "ssh" && !mount.can("issuers/", "list")) return [];
  type Listing = { data: { key_info: Record<string, T> } };
  const request = vault<Listing>(`${encodePath(mount.path)}issuers?list=true`, { namespace: mount.namespace, signal });
  const emptyStatuses = mount.kind === "ssh" ? [403, 404] : [404];
  const issuers = Object.entries((await request.catch(ignoreStatus(...emptyStatuses)))?.data.key_info ?? {});
  const rank = ({ is_default, key_id }: Issuer) => (is_default ? 0 : key_id ? 1 : 2);
  return issuers.map(([id, issuer]) => ({ ...issuer, id })).sort((left, right) => rank(left) - rank(right));
}

/** How the node's reports name an issuer. */
export const referenceOf = ({ issuer_name, id }: Issuer): string => issuer_name || id;

/** A subject that has only a common name is shown as that name, without the escapes of RFC 4514. */
export function nameOf(issuer: Issuer): string {
  const commonName = /^CN=((?:\\\W|[^\\,+])*)$/.exec(issuer.subject ?? "")?.[1]?.replace(/\\(\W)/g, "$1");
  return (commonName ?? issuer.subject) || referenceOf(issuer);
}

/** A renewal keeps the subject, so that alone may not tell issuers apart. */
export function uniqueName(issuer: Issuer, all: readonly Issuer[]): string {
  const isShared = all.some(({ id, subject }) => subject && subject === issuer.subject && id !== issuer.id);
  return nameOf(issuer) + (isShared ? ` (${referenceOf(issuer)})` : "");
}

export const signingOptions = (issuers: readonly Issuer[]): Option[] =>
  issuers
    .filter(({ key_id }) => key_id !== "")
    .map((issuer) => ({ value: issuer.id, label: uniqueName(issuer, issuers) }));
