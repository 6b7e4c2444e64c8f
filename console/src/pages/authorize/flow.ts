// Takes an application's OpenID Connect authorization request to its next step. See docs/api/vault-oidc-provider.md.

import { encodePath, type RequestOptions, vault } from "../../api/client";
import { ApiError, hasStatus } from "../../api/errors";
import { storedSession } from "../../api/storage";
import { authorizeTargetOf } from "./path";

/** The request that needs a new login, and the session that it rejected. It outlasts a redirect to an identity provider. */
const NEW_LOGIN_KEY = "conclave.authorize";

const PARAMETERS = [
  "client_id",
  "redirect_uri",
  "response_type",
  "response_mode",
  "scope",
  "state",
  "nonce",
  "max_age",
  "prompt",
  "code_challenge",
  "code_challenge_method",
  "request",
  "request_uri",
];

/** After these errors the redirect URI is not known to be the application's. */
const UNTRUSTED_ERRORS = ["invalid_client_id", "invalid_redirect_uri"];

export interface OAuthError {
  error: string;
  error_description: string;
}

export type Step =
  /** The browser must not be sent anywhere. */
  | { kind: "invalid"; reason: string }
  | { kind: "login"; client: string }
  | { kind: "confirm"; client: string }
  | { kind: "denied"; client: string; denial: OAuthError }
  | { kind: "redirecting" };

/** The redirect URI is valid, even if the rest of the request is not. */
type CheckResponse = { client: string } | ({ client: string } & OAuthError);

interface Progress {
  isLoggedIn: boolean;
  isConfirmed: boolean;
}

export async function nextStep({ isLoggedIn, isConfirmed }: Progress, signal: AbortSignal): Promise<Step> {
  const parameters = readParameters();
  const check = await callProvider<CheckResponse>("check", { body: parameters, isAnonymous: true, signal });
  if (!("client" in check)) return { kind: "invalid", reason: check.error_description };
  const { client } = check;
  if ("error" in check) return returnError(check);

  const prompts = parameters.prompt?.split(" ") ?? [];
  const isSilent = prompts.includes("none");
  const loginRequired = (reason: string) => returnError({ error: "login_required", error_description: reason });
  if ((prompts.includes("login") || parameters.max_age === "0") && rejectedSession() === undefined) requireNewLogin();
  if (!isLoggedIn || rejectedSession() === sessionMark()) {
    return isSilent ? loginRequired("the user must log in") : { kind: "login", client };
  }
  const needsConfirmation = prompts.includes("consent") || prompts.includes("select_account");
  if (needsConfirmation && !isConfirmed) return { kind: "confirm", client };

  const response = await callProvider<{ code: string }>("authorize", { body: parameters, signal }).catch(
    (error): OAuthError => {
      if (!(error instanceof ApiError && error.isDenied)) throw error;
      const reason = "the account is disabled, belongs to another namespace, or has no policy that allows this";
      return { error: "access_denied", error_description: reason };
    },
  );
  signal.throwIfAborted();
  if ("code" in response) return returnToClient({ code: response.code });
  if (UNTRUSTED_ERRORS.includes(response.error)) return { kind: "invalid", reason: response.error_description };
  if (response.error === "access_denied" && !isSilent) return { kind: "denied", client, denial: response };
  if (response.error !== "max_age_violation") return returnError(response);
  // A second violation means that the user has pasted an old token. Asking again would never end.
  if (isSilent || rejectedSession() !== undefined) return loginRequired(response.error_description);
  requireNewLogin();
  return { kind: "login", client };
}

/** Makes this request wait for another session. The current one stays valid for the applications that rely on it. */
export function requireNewLogin(): void {
  sessionStorage.setItem(NEW_LOGIN_KEY, JSON.stringify({ url: requestUrl(), session: sessionMark() }));
}

/** Call it only for a request whose redirect URI the node has accepted. */
export function returnError({ error, error_description }: OAuthError): Step {
  return returnToClient({ error, error_description });
}

function returnToClient(response: Record<string, string>): Step {
  const { redirect_uri: uri = "", state } = readParameters();
  const query = new URLSearchParams({ ...response, ...(state && { state }) });
  sessionStorage.removeItem(NEW_LOGIN_KEY);
  // Replacing the page keeps Back from signing in again. A registered query must stay as it is.
  location.replace(`${uri}${uri.includes("?") ? "&" : "?"}${query}`);
  return { kind: "redirecting" };
}

/** The node checks exactly the values that the page then uses. */
function readParameters(): Record<string, string | undefined> {
  const query = new URLSearchParams(location.search);
  return Object.fromEntries(PARAMETERS.map((name) => [name, query.get(name) || undefined]));
}

/** Returns an OAuth error as a value, and throws any other. */
async function callProvider<T>(route: string, options: RequestOptions): Promise<T | OAuthError> {
  const { namespace, provider = "" } = authorizeTargetOf(new URL(location.href)) ?? {};
  const path = `identity/oidc/provider/${encodePath(provider)}/${route}`;
  return vault<T>(path, { ...options, namespace }).catch((error) => {
    const body = hasStatus(error, 400) ? (error.body as Partial<OAuthError> | null) : null;
    if (typeof body?.error !== "string") throw error;
    return { error: body.error, error_description: body.error_description ?? body.error };
  });
}

const requestUrl = () => location.pathname + location.search;

/** Tells sessions apart without storing another copy of a secret. */
const sessionMark = () => storedSession.value?.secret.slice(-6) ?? "";

function rejectedSession(): string | undefined {
  const stored: { url: string; session: string } | null = JSON.parse(sessionStorage.getItem(NEW_LOGIN_KEY) ?? "null");
  return stored?.url === requestUrl() ? stored.session : undefined;
}
