// Chooses what to show: the login, the unseal form, or a page within the shell.

import { CloudOff, Compass, TriangleAlert } from "lucide";
import { useErrorBoundary, useLayoutEffect } from "preact/hooks";
import { loginState, refreshLogin } from "../api/session";
import {
  Button,
  Card,
  Cli,
  ConfirmationHost,
  cancelConfirmation,
  EmptyState,
  ErrorState,
  Page,
  ToastHost,
} from "../components";
import { useObservable } from "../lib/observable";
import { href, navigate, useRoute } from "../lib/router";
import { RunbookButton, RunbookDialog } from "../pages/cluster/Runbook";
import { UnsealPanel } from "../pages/cluster/UnsealPanel";
import { LoginPage } from "../pages/login/LoginPage";
import { Gate } from "./Gate";
import { Shell } from "./Shell";
import { SECTIONS } from "./sections";

export function App() {
  const { kind } = useObservable(loginState);
  const { path } = useRoute();
  useLayoutEffect(cancelConfirmation, [kind, path]);
  return (
    <>
      <Screen />
      <ConfirmationHost />
      <ToastHost />
    </>
  );
}

function Screen() {
  const state = useObservable(loginState);
  const { path } = useRoute();
  if (state.kind === "loading") return <Gate isLoading />;
  if (state.kind === "sealed" || path === "/unseal") {
    const proceed = () => {
      if (path === "/unseal") navigate(href("/cluster"), { replace: true });
      void refreshLogin();
    };
    return (
      <Gate title="Unseal" node={state.node} isWide>
        <UnsealPanel onUnsealed={proceed} />
      </Gate>
    );
  }
  if (state.kind === "failed") {
    return (
      <Gate title="Cannot open the console" node={state.node} isWide>
        <Card flush footer={<Cli command="conclave status" />}>
          {state.node?.state === "no_quorum" ? (
            <EmptyState
              icon={CloudOff}
              tone="danger"
              title="This node has no quorum"
              action={<RunbookButton runbook="#quorum-is-lost" />}
            >
              It cannot check your session. This page continues when a majority of the nodes is up.
            </EmptyState>
          ) : (
            <ErrorState error={state.error} onRetry={refreshLogin} />
          )}
        </Card>
        <RunbookDialog />
      </Gate>
    );
  }
  if (state.kind === "anonymous") return <LoginPage node={state.node} hasEnded={state.hasEnded} />;
  return (
    <Shell>
      <CurrentPage />
    </Shell>
  );
}

function CurrentPage() {
  const { path, segments } = useRoute();
  const [error, clearError] = useErrorBoundary();
  useLayoutEffect(() => {
    if (error) clearError();
    if (segments.length === 0) navigate(href("/secrets"), { replace: true });
  }, [path]);
  if (error) {
    return (
      <Page title="Error">
        <Card flush>
          <EmptyState
            icon={TriangleAlert}
            tone="danger"
            title="The console could not show this page"
            action={<Button onClick={() => location.reload()}>Reload</Button>}
          >
            {String(error)}
          </EmptyState>
        </Card>
      </Page>
    );
  }
  const section = SECTIONS.find(({ segment }) => segment === (segments[0] ?? "secrets"));
  if (section) return <section.page />;
  return (
    <Page title="Page not found">
      <Card flush>
        <EmptyState
          icon={Compass}
          title="There is no page at this address"
          action={<Button href={href("/secrets")}>Go to Secrets</Button>}
        />
      </Card>
    </Page>
  );
}
