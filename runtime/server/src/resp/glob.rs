//! Redis-style glob patterns: `*`, `?`, `[abc]`, `[^a-z]`, and `\` to escape the next character.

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

/// Matches one byte against the start of `pattern`. Returns the number of pattern bytes consumed, or `None` on a
/// mismatch.
fn match_one(pattern: &[u8], byte: u8) -> Option<usize> {
    match pattern {
        [] => None,
        [b'?', ..] => Some(1),
        [b'\\', escaped, ..] => (*escaped == byte).then_some(2),
        [b'[', set @ ..] => {
            let (is_negated, set) = set.strip_prefix(b"^").map_or((false, set), |set| (true, set));
            // An unterminated set extends to the end of the pattern.
            let end = set.iter().position(|&byte| byte == b']').unwrap_or(set.len());
            let consumed = (1 + usize::from(is_negated) + end + 1).min(pattern.len());
            (set_contains(&set[..end], byte) != is_negated).then_some(consumed)
        }
        [literal, ..] => (*literal == byte).then_some(1),
    }
}

fn set_contains(mut set: &[u8], byte: u8) -> bool {
    loop {
        set = match set {
            [] => return false,
            [from, b'-', to, rest @ ..] if (*from.min(to)..=*from.max(to)).contains(&byte) => {
                return rest.len() < set.len();
            }
            [_, b'-', _, rest @ ..] => rest,
            [b'\\', literal, rest @ ..] | [literal, rest @ ..] if *literal == byte => return rest.len() < set.len(),
            [_, rest @ ..] => rest,
        }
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
