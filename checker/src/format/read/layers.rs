//! What the compression, archive and store around a history say about it.

/// The findings of unpacking one input.
#[derive(Debug, Default)]
pub(crate) struct Layers {
    pub(crate) notes: Vec<String>,
    /// Whether the recording was interrupted, so that its last events may be missing.
    pub(crate) is_truncated: bool,
}
