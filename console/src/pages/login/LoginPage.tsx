import { useState } from "preact/hooks";
import { vault } from "../../api/client";
import type { NodeDescription } from "../../api/session";
import { Gate } from "../../app/Gate";
import { Banner, Button, Card, Cli, ErrorBanner, Field, Input, Segmented } from "../../components";
import { useAction, useResource } from "../../lib/hooks";
import { useObservable } from "../../lib/observable";
import { href } from "../../lib/router";
import { command, option } from "../../lib/shell";
import { discardKeptWork, keptWork } from "../../lib/unsaved";
import { findOriginError, logInWithPassword, logInWithToken, redirectError, startOidcLogin } from "./flows";
import "./login.css";

const CHOICE_KEY = "conclave.login";

const METHODS = [
  { value: "oidc", label: "SSO" },
  { value: "userpass", label: "Password" },
  { value: "token", label: "Token" },
] as const;

type Method = (typeof METHODS)[number]["value"];

/** How the user logs in. Once it has worked, it is remembered for the next time, and holds no credential. */
interface Choice {
  method: Method;
  namespace: string;
  path: string;
  role: string;
}

type ListedMethods = Record<string, { type: string }>;

export function LoginPage({ node, hasEnded }: { node: NodeDescription; hasEnded: boolean }) {
  // The auth methods that are tuned with `listing_visibility=unauth`. Without them, the usual paths apply.
  const listed = useResource(async (signal) => {
    const listing = vault<{ data: { auth?: ListedMethods } }>("sys/internal/ui/mounts", { signal, isAnonymous: true });
    return (await listing.catch(() => undefined))?.data.auth ?? {};
  }, []);
  if (!listed.data) return <Gate isLoading />;
  return (
    <Gate title="Log in to Conclave" node={node}>
      <LoginForm listed={listed.data} hasEnded={hasEnded} />
      {node.dev && (
        <p class="muted small login-note">
          On this development cluster, <code class="nowrap">conclave dev link</code> prints a link that logs you in.
        </p>
      )}
    </Gate>
  );
}

function LoginForm({ listed, hasEnded }: { listed: ListedMethods; hasEnded: boolean }) {
  const listedPath = (method: Method) => Object.keys(listed).find((path) => listed[path]?.type === method);
  const [choice, setChoice] = useState<Choice>(() => ({
    // Only the token method is sure to exist.
    method: METHODS.find(({ value }) => listedPath(value))?.value ?? "token",
    namespace: "",
    path: "",
    role: "",
    ...readChoice(),
  }));
  const [hasOptions] = useState(!!(choice.namespace || choice.path || choice.role));
  const [user, setUser] = useState("");
  const [credential, setCredential] = useState("");
  const earlierError = useObservable(redirectError);
  const originError = useResource(findOriginError, []).data;
  const hasKeptWork = useObservable(keptWork).size > 0;
  const { method, role } = choice;
  // The redirect to the provider would lose the work. All tabs share the session.
  const needsNewTab = method === "oidc" && hasKeptWork;
  const defaultPath = trimSlashes(listedPath(method) ?? method);
  const mount = { namespace: trimSlashes(choice.namespace), path: trimSlashes(choice.path) || defaultPath };
  const change = (fields: Partial<Choice>) => setChoice({ ...choice, ...fields });

  const remember = () => localStorage.setItem(CHOICE_KEY, JSON.stringify(choice));
  const login = useAction(async () => {
    redirectError.set(undefined);
    if (needsNewTab) window.open(href("/"), "_blank", "noopener");
    else if (method === "oidc") await startOidcLogin(mount, role.trim());
    else if (method === "userpass") await logInWithPassword(mount, user.trim(), credential);
    else await logInWithToken(credential.trim());
    remember();
  });
  const error = login.error ?? originError ?? earlierError;
  const cli = command("conclave", "login", option("--method", method), [
    method === "userpass" && option("--username", user.trim()),
    method === "oidc" && option("--role", role.trim()),
    method !== "token" && [option("--namespace", mount.namespace), mount.path !== method && ["--path", mount.path]],
  ]);
  return (
    <Card footer={<Cli command={cli} />}>
      <form
        class="stack login"
        onSubmit={(event) => {
          event.preventDefault();
          void login.run();
        }}
      >
        {hasEnded && !error && <Banner tone="warning">Your session has ended. Log in again to continue.</Banner>}
        {hasKeptWork && (
          <Banner
            action={
              <Button size="small" onClick={discardKeptWork}>
                Discard
              </Button>
            }
          >
            This tab keeps your unsaved changes. Log in as the same user to continue editing.
          </Banner>
        )}
        <Segmented
          label="Login method"
          options={METHODS}
          value={method}
          onValue={(chosen) => {
            change({ method: chosen, path: "" });
            setCredential("");
            login.clearError();
          }}
        />
        {method === "oidc" && (
          <p class="muted">Your identity provider confirms who you are, and sends you back here.</p>
        )}
        {method === "userpass" && (
          <>
            <Field label="Username">
              <Input value={user} onValue={setUser} autocomplete="username" required />
            </Field>
            <Field label="Password">
              <Input
                value={credential}
                onValue={setCredential}
                type="password"
                autocomplete="current-password"
                required
              />
            </Field>
          </>
        )}
        {method === "token" && (
          <Field label="Token" hint="It is exchanged for a session, and not stored in this browser.">
            {/* With any other value, browsers offer to save it as a password. */}
            <Input value={credential} onValue={setCredential} type="password" autocomplete="one-time-code" required />
          </Field>
        )}
        {method !== "token" && (
          <details open={hasOptions}>
            <summary>More options</summary>
            <div class="stack">
              {method === "oidc" && (
                <Field label="Role">
                  <Input value={role} onValue={(role) => change({ role })} placeholder="The default role" />
                </Field>
              )}
              <Field label="Mount path">
                <Input value={choice.path} onValue={(path) => change({ path })} placeholder={defaultPath} />
              </Field>
              <Field label="Namespace">
                <Input value={choice.namespace} onValue={(namespace) => change({ namespace })} placeholder="root" />
              </Field>
            </div>
          </details>
        )}
        <ErrorBanner error={error} />
        <Button type="submit" variant="primary" size="large" isBusy={login.isRunning}>
          {needsNewTab ? "Log in from a new tab" : method === "oidc" ? "Continue with SSO" : "Log in"}
        </Button>
      </form>
    </Card>
  );
}

const trimSlashes = (path: string) => path.trim().replace(/^\/+|\/+$/g, "");

function readChoice(): Partial<Choice> {
  try {
    return JSON.parse(localStorage.getItem(CHOICE_KEY) ?? "{}");
  } catch {
    return {};
  }
}
