// The routes of identity tokens and of the OIDC provider.

export const ROUTES = {
  config: "identity/oidc/config",
  key: "identity/oidc/key",
  role: "identity/oidc/role",
  token: "identity/oidc/token",
  introspect: "identity/oidc/introspect",
  client: "identity/oidc/client",
  assignment: "identity/oidc/assignment",
  scope: "identity/oidc/scope",
  provider: "identity/oidc/provider",
};

export const DISCOVERY_PATH = "/.well-known/openid-configuration";
