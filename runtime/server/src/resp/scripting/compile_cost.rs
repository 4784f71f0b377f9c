//! Estimates the work of Lua's compiler, which cannot be interrupted.
//!
//! The compiler links the jumps that have no target yet into lists, and walks a whole list to append to it. Its time is
//! therefore quadratic in the `and`s and `or`s of one expression, the `elseif`s of one `if`, and the `break`s of one
//! loop. This module adds up those walks from the tokens alone, so a long script of ordinary statements costs almost
//! nothing.

use memchr::memmem;

/// The cost of one list of 20,000 jumps, which takes under a second.
const COST_MAX: u64 = 20_000 * 20_000 / 2;

/// A block, or a pair of brackets.
#[derive(Clone, Copy, Debug, Default)]
struct Scope {
    /// The `and`s and `or`s of the current expression.
    operators: u32,
    /// The number of jumps before the scope, and before the innermost loop. Any later one can end up in the list of the
    /// `elseif`s or the `break`s.
    start: u32,
    loop_start: u32,
    awaits_do: bool,
}

/// Returns whether compiling `source` could take too long. The compiler stops at a syntax error, so the count need not
/// be right after one.
pub(super) fn is_excessive(mut source: &[u8]) -> bool {
    let (mut scope, mut outer) = (Scope::default(), Vec::new());
    let (mut cost, mut jumps) = (0, 0);
    while !source.is_empty() {
        let token;
        (token, source) = source.split_at(token_length(source).min(source.len()));
        match token {
            b"and" | b"or" => {
                cost += u64::from(scope.operators);
                scope.operators += 1;
            }
            b"elseif" => cost += u64::from(jumps - scope.start),
            b"break" => cost += u64::from(jumps - scope.loop_start),
            b"," | b"=" | b";" | b"then" => scope.operators = 0,
            b"do" if scope.awaits_do => scope.awaits_do = false,
            b"while" | b"for" | b"repeat" => {
                outer.push(scope);
                scope = Scope { operators: 0, start: jumps, loop_start: jumps, awaits_do: token != b"repeat" };
            }
            b"(" | b"[" | b"{" | b"function" | b"if" | b"do" => {
                outer.push(scope);
                scope = Scope { operators: 0, start: jumps, awaits_do: false, ..scope };
            }
            b")" | b"]" | b"}" | b"end" | b"until" => {
                // An expression in parentheses passes its list on.
                let inherited = if token == b")" { scope.operators } else { 0 };
                scope = outer.pop().unwrap_or_default();
                scope.operators += inherited;
            }
            _ => {}
        }
        jumps += u32::from(matches!(token, b"and" | b"or" | b"elseif" | b"else" | b"break"));
    }
    cost > COST_MAX
}

/// Returns the length of the first token, comment or other character. It may exceed that of an invalid text.
fn token_length(text: &[u8]) -> usize {
    match text {
        [b'-', b'-', comment @ ..] => {
            let line = || memchr::memchr2(b'\n', b'\r', comment).unwrap_or(comment.len());
            2 + long_bracket_length(comment).unwrap_or_else(line)
        }
        [b'[', ..] => long_bracket_length(text).unwrap_or(1),
        [quote @ (b'"' | b'\''), ..] => {
            let mut at = 1;
            while let Some(byte) = text.get(at).filter(|byte| *byte != quote) {
                at += if *byte == b'\\' { 2 } else { 1 };
            }
            at + 1
        }
        [b'=' | b'~' | b'<' | b'>', b'=', ..] => 2,
        _ => text.iter().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_').count().max(1),
    }
}

/// Returns the length of a leading `[[...]]` or `[==[...]==]`.
fn long_bracket_length(text: &[u8]) -> Option<usize> {
    let level = text.strip_prefix(b"[")?.iter().take_while(|byte| **byte == b'=').count();
    let body = text[1 + level..].strip_prefix(b"[")?;
    let closing = [b"]", &text[1..=level], b"]"].concat();
    Some(memmem::find(body, &closing).map_or(text.len(), |at| at + 2 * closing.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_lists_of_jumps_are_excessive() {
        for (start, part, end, is_list) in [
            ("x = a", " or a", "", true),
            ("x = a", " and a ~= f(1, 2)", "", true),
            ("x = a", " or function() local b = 1 end or {c = 1} or '=' --,\n", "", true),
            ("--[==[ ]] ' ]==] x = '\\'' .. [[\"]]", " or a", "", true),
            ("if a then", " if b then end elseif a then", " end", true),
            ("while a do", " if a then break end", " end", true),
            ("repeat", " do break end", " until a", true),
            ("", " for a = 1, 2 do if a then break end end", "", false),
            ("", " x = a or b and c", "", false),
            ("", " if a or b then elseif c then end", "", false),
            ("x = {", "a or b,", "}", false),
            ("x = '", " or break", "'", false),
            ("--[=[\n", " ]] or", "]=]", false),
            ("x = a", " + order", "", false),
        ] {
            let source = format!("{start}{}{end}", part.repeat(20_001));
            assert_eq!(is_excessive(source.as_bytes()), is_list, "{part}");
        }
        assert!(!is_excessive(format!("x = a{}", " or a".repeat(20_000)).as_bytes()));
        let nested = format!("x = {}a{}", "(".repeat(30), format!("{})", " or a".repeat(1_000)).repeat(30));
        assert!(is_excessive(nested.as_bytes()));
    }
}
