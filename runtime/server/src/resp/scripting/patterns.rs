//! Lua 5.1 string patterns, as section 5.4.1 of its manual defines them, with a limit on the steps of a search.
//!
//! Lua's own matcher cannot be interrupted. A short pattern can make it backtrack for hours, and a long one overflows
//! its stack.

use std::ops::Range;

const CAPTURES_MAX: usize = 32;
/// Maximum number of captures and repetitions in a pattern. Each is one level of recursion.
const DEPTH_MAX: usize = 200;

type PatternResult<T> = Result<T, &'static str>;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Match {
    pub(super) range: Range<usize>,
    pub(super) captures: Vec<Capture>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Capture {
    Position(usize),
    Text(Range<usize>),
}

struct Matcher<'a> {
    text: &'a [u8],
    pattern: &'a [u8],
    /// The start of each capture, and its result once it is closed.
    captures: Vec<(usize, Option<Capture>)>,
    steps_left: &'a mut u64,
}

/// Finds the first match that starts at or after `from`. With the `syntax` "plain", the pattern is literal text; with
/// "anchors", a leading `^` allows a match only at `from`. If no step is left afterwards, the result is meaningless.
pub(super) fn search(
    text: &[u8],
    pattern: &[u8],
    from: usize,
    syntax: &str,
    steps_left: &mut u64,
) -> PatternResult<Option<Match>> {
    if syntax == "plain" {
        let start = text.get(from..).and_then(|rest| memchr::memmem::find(rest, pattern)).map(|at| from + at);
        return Ok(start.map(|start| Match { range: start..start + pattern.len(), captures: Vec::new() }));
    }
    let is_anchored = syntax == "anchors" && pattern.starts_with(b"^");
    let mut matcher = Matcher { text, pattern, captures: Vec::new(), steps_left };
    for start in (from..=text.len()).take(if is_anchored { 1 } else { usize::MAX }) {
        if let Some(end) = matcher.match_at(start, usize::from(is_anchored), 0)? {
            let captures = matcher.captures.into_iter().map(|(_, capture)| capture.ok_or("unfinished capture"));
            return Ok(Some(Match { range: start..end, captures: captures.collect::<Result<_, _>>()? }));
        }
    }
    Ok(None)
}

