//! `If-Match` and `If-None-Match`, as RFC 9110 section 13 defines them. A key's entity tag is its version.

use axum::http::{HeaderMap, HeaderName, header};
use headers::{ETag, HeaderMapExt, IfMatch, IfNoneMatch};
use quorate_core::types::chain_update::Condition;
use quorate_core::types::version::Version;

use crate::service::ServiceError;

#[derive(Debug)]
pub(super) struct Preconditions {
    if_match: Option<IfMatch>,
    if_none_match: Option<IfNoneMatch>,
}

/// The header that is false.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failed {
    IfMatch,
    IfNoneMatch,
}

pub(super) fn entity_tag(version: Version) -> String {
    format!("\"{version}\"")
}

impl Preconditions {
    pub(super) fn parse(headers: &HeaderMap) -> Result<Self, ServiceError> {
        // The library skips what it cannot parse, which would turn a tag without quotes into a false `If-Match` and a
        // true `If-None-Match`.
        let is_valid = |name: HeaderName| {
            let is_allowed = |text: &str| text == "*" || is_tag_list(text);
            headers.get_all(name).iter().all(|value| value.to_str().is_ok_and(|text| is_allowed(text.trim())))
        };
        if !is_valid(header::IF_MATCH) || !is_valid(header::IF_NONE_MATCH) {
            let message =
                "If-Match and If-None-Match take * or a list of ETags, each with its quotes; nothing was done";
            return Err(ServiceError::invalid(message));
        }
        let is_present = |name: HeaderName| headers.contains_key(name);
        Ok(Self {
            if_match: headers.typed_get().filter(|_| is_present(header::IF_MATCH)),
            if_none_match: headers.typed_get().filter(|_| is_present(header::IF_NONE_MATCH)),
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.if_match.is_none() && self.if_none_match.is_none()
    }

    /// Returns the equivalent condition if there is one that needs no read of the key.
    pub(super) fn as_condition(&self) -> Option<Condition> {
        match (&self.if_match, &self.if_none_match) {
            (Some(if_match), None) if if_match.is_any() => Some(Condition::Present),
            (None, Some(if_none_match)) if *if_none_match == IfNoneMatch::any() => Some(Condition::Absent),
            _ => None,
        }
    }

    /// Evaluates the headers for a key whose value has the version `current`, or which has no value.
    pub(super) fn evaluate(&self, current: Option<Version>) -> Result<(), Failed> {
        let tag: Option<ETag> =
            current.map(|version| entity_tag(version).parse().expect("a version has no quotes or spaces"));
        if self.if_match.as_ref().is_some_and(|header| !tag.as_ref().is_some_and(|tag| header.precondition_passes(tag)))
        {
            return Err(Failed::IfMatch);
        }
        match self.if_none_match.as_ref().zip(tag) {
            Some((header, tag)) if !header.precondition_passes(&tag) => Err(Failed::IfNoneMatch),
            Some(_) | None => Ok(()),
        }
    }
}

/// Returns whether `text` is a comma-separated list of at least one entity tag. A tag may itself contain commas.
fn is_tag_list(text: &str) -> bool {
    const SEPARATORS: [char; 3] = [',', ' ', '\t'];
    let mut rest = text.trim_start_matches(SEPARATORS);
    loop {
        let opened = rest.trim_prefix("W/").strip_prefix('"');
        let Some((tag, after)) = opened.and_then(|opened| opened.split_once('"')) else { return false };
        rest = after.trim_start_matches(SEPARATORS);
        if !tag.bytes().all(|byte| byte.is_ascii_graphic()) {
            return false;
        } else if rest.is_empty() {
            return true;
        } else if !after.trim_start().starts_with(',') {
            return false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lists_of_entity_tags_are_accepted() {
        for text in [r#""a""#, r#""""#, r#"W/"a,b" , "c""#, r#","a",,"b","#] {
            assert!(is_tag_list(text), "{text}");
        }
        for text in ["", ",", "a", r#""a"#, r#""a b""#, r#""a" "b""#, r#""a", b"#, r#"W/"a, "b""#, r#"w/"a""#] {
            assert!(!is_tag_list(text), "{text}");
        }
    }

    #[test]
    fn if_match_compares_strongly_and_if_none_match_weakly() {
        let version: Version = "7.n1.i2.3".parse().unwrap();
        let (fails_match, fails_none_match) = (Err(Failed::IfMatch), Err(Failed::IfNoneMatch));
        for (if_match, if_none_match, with_value, without_value) in [
            (None, None, Ok(()), Ok(())),
            (Some("*"), None, Ok(()), fails_match),
            (Some(r#""x", "7.n1.i2.3""#), None, Ok(()), fails_match),
            (Some(r#"W/"7.n1.i2.3""#), None, fails_match, fails_match),
            (None, Some("*"), fails_none_match, Ok(())),
            (None, Some(r#""x", W/"7.n1.i2.3""#), fails_none_match, Ok(())),
            (None, Some(r#""x""#), Ok(()), Ok(())),
            (Some(r#""x""#), Some("*"), fails_match, fails_match),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in [(header::IF_MATCH, if_match), (header::IF_NONE_MATCH, if_none_match)] {
                value.map(|value| headers.insert(name, value.parse().unwrap()));
            }
            let preconditions = Preconditions::parse(&headers).unwrap();
            let results = (preconditions.evaluate(Some(version)), preconditions.evaluate(None));
            assert_eq!(results, (with_value, without_value), "{if_match:?} {if_none_match:?}");
        }
    }
}
