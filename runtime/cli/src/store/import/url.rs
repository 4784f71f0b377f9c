//! Parses the URL of a source. No error quotes it, because it may contain a password.

use percent_encoding::percent_decode_str;

const FORM: &str =
    "the source must have the form redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE], or rediss:// for TLS";

#[derive(Debug, PartialEq, Eq)]
pub(super) struct SourceUrl {
    /// `HOST:PORT`.
    pub(super) address: String,
    pub(super) uses_tls: bool,
    pub(super) user: Option<String>,
    pub(super) password: Option<Vec<u8>>,
    pub(super) database: Option<u32>,
}

impl SourceUrl {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let (scheme, rest) = text.split_once("://").ok_or(FORM)?;
        let uses_tls = match scheme {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err(FORM),
        };
        let (login, location) = rest.rsplit_once('@').unwrap_or(("", rest));
        let uri: hyper::Uri = format!("redis://{location}").parse().map_err(|_| FORM)?;
        let (authority, host) = uri.authority().zip(uri.host().filter(|host| !host.is_empty())).ok_or(FORM)?;
        if uri.query().is_some() || uri.port_u16().is_none() && authority.as_str() != host {
            return Err(FORM);
        }
        let database = Some(uri.path().trim_matches('/')).filter(|number| !number.is_empty());
        let (user, password) = login.split_once(':').map_or((login, None), |(user, password)| (user, Some(password)));
        Ok(Self {
            address: format!("{host}:{}", uri.port_u16().unwrap_or(6379)),
            uses_tls,
            user: (!user.is_empty()).then(|| percent_decode_str(user).decode_utf8_lossy().into_owned()),
            password: password.map(|password| percent_decode_str(password).collect()),
            database: database.map(str::parse).transpose().map_err(|_| FORM)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_gives_address_login_and_database() {
        let full = SourceUrl::parse("rediss://app:p@s%2Fs:@[::1]:7000/3").unwrap();
        assert_eq!((&full.address[..], full.uses_tls, full.database), ("[::1]:7000", true, Some(3)));
        assert_eq!((full.user.as_deref(), full.password.as_deref()), (Some("app"), Some(&b"p@s/s:"[..])));
        let short = SourceUrl::parse("redis://:secret@cache/").unwrap();
        assert_eq!((&short.address[..], short.user, short.database), ("cache:6379", None, None));
        for text in ["cache:6379", "http://cache", "redis://", "redis://cache:99999", "redis://a/x", "redis://a?db=1"] {
            assert_eq!(SourceUrl::parse(text), Err(FORM), "{text}");
        }
    }
}
