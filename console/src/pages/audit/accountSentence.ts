// Describes the audit entries about the accounts that database and AWS mounts create, and that AWS logins use.

import { type AuditEntry, entryPath } from "./entry";
import type { Phrase } from "./sentence";

/** By the start of the detail. */
const VERBS: Record<string, string> = {
  issued: "get",
  renewed: "renew",
  "revoked the lease of": "revoke",
  "ended the lease of": "end the lease of",
  removed: "drop",
  "removed, if it was created,": "drop any",
  disabled: "disable",
  "kept another's account instead of": "keep another's account instead of",
  "gave up removing": "abandon",
};

const DETAIL = new RegExp(
  `^(${Object.keys(VERBS).join("|")}) (database user|IAM user|AWS credentials) (\\S+?),?(?: (.*))?$`,
  "s",
);

const CLIENT_VERBS: Record<string, string> = {
  info: "read",
  put: "save",
  configure: "change",
  delete: "delete",
  use: "use",
};

/** An AWS auth method stores its client settings as a key. */
function describeClientEntry(entry: AuditEntry): Phrase | undefined {
  const [verb, mount] = [CLIENT_VERBS[entry.action], /^(.+\/)config\/client\b/s.exec(entry.path ?? "")?.[1]];
  if (!verb || !mount) return undefined;
  return [`${verb} the AWS client settings of #`, mount, entry.detail?.replace(/^AWS configuration written$/, "")];
}

/** `undefined` if the entry is about something else. */
export function describeAccountEntry(entry: AuditEntry): Phrase | undefined {
  if (/(^|\/)auth_aws_[^/]*$/.test(entry.store ?? "")) return describeClientEntry(entry);
  if (!/(^|\/)(database|aws)_[^/]*$/.test(entry.store ?? "")) return undefined;
  const [, verb = "", noun, name, rest] = DETAIL.exec(entry.detail ?? "") ?? [];
  if (!name) return undefined;
  return [`${VERBS[verb]} ${noun} #`, name, [entryPath(entry), rest].filter(Boolean).join(" · ")];
}
