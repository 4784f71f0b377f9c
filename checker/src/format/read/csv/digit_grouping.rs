//! Detects numbers such as `1.300`, whose separator may group thousands instead of starting the decimals.

use crate::format::read::ReadError;

const SEPARATORS: [char; 2] = ['.', ','];

/// What a series of numbers shows about each of the [`SEPARATORS`].
#[derive(Default)]
pub(super) struct DigitGrouping([Evidence; 2]);

#[derive(Default)]
struct Evidence {
    first_ambiguous: Option<(u64, String)>,
    /// Whether some number lacks the separator, so that it is not simply a fixed format with three decimals.
    is_omitted: bool,
    /// Whether some number can only be read with it as the decimal separator.
    is_decimal: bool,
}

impl DigitGrouping {
    pub(super) fn observe(&mut self, text: &str, line: u64) {
        for (separator, evidence) in SEPARATORS.into_iter().zip(&mut self.0) {
            match text.trim_start_matches(['-', '+']).split_once(separator) {
                None => evidence.is_omitted |= !text.is_empty() && text != "0",
                Some((whole, group)) if is_grouped(whole, group) => {
                    evidence.first_ambiguous.get_or_insert_with(|| (line, text.to_string()));
                }
                Some(_) => evidence.is_decimal = true,
            }
        }
    }

    /// Fails if a number is ambiguous. `noun` says what the numbers are.
    pub(super) fn finish(self, noun: &str) -> Result<(), ReadError> {
        let undecided = self.0.into_iter().filter(|evidence| evidence.is_omitted && !evidence.is_decimal);
        let Some((line, text)) = undecided.filter_map(|evidence| evidence.first_ambiguous).min() else { return Ok(()) };
        let advice = format!("write {noun}s without thousands separators, or all with decimals");
        Err(ReadError::at(line, format!("the {noun} \"{text}\" is ambiguous; {advice}")))
    }
}

/// Returns whether the text is an integer such as `1,300` or `-12,000,000`.
pub(super) fn has_thousands_commas(text: &str) -> bool {
    let Some((whole, groups)) = text.trim_start_matches(['-', '+']).split_once(',') else { return false };
    whole.bytes().all(|byte| byte.is_ascii_digit()) && groups.split(',').all(|group| is_grouped(whole, group))
}

fn is_grouped(whole: &str, group: &str) -> bool {
    let is_group = group.len() == 3 && group.bytes().all(|byte| byte.is_ascii_digit());
    is_group && (1..=3).contains(&whole.len()) && !whole.starts_with('0')
}
