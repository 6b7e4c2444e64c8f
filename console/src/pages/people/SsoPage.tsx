// Single sign-on with OpenID Connect: its settings, and a test login that leaves the administrator's session as it is.

import { LogIn } from "lucide";
import { useRefreshedMounts } from "../../api/mounts";
import { Banner, Button, Card, Cli, ErrorBanner, Loading, lazy, Page } from "../../components";
import { useAction, useResource } from "../../lib/hooks";
import { navigate, useRoute } from "../../lib/router";
import { startOidcLogin, takeTestLogin } from "../login/flows";
import { Pending, TaskError } from "../tasks/report";
import { useTaskScope } from "../tasks/scope";
import { Code } from "../tasks/text";
import type { Sso } from "./model";
import { breadcrumbsTo } from "./parts";
import { SsoForm, SsoSummary } from "./SsoForm";
import { SsoSetup, useSetup } from "./SsoSetup";
import { describeTestLogin, TestOutcome, type TestResult } from "./testLogin";

const DirectoryPage = lazy(async () => (await import("./DirectoryPage")).DirectoryPage);
export const EditDirectoryPage = lazy(async () => (await import("./DirectoryPage")).EditDirectoryPage);

/** Unless the URL chooses, it shows LDAP only if that is the one setup. */
export function SsoPage() {
  const { namespace } = useTaskScope();
  const kinds = useRefreshedMounts()
    .filter((mount) => mount.namespace === namespace && /\(conclave sso( ldap)?\)$/.test(mount.description))
    .map(({ kind }) => kind);
  const protocol = useRoute().query.get("protocol") ?? (kinds.includes("oidc") ? "oidc" : kinds[0]);
  return protocol === "ldap" ? <DirectoryPage /> : <OidcPage />;
}

function OidcPage() {
  const resource = useSetup<Sso>("oidc");
  return (
    <SsoSetup protocol="oidc" resource={resource} form={<SsoForm onDone={resource.reload} />}>
      {(sso) => (
        <>
          <TestCard sso={sso} />
          <SsoSummary sso={sso} />
        </>
      )}
    </SsoSetup>
  );
}

export function EditSsoPage() {
  const scope = useTaskScope();
  const resource = useSetup<Sso>("oidc");
  return (
    <Page title="Change single sign-on" breadcrumbs={breadcrumbsTo(scope, "/sso")}>
      {resource.data === undefined ? (
        <Pending resource={resource} />
      ) : (
        <SsoForm
          sso={resource.data ?? undefined}
          onDone={() => navigate(scope.href("/people/sso"), { replace: true })}
        />
      )}
    </Page>
  );
}

/** Finishes the test login from which the browser has just returned, if any. */
async function finishTest(namespace: string): Promise<TestResult | null> {
  const token = await takeTestLogin();
  return token ? describeTestLogin(namespace, token) : null;
}

function TestCard({ sso }: { sso: Sso }) {
  const scope = useTaskScope();
  const test = useResource(() => finishTest(scope.namespace), []);
  const start = useAction(() => startOidcLogin({ namespace: scope.namespace, path: sso.path }, "", { isTest: true }));
  const isRegistered = sso.addresses.includes(location.origin);
  return (
    <Card
      title="Test login"
      actions={
        <Button
          variant={test.data ? "secondary" : "primary"}
          size="small"
          icon={LogIn}
          isBusy={start.isRunning}
          onClick={() => start.run()}
        >
          Test login
        </Button>
      }
      footer={<Cli command={scope.command("sso test")} />}
    >
      {test.isLoading ? (
        <Loading rows={1} />
      ) : test.data ? (
        <TestOutcome {...test.data} />
      ) : (
        <p class="muted">
          Log in at the provider, and see which name, groups and access that account gets. You stay logged in as you are
          now.
        </p>
      )}
      {!isRegistered && (
        <Banner tone="warning">
          Single sign-on is not set up for <Code text={location.origin} />. To use it here, choose Change and add this
          address.
        </Banner>
      )}
      <TaskError error={test.error} isPlan />
      <ErrorBanner error={start.error} />
    </Card>
  );
}
