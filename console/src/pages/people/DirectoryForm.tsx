// Sets up single sign-on with an LDAP directory, or changes it.

import { type TaskReport, task } from "../../api/tasks";
import { Card, Checkbox, Field, Properties, SafeText, Select, TextArea } from "../../components";
import { option } from "../../lib/shell";
import { filledIn, TextField, TextRows } from "../tasks/inputs";
import { announce } from "../tasks/PlanDialog";
import { useTaskScope } from "../tasks/scope";
import { FormSection, MoreOptions, TaskFlow, useDraft } from "../tasks/TaskFlow";
import { Code } from "../tasks/text";
import { type Directory, memberId, memberName, memberText, reviewedMember } from "./model";
import { ssoHref } from "./parts";
import { AdministratorsSection } from "./SsoForm";

const DEFAULT_PATH = "ldap";

const PRESETS = {
  openldap: { label: "OpenLDAP", userAttribute: "uid" },
  "active-directory": { label: "Active Directory", userAttribute: "sAMAccountName" },
};

interface DirectoryResult extends TaskReport {
  directory: Directory;
}

type Settings = ReturnType<typeof initialSettings>;

const initialSettings = (directory: Directory | undefined) => ({
  stored: directory,
  preset: directory?.preset ?? "openldap",
  urls: directory?.urls ?? [],
  ca: directory?.ca ?? "",
  bindDn: directory?.bind_dn ?? "",
  bindPassword: "",
  userDn: directory?.user_dn ?? "",
  groupDn: directory?.group_dn ?? "",
  userAttribute: directory?.user_attribute ?? "",
  userFilter: directory?.user_filter ?? "",
  groupFilter: directory?.group_filter ?? "",
  adminGroups: directory?.admin_groups ?? [],
  adminUsers: directory?.admin_users?.map((user, _, all) => memberText(user, all)) ?? [],
  path: directory?.path ?? "",
  hasSameUsers: false,
});

const toRequest = (settings: Settings) => ({
  preset: settings.preset,
  urls: filledIn(settings.urls),
  ca: settings.ca.trim() ? settings.ca : null,
  bind_dn: settings.bindDn.trim(),
  bind_password: settings.bindPassword || null,
  user_dn: settings.userDn.trim(),
  group_dn: settings.groupDn.trim(),
  user_attribute: settings.userAttribute.trim() || null,
  user_filter: settings.userFilter.trim() || null,
  group_filter: settings.groupFilter.trim() || null,
  admin_groups: filledIn(settings.adminGroups),
  admin_users:
    filledIn(settings.adminUsers).length > 0 || settings.stored?.admin_users
      ? filledIn(settings.adminUsers).map((text) => memberId(text, settings.stored?.admin_users))
      : undefined,
  path: settings.path.trim() || null,
  same_users: settings.hasSameUsers,
});

type Request = ReturnType<typeof toRequest>;

/** The command keeps every setting that it does not name. */
const cliOptions = (request: Request, stored: Directory | undefined) => [
  option("--preset", request.preset),
  (request.urls.length > 0 ? request.urls : ["URL"]).map((url) => option("--url", url)),
  request.ca ? ["--directory-ca", "FILE"] : !!stored?.ca && "--no-directory-ca",
  option("--bind-dn", request.bind_dn || "DN"),
  (!stored || !!request.bind_password) && ["--bind-password-file", "FILE"],
  [option("--user-dn", request.user_dn || "DN"), option("--group-dn", request.group_dn || "DN")],
  request.user_attribute !== stored?.user_attribute && option("--user-attribute", request.user_attribute),
  request.user_filter !== stored?.user_filter && option("--user-filter", request.user_filter),
  request.group_filter !== stored?.group_filter && option("--group-filter", request.group_filter),
  request.admin_groups.map((group) => option("--admin-group", group)),
  request.admin_groups.length === 0 && !!stored?.admin_groups.length && "--no-admin-group",
  request.admin_users?.map((user) => option("--admin-user", user)),
  request.admin_users?.length === 0 && "--no-admin-user",
  request.path !== (stored?.path ?? DEFAULT_PATH) && option("--auth-mount", request.path),
  request.same_users && "--same-users",
];

/** Whether a name could belong to another person after the change. */
const changesUsers = (request: Request, stored: Directory) =>
  !request.urls.some((url) => stored.urls.includes(url)) ||
  request.user_dn !== stored.user_dn ||
  (request.user_attribute ?? PRESETS[request.preset].userAttribute) !== stored.user_attribute;

