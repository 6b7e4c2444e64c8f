// Describes an audit entry in words. The details that the node logs never change, so they can be recognized here.

import { withLocalTimes } from "../../lib/format";
import { describeAccountEntry } from "./accountSentence";
import { describeAuthorityEvent, describeCertificateEntry } from "./certificateSentence";
import { type AuditEntry, entryDetail, entryName, isAboutCertificates, isAboutKeys } from "./entry";
import { describeIdentityEntry } from "./identitySentence";
import { describeKeyEntry } from "./keySentence";

/** What a caller did or tried: `before`, then a name that users control, then `after`. */
export interface Sentence {
  before: string;
  name?: string | undefined;
  after?: string | undefined;
  /** A less important fact, such as the version. */
  note?: string | undefined;
}

/** A phrase starts with an infinitive, and `#` stands for its name. */
export type Phrase = [text: string, name?: string | undefined, note?: string | undefined];

/** A pattern for a detail, whose first group is the name. */
type Rule = [pattern: RegExp, text: string];

const PAST: Record<string, string> = {
  read: "read",
  write: "wrote",
  log: "logged",
  run: "ran",
  take: "took",
  send: "sent",
  set: "set",
  spend: "spent",
  stop: "stopped",
  unwrap: "unwrapped",
  trim: "trimmed",
  transfer: "transferred",
  verify: "verified",
  get: "got",
  drop: "dropped",
  certify: "certified",
};

/** With `isSecretKnown`, as on a secret's own page, it does not repeat the secret's path. */
export function describeEntry(entry: AuditEntry, isSecretKnown = false): Sentence {
  // The live tail does not name the default mount.
  const isAboutStore =
    entry.secret !== null || !!entry.store || !!entry.path || (entry.action === "list" && !entry.detail);
  const [text, name, note] =
    describeIdentityEntry(entry, ...splitNamespace(entry)) ??
    (isAboutKeys(entry)
      ? describeKeyEntry(entry)
      : isAboutCertificates(entry)
        ? describeCertificateEntry(entry)
        : isAboutStore
          ? (describeAccountEntry(entry) ?? describeSecretEntry(entry, isSecretKnown))
          : describeOtherEntry(entry));
  const conjugated =
    entry.outcome === "done"
      ? text.replace(/^[\w-]+/, (verb) => PAST[verb] ?? verb.replace(/e?$/, "ed"))
      : `tried to ${text}`;
  const [before = "", after] = conjugated.split("#");
  return {
    before,
    name,
    after,
    note: [note, entry.summary && `(${entry.summary})`].filter(Boolean).join(" ") || undefined,
  };
}

const SECRET_PHRASES: Record<string, string> = {
  get: "read #",
  info: "read the metadata of #",
  list: "list #",
  put: "write #",
  "create-version": "create #",
  activate: "activate @ of #",
  "delete-version": "delete @ of #",
  delete: "destroy #",
  restore: "restore #",
  move: "rename #",
  configure: "change the metadata of #",
  reseal: "re-encrypt #",
  "audit-read": "read the audit entries of #",
};

const MOUNT_PHRASES: Record<string, string> = {
  info: "read the settings of #",
  list: "list secrets in #",
  configure: "change the settings of #",
  delete: "destroy the secrets of #",
};

const VERSION_VERBS: Record<string, string> = {
  "deleted, recoverably": "delete",
  destroyed: "destroy",
  restored: "undelete",
  enabled: "enable",
  disabled: "disable",
};

const SECRET_NOTES: Rule[] = [
  [/^out of wrapped answer/, "from a wrapped response"],
  [/^it could no longer be restored$/, "its recovery period ended"],
  [/^compared with values that its caller sent$/, "compared by an import"],
  [/^report exposure compared/, "compared by the exposure report"],
  [/^(recoverably|several|audit export.*)$/s, ""],
];

