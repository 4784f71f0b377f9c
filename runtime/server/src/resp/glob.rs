//! Redis-style glob patterns: `*`, `?`, `[abc]`, `[^a-z]`, and `\` to escape the next character.

/// Returns whether `name` matches `pattern`.
pub(crate) fn matches(pattern: &[u8], name: &[u8]) -> bool {
    let (mut at, mut place) = (0, 0);
    // Backtracking point: if the pattern after the last `*` does not match, retry it one byte further into the name.
    let mut star: Option<(usize, usize)> = None;
    while place < name.len() {
        match one(&pattern[at..], name[place]) {
            _ if pattern.get(at) == Some(&b'*') => {
                star = Some((at + 1, place));
                at += 1;
            }
            Some(taken) => (at, place) = (at + taken, place + 1),
            None => {
                let Some((behind, from)) = star else { return false };
                star = Some((behind, from + 1));
                (at, place) = (behind, from + 1);
            }
        }
    }
    pattern[at..].iter().all(|&letter| letter == b'*')
}

/// Matches one byte against the start of `pattern`. Returns the number of pattern bytes consumed, or `None` on a
/// mismatch.
fn one(pattern: &[u8], letter: u8) -> Option<usize> {
    match pattern {
        [] => None,
        [b'?', ..] => Some(1),
        [b'\\', escaped, ..] => (*escaped == letter).then_some(2),
        [b'[', set @ ..] => {
            let (is_not, set) = set.strip_prefix(b"^").map_or((false, set), |set| (true, set));
            // An unterminated set extends to the end of the pattern.
            let end = set.iter().position(|&letter| letter == b']').unwrap_or(set.len());
            let taken = (1 + usize::from(is_not) + end + 1).min(pattern.len());
            (is_in(&set[..end], letter) != is_not).then_some(taken)
        }
        [same, ..] => (*same == letter).then_some(1),
    }
}

fn is_in(mut set: &[u8], letter: u8) -> bool {
    loop {
        set = match set {
            [] => return false,
            [from, b'-', to, rest @ ..] if (*from.min(to)..=*from.max(to)).contains(&letter) => {
                return rest.len() < set.len();
            }
            [_, b'-', _, rest @ ..] => rest,
            [b'\\', one, rest @ ..] | [one, rest @ ..] if *one == letter => return rest.len() < set.len(),
            [_, rest @ ..] => rest,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_to_redis() {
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
