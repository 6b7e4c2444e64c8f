/** Every page of the console, for the tests that apply to all of them. The secret is in the demo data. */
export const PAGES = [
  "/secrets",
  "/secrets/secret/prod/checkout/database",
  "/secrets/secret/prod/checkout/database?tab=history",
  "/secrets/secret/prod/checkout/database?tab=consumers",
  "/secrets/secret/prod/checkout/database?tab=access",
  "/audit",
  "/reports/exposure?identity=role:checkout",
  "/reports/stale",
  "/access/policies",
  "/access/check",
  "/access/auth",
  "/access/tokens",
  "/access/keys",
  "/access/devices",
  "/access/grants",
  "/cluster",
];
