//! Answers that are handed over once. Whoever asks for that gets a token in the place of the answer, and whoever presents it
//! takes the answer out: one alone, and as it was.
//!
//! | file      | idea                                                          |
//! |-----------|----------------------------------------------------------------|
//! | `kept`    | what waits to be taken out                                     |
//! | `stored`  | finding wrapped responses for administrators                   |
//! | `wrap`    | a token in the place of an answer                              |
//! | `unwrap`  | what such a token stands for: told, taken out, wrapped again   |

mod kept;
mod stored;
mod unwrap;
mod wrap;

pub(super) use kept::Wrapped;
pub use stored::{describe, find_in, scan};
pub use wrap::{Wrap, wanted};

use super::{
    fields::{Field, Kind, field},
    routes::{At, Terms},
};
use conclave_cluster::model::Action;

/// Its paths.
pub fn routes() -> Vec<(&'static str, At)> {
    use Action::{Info, Redeem};
    vec![
        (
            "/sys/wrapping/wrap",
            At::new("Answers with what the body says, for it to be wrapped.")
                .write(Info, wrap::given)
                .with_data_body(),
        ),
        (
            "/sys/wrapping/lookup",
            At::new("What is said of a wrapped answer: by which path it was asked for, and when.")
                .read(Info, unwrap::lookup_by_query)
                .write(Info, unwrap::lookup)
                .fields(&TOKEN)
                .on(Terms {
                    leaves_no_record: true,
                    ..Terms::LOGIN
                }),
        ),
        (
            "/sys/wrapping/unwrap",
            At::new("Takes out a wrapped answer, once.")
                .write(Redeem, unwrap::unwrap)
                .fields(&TOKEN)
                .on(Terms::UNWRAP),
        ),
        (
            "/sys/wrapping/rewrap",
            At::new("Wraps an answer again, for as long as it was at first. The former token ends.")
                .write(Redeem, unwrap::rewrap)
                .fields(&TOKEN),
        ),
    ]
}

const TOKEN: [Field; 1] = [field(
    "token",
    Kind::Text,
    "The wrapping token. Without it, it is the token that is presented.",
)];

/// What the tokens begin with that stand for answers. They open nothing else.
const PREFIX: &str = "w.";

/// Whether a token is to be one of these.
pub(super) fn is_wrapping_token(token: &[u8]) -> bool {
    token.starts_with(PREFIX.as_bytes())
}