function describeSecretEntry(entry: AuditEntry, isSecretKnown: boolean): Phrase {
  const { action, secret, version } = entry;
  const detail = entry.detail ?? "";
  let text = (secret === null && MOUNT_PHRASES[action]) || SECRET_PHRASES[action] || `use # (${action})`;
  let versions = version === null ? undefined : `version ${version}`;
  let note = SECRET_NOTES.find(([pattern]) => pattern.test(detail))?.[1] ?? detail;
  const [, change = "", numbers = ""] = /^([a-z, ]+): version ([\d, ]+)$/.exec(detail) ?? [];
  if (VERSION_VERBS[change]) {
    [text, note] = [`${VERSION_VERBS[change]} @ of #`, ""];
    versions = `${numbers.includes(",") ? "versions" : "version"} ${numbers}`;
  } else if (action === "delete" && detail === "recoverably") {
    [text, note] = ["delete #", "it can be restored"];
  } else if (action === "get") {
    [text, note] = describeRepeatedReads(detail) ?? [text, note];
  }
  const namesVersion = text.includes("@");
  text = text.replace("@", versions ?? "a version");
  if (isSecretKnown) return [text.replace(" of #", "").replace("#", versions ?? "the secret"), undefined, note];
  const notes = [!namesVersion && versions, note].filter(Boolean).join(" · ");
  const path = entryName(entry) ?? secret;
  return path ? [text, path, notes] : [text.replace("#", "a mount"), undefined, notes];
}

/** A count is logged after its reads, possibly after a rotation or revocation that they preceded. */
function describeRepeatedReads(detail: string): [text: string, note: string] | undefined {
  const lastRead = /^counts earlier reads, from \S+ to (\S+)$/.exec(detail)?.[1];
  if (lastRead) return ["read # earlier", `last at ${withLocalTimes(lastRead)}`];
  const window = /^opens a window of (\d+ s)$/.exec(detail)?.[1];
  return window ? ["read #", `repeats within ${window} are counted`] : undefined;
}

