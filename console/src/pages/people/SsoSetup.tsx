// The single sign-on tab. OpenID Connect and LDAP each have a setup of their own, and both can exist.

import { Pencil, Trash2 } from "lucide";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { ignoreStatus } from "../../api/errors";
import { type SetupStatus, task } from "../../api/tasks";
import { Button, Menu, Segmented } from "../../components";
import { type Resource, useResource } from "../../lib/hooks";
import { navigate } from "../../lib/router";
import { closeOpenWork } from "../../lib/unsaved";
import { PlanDialog } from "../tasks/PlanDialog";
import { ObjectsCard, Pending, StateBanner } from "../tasks/report";
import { useTaskScope } from "../tasks/scope";
import { PeopleTabs, type SsoProtocol, ssoHref } from "./parts";

const PROTOCOLS = [
  { value: "oidc", label: "OpenID Connect" },
  { value: "ldap", label: "LDAP" },
] as const;

/** The start of each task's routes, commands and pages. */
const TASKS = { oidc: "sso", ldap: "sso/ldap" };

/** The setup, which is `null` if there is none. */
export function useSetup<T>(protocol: SsoProtocol): Resource<T | null> {
  const { namespace } = useTaskScope();
  return useResource(
    async (signal) =>
      (await task<T>(`${TASKS[protocol]}/show`, namespace, {}, signal).catch(ignoreStatus(404))) ?? null,
    [],
  );
}

interface SsoSetupProps<T> {
  protocol: SsoProtocol;
  resource: Resource<T | null>;
  /** Shown if there is no setup. */
  form: ComponentChildren;
  children: (setup: T) => ComponentChildren;
}

export function SsoSetup<T extends SetupStatus>({ protocol, resource, form, children }: SsoSetupProps<T>) {
  const scope = useTaskScope();
  const [isRemoving, setRemoving] = useState(false);
  const [setup, route] = [resource.data, TASKS[protocol]];
  const editHref = scope.href(`/people/${route}/edit`);
  const remove = () => setRemoving(true);
  const actions = setup && (
    <>
      <Button icon={Pencil} href={editHref}>
        Change
      </Button>
      <Menu
        label="More actions"
        class="button secondary square"
        items={[{ label: "Remove single sign-on", icon: Trash2, isDangerous: true, onSelect: remove }]}
      />
    </>
  );
  const choose = async (chosen: SsoProtocol) => (await closeOpenWork()) && navigate(ssoHref(scope, chosen));
  return (
    <PeopleTabs current="/sso" actions={actions}>
      <Segmented label="Protocol" options={PROTOCOLS} value={protocol} onValue={choose} />
      {setup === undefined ? (
        <Pending resource={resource} />
      ) : setup === null ? (
        form
      ) : (
        <>
          <StateBanner status={setup} editHref={editHref} onRemove={remove} />
          {children(setup)}
          <ObjectsCard status={setup} />
        </>
      )}
      {isRemoving && (
        <PlanDialog
          title="Remove single sign-on?"
          route={`${route}/remove`}
          request={{}}
          confirmLabel="Remove"
          typeToConfirm="remove"
          cli={scope.command(`${route.replace("/", " ")} delete`)}
          doneMessage="Removed single sign-on."
          onDone={resource.reload}
          onClose={() => setRemoving(false)}
        >
          Everyone who used it is logged out. After a new setup they are new people, whom no team names.
        </PlanDialog>
      )}
    </PeopleTabs>
  );
}
