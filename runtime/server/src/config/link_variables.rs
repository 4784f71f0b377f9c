//! Recognizes the environment variables that Kubernetes and Docker set for each service or linked container.
//!
//! They start with the name of the service, so `quorate` or `quorate-admin` gives them the prefix of the
//! configuration keys.

/// Returns whether a variable has one of these forms. `path` is its name in lower case, without `quorate_`.
///
/// | name ends with | example value |
/// |---|---|
/// | `SERVICE_HOST`, `SERVICE_PORT`, `SERVICE_PORT_name` | `10.0.0.1`, `6379` |
/// | `PORT` | `tcp://10.0.0.1:6379` |
/// | `PORT_number_protocol`, with any suffix | `tcp` |
/// | `NAME`, `ENV_variable` (Docker) | `/web/quorate` |
pub(super) fn is_link_variable(path: &str, value: &str) -> bool {
    let is_protocol = |word: &str| ["tcp", "udp", "sctp"].contains(&word);
    let words: Vec<&str> = path.split('_').collect();
    (0..words.len()).any(|at| match words[at..] {
        ["service", "host"] | ["service", "port", ..] | ["env", _, ..] => true,
        ["port"] => value.split_once("://").is_some_and(|(scheme, _)| is_protocol(scheme)),
        ["port", number, protocol, ..] => number.parse::<u16>().is_ok() && is_protocol(protocol),
        ["name"] => value.starts_with('/'),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, Problems};

    fn load(name: &str, value: &str) -> Result<Config, Problems> {
        Config::load(None, [(name.to_owned(), value.to_owned())], &[])
    }

    #[test]
    fn link_variables_change_nothing() {
        for service in ["QUORATE", "QUORATE_HEADLESS", "QUORATE_0", "QUORATE_ADMIN", "QUORATE_REDIS", "QUORATE_NODE_1"]
        {
            for (suffix, value) in [
                ("SERVICE_HOST", "10.0.0.1"),
                ("SERVICE_PORT", "6379"),
                ("SERVICE_PORT_CLUSTER_CLIENT", "6380"),
                ("PORT", "tcp://10.0.0.1:6379"),
                ("PORT_6379_TCP", "tcp://10.0.0.1:6379"),
                ("PORT_6379_TCP_ADDR", "10.0.0.1"),
                ("PORT_53_UDP_PROTO", "udp"),
                ("NAME", "/web/quorate"),
                ("ENV_QUORATE_LOG_LEVEL", "debug"),
            ] {
                assert_eq!(load(&format!("{service}_{suffix}"), value), Ok(Config::default()), "{service}_{suffix}");
            }
        }
    }

    #[test]
    fn keys_and_mistakes_are_not_taken_for_link_variables() {
        assert_eq!(load("QUORATE_CLUSTER_NAME", "/shop").unwrap().sections.cluster.name, "/shop");
        assert!(load("QUORATE_ADMIN_PORT", "7401").unwrap_err().to_string().contains("unknown key admin.port"));
        assert!(load("QUORATE_PORT", "6379").unwrap().warnings[0].contains("is ignored"));
    }
}
