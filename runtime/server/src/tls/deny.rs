//! The deny list: certificates that are refused although a trusted CA signed them.
//!
//! Each line is `node/NAME`, `user/NAME` or `serial=HEX`, and `#` starts a comment. A single certificate is listed by
//! its serial number, not by its fingerprint: the holder of an ECDSA certificate can change the fingerprint without
//! invalidating the signature. The serial number of a CA also revokes the certificates below it.

use std::collections::BTreeSet;

use super::certificate::{CertificateInfo, Role};
use super::errors::TlsError;
use crate::text::decode;

/// The revoked names and serial numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DenyList {
    names: BTreeSet<(Role, String)>,
    serials: BTreeSet<String>,
}

impl DenyList {
    /// Parses the contents of a deny file.
    ///
    /// # Errors
    /// Names the first invalid line. A line is never skipped, because it may be meant to revoke something.
    pub fn parse(text: &[u8]) -> Result<Self, TlsError> {
        let text = decode(text).map_err(|problem| TlsError(problem.to_owned()))?;
        let mut list = Self::default();
        for (number, line) in (1..).zip(text.split('\n').flat_map(|line| line.trim_end().split('\r'))) {
            let entry = line.split_once('#').map_or(line, |(entry, _)| entry).trim();
            if !entry.is_empty() && list.add(entry).is_none() {
                return Err(TlsError(format!("line {number}: expected node/NAME, user/NAME or serial=HEX")));
            }
        }
        Ok(list)
    }

    fn add(&mut self, entry: &str) -> Option<()> {
        if let Some(serial) = entry.strip_prefix("serial=") {
            let digits = serial.replace(':', "").to_ascii_uppercase();
            if digits.is_empty() || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
                return None;
            }
            self.serials.insert(digits.trim_start_matches('0').to_owned());
            return Some(());
        }
        let (role, name) = entry.split_once('/')?;
        let is_valid = !name.is_empty() && !name.contains(|c: char| c.is_whitespace() || c == '/' || c == ',');
        let role = Role::from_name(role).filter(|_| is_valid)?;
        self.names.insert((role, name.to_owned()));
        Some(())
    }

    /// Returns whether the list names the certificate or its holder.
    pub fn contains(&self, certificate: &CertificateInfo) -> bool {
        let mut names = self.names.iter();
        self.contains_serial(&certificate.serial)
            || certificate
                .identity
                .as_ref()
                .is_some_and(|holder| names.any(|(role, name)| *role == holder.role && *name == holder.name))
    }

    pub(super) fn contains_serial(&self, serial: &str) -> bool {
        self.serials.contains(serial.trim_start_matches('0'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::Identity;

    #[test]
    fn names_and_serial_numbers_are_denied() {
        let list = DenyList::parse(b"\xef\xbb\xbf# lost\r\nnode/n3 # stolen\r\n\r\nserial=0a:1B\r\n").unwrap();
        let is_denied = |role: Role, name: &str, serial: &str| {
            let identity = Some(Identity::new("shop", role, name));
            list.contains(&CertificateInfo { identity, serial: serial.to_owned(), expires_at: 0, is_ca: false })
        };
        assert!(is_denied(Role::Node, "n3", "1") && is_denied(Role::User, "app", "A1B"));
        assert!(!is_denied(Role::User, "n3", "1") && !is_denied(Role::Node, "n33", "A1B0"));
    }

    #[test]
    fn invalid_line_is_named() {
        for line in ["n3", "client/app", "node/", "node/n3 node/n4", "serial=", "serial=xyz", "quorate://shop/node/n3"]
        {
            let error = DenyList::parse(format!("user/a\n{line}\n").as_bytes()).unwrap_err();
            assert!(error.to_string().starts_with("line 2: expected"), "{line}: {error}");
        }
    }
}
