//! The operations on the users of one server.
//!
//! A user has no comment, so its mark is a second password hash, for which nobody knows a password.

use crate::{
    check_name, check_password,
    connection::{Connection, Server, rejection},
    rules,
    settings::Settings,
};
use conclave_database_driver::{
    AccountMark, Connector, Creation, Extension, Failure, ListedAccount, NewAccount, PasswordChange, Removal,
    RemovalOutcome, Target, TargetFuture, default_deadline, operation,
    pool::{ConnectionSource, Pool, connect_before},
    sorted_accounts,
};
use futures::{FutureExt, TryFutureExt};
use sha2::{Digest, Sha256};
use tokio::time::Instant;
use zeroize::Zeroizing;

/// "conclave" in hexadecimal.
const MARK_PREFIX: &str = "636f6e636c617665";
const HASH_DIGITS: usize = 64;

type SaveCommand = Option<[&'static str; 2]>;

pub(crate) struct RedisTarget {
    pool: Pool<Server>,
}

impl RedisTarget {
    pub(crate) fn new(settings: Settings, connector: Connector) -> Self {
        let limits = settings.pool_limits;
        Self {
            pool: Pool::new(Server { settings, connector }, limits),
        }
    }

    fn settings(&self) -> &Settings {
        &self.pool.source().settings
    }

    fn change<'a, Input: Send + Sync + 'a, T: Send + 'a>(
        &'a self,
        sent_password: &'a str,
        deadline: Instant,
        input: Input,
        action: for<'b> fn(&'b mut Connection, &'b (Input, SaveCommand)) -> TargetFuture<'b, T>,
    ) -> TargetFuture<'a, T> {
        let settings = self.settings();
        operation(
            sent_password,
            &settings.password,
            self.pool.run(deadline, (input, settings.save_command), action),
        )
    }

    fn read<'a>(&'a self, command: Vec<&'a str>) -> TargetFuture<'a, Vec<String>> {
        let reply = self.pool.run(default_deadline(), command, |connection, command| {
            connection.run(command).boxed()
        });
        operation("", &self.settings().password, reply.map_err(Failure::of_read))
    }
}

fn mark_hash(mark: &AccountMark) -> String {
    let mut hash = format!("{MARK_PREFIX}{}", hex::encode(Sha256::digest(mark.as_str())));
    hash.truncate(HASH_DIGITS);
    hash
}

fn is_mark_hash(text: &str) -> bool {
    text.len() == HASH_DIGITS && text.starts_with(MARK_PREFIX)
}

/// The rule that adds a password. It is hashed here, so that it never appears in the server's errors or logs.
fn password_rule(password: &str) -> Result<Zeroizing<String>, Failure> {
    check_password(password)?;
    Ok(format!("#{}", hex::encode(Sha256::digest(password))).into())
}

/// The user's flags, password hashes and rules. Empty if it does not exist.
async fn describe_user(connection: &mut Connection, name: &str) -> Result<Vec<String>, Failure> {
    connection
        .run(&["ACL", "GETUSER", name])
        .await
        .map_err(Failure::of_read)
}

async fn save(connection: &mut Connection, command: SaveCommand) -> Result<(), Failure> {
    let Some(command) = command else { return Ok(()) };
    connection
        .run(&command)
        .await
        .map(drop)
        .map_err(|failure| match failure {
            Failure::Rejected(message) => {
                Failure::OutcomeUnknown(format!("the change was not saved: {message}"))
            }
            failure => failure,
        })
}

