//! Operations on the value and TTL of one chain key, and their evaluation. A [`super::transaction`] is a list of them.

use super::chain_update::{Condition, Edit, parse_integer};
use super::decimal::Decimal;
use super::time::{Duration, WallTime};
use super::version::{Hlc, Version};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// One step of a transaction. Variants are transmitted, and only ever appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Operation {
    /// Changes nothing. Its result shows the key's state at this step.
    Read,
    /// Applies an edit if a condition holds.
    Write {
        /// The condition. A version is compared with the one that the key had when the transaction began.
        when: Condition,
        /// The edit.
        then: Edit,
        /// The TTL of the resulting value.
        ttl: Ttl,
    },
    /// Changes the TTL of an existing value if a condition holds. Removing a TTL requires that there is one.
    Expire {
        /// The condition.
        when: TtlCondition,
        /// The new TTL.
        ttl: Ttl,
    },
    /// Adds a decimal number, which may have a fraction or an exponent. A missing value counts as 0. Keeps the TTL.
    AddDecimal(Bytes),
    /// Overwrites part of the value, after padding it with zero bytes up to the offset. Keeps the TTL.
    SetRange {
        /// The offset in bytes.
        offset: u64,
        /// The new bytes. If there are none, nothing changes.
        bytes: Bytes,
    },
    /// Sets or clears one bit, after padding the value with zero bytes. Keeps the TTL.
    SetBit {
        /// The offset in bits, counted from the most significant bit of the first byte.
        offset: u64,
        /// The new bit.
        is_set: bool,
    },
}

/// The TTL that an operation gives a value. An expiry time that is not in the future deletes the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ttl {
    /// The value keeps its expiry time.
    Keep,
    /// The value does not expire.
    Clear,
    /// The value expires this long after the head evaluates the operation.
    After(Duration),
    /// The value expires at this time.
    At(WallTime),
}

/// A condition on a value's current TTL. No TTL counts as an infinite one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TtlCondition {
    /// Whether the value must have a TTL, or must have none.
    pub has_ttl: Option<bool>,
    /// Whether the new TTL must be longer than the current one, or shorter.
    pub is_longer: Option<bool>,
}

/// The reason why an operation has no valid result. It changes nothing, and the transaction continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OperationError {
    /// The value is not a 64-bit integer in canonical form.
    NotAnInteger,
    /// The value or the operand is not a decimal number.
    NotADecimal,
    /// The sum of two integers is out of range.
    IntegerOverflow,
    /// The sum of two decimal numbers is out of range.
    DecimalOverflow,
    /// The result would exceed the size limit for values.
    TooLarge,
}

/// The value and expiry time of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyState {
    /// The value, if there is one.
    pub value: Option<Bytes>,
    /// The value's expiry time; see [`Hlc::expiry_time`].
    pub expires_at: Option<Hlc>,
}

/// Everything other than the key's state that the result of an operation depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Environment {
    /// The key's version when the transaction began.
    pub(crate) version: Version,
    /// The head's wall clock.
    pub(crate) now: WallTime,
    pub(crate) value_bytes_max: usize,
}

impl Ttl {
    /// Returns whether the resulting expiry time depends on a clock.
    pub(crate) const fn needs_clock(self) -> bool {
        matches!(self, Self::After(_) | Self::At(_))
    }

    fn expires_at(self, current: Option<Hlc>, now: WallTime) -> Option<Hlc> {
        match self {
            Self::Keep => current,
            Self::Clear => None,
            Self::After(ttl) => Some(Hlc::of_wall_clock(now).expiry_after(ttl)),
            Self::At(time) => Some(Hlc::of_expiry_time(time)),
        }
    }

    /// Returns whether this sets an expiry time that is not in the future.
    pub(crate) fn has_passed(self, now: WallTime) -> bool {
        self.needs_clock() && self.expires_at(None, now) <= Some(Hlc::of_wall_clock(now))
    }

    /// Returns the state of a key that gets `value` with this TTL.
    fn state(self, value: Bytes, current: Option<Hlc>, now: WallTime) -> KeyState {
        match self.has_passed(now) {
            true => KeyState::default(),
            false => KeyState { value: Some(value), expires_at: self.expires_at(current, now) },
        }
    }
}

impl TtlCondition {
    /// Returns whether the TTL or expiry time `current` may be replaced by `new`.
    pub fn holds<T: Ord>(self, current: Option<T>, new: Option<T>) -> bool {
        let has_ttl = current.is_some();
        let order = (new.is_none(), new).cmp(&(current.is_none(), current));
        self.has_ttl.is_none_or(|wanted| wanted == has_ttl)
            && self.is_longer.is_none_or(|is_longer| if is_longer { order.is_gt() } else { order.is_lt() })
    }
}

