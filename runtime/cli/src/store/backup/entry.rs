//! A key with its values, and its encoding inside a block.
//!
//! An entry is the key, the number of values as `u32`, and for each value its expiry time as `u64` (0 for never) and its
//! bytes. Keys and values are preceded by their length as `u32`. All numbers are little-endian.

use quorate_server::internal::SiblingLimits;

/// A key and all its values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) key: Vec<u8>,
    /// The siblings, newest first. Keys in other modes have one value.
    pub(super) values: Vec<Value>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Value {
    pub(super) bytes: Vec<u8>,
    /// The expiry time in Unix milliseconds, if there is one. It is never 0.
    pub(super) expires_ms: Option<u64>,
}

impl Entry {
    /// Removes the values that have expired by `now_ms`, and returns their number.
    pub(super) fn remove_expired(&mut self, now_ms: u64) -> u64 {
        let before = self.values.len();
        self.values.retain(|value| value.expires_ms.is_none_or(|expires_ms| expires_ms > now_ms));
        (before - self.values.len()) as u64
    }

    /// Describes how the siblings exceed `limits`, if they do.
    pub(super) fn excess_over(&self, SiblingLimits { values_max, bytes_max }: SiblingLimits) -> Option<String> {
        let (count, bytes) = (self.values.len(), SiblingLimits::size_of(self.values.iter().map(|it| it.bytes.len())));
        if count > usize::from(values_max) {
            Some(format!("it has {count} siblings, but the limit is {values_max}"))
        } else if count > 1 && bytes > bytes_max as usize {
            Some(format!("its siblings take {bytes} bytes, but the limit is {bytes_max}; fewer replicas allow more"))
        } else {
            None
        }
    }

    pub(super) fn encode_into(&self, out: &mut Vec<u8>) {
        put_bytes(out, &self.key);
        put_length(out, self.values.len());
        for value in &self.values {
            out.extend(value.expires_ms.unwrap_or(0).to_le_bytes());
            put_bytes(out, &value.bytes);
        }
    }

    /// Splits an entry off the front of `input`. Returns `None` if it is malformed.
    pub(super) fn decode(input: &mut &[u8]) -> Option<Self> {
        let key = take_bytes(input).filter(|key| !key.is_empty())?;
        let count = u32::from_le_bytes(take(input)?);
        let take_value = |_| {
            let expires_ms = Some(u64::from_le_bytes(take(input)?)).filter(|expires_ms| *expires_ms > 0);
            Some(Value { bytes: take_bytes(input)?, expires_ms })
        };
        let values = (0..count).map(take_value).collect::<Option<Vec<_>>>()?;
        (count > 0).then_some(Self { key, values })
    }
}

pub(super) fn put_length(out: &mut Vec<u8>, length: usize) {
    out.extend(u32::try_from(length).expect("a reply is far smaller than 4 GiB").to_le_bytes());
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_length(out, bytes.len());
    out.extend_from_slice(bytes);
}

fn take<const N: usize>(input: &mut &[u8]) -> Option<[u8; N]> {
    input.split_off(..N)?.try_into().ok()
}

fn take_bytes(input: &mut &[u8]) -> Option<Vec<u8>> {
    let length = u32::from_le_bytes(take(input)?) as usize;
    input.split_off(..length).map(<[u8]>::to_vec)
}