impl Matcher<'_> {
    /// Matches the pattern from `item` on against the text from `at` on. Returns the end of the match.
    fn match_at(&mut self, mut at: usize, mut item: usize, depth: usize) -> PatternResult<Option<usize>> {
        if depth > DEPTH_MAX {
            return Err("pattern too complex");
        }
        loop {
            self.charge(1)?;
            let (end, next) = match self.pattern[item..] {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(', b')', ..] => return self.open_capture(at, item + 2, depth, Some(Capture::Position(at))),
                [b'(', ..] => return self.open_capture(at, item + 1, depth, None),
                [b')', ..] => return self.close_capture(at, item + 1, depth),
                [b'%', b'b', open, close, ..] => (self.balanced(at, open, close)?, item + 4),
                [b'%', b'b', ..] => return Err("unbalanced pattern"),
                [b'%', b'f', b'[', ..] => {
                    let set = item + 2..self.class_end(item + 2)?;
                    let byte = |at: Option<usize>| at.and_then(|at| self.text.get(at)).copied().unwrap_or(0);
                    let [was_in, is_in] = [at.checked_sub(1), Some(at)].map(|at| self.is_in(&set, byte(at)));
                    ((is_in && !was_in).then_some(at), set.end)
                }
                [b'%', b'f', ..] => return Err("missing '[' after '%f' in pattern"),
                [b'%', digit @ b'0'..=b'9', ..] => (self.back_reference(at, digit)?, item + 2),
                _ => {
                    let class = item..self.class_end(item)?;
                    if let Some(&repetition @ (b'?' | b'*' | b'+' | b'-')) = self.pattern.get(class.end) {
                        return self.repeat(at, class, repetition, depth);
                    }
                    (self.text.get(at).is_some_and(|byte| self.is_in(&class, *byte)).then_some(at + 1), class.end)
                }
            };
            let Some(end) = end else { return Ok(None) };
            (at, item) = (end, next);
        }
    }

    fn repeat(&mut self, at: usize, class: Range<usize>, repetition: u8, depth: usize) -> PatternResult<Option<usize>> {
        let (mut end, is_lazy) = (at, repetition == b'-');
        let limit = if repetition == b'?' { self.text.len().min(at + 1) } else { self.text.len() };
        loop {
            self.charge(class.len())?;
            if is_lazy && let Some(found) = self.match_at(end, class.end + 1, depth + 1)? {
                return Ok(Some(found));
            }
            if end == limit || !self.is_in(&class, self.text[end]) {
                break;
            }
            end += 1;
        }
        for end in (at + usize::from(repetition == b'+')..=end).rev().take_while(|_| !is_lazy) {
            if let Some(found) = self.match_at(end, class.end + 1, depth + 1)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn open_capture(
        &mut self,
        at: usize,
        item: usize,
        depth: usize,
        capture: Option<Capture>,
    ) -> PatternResult<Option<usize>> {
        if self.captures.len() == CAPTURES_MAX {
            return Err("too many captures");
        }
        self.captures.push((at, capture));
        let found = self.match_at(at, item, depth + 1)?;
        if found.is_none() {
            self.captures.pop();
        }
        Ok(found)
    }

    fn close_capture(&mut self, at: usize, item: usize, depth: usize) -> PatternResult<Option<usize>> {
        let open = self.captures.iter().rposition(|(_, capture)| capture.is_none()).ok_or("invalid pattern capture")?;
        self.captures[open].1 = Some(Capture::Text(self.captures[open].0..at));
        let found = self.match_at(at, item, depth + 1)?;
        if found.is_none() {
            self.captures[open].1 = None;
        }
        Ok(found)
    }

    fn back_reference(&mut self, at: usize, digit: u8) -> PatternResult<Option<usize>> {
        let capture = digit.checked_sub(b'1').and_then(|index| self.captures.get(usize::from(index))?.1.clone());
        let Capture::Text(range) = capture.ok_or("invalid capture index")? else { return Ok(None) };
        self.charge(range.len())?;
        Ok(self.text[at..].starts_with(&self.text[range.clone()]).then_some(at + range.len()))
    }

    fn balanced(&mut self, at: usize, open: u8, close: u8) -> PatternResult<Option<usize>> {
        if self.text.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut unclosed = 1;
        for end in at + 1..self.text.len() {
            self.charge(1)?;
            unclosed += if self.text[end] == close { -1 } else { i32::from(self.text[end] == open) };
            if unclosed == 0 {
                return Ok(Some(end + 1));
            }
        }
        Ok(None)
    }

    /// Returns the end of the character class that starts at `item`.
    fn class_end(&mut self, item: usize) -> PatternResult<usize> {
        let mut at = match self.pattern[item..] {
            [b'%'] => return Err("malformed pattern (ends with '%')"),
            [b'%', ..] => return Ok(item + 2),
            [b'[', b'^', ..] => item + 2,
            [b'[', ..] => item + 1,
            _ => return Ok(item + 1),
        };
        // The first character of a set may be `]`.
        loop {
            self.charge(1)?;
            at += if *self.pattern.get(at).ok_or("malformed pattern (missing ']')")? == b'%' { 2 } else { 1 };
            if self.pattern.get(at) == Some(&b']') {
                return Ok(at + 1);
            }
        }
    }

    fn is_in(&self, class: &Range<usize>, byte: u8) -> bool {
        match &self.pattern[class.clone()] {
            [b'.'] => true,
            [b'%', name] => is_in_named_class(*name, byte),
            [b'[', b'^', set @ .., b']'] => !is_in_set(set, byte),
            [b'[', set @ .., b']'] => is_in_set(set, byte),
            literal => literal == [byte],
        }
    }

    fn charge(&mut self, steps: usize) -> PatternResult<()> {
        *self.steps_left = self.steps_left.saturating_sub(steps as u64);
        if *self.steps_left == 0 { Err("no steps are left") } else { Ok(()) }
    }
}

fn is_in_set(mut set: &[u8], byte: u8) -> bool {
    loop {
        let (is_in, rest) = match set {
            [] => return false,
            [b'%', name, rest @ ..] => (is_in_named_class(*name, byte), rest),
            [first, b'-', last, rest @ ..] => ((*first..=*last).contains(&byte), rest),
            [literal, rest @ ..] => (*literal == byte, rest),
        };
        if is_in {
            return true;
        }
        set = rest;
    }
}

fn is_in_named_class(name: u8, byte: u8) -> bool {
    let is_in = match name.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return name == byte,
    };
    is_in != name.is_ascii_uppercase()
}