impl Operation {
    /// Returns the TTL that the operation gives the value.
    pub(crate) const fn ttl(&self) -> Ttl {
        match self {
            Self::Write { ttl, .. } | Self::Expire { ttl, .. } => *ttl,
            Self::Read | Self::AddDecimal(_) | Self::SetRange { .. } | Self::SetBit { .. } => Ttl::Keep,
        }
    }

    /// Returns whether the result depends on the key's current state.
    pub(crate) fn needs_read(&self) -> bool {
        match self {
            Self::Write { when: Condition::Always, then: Edit::Delete, .. } => false,
            Self::Write { when: Condition::Always, then: Edit::Put(_), ttl } => *ttl == Ttl::Keep,
            _ => true,
        }
    }

    /// Returns the length of the longest operand.
    pub(crate) fn operand_bytes(&self) -> usize {
        match self {
            Self::Write { when, then, .. } => when.bytes().max(then.bytes()),
            Self::AddDecimal(bytes) | Self::SetRange { bytes, .. } => bytes.len(),
            Self::Read | Self::Expire { .. } | Self::SetBit { .. } => 0,
        }
    }

    /// Returns the key's new state, or `None` if the operation writes nothing.
    pub(crate) fn apply(&self, state: &KeyState, env: Environment) -> Result<Option<KeyState>, OperationError> {
        let current = state.value.as_ref();
        let value = match self {
            Self::Read => return Ok(None),
            Self::Write { when, .. } if !when.holds(env.version, current) => return Ok(None),
            Self::Write { then: Edit::Delete, .. } => return Ok(Some(KeyState::default())),
            Self::Write { then: Edit::Put(value), .. } => value.clone(),
            Self::Write { then: Edit::Add(by), .. } => add_integer(current, *by)?,
            Self::Write { then: Edit::Append(more), .. } => {
                overwrite(current, current.map_or(0, |value| value.len() as u64), more, env.value_bytes_max)?
            }
            Self::Expire { when, ttl } => {
                let new = ttl.expires_at(state.expires_at, env.now);
                let is_met = when.holds(state.expires_at, new) && (ttl.needs_clock() || new != state.expires_at);
                let value = current.filter(|_| is_met).cloned();
                return Ok(value.map(|value| ttl.state(value, state.expires_at, env.now)));
            }
            Self::AddDecimal(by) => add_decimal(current, by)?,
            Self::SetRange { bytes, .. } if bytes.is_empty() => return Ok(None),
            Self::SetRange { offset, bytes } => overwrite(current, *offset, bytes, env.value_bytes_max)?,
            Self::SetBit { offset, is_set } => {
                let (index, mask) = (offset / 8, 0x80 >> (offset % 8));
                let old = current.and_then(|value| value.get(usize::try_from(index).ok()?).copied());
                let new = if *is_set { old.unwrap_or(0) | mask } else { old.unwrap_or(0) & !mask };
                if old == Some(new) {
                    return Ok(None);
                }
                overwrite(current, index, &[new], env.value_bytes_max)?
            }
        };
        if value.len() > env.value_bytes_max {
            return Err(OperationError::TooLarge);
        }
        Ok(Some(self.ttl().state(value, state.expires_at, env.now)))
    }
}

fn add_integer(current: Option<&Bytes>, by: i64) -> Result<Bytes, OperationError> {
    let number = current.map_or(Some(0), |value| parse_integer(value)).ok_or(OperationError::NotAnInteger)?;
    Ok(alloc::format!("{}", number.checked_add(by).ok_or(OperationError::IntegerOverflow)?).into())
}

fn add_decimal(current: Option<&Bytes>, by: &[u8]) -> Result<Bytes, OperationError> {
    let number = current.map_or_else(|| Some(Decimal::default()), |value| Decimal::parse(value));
    let (number, by) = number.zip(Decimal::parse(by)).ok_or(OperationError::NotADecimal)?;
    number.add(by).ok_or(OperationError::DecimalOverflow)
}

/// Writes `bytes` at `offset`. The size is checked before anything is allocated.
fn overwrite(current: Option<&Bytes>, offset: u64, bytes: &[u8], bytes_max: usize) -> Result<Bytes, OperationError> {
    let end = usize::try_from(offset).ok().and_then(|offset| offset.checked_add(bytes.len()));
    let end = end.filter(|end| *end <= bytes_max).ok_or(OperationError::TooLarge)?;
    let current: &[u8] = current.map_or(&[], |value| value);
    let mut value = Vec::with_capacity(end.max(current.len()));
    value.extend_from_slice(current);
    value.resize(end.max(current.len()), 0);
    value[end - bytes.len()..end].copy_from_slice(bytes);
    Ok(value.into())
}
