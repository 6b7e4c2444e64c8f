// The top-level pages, for the sidebar, the command palette and the router.

import { ClipboardList, KeyRound, ScrollText, Server, ShieldCheck } from "lucide";
import type { ComponentType } from "preact";
import type { Caller } from "../api/session";
import type { IconNode } from "../components";
import { AccessPage } from "../pages/access/AccessPage";
import { AuditPage } from "../pages/audit/AuditPage";
import { ClusterPage } from "../pages/cluster/ClusterPage";
import { ReportsPage } from "../pages/reports/ReportsPage";
import { SecretsPage } from "../pages/secrets/SecretsPage";

export interface Section {
  /** The first segment of its URLs. */
  segment: string;
  label: string;
  icon: IconNode;
  /** The key that opens it after `g`. */
  key: string;
  page: ComponentType;
  /** Whether it is offered. Its URL works regardless, and the node decides. */
  isOffered?: (caller: Caller) => boolean;
  /** Its own pages, for the command palette. */
  subpages?: (caller: Caller) => (readonly [label: string, path: string])[];
}

export const SECTIONS: readonly Section[] = [
  { segment: "secrets", label: "Secrets", icon: KeyRound, key: "s", page: SecretsPage },
  {
    segment: "audit",
    label: "Audit",
    icon: ScrollText,
    key: "a",
    page: AuditPage,
    isOffered: (caller) => caller.can_audit,
  },
  {
    segment: "reports",
    label: "Reports",
    icon: ClipboardList,
    key: "r",
    page: ReportsPage,
    subpages: () => [
      ["Exposure", "/reports/exposure"],
      ["Stale secrets", "/reports/stale"],
    ],
    isOffered: (caller) => caller.can_audit,
  },
  {
    segment: "access",
    label: "Access",
    icon: ShieldCheck,
    key: "p",
    page: AccessPage,
    subpages: ({ can_operate }) => [
      ["Policies", "/access/policies"],
      ["Check a token", "/access/check"],
      ["Auth methods", "/access/auth"],
      ["Tokens", "/access/tokens"],
      ...(can_operate ? ["Keys", "Devices", "Grants"] : []).map(
        (name) => [name, `/access/${name.toLowerCase()}`] as const,
      ),
    ],
  },
  {
    segment: "cluster",
    label: "Cluster",
    icon: Server,
    key: "c",
    page: ClusterPage,
    isOffered: (caller) => caller.can_operate,
  },
];

export const offeredSections = (caller: Caller) => SECTIONS.filter((section) => section.isOffered?.(caller) ?? true);
