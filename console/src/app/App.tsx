// Chooses what to show: the login, the unseal form, or a page within the shell.

import { Compass, TriangleAlert } from "lucide";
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
import { href, navigate, type Route, useRoute } from "../lib/router";
import { authorizeTargetOf } from "../pages/authorize/path";
import { LoginPage } from "../pages/login/LoginPage";
import { Gate } from "./Gate";
import { Shell } from "./Shell";
import { gatePage, PUBLIC_PAGES, SECTIONS, START_PATH, UNLISTED_PAGES } from "./sections";

const UnsealScreen = gatePage("Unseal", async () => (await import("./Outage")).UnsealScreen);
const NoQuorumScreen = gatePage("Cannot open the console", async () => (await import("./Outage")).NoQuorumScreen);
const AuthorizePage = gatePage("Sign in", async () => (await import("../pages/authorize/AuthorizePage")).AuthorizePage);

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
  const route = useRoute();
  const PublicPage = PUBLIC_PAGES.get(route.path);
  // The page downloads while the session is checked, or the user logs in.
  useLayoutEffect(() => pageAt(route)?.preload(), []);
  if (PublicPage) return <PublicPage />;
  if (state.kind === "loading") return <Gate isLoading />;
  if (state.kind === "sealed" || route.path === "/unseal") return <UnsealScreen node={state.node} />;
  if (state.kind === "failed") {
    if (state.node?.state === "no_quorum") return <NoQuorumScreen node={state.node} />;
    return (
      <Gate title="Cannot open the console" node={state.node} isWide>
        <Card flush footer={<Cli command="conclave status" />}>
          <ErrorState error={state.error} onRetry={refreshLogin} />
        </Card>
      </Gate>
    );
  }
  if (authorizeTargetOf(new URL(location.href))) return <AuthorizePage />;
  if (state.kind === "anonymous") return <LoginPage node={state.node} hasEnded={state.hasEnded} />;
  return (
    <Shell>
      <CurrentPage />
    </Shell>
  );
}

function pageAt({ path, segments }: Route) {
  const first = segments[0] ?? START_PATH.slice(1);
  return UNLISTED_PAGES.get(path) ?? SECTIONS.find(({ segment }) => segment === first)?.page;
}

function CurrentPage() {
  const route = useRoute();
  const { path, segments } = route;
  const [error, clearError] = useErrorBoundary();
  useLayoutEffect(() => {
    if (error) clearError();
    if (segments.length === 0) navigate(href(START_PATH), { replace: true });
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
  const Current = pageAt(route);
  if (Current) return <Current />;
  return (
    <Page title="Page not found">
      <Card flush>
        <EmptyState
          icon={Compass}
          title="There is no page at this address"
          action={<Button href={href(START_PATH)}>Go to Overview</Button>}
        />
      </Card>
    </Page>
  );
}
