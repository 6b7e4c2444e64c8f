// The top-level pages, for the sidebar, the command palette and the router. Each is downloaded when it is first shown.

import {
  Award,
  Boxes,
  ClipboardList,
  Cloud,
  Database,
  FileLock,
  History,
  House,
  IdCard,
  KeyRound,
  ScrollText,
  Server,
  ShieldCheck,
  SquareTerminal,
  Users,
} from "lucide";
import type { ComponentType } from "preact";
import type { EngineKind } from "../api/kinds";
import { isEngine, mounts } from "../api/mounts";
import type { Caller } from "../api/session";
import { type IconNode, type LazyComponent, lazy, Page } from "../components";
import { Gate } from "./Gate";

type LoadPage = () => Promise<ComponentType>;

interface SectionOptions {
  /** Whether it is offered. Its URL works regardless, and the node decides. */
  isOffered?: (caller: Caller) => boolean;
  /** Its own pages, for the command palette. */
  subpages?: (caller: Caller) => (readonly [label: string, path: string])[];
}

export interface Section extends SectionOptions {
  /** The first segment of its URLs. */
  segment: string;
  label: string;
  icon: IconNode;
  /** The key that opens it after `g`. */
  key: string;
  page: LazyComponent;
}

export const START_PATH = "/overview";

export const SECTIONS: readonly Section[] = [
  section("Overview", House, "o", async () => (await import("../pages/overview/OverviewPage")).OverviewPage),
  section("Secrets", KeyRound, "s", async () => (await import("../pages/secrets/SecretsPage")).SecretsPage, {
    subpages: () => [
      ["Compare stages", "/secrets?view=stages"],
      ["Share a value", "/share/new"],
    ],
  }),
  section("Transit", FileLock, "t", async () => (await import("../pages/transit/TransitPage")).TransitPage, {
    isOffered: (caller) => hasEngine(caller, "transit"),
  }),
  section("PKI", Award, "x", async () => (await import("../pages/certificates/CaPage")).PkiPage, {
    isOffered: (caller) => hasEngine(caller, "pki"),
    subpages: ({ mountable_engines }) => (mountable_engines.includes("pki") ? [["Set up a CA", "/pki/setup"]] : []),
  }),
  section("SSH", SquareTerminal, "h", async () => (await import("../pages/certificates/CaPage")).SshPage, {
    isOffered: (caller) => hasEngine(caller, "ssh"),
  }),
  section(
    "Databases",
    Database,
    "d",
    async () => (await import("../pages/credentials/CredentialsPage")).DatabasesPage,
    {
      isOffered: (caller) => hasEngine(caller, "database"),
      subpages: ({ mountable_engines }) =>
        mountable_engines.includes("database") ? [["Connect a database", "/databases/connect"]] : [],
    },
  ),
  section("AWS", Cloud, "w", async () => (await import("../pages/credentials/CredentialsPage")).AwsPage, {
    isOffered: (caller) => hasEngine(caller, "aws"),
  }),
  section("People", Users, "u", async () => (await import("../pages/people/PeoplePage")).PeoplePage, {
    isOffered: (caller) => caller.can_list_people,
    subpages: () => [
      ["Teams", "/people/teams"],
      ["Add a team", "/people/teams/new"],
      ["Single sign-on", "/people/sso"],
    ],
  }),
  section(
    "Applications",
    Boxes,
    "i",
    async () => (await import("../pages/applications/ApplicationsPage")).ApplicationsPage,
    {
      isOffered: (caller) => caller.can_list_applications,
      subpages: () => [["Connect an application", "/applications/new"]],
    },
  ),
  section("Identity", IdCard, "e", async () => (await import("../pages/identity/IdentityPage")).IdentityPage, {
    isOffered: (caller) => caller.can_use_identity,
    subpages: () => [
      ["Identity token roles", "/identity/roles"],
      ["Signing keys", "/identity/keys"],
      ["OIDC clients", "/identity/clients"],
    ],
  }),
  section("History", History, "y", async () => (await import("../pages/history/HistoryPage")).HistoryPage),
  section("Audit", ScrollText, "a", async () => (await import("../pages/audit/AuditPage")).AuditPage, {
    isOffered: (caller) => caller.can_audit,
  }),
  section("Reports", ClipboardList, "r", async () => (await import("../pages/reports/ReportsPage")).ReportsPage, {
    isOffered: (caller) => caller.can_audit,
    subpages: () => [
      ["Exposure", "/reports/exposure"],
      ["Stale secrets", "/reports/stale"],
    ],
  }),
  section("Access", ShieldCheck, "p", async () => (await import("../pages/access/AccessPage")).AccessPage, {
    subpages: ({ can_operate }) => [
      ["Policies", "/access/policies"],
      ["Check a token", "/access/check"],
      ["Auth methods", "/access/auth"],
      ["Groups", "/access/groups"],
      ["Tokens", "/access/tokens"],
      ["Mounts", "/access/mounts"],
      ["Namespaces", "/access/namespaces"],
      ["Import blocks", "/access/blocks"],
      ...(can_operate ? ["Keys", "Devices", "Grants"] : []).map(
        (name) => [name, `/access/${name.toLowerCase()}`] as const,
      ),
    ],
  }),
  section("Cluster", Server, "c", async () => (await import("../pages/cluster/ClusterPage")).ClusterPage, {
    isOffered: (caller) => caller.can_operate,
  }),
];

/** The pages within the shell that the sidebar does not list, by path. */
export const UNLISTED_PAGES = new Map<string, LazyComponent>([
  ["/share/new", shellPage("Share a value", async () => (await import("../pages/share/NewShare")).NewShare)],
]);

/** The pages that need no session, by path. They are shown in every state of the node, and render their own `Gate`. */
export const PUBLIC_PAGES = new Map<string, LazyComponent>([
  ["/share", gatePage("Shared value", async () => (await import("../pages/share/OpenShare")).OpenShare)],
]);

export const offeredSections = (caller: Caller) => SECTIONS.filter((section) => section.isOffered?.(caller) ?? true);

function hasEngine(caller: Caller, kind: EngineKind): boolean {
  return caller.mountable_engines.includes(kind) || mounts.value.some((mount) => isEngine(mount, kind));
}

function section(label: string, icon: IconNode, key: string, load: LoadPage, options?: SectionOptions): Section {
  return { segment: label.toLowerCase(), label, icon, key, page: shellPage(label, load), ...options };
}

export function shellPage(title: string, load: LoadPage): LazyComponent {
  return lazy(load, (card, hasFailed) =>
    hasFailed ? <Page title={title}>{card}</Page> : <div class="page">{card}</div>,
  );
}

export function gatePage<P extends object>(title: string, load: () => Promise<ComponentType<P>>): LazyComponent<P> {
  return lazy(load, (card, hasFailed) => (
    <Gate title={title} isLoading={!hasFailed} isWide>
      {card}
    </Gate>
  ));
}
