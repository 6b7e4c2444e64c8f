//! Generates the names of database users from a connection's `username_template`.

use conclave_database_driver::Driver;
use conclave_name_template::NameTemplate;
use conclave_vault::errors::VaultError;

const FIELD: &str = "username_template";
const DISPLAY_NAME: &str = "DisplayName";
const ROLE_NAME: &str = "RoleName";

/// Parses a template. An empty one selects the driver's.
pub(crate) fn parse_template(driver: &dyn Driver, source: &str) -> Result<NameTemplate, VaultError> {
    let source = match source {
        "" => driver.descriptor().default_username_template,
        source => source,
    };
    NameTemplate::parse(source, &[DISPLAY_NAME, ROLE_NAME]).map_err(|error| VaultError::field(FIELD, error))
}

/// A name for a user of this role, for a token with this display name.
pub(crate) fn generate(
    driver: &dyn Driver,
    template: &NameTemplate,
    display_name: &str,
    role: &str,
) -> Result<String, VaultError> {
    // Display names come from logins. Someone named O'Brien must get a user too, and must not be able to write SQL.
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "_-.@".contains(character);
    let display_name = display_name.replace(|character| !is_plain(character), "-");
    let name = template.render(&[(DISPLAY_NAME, &display_name), (ROLE_NAME, role)]);
    let name = name.map_err(|error| VaultError::field(FIELD, error))?;
    driver
        .check_name(&name)
        .map_err(|error| VaultError::field(FIELD, error))?;
    Ok(name)
}

/// The text with which all of a template's names start. It can be empty.
pub(crate) fn prefix(template: &NameTemplate) -> Result<String, VaultError> {
    template
        .prefix(&[])
        .map_err(|error| VaultError::field(FIELD, error))
}
