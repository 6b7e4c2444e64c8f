//! Names the logins that an import has blocked and the keys that it has reserved. It reports nothing if there are none.

use super::{
    logins::unknown,
    report::{Check, Finding},
};
use conclave_cli_connection::vault::{VaultRequest, VaultSession};
use conclave_proto::import_blocks::{ImportBlock, ImportBlockList, ROUTE};

const NAMED_MAX: usize = 10;

pub(super) async fn check(session: &VaultSession, namespace: &str) -> Vec<Finding> {
    let child = Some(namespace).filter(|path| !path.is_empty());
    let place = child.map(|path| format!(" in {path}")).unwrap_or_default();
    let option = session.namespace_option(child);
    let request = VaultRequest::read(ROUTE).in_child_namespace(child);
    let blocks = match session.find::<ImportBlockList>(request).await {
        Ok(list) => list.unwrap_or_default().blocks,
        Err(error) => {
            return vec![unknown(
                Check::Mounts,
                &format!("the import blocks{place}"),
                &error,
            )];
        }
    };
    let advice = format!(
        "`conclave mount block list{option}` shows why. Supply what is missing, or accept the difference from Vault with \
         `conclave mount block lift`."
    );
    let (logins, keys): (Vec<_>, Vec<_>) = blocks.into_iter().partition(ImportBlock::blocks_logins);
    [
        (Check::Logins, "blocked these logins", logins),
        (Check::Keys, "reserved these keys", keys),
    ]
    .into_iter()
    .filter(|(_, _, blocks)| !blocks.is_empty())
    .map(|(check, what, blocks)| {
        Finding::warn(
            check,
            format!("an import has {what}{place}: {}", describe(&blocks)),
            &advice,
        )
    })
    .collect()
}

fn describe(blocks: &[ImportBlock]) -> String {
    let mut names: Vec<String> = blocks
        .iter()
        .take(NAMED_MAX)
        .map(|block| format!("{block} (missing: {})", block.missing))
        .collect();
    if blocks.len() > NAMED_MAX {
        names.push(format!("and {} more", blocks.len() - NAMED_MAX));
    }
    names.join(", ")
}
