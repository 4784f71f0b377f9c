//! Deprecated methods that keep programs written for release 0.1.0 compiling.
#![allow(missing_docs)]

use crate::stderr::SideChannel;

#[doc(hidden)]
impl SideChannel {
    #[deprecated(note = "renamed to `set_loss_reporter`")]
    pub fn tell_lost_by(&self, report: fn(u64)) {
        self.set_loss_reporter(report)
    }

    #[deprecated(note = "renamed to `write_and_flush`")]
    pub fn say(&self, line: String) {
        self.write_and_flush(line)
    }
}
