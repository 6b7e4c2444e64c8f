// The overview's findings about the CAs of PKI and SSH mounts, their certificates, and the node's own.

import { Award } from "lucide";
import type { Mount } from "../../api/mounts";
import { SafeText, Time } from "../../components";
import { plural } from "../../lib/format";
import type { Resource } from "../../lib/hooks";
import { href, type QueryValues } from "../../lib/router";
import type { CertificateHealth, IssuerReference } from "../certificates/health";
import { caPathHref } from "../certificates/links";
import { Sentence } from "../tasks/text";
import { type Check, check, type Outcome } from "./checks";

/** The node cuts each list off here. */
const LISTED_MAX = 100;
/** A mount's page has the advice for each of its problems. */
const ADVICE_MAX = 3;

/** The check and the summary for each kind of problem. */
const PROBLEM_KINDS = new Map([
  ["issuer", ["Issuers", "issuer needs a successor", "issuers need a successor"] as const],
  ["role", ["Roles", "role cannot issue", "roles cannot issue"] as const],
  ["url", ["URLs", "published URL has no route", "published URLs have no route"] as const],
  ["import", ["Imports", "imported CA awaits its revocations", "imported CAs await their revocations"] as const],
  ["tls", ["TLS", "certificate of this node needs renewal", "certificates of this node need renewal"] as const],
]);

/** One check for each kind of problem, or a single one if there is none. */
export function certificateChecks(status: Resource<CertificateHealth>, mounts: readonly Mount[]): Check[] {
  const problems = status.data && !status.error ? findProblems(status.data, mounts) : [];
  if (problems.length > 0) return problems.map((problem) => ({ icon: Award, ...problem }));
  const summary = "No problem with chains, roles, URLs, revocation lists or renewals";
  return [check("Certificates", Award, status, () => ({ state: "clear", summary }))];
}

function findProblems(status: CertificateHealth, mounts: readonly Mount[]): (Outcome & { name: string })[] {
  const { expiring_issuers: issuers, stale_lists: stale, missing_revocations: missing, unreadable_mounts } = status;
  const link = (mount: string, query: QueryValues) => caPathHref(mount, mounts, query) ?? href("/access/mounts");
  const count = ({ length }: unknown[], one: string, many: string) =>
    (length >= LISTED_MAX ? "At least " : "") + plural(length, one, many);
  const note = (verb: string, timeMs: number) => (
    <>
      {verb} <Time ms={timeMs} />
    </>
  );
  const expiry = (timeMs: number) => note(timeMs < status.time_ms ? "Expired" : "Expires", timeMs);
  const item = ({ mount, issuer }: IssuerReference) => ({
    label: issuer ? `${issuer} in ${mount}` : mount,
    href: link(mount, { tab: "issuers" }),
  });
  function ofKind(kind: string): Outcome & { name: string } {
    const listed = status.problems?.filter((problem) => problem.kind === kind) ?? [];
    const [name, one, many] = PROBLEM_KINDS.get(kind) ?? [
      kind,
      "problem with certificates",
      "problems with certificates",
    ];
    const isBroken =
      kind === "issuer"
        ? issuers.some(({ not_after_ms, revoked_in }) => revoked_in || not_after_ms < status.time_ms)
        : kind === "role" || kind === "url";
    return {
      name,
      state: isBroken ? "danger" : "warning",
      summary: count(listed, one, many),
      detail: <Sentence text={[...new Set(listed.map(({ advice }) => advice))].slice(0, ADVICE_MAX).join(" ")} />,
      items: listed.map(({ mount, message }) => ({
        label: message,
        href: mount ? link(mount, { tab: "issuers" }) : href("/cluster"),
      })),
    };
  }
  const problems: (false | (Outcome & { name: string }))[] = [
    missing.length > 0 && {
      name: "Revocations",
      state: "danger",
      summary: "Revocations may be missing after a restore",
      detail: (
        <Sentence text="These lists are withheld until you import the last published one, or confirm that none is newer. `conclave pki revocation settle` does that for all mounts." />
      ),
      items: missing.map((list) => ({ ...item(list), note: note("Restored", list.restored_ms) })),
    },
    stale.length > 0 && {
      name: "CRLs",
      state: "danger",
      summary: `${count(stale, "CRL is", "CRLs are")} overdue for renewal`,
      detail: "Verifiers reject an issuer's certificates once its CRL has expired.",
      items: stale.map(({ next_update_ms: timeMs, ...list }) => ({
        ...item(list),
        note: timeMs === null ? "Never published" : expiry(timeMs),
      })),
    },
    ...[...new Set(status.problems?.map(({ kind }) => kind))].map(ofKind),
    !status.problems && { name: "Chains", state: "unknown", summary: "The responding node is too old to check them" },
    status.without_successor_count > 0 && {
      name: "Renewals",
      state: "warning",
      summary: `${plural(status.without_successor_count, "certificate was", "certificates were")} not renewed`,
      count: status.without_successor_count,
      items: status.without_successor.map(({ mount, name, serial_number: serial, not_after_ms }) => ({
        label: `${name} in ${mount}`,
        href: link(mount, { serial, expires: new Date(not_after_ms).toISOString() }),
        note: expiry(not_after_ms),
      })),
    },
    unreadable_mounts.length > 0 && {
      name: "Certificates",
      state: "unknown",
      summary: <SafeText text={`These mounts could not be checked: ${unreadable_mounts.join(", ")}`} />,
    },
  ];
  return problems.filter((problem) => !!problem);
}
