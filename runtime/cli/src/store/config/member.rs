//! The `NAME=HOST` and `--members-per-host` arguments of `quorate config`.

use std::str::FromStr;

use clap::Args;

/// A member on the command line: `n1=10.0.0.1`, or only an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) name: Option<String>,
    pub(super) host: String,
}

#[derive(Args, Debug)]
pub(super) struct PerHost {
    /// Number of members on each host, named NAME-1, NAME-2 and so on, which divide its memory; run one for every two
    /// cores
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=64), value_name = "N")]
    members_per_host: u8,
}

impl PerHost {
    pub(super) fn is_shared(&self) -> bool {
        self.members_per_host > 1
    }

    /// Returns the names of the members on the host that the command line calls `name`.
    pub(super) fn names(&self, name: &str) -> Vec<String> {
        if !self.is_shared() {
            return vec![name.to_owned()];
        }
        (1..=self.members_per_host).map(|number| format!("{name}-{number}")).collect()
    }
}

impl FromStr for Member {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (name, host) = text.split_once('=').map_or((None, text), |(name, host)| (Some(name.to_owned()), host));
        let bare = host.strip_circumfix('[', ']').unwrap_or(host);
        if host.is_empty() || name.as_ref().is_some_and(String::is_empty) {
            return Err("expected a name and an address, such as n1=10.0.0.1".to_owned());
        }
        // A colon is allowed only as part of an IPv6 address.
        if bare.contains(':') && bare.parse::<std::net::Ipv6Addr>().is_err() {
            return Err(
                "give the address without a port; ports are set in the generated files and can be changed there"
                    .to_owned(),
            );
        }
        Ok(Member { name, host: bare.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_parses_with_optional_name() {
        let member = |name: Option<&str>, host: &str| Member { name: name.map(str::to_owned), host: host.to_owned() };
        for (text, expected) in [
            ("n1=10.0.0.1", Some(member(Some("n1"), "10.0.0.1"))),
            ("10.0.0.1", Some(member(None, "10.0.0.1"))),
            ("db=db1.example.com", Some(member(Some("db"), "db1.example.com"))),
            ("n3=[fe80::3]", Some(member(Some("n3"), "fe80::3"))),
            ("n3=fe80::3", Some(member(Some("n3"), "fe80::3"))),
            ("n1=10.0.0.1:6379", None),
            ("n1=", None),
            ("=10.0.0.1", None),
            ("", None),
        ] {
            assert_eq!(text.parse::<Member>().ok(), expected, "{text}");
        }
    }
}
