import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { vault } from "../../api/client";
import type { NodeDescription } from "../../api/session";
import { Gate } from "../../app/Gate";
import { Banner, Button, Card, Cli, ErrorBanner, Field, Input, SafeText, Segmented } from "../../components";
import { useAction, useDebounced, useResource } from "../../lib/hooks";
import { useObservable } from "../../lib/observable";
import { href } from "../../lib/router";
import { command, option } from "../../lib/shell";
import { discardKeptWork, keptWork } from "../../lib/unsaved";
import { trimSlashes } from "../../lib/vaultLinks";
import {
  findOriginError,
  logInWithGitHub,
  logInWithPassword,
  logInWithToken,
  loginHint,
  redirectError,
  startOidcLogin,
} from "./flows";
import "./login.css";

const CHOICE_KEY = "conclave.login";

const TYPING_DELAY_MS = 300;
/** A longer description of an auth method is no name for a button. */
const NAME_LENGTH_MAX = 32;

const METHODS = [
  { value: "oidc", label: "SSO" },
  { value: "userpass", label: "Password" },
  { value: "ldap", label: "LDAP" },
  { value: "github", label: "GitHub" },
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

/** An auth method that is tuned with `listing_visibility=unauth`. Without any, the usual paths apply. */
interface ListedMethod {
  path: string;
  type: string;
  description?: string;
}

async function listMethods(namespace: string, signal: AbortSignal): Promise<ListedMethod[]> {
  const options = { namespace, signal, isAnonymous: true };
  const listing = vault<{ data: { auth?: Record<string, ListedMethod> } }>("sys/internal/ui/mounts", options);
  const methods = (await listing.catch(() => undefined))?.data.auth ?? {};
  return Object.entries(methods).map(([path, method]) => ({ ...method, path: trimSlashes(path) }));
}

interface LoginPageProps {
  node: NodeDescription;
  hasEnded: boolean;
  /** Names the application that the login is for. Its users get no hints about the CLI. */
  notice?: ComponentChildren;
}

export function LoginPage({ node, hasEnded, notice }: LoginPageProps) {
  const [namespace, setNamespace] = useState(() => loginHint.namespace ?? readChoice().namespace ?? "");
  const listedNamespace = useDebounced(trimSlashes(namespace), TYPING_DELAY_MS);
  const listed = useResource((signal) => listMethods(listedNamespace, signal), [listedNamespace], {
    keepPrevious: true,
  });
  if (!listed.data) return <Gate isLoading />;
  return (
    <Gate title="Log in to Conclave" node={node}>
      {notice}
      <LoginForm listed={listed.data} hasEnded={hasEnded} showsCli={!notice} onNamespace={setNamespace} />
      {!notice && node.dev && (
        <p class="muted small login-note">
          On this development cluster, <code class="nowrap">conclave dev link</code> prints a link that logs you in.
        </p>
      )}
      {!notice && !node.dev && !listedNamespace && listed.data.length === 0 && (
        <p class="muted small login-note">
          On a new cluster, an administrator gets a token with{" "}
          <code class="nowrap">conclave token create --policy root --ttl 1h</code>
        </p>
      )}
    </Gate>
  );
}

/** The URL's wishes come first, then the last login in this browser, then what the node lists. */
function firstChoice(listed: ListedMethod[]): Choice {
  const stored = readChoice();
  const { namespace = stored.namespace ?? "", method: hinted } = loginHint;
  // Only the token method is sure to exist.
  const method = METHODS.find(({ value }) => listed.some(({ type }) => type === value))?.value ?? "token";
  const choice = { method, path: "", role: "", ...(namespace === stored.namespace && stored), namespace };
  const hintedMount = listed.find(({ path }) => path === hinted);
  const hintedMethod = METHODS.find(({ value }) => value === (hintedMount?.type ?? hinted))?.value;
  if (!hintedMethod) return choice;
  return { namespace, method: hintedMethod, path: hinted === hintedMethod ? "" : (hinted ?? ""), role: "" };
}

/** The single sign-on mounts to offer, each with the name for its button. */
function providersOf(listed: ListedMethod[], chosenPath: string): { path: string; name: string }[] {
  const mounts = listed.filter(({ type, path }) => type === "oidc" && (!chosenPath || path === chosenPath));
  if (mounts.length === 0) return [{ path: chosenPath || "oidc", name: "SSO" }];
  return mounts.map(({ path, description = "" }) => {
    const isUnique = mounts.filter((other) => other.description === description).length === 1;
    // That of `conclave sso setup` is a marker, and names no provider.
    if (description.endsWith("(conclave sso)")) return { path, name: "SSO" };
    if (description && isUnique && description.length <= NAME_LENGTH_MAX) return { path, name: description };
    return { path, name: path === "oidc" && mounts.length === 1 ? "SSO" : path };
  });
}

interface LoginFormProps {
  listed: ListedMethod[];
  hasEnded: boolean;
  showsCli: boolean;
  onNamespace: (namespace: string) => void;
}

function LoginForm({ listed, hasEnded, showsCli, onNamespace }: LoginFormProps) {
  const [choice, setChoice] = useState(() => firstChoice(listed));
  // A link can choose the namespace, so the form shows where a password would go.
  const [hasOptions] = useState(!!(choice.namespace || choice.path || choice.role));
  const [startedPath, setStartedPath] = useState<string>();
  const [user, setUser] = useState("");
  const [credential, setCredential] = useState("");
  const earlierError = useObservable(redirectError);
  const originError = useResource(findOriginError, []).data;
  const hasKeptWork = useObservable(keptWork).size > 0;
  const { method, role } = choice;
  const [firstMethod] = useState(method);
  const [offersAll, setOffersAll] = useState(false);
  const usual = METHODS.filter(({ value }) => listed.some(({ type }) => type === value));
  // Unlisted methods may exist, and the node does not reveal them before a login.
  const offered = METHODS.filter(
    (entry) => offersAll || usual.includes(entry) || ["token", firstMethod, method].includes(entry.value),
  );
  const takesPassword = method === "userpass" || method === "ldap";
  // The redirect to the provider would lose the work. All tabs share the session.
  const needsNewTab = method === "oidc" && hasKeptWork;
  const defaultPath = listed.find(({ type }) => type === method)?.path ?? method;
  const mount = { namespace: trimSlashes(choice.namespace), path: trimSlashes(choice.path) || defaultPath };
  const change = (fields: Partial<Choice>) => setChoice({ ...choice, ...fields });

  const remember = () => localStorage.setItem(CHOICE_KEY, JSON.stringify(choice));
  const login = useAction(async (path: string = mount.path) => {
    setStartedPath(path);
    redirectError.set(undefined);
    if (needsNewTab) window.open(href("/"), "_blank", "noopener");
    else if (method === "oidc") await startOidcLogin({ ...mount, path }, role.trim());
    else if (takesPassword) await logInWithPassword(method, mount, user.trim(), credential);
    else if (method === "github") await logInWithGitHub(mount, credential.trim());
    else await logInWithToken(credential.trim());
    remember();
  });
  const error = login.error ?? originError ?? earlierError;
  const cli = command("conclave", "login", ["--addresses", location.origin], option("--method", method), [
    takesPassword && option("--username", user.trim()),
    method === "oidc" && option("--role", role.trim()),
    method !== "token" && [
      option("--namespace", mount.namespace),
      mount.path !== method && ["--auth-mount", mount.path],
    ],
  ]);
  // The page shows no fingerprint, because a user who accepted a certificate warning could get an attacker's.
  const footer = (
    <>
      <Cli command={cli} />
      <span class="login-cli-note">
        With a private CA, the first login also needs <code>--ca-sha256</code>. Ask your operator.
      </span>
    </>
  );
  return (
    <Card footer={showsCli && footer}>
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
          options={offered}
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
        {takesPassword && (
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
        {method === "github" && (
          <Field
            label="Personal access token"
            hint={
              <>
                It needs only the scope <code>read:org</code>. The cluster keeps it, encrypted, to renew your login.
              </>
            }
          >
            <Input value={credential} onValue={setCredential} type="password" autocomplete="one-time-code" required />
          </Field>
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
                <Input
                  value={choice.namespace}
                  onValue={(namespace) => {
                    change({ namespace });
                    onNamespace(namespace);
                  }}
                  placeholder="root"
                />
              </Field>
            </div>
          </details>
        )}
        <ErrorBanner error={error} />
        {method === "oidc" && !needsNewTab ? (
          <div class="stack tight">
            {providersOf(listed, trimSlashes(choice.path)).map(({ path, name }, index, { length }) => (
              <Button
                key={path}
                type={index === 0 ? "submit" : "button"}
                variant={length === 1 ? "primary" : "secondary"}
                size="large"
                isBusy={login.isRunning && startedPath === path}
                onClick={index === 0 ? undefined : () => login.run(path)}
              >
                <span class="truncate">
                  Continue with <SafeText text={name} />
                </span>
              </Button>
            ))}
          </div>
        ) : (
          <Button type="submit" variant="primary" size="large" isBusy={login.isRunning}>
            {needsNewTab ? "Log in from a new tab" : "Log in"}
          </Button>
        )}
        {(offersAll || offered.length < METHODS.length) && (
          <Button variant="ghost" size="small" onClick={() => setOffersAll(!offersAll)}>
            {offersAll ? "Fewer methods" : "Other methods"}
          </Button>
        )}
      </form>
    </Card>
  );
}

function readChoice(): Partial<Choice> {
  try {
    return JSON.parse(localStorage.getItem(CHOICE_KEY) ?? "{}");
  } catch {
    return {};
  }
}
