//! Methods that keep programs written for earlier releases compiling.
//!
//! | module       | contents                                                             |
//! |--------------|----------------------------------------------------------------------|
//! | `released`   | the methods that take or return the released types of `quorate-core` |
//! | `deprecated` | the methods that have been renamed since release 0.1.0               |

mod deprecated;
mod released;
