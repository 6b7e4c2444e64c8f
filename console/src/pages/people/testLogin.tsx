// What a test login gets. Its token never starts a session.

import { vault } from "../../api/client";
import { task } from "../../api/tasks";
import { Banner, Properties, SafeText } from "../../components";
import { useTaskScope } from "../tasks/scope";
import { Code, Notices } from "../tasks/text";

export interface TestResult {
  name: string;
  subject: string | null;
  entity_id: string;
  /** `null` if the provider sent no groups claim. */
  groups: string[] | null;
  policies: string[];
  teams: string[];
  is_administrator: boolean;
  warnings: string[];
}

/** Describes a test login's token, and revokes it. */
export function describeTestLogin(namespace: string, token: string): Promise<TestResult> {
  return task<TestResult>("sso/test", namespace, { token }).catch(async (error) => {
    // The node revokes the token, unless the request failed before that.
    const options = { method: "POST", headers: { "X-Vault-Token": token }, namespace, isAnonymous: true } as const;
    await vault("auth/token/revoke-self", options).catch(() => undefined);
    throw error;
  });
}

export function TestOutcome({
  name,
  subject,
  entity_id,
  groups,
  policies,
  teams,
  is_administrator,
  warnings,
}: TestResult) {
  const scope = useTaskScope();
  const list = (names: readonly string[]) =>
    names.length > 0 ? <SafeText text={names.join(", ")} /> : <span class="muted">None</span>;
  return (
    <>
      <Banner tone="success" title="The login works">
        Its token has been revoked.
      </Banner>
      <Notices items={warnings} />
      <Properties
        items={[
          [
            "Name",
            <a class="link" href={scope.href("/people/person", { id: entity_id })}>
              <SafeText text={name} />
            </a>,
          ],
          subject !== null && ["Subject", <Code text={subject} />],
          ["Groups", groups ? list(groups) : <span class="muted">The provider sent no groups claim</span>],
          ["Teams", list(teams)],
          ["Administrator", is_administrator ? "Yes" : "No"],
          ["Policies", list(policies)],
        ]}
      />
    </>
  );
}
