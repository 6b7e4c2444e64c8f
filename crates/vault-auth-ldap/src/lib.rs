//! The LDAP auth method.
