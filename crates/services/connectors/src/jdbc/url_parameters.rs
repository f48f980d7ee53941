//! The parameters of a JDBC URL. Each is applied, refused, or logged as having no effect.

use connect::{Error, Result};

use crate::common::jdbc_url::Address;

const POSTGRES: &[&str] = &[
    "user",
    "password",
    "applicationname",
    "currentschema",
    "options",
    "targetservertype",
    "ssl",
    "sslmode",
    "sslrootcert",
    "sslcert",
    "sslkey",
];
const MYSQL: &[&str] = &[
    "user",
    "password",
    "sessionvariables",
    "initsql",
    "yearisdatetype",
    "zerodatetimebehavior",
    "sslmode",
    "usessl",
    "requiressl",
    "verifyservercertificate",
];

/// Unsupported parameters that protect data or decide where it goes. Each is refused, unless it has one of the listed
/// values, which ask for what happens anyway.
const GUARDS: &[(&str, &[&str])] = &[
    ("socketfactory", &[]),
    ("socksproxyhost", &[]),
    ("localsocket", &[]),
    ("channelbinding", &["disable", "prefer"]),
    ("gssencmode", &["disable", "allow", "prefer"]),
    // SQLite
    ("cipher", &[]),
    ("key", &[]),
];

/// Fails for a parameter that must not be ignored, and returns the other parameters that have no effect.
pub(super) fn check(address: &Address) -> Result<Vec<&str>> {
    let is_applied = |name: &str| match &*address.kind {
        "postgresql" => POSTGRES.contains(&name),
        "sqlite" => super::sqlite::PRAGMAS.contains(&name),
        _ => MYSQL.contains(&name) || super::mysql::is_store_parameter(name),
    };
    for (name, harmless) in GUARDS {
        if address
            .parameters
            .get(*name)
            .is_some_and(|value| !harmless.contains(&&*value.to_ascii_lowercase()))
        {
            return Err(Error::config(format!(
                "the parameter {name} of connection.url is not supported, and ignoring it could expose or change data: remove it"
            )));
        }
    }
    Ok(address.parameters.keys().map(String::as_str).filter(|name| !is_applied(name)).collect())
}

/// Returns the statements of MySQL's `sessionVariables` and MariaDB's `initSql`.
pub(super) fn session_statements(address: &Address) -> Vec<String> {
    let parameter = |name: &str| address.parameters.get(name).filter(|value| !value.trim().is_empty());
    let mut quote = None;
    // Outside quotes, a semicolon separates variables too, but SET needs commas.
    let separated = |letter: char| {
        if matches!(letter, '\'' | '"') && quote.take_if(|open| *open == letter).is_none() {
            quote.get_or_insert(letter);
        }
        if letter == ';' && quote.is_none() { ',' } else { letter }
    };

    let variables = parameter("sessionvariables")
        .map(|list| format!("SET {}", list.trim_end_matches(';').chars().map(separated).collect::<String>()));
    let statements: Vec<_> = variables.into_iter().chain(parameter("initsql").cloned()).collect();
    if statements.iter().any(|sql| sql.to_ascii_lowercase().contains("time_zone")) {
        tracing::warn!(
            "time_zone in connection.url has no effect: use db.timezone, or Debezium's use.time.zone"
        );
    }
    statements
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parameter_is_applied_refused_or_reported() {
        let url = |query: &str| format!("jdbc:mysql://h/d?{query}").parse::<Address>().unwrap();
        assert_eq!(check(&url("useSSL=false&keyStore=x&cachePrepStmts=true")).unwrap(), ["cacheprepstmts"]);
        assert!(check(&url("socksProxyHost=p")).is_err());
        assert_eq!(session_statements(&url("sessionVariables=@a='x;y';b=1;")), ["SET @a='x;y',b=1"]);
        assert_eq!(check(&url("queryInterceptors=a")).unwrap(), ["queryinterceptors"]);
    }
}