/** What the verb of a record or credential applies to. An accessor or a random ID is left to the entry's details. */
const OBJECTS: Rule[] = [
  [/^vault policy (.+)/s, "the policy #"],
  [/^vault password policy (.+)/s, "the password policy #"],
  [/^the holders of vault policy (.+)/s, "who has the policy #"],
  [/^the names of vault policies/, "the list of policies"],
  [/^(?:what is mounted|the list of mounts)/, "the list of mounts"],
  [
    /^(?:mount taken away(?!.*\/)|destroyed mount|removed mount or namespace)/,
    "the record of a removed mount or namespace",
  ],
  [/^mount auth\/(.+)/s, "the auth method #"],
  [/^mount (.+)/s, "the mount #"],
  [/^namespace id /, "the ID of a namespace"],
  [/^namespace (.+)/s, "the namespace #"],
  [/^approle role-id/, "the index of role IDs"],
  [/^approle role [^/]*\/(.+)/s, "the AppRole #"],
  [/^all secret-ids of approle role [^/]*\/(.+)/s, "all secret IDs of the AppRole #"],
  [/^what the secret-ids of approle role [^/]*\/(.+) hang on/s, "the parent of the secret IDs of #"],
  [/^secret-id/, "a secret ID"],
  [/^userpass user [^/]*\/(.+)/s, "the user #"],
  [/^jwt role [^/]*\/(.+)/s, "the JWT or OIDC role #"],
  [/^kubernetes role [^/]*\/(.+)/s, "the Kubernetes role #"],
  [/^cert role [^/]*\/(.+)/s, "the certificate role #"],
  [/^token role (?:[^/]*\/)?(.+)/s, "the token role #"],
  [/^aws role [^/]*\/(.+)/s, "the AWS login role #"],
  [/^aws sts role [^/]*\/(.+)/s, "the IAM role for the account #"],
  [/^ldap group [^/]*\/(.+)/s, "the mapping of the LDAP group #"],
  [/^ldap user [^/]*\/(.+)/s, "the mapping of the LDAP user #"],
  [/^github team mapping [^/]*\/(.+)/s, "the mapping of the GitHub team #"],
  [/^github user mapping [^/]*\/(.+)/s, "the mapping of the GitHub user #"],
  [/^github organization (.+)/s, "the GitHub organization #"],
  [/^all failed logins/, "the locked-out users"],
  [/^identity token role [^/]*\/(.+)/s, "the identity token role #"],
  [/^users of identity key (.+)/s, "the roles and clients of the signing key #"],
  [/^identity key (.+)/s, "the signing key #"],
  [/^identity token issuer|^default issuer address/, "the issuer of identity tokens"],
  [/^oidc client (.+)/s, "the OIDC client #"],
  [/^oidc provider (.+)/s, "the OIDC provider #"],
  [/^oidc scope (.+)/s, "the OIDC scope #"],
  [/^oidc assignment (.+)/s, "the OIDC assignment #"],
  [/^secret of oidc client (.+)/s, "the secret of the OIDC client #"],
  [/^oidc authorization code/, "an OIDC authorization code"],
  [/^oidc access token/, "an OIDC access token"],
  [/^renewal secret/, "the credential that renews a login"],
  [/^(?:jwt|kubernetes|cert|ldap|github|aws identity) config/, "the configuration of an auth method"],
  [/^cert revocation lists/, "certificate revocation lists"],
  [/^vault entity found by/, "the index of entities"],
  [/^vault entity/, "an entity"],
  [/^vault group/, "a group"],
  [/^changes of vault groups/, "the count of changes to groups"],
  [/^a change of rights was counted/, "the count of changes to permissions"],
  [/^vault quota settings/, "the quota settings"],
  [/^vault quota (.+)/s, "the quota #"],
  [/^wrapped answer/, "a wrapped response"],
  [/^console session/, "a console session"],
  [/^cubbyhole entry/, "a cubbyhole entry"],
  [/^(?:completed )?oidc login/, "a single sign-on attempt"],
  [/^failed login/, "the count of failed logins"],
  [/^what its tokens hang on/, "the parent of an auth method's tokens"],
  [/^all that was made or logged in there/, "all tokens of a namespace or auth method"],
  [/^(?:token|access token)\b/, "a token"],
  [/^(?:trace|reminder) of API key/, "the history of an API key"],
  [/^API key (\S+)/, "the API key #"],
  [/^all devices/, "the list of devices"],
  [/^name of device/, "the name of a device"],
  [/^life of device/, "the expiry of a device"],
  [/^certificate of device/, "the certificate of a device"],
  [/^device \S+ and others/, "several devices"],
  [/^device /, "a device"],
  [/^certificate authority/, "the CA for devices"],
  [/^certificates (?:for handshakes|that roles name)/, "the trusted client CAs"],
  [/^public keys/, "the nodes' public keys"],
  [/^pki role [^/]*\/(.+)/s, "the PKI role #"],
  [/^ssh role [^/]*\/(.+)/s, "the SSH role #"],
  [/^all (?:pki|ssh) roles/, "the roles of a mount"],
  [/^(?:pki authority|ssh issuers)/, "the issuers of a mount"],
  [/^ssh CA public key/, "the public key of an SSH CA"],
  [/^ssh revocation status/, "the state of a KRL"],
  [/^the state of the CRLs in (.+)/s, "the state of the CRLs in #"],
  [/^(?:pki crl config|the CRL settings)/, "the CRL settings of a mount"],
  [/^acme config/, "the ACME settings of a mount"],
  [/^engine key/, "the record of a key"],
  [/^(?:all )?import blocks/, "the import blocks"],
  [/^import record/, "the progress of an import"],
  [/^a record of what is no longer there/, "a record of a removed mount or namespace"],
  [/^a secret in an unknown mount/, "a secret in an unknown mount"],
  [/^several$/, "several paths"],
];

const VERBS: Record<string, string> = {
  get: "read",
  info: "read",
  list: "list",
  put: "save",
  "create-version": "create",
  activate: "activate",
  "delete-version": "delete",
  delete: "delete",
  restore: "restore",
  move: "move",
  configure: "update",
  reseal: "re-encrypt",
  grant: "create",
  redeem: "use",
  renew: "renew",
  refill: "update",
  revoke: "revoke",
};

