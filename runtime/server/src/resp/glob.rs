//! Redis-style glob patterns: `*`, `?`, `[abc]`, `[^a-z]`, and `\` to escape the next character.

use bytes::Bytes;

/// Returns whether `name` matches `pattern`.
pub(crate) fn matches(pattern: &[u8], name: &[u8]) -> bool {
    let (mut pattern_at, mut name_at) = (0, 0);
    // Backtracking point: if the pattern after the last `*` does not match, retry it one byte further into the name.
    let mut star: Option<(usize, usize)> = None;
    while name_at < name.len() {
        match match_one(&pattern[pattern_at..], name[name_at]) {
            _ if pattern.get(pattern_at) == Some(&b'*') => {
                star = Some((pattern_at + 1, name_at));
                pattern_at += 1;
            }
            Some(consumed) => (pattern_at, name_at) = (pattern_at + consumed, name_at + 1),
            None => {
                let Some((after_star, from)) = star else { return false };
                star = Some((after_star, from + 1));
                (pattern_at, name_at) = (after_star, from + 1);
            }
        }
    }
    pattern[pattern_at..].iter().all(|&byte| byte == b'*')
}

/// Returns the bytes with which every name that matches `pattern` starts.
pub(crate) fn literal_prefix(pattern: &Bytes) -> Bytes {
    pattern.slice(..pattern.iter().position(|byte| b"*?[\\".contains(byte)).unwrap_or(pattern.len()))
}

/// Matches one byte against the start of `pattern`. Returns the number of pattern bytes consumed, or `None` on a
/// mismatch.
fn match_one(pattern: &[u8], byte: u8) -> Option<usize> {
    match pattern {
        [] => None,
        [b'?', ..] => Some(1),
        [b'\\', escaped, ..] => (*escaped == byte).then_some(2),
        [b'[', set @ ..] => {
            let (is_negated, set) = set.strip_prefix(b"^").map_or((false, set), |set| (true, set));
            let (is_member, rest) = match_set(set, byte);
            (is_member != is_negated).then_some(pattern.len() - rest.len())
        }
        [literal, ..] => (*literal == byte).then_some(1),
    }
}

/// Returns whether a set contains `byte`, and the pattern after the set. As in Redis, `]` can be the end of a range, and
/// an unterminated set extends to the end of the pattern.
fn match_set(mut set: &[u8], byte: u8) -> (bool, &[u8]) {
    let mut is_member = false;
    loop {
        let (from, to, rest) = match set {
            [] => return (is_member, set),
            [b']', rest @ ..] => return (is_member, rest),
            [b'\\', escaped, rest @ ..] => (escaped, escaped, rest),
            [from, b'-', to, rest @ ..] => (from.min(to), from.max(to), rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        is_member |= (from..=to).contains(&&byte);
        set = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, name, expected) in [
            ("save", "save", true),
            ("save", "saved", false),
            ("*", "", true),
            ("*", "save", true),
            ("max*", "maxmemory", true),
            ("*memory", "maxmemory", true),
            ("m*m*y", "maxmemory", true),
            ("m*z*y", "maxmemory", false),
            ("maxmemory*y", "maxmemory", false),
            ("", "save", false),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h[ae]llo", "hallo", true),
            ("h[ae]llo", "hillo", false),
            ("h[^e]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-c]llo", "hbllo", true),
            ("h[c-a]llo", "hdllo", false),
            ("h\\*llo", "h*llo", true),
            ("h\\*llo", "hallo", false),
            ("a*b*c", "aXbYbZc", true),
            ("[ab", "b", true),
            ("user:*:cart", "user:42:cart", true),
        ] {
            assert_eq!(matches(pattern.as_bytes(), name.as_bytes()), expected, "{pattern} {name}");
        }
    }
}
