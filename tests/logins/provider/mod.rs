//! The OIDC provider. `console/tests/authorize.spec.ts` tests its page.

mod access;
mod configuration;
mod fixture;
mod flow;
mod nodes;
mod programs;
mod reference;
