// The OIDC provider's authorization page: it logs the user in, and sends them back to the application.

import { Lock, LogIn, TriangleAlert } from "lucide";
import { useState } from "preact/hooks";
import { displayName, loginState } from "../../api/session";
import { Gate } from "../../app/Gate";
import { Banner, Button, Card, EmptyState, ErrorState, SafeText } from "../../components";
import { sentence } from "../../lib/format";
import { useResource } from "../../lib/hooks";
import { useObservable } from "../../lib/observable";
import { LoginPage } from "../login/LoginPage";
import { nextStep, requireNewLogin, returnError } from "./flow";

export function AuthorizePage() {
  const state = useObservable(loginState);
  const [isConfirmed, setConfirmed] = useState(false);
  const isLoggedIn = state.kind === "active";
  const resource = useResource((signal) => nextStep({ isLoggedIn, isConfirmed }, signal), [isLoggedIn, isConfirmed]);
  if (state.kind !== "active" && state.kind !== "anonymous") return <Gate isLoading />;
  const { node } = state;
  const step = resource.data;
  if (resource.error) {
    return (
      <Gate title="Cannot sign you in" node={node} isWide>
        <Card flush>
          <ErrorState error={resource.error} onRetry={resource.reload} />
        </Card>
      </Gate>
    );
  }
  if (!step || step.kind === "redirecting") return <Gate title="Signing in" isLoading />;
  if (step.kind === "invalid") {
    return (
      <Gate title="Cannot sign you in" node={node} isWide>
        <Card flush>
          <EmptyState icon={TriangleAlert} tone="danger" title="The application sent an invalid request">
            <SafeText text={sentence(step.reason)} /> Tell the application's administrator.
          </EmptyState>
        </Card>
      </Gate>
    );
  }
  const client = <SafeText text={step.client} />;
  if (step.kind === "login" || state.kind === "anonymous") {
    const notice = (
      <Banner>
        {isLoggedIn ? "Log in again" : "Log in"} to continue to <strong>{client}</strong>.
      </Banner>
    );
    return <LoginPage node={node} hasEnded={false} notice={notice} />;
  }
  const user = <SafeText text={displayName(state.caller)} />;
  const changeAccount = () => {
    requireNewLogin();
    setConfirmed(false);
    resource.reload();
  };
  const changeAccountButton = <Button onClick={changeAccount}>Use another account</Button>;
  if (step.kind === "denied") {
    const actions = (
      <>
        {changeAccountButton}
        <Button onClick={() => returnError(step.denial)}>Return to the application</Button>
      </>
    );
    return (
      <Gate title="Cannot sign you in" node={node} isWide>
        <Card flush>
          <EmptyState icon={Lock} title={<>You do not have access to {client}</>} action={actions}>
            You are logged in as <strong>{user}</strong>. <SafeText text={sentence(step.denial.error_description)} />
          </EmptyState>
        </Card>
      </Gate>
    );
  }
  const cancel = () => returnError({ error: "access_denied", error_description: "the user has cancelled the sign-in" });
  const actions = (
    <>
      <Button variant="primary" onClick={() => setConfirmed(true)}>
        Continue
      </Button>
      {changeAccountButton}
      <Button onClick={cancel}>Cancel</Button>
    </>
  );
  return (
    <Gate title="Sign in with Conclave" node={node} isWide>
      <Card flush>
        <EmptyState icon={LogIn} title={<>Continue to {client}?</>} action={actions}>
          The application learns that you are <strong>{user}</strong>, and the details that an administrator shares with
          it. It gets no access to secrets.
        </EmptyState>
      </Card>
    </Gate>
  );
}
