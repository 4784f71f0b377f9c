//! Exact addition of decimal numbers in text form, for `INCRBYFLOAT`.
//!
//! The core uses no floating point. Operands may have an exponent, and are limited to the range of the `long double`
//! that Redis uses. A sum is rounded to 17 decimal places and printed without an exponent, as Redis prints it.

use alloc::vec::Vec;
use bytes::Bytes;

/// Decimal places of a sum.
const PLACES: usize = 17;
/// Maximum length of an operand, and maximum number of digits on either side of its decimal point.
const DIGITS_MAX: usize = 4_932;

/// A number whose magnitude is `digits` times ten to the power of `-scale`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Decimal {
    is_negative: bool,
    /// Least significant first.
    digits: Vec<u8>,
    scale: usize,
}

impl Decimal {
    /// Parses a number such as `-1.5`, `.5` or `2e3`.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = core::str::from_utf8(text).ok().filter(|text| text.len() <= DIGITS_MAX + PLACES + 2)?;
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let exponent = i64::from(exponent.parse::<i32>().ok()?);
        let unsigned = mantissa.trim_prefix(['+', '-']);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let digit = |byte: u8| byte.is_ascii_digit().then(|| byte - b'0');
        let mut digits: Vec<u8> = whole.bytes().chain(fraction.bytes()).rev().map(digit).collect::<Option<_>>()?;
        let scale = fraction.len() as i64 - exponent;
        if digits.is_empty() || scale.max(digits.len() as i64 - scale) > DIGITS_MAX as i64 {
            return None;
        }
        digits.splice(0..0, core::iter::repeat_n(0, (-scale).max(0) as usize));
        Some(Self { is_negative: mantissa.starts_with('-'), digits, scale: scale.max(0) as usize })
    }

    /// Returns the sum as text, or `None` if it is out of range. `other` is rounded first, so that adding its negative
    /// restores the number.
    pub(crate) fn add(self, other: Self) -> Option<Bytes> {
        let other = if other.scale > PLACES { Self::parse(&Self::default().rounded_sum(other)?)? } else { other };
        self.rounded_sum(other)
    }

    fn rounded_sum(self, other: Self) -> Option<Bytes> {
        let scale = self.scale.max(other.scale).max(PLACES + 1);
        // One more digit holds the carry.
        let width = scale + self.whole_digits().max(other.whole_digits()) + 1;
        let (mut larger, mut smaller) = (self.aligned(scale, width), other.aligned(scale, width));
        if larger.digits.iter().rev().lt(smaller.digits.iter().rev()) {
            core::mem::swap(&mut larger, &mut smaller);
        }
        let sign: i8 = if larger.is_negative == smaller.is_negative { 1 } else { -1 };
        let mut carry = 0;
        for (place, (digit, other)) in larger.digits.iter_mut().zip(smaller.digits).enumerate() {
            // Adding 5 to the first digit that is dropped rounds half away from zero.
            let rounding = if place == scale - PLACES - 1 { 5 } else { 0 };
            let sum = *digit as i8 + sign * other as i8 + carry + rounding;
            (*digit, carry) = (sum.rem_euclid(10) as u8, sum.div_euclid(10));
        }
        larger.to_text()
    }

    fn whole_digits(&self) -> usize {
        self.digits.len().saturating_sub(self.scale)
    }

    fn aligned(mut self, scale: usize, width: usize) -> Self {
        self.digits.splice(0..0, core::iter::repeat_n(0, scale - self.scale));
        self.digits.resize(width, 0);
        Self { scale, ..self }
    }

    fn to_text(&self) -> Option<Bytes> {
        let (fraction, whole) = self.digits[self.scale - PLACES..].split_at(PLACES);
        let fraction = &fraction[fraction.iter().take_while(|digit| **digit == 0).count()..];
        let whole = &whole[..=whole.iter().rposition(|digit| *digit != 0).unwrap_or(0)];
        let mut text = Vec::new();
        if self.is_negative && (whole != [0] || !fraction.is_empty()) {
            text.push(b'-');
        }
        text.extend(whole.iter().rev().map(|digit| b'0' + digit));
        if !fraction.is_empty() {
            text.push(b'.');
            text.extend(fraction.iter().rev().map(|digit| b'0' + digit));
        }
        (whole.len() <= DIGITS_MAX).then(|| text.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn sum(left: &str, right: &str) -> Option<Bytes> {
        Decimal::parse(left.as_bytes())?.add(Decimal::parse(right.as_bytes())?)
    }

    #[test]
    fn sum_is_exact_to_17_places() {
        for (left, right, expected) in [
            ("0.1", "0.2", "0.3"),
            ("5.0e3", "2.0E+2", "5200"),
            ("1", "-1.25", "-0.25"),
            ("-.5", "+0.50", "0"),
            ("99.", "1", "100"),
            ("1e30", "1e-17", "1000000000000000000000000000000.00000000000000001"),
            ("0", "-4e-18", "0"),
            ("0.02439024390243903", "-0.024390243902439025", "0"),
            ("9.999999999999999995", "0", "10"),
        ] {
            assert_eq!(sum(left, right).unwrap(), expected, "{left} + {right}");
        }
    }

    #[test]
    fn malformed_and_out_of_range_numbers_are_refused() {
        for text in ["", ".", "-", "e1", "1e", " 1", "1 ", "--1", "1.2.3", "inf", "nan", "0x10", "1e4932", "1e-4933"] {
            assert_eq!(sum(text, "0"), None, "{text}");
        }
        assert_eq!(sum("9e4931", "9e4931"), None);
    }

    proptest! {
        #[test]
        fn sum_agrees_with_integer_arithmetic(left: i64, right: i64) {
            let expected = alloc::format!("{}e-9", i128::from(left) + i128::from(right));
            prop_assert_eq!(sum(&alloc::format!("{left}e-9"), &alloc::format!("{right}e-9")), sum(&expected, "0"));
        }
    }
}