/** Details that say by themselves what was done, whatever the action. */
const EVENTS: Rule[] = [
  [/^ldap directory [^/]*\/users\/(.+)/s, "look up # in an LDAP directory"],
  [/^ldap directory /, "check an LDAP directory"],
  [/^a search of all mounts$/, "search for secrets"],
  [/^(?:over the rate|a request over a vault quota)$/, "send requests above a rate limit"],
  [/^over the records of a day$/, "send requests above the daily audit budget"],
  [/^a wrapping token that is not valid$/, "unwrap a response with an invalid token"],
  [/^an API that a key without|^a path of Vault's API that keys/, "use an API key outside its scope"],
  [/^device \S+ waits for approval/, "enroll a device, which waits for approval"],
  [/^device \S+ approved/, "approve a device"],
  [/^device \S+ got its first certificate/, "get a device's first certificate"],
  [/^enabling audit device (.+)/s, "start enabling the audit device #"],
  [/^disabling audit device (.+)/s, "start disabling the audit device #"],
  [/^resuming an audit device$/, "start resuming an audit device"],
  [/^changing an audit device$/, "change an audit device"],
  [/^the audit devices$/, "check the audit devices"],
  [/^audit stream opened/, "start following the audit log"],
  [/^audit stream (?:closed|at its end)/, "stop following the audit log"],
  [/^event stream opened/, "start following changes to secrets"],
  [/^event stream (?:closed|at its end)/, "stop following changes to secrets"],
  [/^cluster stream opened/, "start watching the cluster"],
  [/^cluster stream/, "stop watching the cluster"],
  [/^audit (?:list|search)/, "search the audit log"],
  [/^audit histogram/, "count audit entries"],
  [/^audit export/, "export audit entries"],
  [/^audit (?:checkpoint|tiles|key)/, "read proofs of the audit log"],
  [/^audit archived/, "archive audit entries"],
  [/^audit limit \d/, "change the audit log's retention"],
  [/^report (\w+)/, "run the # report"],
];

const OPERATIONS: Rule[] = [
  [/^(?:status|cluster (?:list|standbys|versions))$/, "check the cluster's status"],
  [/^cluster verify$/, "verify that the replicas agree"],
  [/^cluster add (?:--standby )?(.+)/s, "add the node #"],
  [/^cluster remove (.+)/s, "remove the node #"],
  [/^cluster promote (.+)/s, "promote the node #"],
  [/^cluster replace (.+)/s, "replace the node #"],
  [/^cluster correct-time --dry-run$/, "plan a correction of the cluster's time"],
  [/^cluster correct-time (.+)/s, "correct the cluster's time #"],
  [/^cluster transfer/, "transfer the leadership"],
  [/^external-effects pause$/, "pause database and AWS mounts"],
  [/^external-effects resume$/, "resume database and AWS mounts"],
  [/^import block set \S+ \S+ for (.+)/s, "set an import block for #"],
  [/^import block lifted \S+ \S+ for (.+)/s, "lift an import block of #"],
  [/^import block (?:removed|resolved) \S+ \S+ for (.+)/s, "remove a resolved import block of #"],
  [/^backup$/, "take a backup"],
  [/^raising repeated_read_window for mount (.+)/s, "turn on or raise the window for repeated reads in #"],
  [/^seal (?:status|list)$/, "check the seal"],
  [/^seal close$/, "seal a node"],
  [/^seal rotate/, "rotate the encryption keys"],
  [/^seal rekey(?: to |$)/, "request new unseal keys"],
  [/^seal unseal, a share$/, "enter an unseal key"],
  [/^a wrong share of the seal key$/, "unseal with a wrong key"],
  [/^vault root-token(?: by shares)?$/, "request a root token"],
  [/^vault temporary-token$/, "request a root token for one command"],
  [/^keys create/, "create an API key"],
  [/^keys list$/, "list the API keys"],
  [/^keys delete/, "revoke an API key"],
  [/^certificates list$/, "list the revoked certificates"],
  [/^certificate revoke (.+)/s, "revoke the certificate #"],
  [/^new audit key/, "create its key for signing the audit log"],
  [/^unsealed\b/, "unseal itself"],
  [/^reloaded, grants/, "reload its configuration"],
  [/^read its grants/, "reload its grants"],
  [/^(.*\bmember \d.*), grants \w+$/s, "report a membership change: #"],
];

/** The end of the detail of a record in a namespace, with the namespace's path and ID. */
const NAMESPACE_SUFFIX = / in (\S+)~[0-9a-f-]{36}$/;

const READ_WINDOW_CHANGE =
  /^repeated_read_window (turned off|turned on \(\d+ s\)|changed from \d+ s to \d+ s) for mount (.+)/s;

const REQUEST_VERBS: Record<string, string> = { read: "read", list: "list", delete: "delete" };

/** A move deletes the mount's record at the old path, and saves one at the new path. */
const MOVE_DIRECTIONS: Record<string, string> = { delete: "to", put: "from" };

function applyRules(rules: Rule[], detail: string): Phrase | undefined {
  const [pattern, text] = rules.find(([pattern]) => pattern.test(detail)) ?? [];
  return pattern && text !== undefined ? [text, text.includes("#") ? pattern.exec(detail)?.[1] : undefined] : undefined;
}

function splitNamespace({ detail }: AuditEntry): [detail: string, namespace: string | undefined] {
  return [(detail ?? "").replace(NAMESPACE_SUFFIX, ""), NAMESPACE_SUFFIX.exec(detail ?? "")?.[1]];
}

function describeOtherEntry(entry: AuditEntry): Phrase {
  const { action, asked } = entry;
  const [detail, namespace] = splitNamespace(entry);
  const requested = asked && [asked.namespace, asked.path].filter(Boolean).join("/");
  if (action === "prune") return ["prune old audit entries"];
  const event = applyRules(EVENTS, detail);
  if (event) return event;
  const device = /^audit-device (.+)/s.exec(detail)?.[1];
  // Vault's API enables a device, and the native API resumes it.
  if (device && action === "put") return [`${asked ? "enable" : "resume"} the audit device #`, device];
  if (device && action === "delete") return ["disable the audit device #", device];
  const unlocked = asked?.path.startsWith("sys/locked-users/") && /^failed login [^/]*\/(.+)/s.exec(detail)?.[1];
  if (unlocked && action === "revoke") return ["unlock #", unlocked, namespace && `in ${namespace}`];
  if (action === "login") return describeLogin(entry, detail);
  if (action === "audit-read") return ["read the audit log", undefined, entryDetail(entry)];
  const [, change, mount] = READ_WINDOW_CHANGE.exec(detail) ?? [];
  if (action === "operate" && change) return describeWindowChange(change, mount, namespace);
  if (action === "operate") {
    return (
      applyRules(OPERATIONS, detail) ??
      describeAuthorityEvent(detail) ??
      (detail ? ["run the operation #", detail] : ["run an operation"])
    );
  }
  if (detail === "a path of Vault's API that is no secret's") {
    if (!asked) return ["use Vault's API"];
    return [
      action === "redeem" ? "spend a use of a token on #" : `${REQUEST_VERBS[asked.operation] ?? "write to"} #`,
      requested,
    ];
  }
  const object = applyRules(OBJECTS, detail) ?? (detail ? ["#", detail] : ["a record"]);
  const [text, name] = object;
  const verb = action === "redeem" && text === "a wrapped response" ? "unwrap" : (VERBS[action] ?? "use");
  // The request names what the detail has only an ID for.
  const route =
    name === undefined && requested && !asked.path.startsWith("sys/conclave/") ? `through ${requested}` : undefined;
  const note = entry.paths?.join(", ") ?? route ?? (namespace && `in ${namespace}`);
  const direction = asked?.path === "sys/remount" && detail.startsWith("mount ") && name && MOVE_DIRECTIONS[action];
  if (direction) return [`move ${text} ${direction} another path`, name, note];
  return [`${verb} ${text}`, name, VERBS[action] ? note : action];
}

function describeWindowChange(change: string, mount: string | undefined, namespace: string | undefined): Phrase {
  const [text, windows] = change.startsWith("changed")
    ? ["change the window for repeated reads in #", change.replace("changed ", "")]
    : [
        `turn ${change === "turned off" ? "off" : "on"} the counting of repeated reads in #`,
        /\((.+)\)/.exec(change)?.[1],
      ];
  return [text, mount, [windows, namespace && `in ${namespace}`].filter(Boolean).join(" · ")];
}

function describeLogin({ asked, outcome }: AuditEntry, detail: string): Phrase {
  if (detail === "rejected credential") return ["log in", undefined, "with a revoked, expired or unknown credential"];
  const method = /^auth\/(.+?)\/(?:login|oidc)\b/s.exec(asked?.path ?? detail)?.[1];
  const user = outcome === "done" ? undefined : /\/login as (.+)/s.exec(detail)?.[1];
  return user ? ["log in as #", user, method && `with ${method}`] : ["log in", undefined, method && `with ${method}`];
}
