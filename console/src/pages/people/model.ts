// The messages about people, teams and single sign-on. See docs/api/tasks.md.

import { type AuthKind, ofKind } from "../../api/kinds";
import type { EffectiveAccess, Granted, SetupStatus } from "../../api/tasks";

export interface PersonLogin {
  /** Such as `auth/userpass/`. Empty if the auth method was removed. */
  mount: string;
  method: string;
  /** A user name, or a claim such as `sub`. */
  name: string;
}

export interface Person {
  /** The ID of the entity, or `ACCESSOR/NAME` for a user who has none yet. */
  id: string;
  /** It is not unique. */
  name: string;
  names: string[];
  is_disabled: boolean;
  logins: PersonLogin[];
  /** The linked client certificates, such as `cn:ada`. */
  certificate_principals?: string[];
}

export interface Member {
  /** Their name when they were added. */
  name: string;
  current_name?: string;
  id: string;
  /** In RFC 3339. */
  until?: string;
  /** Absent while they are an active member. */
  state?: "offboarded" | "deleted" | "expired" | "removed" | "unknown";
}

interface ProviderGroup {
  name: string;
  /** Empty in a form: the node chooses. */
  auth_path: string;
}

export interface Team extends SetupStatus, Granted {
  name: string;
  sso_groups: string[];
  sso_path: string | null;
  provider_groups?: ProviderGroup[];
  users: Member[];
  /** Those who were added to the team's group by hand. */
  other_members?: { id: string; name: string; is_group: boolean }[];
  effective_access?: EffectiveAccess;
}

/** Without `provider_groups`, all have the same provider. */
export const groupsOf = (team: Team): ProviderGroup[] =>
  team.provider_groups ?? team.sso_groups.map((name) => ({ name, auth_path: team.sso_path ?? "" }));

export const printedGroup = ({ name, auth_path }: ProviderGroup): string =>
  auth_path ? `auth/${auth_path}//${name}` : name;

export const memberName = ({ name, current_name }: Member): string => current_name ?? name;

/** How a form shows a member. Only an ID tells two members with one name apart. */
export const memberText = (member: Member, members: readonly Member[]): string =>
  members.some((other) => memberName(other) === memberName(member) && other.id !== member.id)
    ? member.id
    : memberName(member);

/** A member keeps their ID, even if their name is now another person's. */
export const memberId = (text: string, members: readonly Member[] = []): string =>
  members.find((member) => memberText(member, members) === text)?.id ?? text;

export interface Sso extends SetupStatus {
  issuer: string;
  issuer_ca: string | null;
  client_id: string;
  admin_groups: string[];
  admin_users?: Member[];
  addresses: string[];
  scopes: string[];
  groups_claim: string;
  name_claim: string;
  required_claims: Record<string, string>;
  path: string;
  redirect_uris: string[];
}

export interface Directory extends SetupStatus {
  preset: "openldap" | "active-directory";
  urls: string[];
  ca: string | null;
  bind_dn: string;
  user_dn: string;
  group_dn: string;
  user_attribute: string;
  user_filter: string;
  group_filter: string;
  admin_groups: string[];
  admin_users?: Member[];
  path: string;
}

/** How a request names a member of a dry run. A password user who has no entity yet has a placeholder for an ID. */
export const reviewedMember = ({ name, id }: Member): string => (id.startsWith("<") ? name : id);

/** `required_claims` has one value for each name, so a second row would replace the first. */
export function requireDistinctClaims(claims: readonly [name: string, value: string][]): void {
  const names = claims.map(([name]) => name.trim());
  const repeated = names.find((name, index) => name && names.indexOf(name) < index);
  if (repeated) throw new Error(`the claim ${repeated} is listed twice, but can have only one required value`);
}

const METHOD_NAMES: Record<AuthKind, string> = {
  userpass: "Password",
  oidc: "Single sign-on",
  ldap: "LDAP",
  github: "GitHub",
  aws: "AWS",
  jwt: "JWT",
  cert: "Certificate",
  token: "Token",
  approle: "AppRole",
  kubernetes: "Kubernetes",
};

export const methodName = ({ method, mount }: PersonLogin): string =>
  mount ? (ofKind(METHOD_NAMES, method) ?? method) : "Removed method";

export const hasEntity = ({ id }: Person): boolean => !id.includes("/");

/** The path of a login's auth method, as the tasks take it. */
export const authPath = ({ mount }: Pick<PersonLogin, "mount">): string => mount.replace(/^auth\/|\/$/g, "");
