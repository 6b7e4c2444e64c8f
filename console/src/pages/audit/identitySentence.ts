// Describes the audit entries of identity tokens and of the OIDC provider.

import type { AuditEntry } from "./entry";
import type { Phrase } from "./sentence";

/** A pattern's `name` group is the name in the sentence, and its `entity` group the note. */
const RULES: [action: string, pattern: RegExp, text: string][] = [
  [
    "use",
    /^identity token signed for entity (?<entity>\S+) with role (?<name>.+) \(audience /s,
    "get an identity token of the role #",
  ],
  ["use", /^ID token of (?<entity>.+) at oidc client (?<name>.+)/s, "sign an ID token for the client #"],
  ["info", /^identity token introspection/, "introspect an identity token"],
  ["grant", /^(?:authorization code of .+ at|sign-in to) oidc client (?<name>.+)/s, "start signing in to #"],
  [
    "redeem",
    /^authorization code of (?<entity>.+) at oidc client (?<name>.+)/s,
    "use an authorization code of the client #",
  ],
  ["login", /^(?<entity>.+) signed in to oidc client (?<name>.+)/s, "complete a sign-in to #"],
  ["login", /^token request of oidc client (?<name>.+)/s, "complete a sign-in to #"],
  ["info", /^userinfo of (?<entity>.+) at oidc client (?<name>.+)/s, "read a user's claims for the client #"],
  [
    "revoke",
    /^access token of (?<entity>.+) at oidc client (?<name>.+), because its code was used again/s,
    "revoke, after a reused code, an access token of the client #",
  ],
  [
    "revoke",
    /^authorization code of (?<entity>.+) at oidc client (?<name>.+), because its exchange was rejected/s,
    "revoke, after a rejected exchange, an authorization code of the client #",
  ],
];

/** `detail` is without its namespace. `undefined` if the entry is about something else. */
export function describeIdentityEntry(entry: AuditEntry, detail: string, namespace?: string): Phrase | undefined {
  // The caller of a failed login chooses the name that ends its detail.
  if (entry.outcome !== "done" && detail.includes("/login as ")) return undefined;
  for (const [action, pattern, text] of RULES) {
    const match = action === entry.action && pattern.exec(detail);
    if (!match) continue;
    const { name, entity } = match.groups ?? {};
    return [text, name, [entity && `for ${entity}`, namespace && `in ${namespace}`].filter(Boolean).join(" · ")];
  }
  return undefined;
}