async fn create(
    connection: &mut Connection,
    (account, save_command): &(NewAccount<'_>, SaveCommand),
) -> Result<(), Failure> {
    let (name, rules) = (account.name, rules::parse(account.statements)?);
    check_name(name)?;
    let (password_rule, mark_hash) = (password_rule(account.password)?, mark_hash(account.mark));
    if !describe_user(connection, name).await?.is_empty() {
        return Err(Failure::AlreadyExists);
    }
    // SETUSER also changes an existing user. So the name is first claimed with only the mark, which grants nothing.
    let mark_rule = format!("#{mark_hash}");
    let [earlier_user, claim] = connection
        .send([&["ACL", "GETUSER", name], &["ACL", "SETUSER", name, &mark_rule]])
        .await?;
    claim.map_err(rejection)?;
    if earlier_user.is_ok_and(|description| !description.is_empty()) {
        connection
            .run(&["ACL", "SETUSER", name, &format!("!{mark_hash}")])
            .await?;
        return Err(Failure::AlreadyExists);
    }
    // The mark is repeated, in case this command arrives after a clean-up.
    let mut command = vec!["ACL", "SETUSER", name, "on", &mark_rule, &password_rule];
    command.extend(rules.iter().map(String::as_str));
    match connection.run(&command).await {
        Ok(_) => save(connection, *save_command).await,
        Err(failure @ Failure::Rejected(_)) => match connection.run(&["ACL", "DELUSER", name]).await {
            Ok(_) => Err(failure),
            Err(_) => Err(Failure::OutcomeUnknown(format!(
                "{failure}; the user could not be deleted again"
            ))),
        },
        Err(failure) => Err(failure),
    }
}

async fn remove(
    connection: &mut Connection,
    (removal, save_command): &(Removal<'_>, SaveCommand),
) -> Result<RemovalOutcome, Failure> {
    let description = describe_user(connection, removal.name).await?;
    let stored_mark = match removal.creation {
        Creation::Confirmed(mark) | Creation::Unconfirmed(mark) if description.contains(&mark_hash(mark)) => {
            Some(mark.as_str())
        }
        _ => description
            .iter()
            .map(String::as_str)
            .find(|text| is_mark_hash(text)),
    };
    let outcome = if description.is_empty() {
        RemovalOutcome::Absent
    } else if removal.creation.covers(stored_mark) {
        // This also closes the user's connections.
        connection.run(&["ACL", "DELUSER", removal.name]).await?;
        RemovalOutcome::Removed
    } else {
        return Ok(RemovalOutcome::Foreign);
    };
    // Also for an absent user, whom an earlier attempt may have deleted without saving.
    save(connection, *save_command).await.map(|()| outcome)
}

async fn set_password(
    connection: &mut Connection,
    (change, save_command): &(PasswordChange<'_>, SaveCommand),
) -> Result<(), Failure> {
    rules::require_none(change.statements)?;
    let password_rule = password_rule(change.password)?;
    if describe_user(connection, change.name).await?.is_empty() {
        return Err(Failure::NoAccount);
    }
    connection
        .run(&["ACL", "SETUSER", change.name, "resetpass", &password_rule])
        .await?;
    save(connection, *save_command).await
}

impl Target for RedisTarget {
    fn username(&self) -> &str {
        &self.settings().summary.username
    }

    fn verify(&self) -> TargetFuture<'_, ()> {
        let login = async {
            let mut connection = self.pool.source().connect().await?;
            describe_user(&mut connection, self.username()).await.map(drop)
        };
        operation(
            "",
            &self.settings().password,
            connect_before(default_deadline(), login),
        )
    }

    fn missing_disconnect_privileges(&self) -> TargetFuture<'_, Vec<&'static str>> {
        // Deleting a user closes its connections, and a denied deletion fails the clean-up.
        Box::pin(async { Ok(Vec::new()) })
    }

    fn server_run(&self) -> TargetFuture<'_, String> {
        Box::pin(async {
            let information = self.read(vec!["INFO", "server"]).await?.concat();
            let run_id = information.lines().find_map(|line| line.strip_prefix("run_id:"));
            run_id
                .map(str::to_owned)
                .ok_or_else(|| Failure::Rejected("the server reports no run_id".into()))
        })
    }

    fn exists<'a>(&'a self, name: &'a str) -> TargetFuture<'a, bool> {
        self.read(vec!["ACL", "GETUSER", name])
            .map_ok(|description| !description.is_empty())
            .boxed()
    }

    fn create<'a>(&'a self, account: NewAccount<'a>) -> TargetFuture<'a, ()> {
        let deadline = Instant::now() + account.timeout;
        self.change(account.password, deadline, account, |connection, input| {
            create(connection, input).boxed()
        })
    }

    /// Users have no expiry.
    fn extend<'a>(&'a self, extension: Extension<'a>) -> TargetFuture<'a, ()> {
        Box::pin(async move {
            if self.exists(extension.name).await? {
                Ok(())
            } else {
                Err(Failure::NoAccount)
            }
        })
    }

    fn undo<'a>(&'a self, removal: Removal<'a>) -> TargetFuture<'a, RemovalOutcome> {
        if removal.name == self.username() {
            return async { Ok(RemovalOutcome::Foreign) }.boxed();
        }
        self.change("", default_deadline(), removal, |connection, input| {
            remove(connection, input).boxed()
        })
    }

    fn set_password<'a>(&'a self, change: PasswordChange<'a>) -> TargetFuture<'a, ()> {
        self.change(
            change.password,
            default_deadline(),
            change,
            |connection, input| set_password(connection, input).boxed(),
        )
    }

    fn accepts<'a>(&'a self, name: &'a str, password: &'a str) -> TargetFuture<'a, bool> {
        operation(password, &self.settings().password, async move {
            match connect_before(default_deadline(), self.pool.source().log_in(name, password)).await {
                Ok(_) => Ok(true),
                Err(Failure::LoginRefused(_)) => Ok(false),
                Err(failure) => Err(failure),
            }
        })
    }

    fn accounts<'a>(&'a self, prefix: &'a str) -> TargetFuture<'a, Vec<ListedAccount>> {
        Box::pin(async move {
            let lines = self.read(vec!["ACL", "LIST"]).await?;
            // Each line is "user", the name, and the rules.
            let accounts = lines.iter().filter_map(|line| {
                let mut words = line.split(' ');
                let name = words.nth(1).filter(|name| name.starts_with(prefix))?.to_owned();
                let is_marked = Some(words.any(|word| word.strip_prefix('#').is_some_and(is_mark_hash)));
                Some(ListedAccount { name, is_marked })
            });
            sorted_accounts(accounts.collect())
        })
    }
}