export function DirectoryForm({ directory, onDone }: { directory?: Directory | undefined; onDone: () => void }) {
  const scope = useTaskScope();
  const draft = useDraft(`ldap sso ${scope.namespace}`, initialSettings(directory));
  const { value, change } = draft;
  const { stored } = value;
  const request = toRequest(value);
  type TextKey = { [K in keyof Settings]: string extends Settings[K] ? K : never }[keyof Settings];
  const bind = (key: TextKey) => ({ value: value[key], onValue: (text: string) => change({ [key]: text }) });
  return (
    <TaskFlow
      draft={draft}
      send={({ isDryRun, isRepeat }, plan?: DirectoryResult) => {
        const revision = isRepeat ? null : stored?.revision;
        const admin_users = plan?.directory.admin_users?.map(reviewedMember) ?? request.admin_users;
        return task<DirectoryResult>("sso/ldap/setup", scope.namespace, {
          ...request,
          admin_users,
          revision,
          dry_run: isDryRun,
        });
      }}
      cli={scope.command("sso ldap setup", undefined, cliOptions(request, stored))}
      submitLabel={stored ? "Save changes" : "Set up single sign-on"}
      lastStep={stored ? undefined : "Test"}
      cancelHref={stored ? ssoHref(scope, "ldap") : scope.href("/people")}
      summary={(plan) => <DirectorySummary directory={plan.directory} />}
      onDone={(result, plan) => {
        announce("Single sign-on is set up. Try a test login.", result, plan);
        onDone();
      }}
    >
      <FormSection
        title="Directory"
        description="Connections always use TLS: LDAPS, or StartTLS for ldap:// addresses."
      >
        <Field label="Kind">
          <Select
            value={value.preset}
            onValue={(preset) => change({ preset, userAttribute: "", userFilter: "", groupFilter: "" })}
            options={Object.entries(PRESETS).map(([value, { label }]) => ({
              value: value as Directory["preset"],
              label,
            }))}
          />
        </Field>
        <TextRows
          legend="Servers"
          noun="server"
          hint="They are tried in this order."
          placeholder="ldaps://ldap.example.org"
          rows={value.urls}
          onRows={(urls) => change({ urls })}
        />
        <Field label="CA certificate" hint="In PEM, if the system's CAs do not cover the servers.">
          <TextArea {...bind("ca")} rows={3} mono />
        </Field>
      </FormSection>
      <FormSection title="Service account" description="It searches for users and groups, and needs only read access.">
        <TextField
          label="Bind DN"
          placeholder="cn=conclave,ou=services,dc=example,dc=org"
          {...bind("bindDn")}
          required
        />
        <TextField
          label="Bind password"
          hint={stored && "Enter it again, unless you change only the administrators."}
          {...bind("bindPassword")}
          required={!stored}
          isSecret
        />
      </FormSection>
      <FormSection title="Users and groups" description="Everyone below the user DN can log in.">
        <TextField label="User DN" placeholder="ou=people,dc=example,dc=org" {...bind("userDn")} required />
        <TextField label="Group DN" placeholder="ou=groups,dc=example,dc=org" {...bind("groupDn")} required />
        <MoreOptions isOpen={false}>
          <div class="columns">
            <TextField
              label="User attribute"
              placeholder={PRESETS[value.preset].userAttribute}
              {...bind("userAttribute")}
            />
            <TextField
              label="Path of the auth method"
              placeholder={DEFAULT_PATH}
              {...bind("path")}
              disabled={!!stored}
            />
          </div>
          <TextField label="User filter" placeholder="The usual one for this kind" {...bind("userFilter")} />
          <TextField label="Group filter" placeholder="The usual one for this kind" {...bind("groupFilter")} />
        </MoreOptions>
        {stored && changesUsers(request, stored) && (
          <Checkbox
            checked={value.hasSameUsers}
            onValue={(hasSameUsers) => change({ hasSameUsers })}
            hint="Otherwise a person could get another person's access."
          >
            Every user name still belongs to the same person
          </Checkbox>
        )}
      </FormSection>
      <AdministratorsSection groups={value.adminGroups} onGroups={(adminGroups) => change({ adminGroups })}>
        {stored && (
          <TextRows
            legend="Named administrators"
            noun="administrator"
            hint="They must have logged in once."
            placeholder="ada"
            rows={value.adminUsers}
            onRows={(adminUsers) => change({ adminUsers })}
          />
        )}
      </AdministratorsSection>
    </TaskFlow>
  );
}

export function DirectorySummary({ directory }: { directory: Directory }) {
  const { admin_groups: groups } = directory;
  return (
    <div class="columns wide">
      <Card title="Directory">
        <Properties
          items={[
            ["Kind", PRESETS[directory.preset].label],
            ["Servers", <Code text={directory.urls.join(", ")} />],
            ["Trusted CAs", directory.ca ? "The given certificate" : "The system's"],
            ["Bind DN", <Code text={directory.bind_dn} />],
            ["Administrators", groups.length > 0 ? <SafeText text={groups.join(", ")} /> : "No group"],
            !!directory.admin_users && [
              "Named administrators",
              <SafeText text={directory.admin_users.map(memberName).join(", ")} />,
            ],
          ]}
        />
      </Card>
      <Card title="Users and groups">
        <Properties
          items={[
            ["User DN", <Code text={directory.user_dn} />],
            ["Name from", <Code text={directory.user_attribute} />],
            ["User filter", <Code text={directory.user_filter} />],
            ["Group DN", <Code text={directory.group_dn} />],
            ["Group filter", <Code text={directory.group_filter} />],
          ]}
        />
      </Card>
    </div>
  );
}
