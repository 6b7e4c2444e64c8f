//! Conclave's edge: everything that may see a name, a value or an actor in clear.
//!
//! It identifies the caller, decides on rights, seals, proposes commands to the blind cluster, and
//! opens the answers. Dialects (`api/*`) only map their wire form onto `operations`.
//!
//! | folder       | idea                                                             |
//! |--------------|------------------------------------------------------------------|
//! | `api`        | the dialects of clients                                           |
//! | `audit`      | records in clear: made, committed to, sealed, queried             |
//! | `bench`      | load on a cluster, and how it bore it                             |
//! | `cache`      | a cache bounded in bytes, with least-recently-used eviction       |
//! | `client`     | the client of a cluster                                           |
//! | `command`    | the `conclave` command                                            |
//! | `config`     | the configuration file, environment and flags                     |
//! | `config_check` | what is wrong with a configuration, before a node starts with it |
//! | `credential` | the reader of tokens, keys and JWTs that users supply as text     |
//! | `dev`        | a whole cluster on one machine                                    |
//! | `go_json`    | how Go reads JSON, which setec's clients and policies rely on     |
//! | `grants`     | principals and what they may do                                   |
//! | `hardening`  | what the process asks of the operating system                     |
//! | `identity`   | who is at the other end of a connection                           |
//! | `devices`    | machines that joined, and what they are let do                    |
//! | `index`      | the ordered index of opened names                                 |
//! | `metadata`   | what is said of secrets and versions: one sealed record           |
//! | `metric_definitions` | every metric of this crate                                |
//! | `leases`     | what is presented and ends by itself: tokens                      |
//! | `mounts`     | which store, or way to log in, a path leads to                    |
//! | `name`       | names of secrets, and the patterns of grants                      |
//! | `node`       | a node's process: assembled, run, stopped                         |
//! | `object`     | values as objects with fields, for APIs that know nothing else    |
//! | `operations` | the one small set of operations that every dialect maps to        |
//! | `operator`   | what operators do: checked, recorded and done in one              |
//! | `outbound`   | the HTTP client: trusted CAs, proxies, timeouts, retries, errors  |
//! | `pki`        | certificate authorities and certificates for people without them  |
//! | `plaintext`  | a value in clear: zeroized, never printed                         |
//! | `proofs`     | what a node does by itself so that the audit can be proven        |
//! | `registry`   | typed records of our own that decide rights                       |
//! | `seal`       | keys, the keyring, sealing and opening, rotation                  |
//! | `server`     | sockets, TLS, HTTP, and what is let in                            |
//! | `stream`     | what is recorded, told as it happens                              |
//! | `telemetry`  | logging                                                           |

pub mod api;
pub mod audit;
pub mod bench;
mod cache;
pub mod client;
pub mod command;
pub mod config;
pub mod config_check;
mod credential;
pub mod dev;
pub mod devices;
mod go_json;
pub mod grants;
pub mod hardening;
pub mod identity;
pub mod index;
pub mod leases;
pub mod metadata;
pub mod metric_definitions;
pub mod mounts;
pub mod name;
pub mod node;
pub mod object;
pub mod operations;
pub mod operator;
mod outbound;
pub mod pki;
pub mod plaintext;
pub mod proofs;
pub mod registry;
pub mod seal;
pub mod server;
pub mod stream;
pub mod telemetry;
