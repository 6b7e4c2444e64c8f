// The small parts that the pages of the People section share.

import type { ComponentChildren } from "preact";
import { Badge, Page, SafeText } from "../../components";
import { NamespacePicker, type TaskScope, useTaskScope } from "../tasks/scope";
import type { Person } from "./model";

const TABS = [
  ["People", ""],
  ["Teams", "/teams"],
  ["Single sign-on", "/sso"],
] as const;

interface PeopleTabsProps {
  current: (typeof TABS)[number][1];
  actions?: ComponentChildren;
  children: ComponentChildren;
}

export function PeopleTabs({ current, actions, children }: PeopleTabsProps) {
  const scope = useTaskScope();
  return (
    <Page
      title="People"
      description="Who can log in, and what their teams may read and write."
      tabs={TABS.map(([label, path]) => ({ label, href: scope.href(`/people${path}`), isCurrent: path === current }))}
      actions={
        <>
          <NamespacePicker />
          {actions}
        </>
      }
    >
      {children}
    </Page>
  );
}

export type SsoProtocol = "oidc" | "ldap";

export const ssoHref = (scope: TaskScope, protocol: SsoProtocol): string => scope.href("/people/sso", { protocol });

/** The breadcrumbs of a page below one of the tabs. */
export function breadcrumbsTo(scope: TaskScope, tab: PeopleTabsProps["current"]) {
  const above = TABS.filter(([, path]) => path === "" || path === tab);
  return above.map(([label, path]) => ({ label, href: scope.href(`/people${path}`) }));
}

export function PersonName({ name }: { name: string }) {
  return (
    <span class="row">
      <span class="avatar" data-initial={[...name][0]?.toUpperCase()} />
      <span class="medium truncate">
        <SafeText text={name} />
      </span>
    </span>
  );
}

export const PersonStatus = ({ person }: { person: Person }) => (
  <Badge tone={person.is_disabled ? "neutral" : "success"} dot>
    {person.is_disabled ? "Disabled" : "Active"}
  </Badge>
);
