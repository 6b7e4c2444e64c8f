//! The state machine against its promises.
//!
//! | file          | promise                                                             |
//! |---------------|---------------------------------------------------------------------|
//! | `model`       | random commands do what a simple model does                          |
//! | `determinism` | the same entries give the same pairs, however they are cut into runs |
//! | `earlier_rules` | a log from before the rules were raised gives the same state       |
//! | `refusals`    | what breaks a rule is refused, and changes nothing                   |
//! | `secrets`     | places, numbers, lifetimes, disclosures                              |
//! | `active`      | which version is active, and check-and-set against it                |
//! | `ends`        | an end that came stays, and a deletion is undone whole               |
//! | `fetch`       | what is said of a version, with its value where that may be disclosed |
//! | `leases`      | who presents a lease is let through while it lives, and nothing of it is left |
//! | `bounds`      | nothing that is answered or remembered is large                      |
//! | `unrecorded`  | what may be done without an audit record, and nothing else           |
//! | `once`        | each proposal once, and lost answers given again                     |
//! | `portions`    | one entry does little maintenance, and maintenance keeps up          |
//! | `records`     | an audit record for everything, chained, bounded, found              |
//! | `residents`   | what a put changes of a secret lies in its place's row               |
//! | `retention`   | audit records go for their age, and only once they are archived      |
//! | `tree`        | the audit's tree and the map of places, and proofs from them         |
//! | `storage`     | checkpoints, installation, damage                                    |
//! | `fuzz`        | any bytes are answered, and alike                                    |
//! | `golden`      | the format of what is stored                                         |

mod active;
mod bounds;
mod determinism;
mod earlier_rules;
mod ends;
mod fetch;
pub(crate) mod fixtures;
mod fuzz;
mod golden;
mod leases;
mod model;
mod once;
mod portions;
mod records;
mod refusals;
mod residents;
mod retention;
mod secrets;
mod storage;
mod tree;
mod unrecorded;
