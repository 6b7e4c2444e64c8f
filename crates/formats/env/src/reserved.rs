//! The variables that decide which code a program runs, or whom it talks to and trusts.
//!
//! If a secret's name could set one of them, permission to write a secret would be permission to run code on every host that
//! reads its prefix. No such list is complete, because any program can define more.

use conclave_types::name::matches_glob;

/// Separated by white space. `*` matches any characters.
const RESERVED_PATTERNS: [&str; 7] = [
    // The dynamic loader and the C library
    "LD_* DYLD_* GCONV_PATH GETCONF_DIR GLIBC_TUNABLES MALLOC_* LOCPATH NLSPATH TZDIR HOSTALIASES LOCALDOMAIN
     RES_OPTIONS RESOLV_*",
    // Shells, and where programs look for other programs and for their configuration
    "PATH HOME SHELL ENV BASH_* BASHOPTS SHELLOPTS IFS CDPATH FPATH GLOBIGNORE PS0 PS1 PS2 PS3 PS4 PROMPT_COMMAND ZDOTDIR
     INPUTRC TERMINFO* TERMCAP TMPDIR XDG_* EDITOR VISUAL PAGER MANPAGER BROWSER LESSOPEN LESSCLOSE *_ASKPASS
     SSH_AUTH_SOCK GNUPGHOME KRB5_CONFIG KUBECONFIG DOCKER_HOST DOCKER_CONFIG",
    // Interpreters and runtimes
    "PYTHON* NODE_OPTIONS NODE_PATH NODE_REPL_* NODE_COMPILE_CACHE BUN_OPTIONS ELECTRON_RUN_AS_NODE PERL5* PERLLIB PERLIO*
     RUBYOPT RUBYLIB RUBYPATH RUBYSHELL GEM_HOME GEM_PATH GEMRC BUNDLE_GEMFILE BUNDLE_PATH BUNDLE_APP_CONFIG JAVA_HOME
     *JAVA_OPTIONS *JAVA_OPTS JAVA_TOOL_OPTIONS JVM_OPTS CATALINA_OPTS CLASSPATH PHPRC PHP_INI_SCAN_DIR LUA_INIT*
     LUA_PATH* LUA_CPATH* TCLLIBPATH R_PROFILE* R_ENVIRON* R_LIBS* ERL_*FLAGS ERL_LIBS ELIXIR_ERL_OPTIONS
     DOTNET_STARTUP_HOOKS DOTNET_ADDITIONAL_DEPS DOTNET_ROOT* CORECLR_* COMPLUS_* GODEBUG GTK_MODULES GIO_EXTRA_MODULES
     QT_PLUGIN_PATH",
    // The build tools and package managers through which programs are started
    "NPM_CONFIG_* YARN_RC_FILENAME YARN_YARN_PATH YARN_*REGISTRY* PIP_* UV_INDEX UV_*INDEX_URL UV_DEFAULT_INDEX UV_PYTHON*
     VIRTUAL_ENV MAVEN_OPTS GRADLE_OPTS GOFLAGS GOROOT GOTOOLCHAIN GOPROXY RUSTC RUSTC_* RUSTFLAGS CARGO_HOME
     CARGO_BUILD_* CARGO_TARGET_* CC CXX MAKEFLAGS MAKEFILES GIT_CONFIG* GIT_DIR GIT_EXEC_PATH GIT_SSH GIT_SSH_COMMAND
     GIT_EDITOR GIT_PAGER GIT_EXTERNAL_DIFF GIT_TEMPLATE_DIR AWS_CONFIG_FILE",
    // Proxies
    "*HTTP_PROXY *HTTPS_PROXY FTP_PROXY ALL_PROXY NO_PROXY GRPC_PROXY SOCKS_PROXY RSYNC_PROXY GIT_PROXY_COMMAND
     NODE_USE_ENV_PROXY CURL_HOME WGETRC",
    // CAs and TLS
    "SSL_CERT_FILE SSL_CERT_DIR *_SSL_CERT_FILE SSLKEYLOGFILE OPENSSL_* *_CA_BUNDLE NODE_EXTRA_CA_CERTS
     NODE_TLS_REJECT_UNAUTHORIZED NODE_USE_SYSTEM_CA DENO_CERT DENO_TLS_CA_STORE GIT_SSL_* CARGO_HTTP_*
     GRPC_DEFAULT_SSL_ROOTS_FILE_PATH PGSSLROOTCERT VAULT_CACERT* VAULT_CAPATH VAULT_SKIP_VERIFY",
    // Where a nested `conclave` command connects, and as whom
    "CONCLAVE_*",
];

/// Common variables that match a pattern but are harmless. Those with `LD_` are LaunchDarkly's.
const EXCEPTIONS: [&str; 9] = [
    "PYTHONUNBUFFERED",
    "PYTHONDONTWRITEBYTECODE",
    "PYTHON_ENV",
    "LD_SDK_KEY",
    "LD_MOBILE_KEY",
    "LD_CLIENT_ID",
    "LD_CLIENT_SIDE_ID",
    "LD_API_KEY",
    "LD_ACCESS_TOKEN",
];

/// Whether only an explicit option may set this variable. Case is ignored, because many programs read `https_proxy` and
/// `npm_config_registry` in either case.
pub fn is_reserved_variable(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    let mut patterns = RESERVED_PATTERNS
        .iter()
        .flat_map(|group| group.split_whitespace());
    !EXCEPTIONS.contains(&name.as_str()) && patterns.any(|pattern| matches_glob(pattern, &name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loaders_interpreters_proxies_and_ca_settings_are_reserved() {
        let names = "LD_PRELOAD LD_AUDIT PATH BASH_ENV NODE_OPTIONS PYTHONPATH PERL5OPT _JAVA_OPTIONS RUBYOPT \
                     https_proxy ALL_PROXY npm_config_script_shell SSL_CERT_FILE REQUESTS_CA_BUNDLE CONCLAVE_CA";
        for name in names.split_whitespace() {
            assert!(is_reserved_variable(name), "{name}");
        }
    }

    #[test]
    fn the_usual_settings_of_applications_are_not_reserved() {
        let names = "DATABASE_URL PORT NODE_ENV APP_ENV LDAP_PASSWORD UPLOAD_PATH NPM_TOKEN GIT_TOKEN TRUST_PROXY \
                     AWS_SECRET_ACCESS_KEY SSL_KEY PGPASSWORD PYTHONUNBUFFERED PYTHON_ENV LD_SDK_KEY";
        for name in names.split_whitespace() {
            assert!(!is_reserved_variable(name), "{name}");
        }
    }
}
