//! The statements of the read-only and read-write roles.
//!
//! In PostgreSQL, the privileges belong to a group for each kind of access, and a user is only a member. A user's sessions act
//! as the group, so the group owns what they create, and it outlasts the user. Each issue grants the group what it lacks. Only
//! the first fails if the administrator may not do that, because a new table must not keep applications from starting.

use super::url::{DatabaseUrl, Product};
use conclave_proto::tasks::database::DatabaseAccess;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

const POSTGRES_GRANTS: &str = include_str!("postgres_grants.sql");

/// The fields of a role that hold statements.
pub(super) fn statements(name: &str, url: &DatabaseUrl, schemas: &[String], access: DatabaseAccess) -> Value {
    let (creation, revocation) = match url.product {
        Product::Postgres => postgres(name, &url.database, schemas, access),
        Product::MySql => (mysql(&url.database, access), Vec::new()),
        Product::Redis => (vec![redis(access)], Vec::new()),
    };
    json!({"creation_statements": creation, "revocation_statements": revocation})
}

fn postgres(
    name: &str,
    database: &str,
    schemas: &[String],
    access: DatabaseAccess,
) -> (Vec<String>, Vec<String>) {
    // Groups belong to the whole server, so those with different privileges need different names.
    let digest = Sha256::digest(format!("{name} {database} {}", schemas.join(" ")));
    let stem = format!("conclave_{name:.30}_{}", hex::encode(&digest[..6]));
    let (suffix, on_schemas, on_tables, on_sequences) = match access {
        DatabaseAccess::ReadOnly => ("read", "USAGE", "SELECT", "SELECT"),
        DatabaseAccess::ReadWrite => (
            "write",
            "USAGE,CREATE",
            "SELECT,INSERT,UPDATE,DELETE",
            "SELECT,USAGE,UPDATE",
        ),
    };
    let group = format!("{stem}_{suffix}");
    let quoted_schemas: Vec<String> = schemas.iter().map(|schema| format!("\"{schema}\"")).collect();
    let grants = POSTGRES_GRANTS
        .trim_end()
        .replace("<group>", &group)
        .replace("<writers>", &format!("{stem}_write"))
        .replace("<schemas>", &quoted_schemas.join(","))
        .replace("<schema privileges>", on_schemas)
        .replace("<table privileges>", on_tables)
        .replace("<sequence privileges>", on_sequences);
    let (user, password, expiration) = ("\"{{name}}\"", "'{{password}}'", "'{{expiration}}'");
    let creation = vec![
        grants,
        format!("CREATE ROLE {user} LOGIN PASSWORD {password} VALID UNTIL {expiration} IN ROLE \"{group}\""),
        format!("ALTER ROLE {user} SET role = '{group}'"),
    ];
    // After `SET ROLE NONE` a user owns what it creates. Once that is reassigned, DROP OWNED removes only privileges.
    let revocation = vec![
        // An administrator that is no superuser needs the membership for that.
        format!("GRANT {user} TO CURRENT_USER"),
        format!("REASSIGN OWNED BY {user} TO \"{group}\""),
        format!("DROP OWNED BY {user}"),
        format!("DROP ROLE {user}"),
    ];
    (creation, revocation)
}

/// Views, triggers and routines are left out, because they stop working when the user that defined them is dropped.
fn mysql(database: &str, access: DatabaseAccess) -> Vec<String> {
    let privileges = match access {
        DatabaseAccess::ReadOnly => "SELECT, SHOW VIEW",
        DatabaseAccess::ReadWrite => {
            "SELECT, SHOW VIEW, INSERT, UPDATE, DELETE, EXECUTE, CREATE, ALTER, DROP, INDEX, REFERENCES, \
             CREATE TEMPORARY TABLES, LOCK TABLES"
        }
    };
    // In a grant, `_` matches any character.
    let (user, database) = ("'{{name}}'@'%'", database.replace('_', r"\_"));
    vec![
        format!("CREATE USER {user} IDENTIFIED BY '{{{{password}}}}'"),
        format!("GRANT {privileges} ON `{database}`.* TO {user}"),
    ]
}

/// INFO counts as dangerous, but common clients send it when they connect.
fn redis(access: DatabaseAccess) -> String {
    let rules: &[&str] = match access {
        DatabaseAccess::ReadOnly => &["~*", "+@read"],
        DatabaseAccess::ReadWrite => &["~*", "&*", "+@read", "+@write", "+@pubsub", "+@scripting"],
    };
    json!([rules, &["+@connection", "+@transaction", "-@dangerous", "+info"]].concat()).to_string()
}
