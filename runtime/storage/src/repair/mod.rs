//! Opens the tree at startup, and rebuilds it if it is damaged.
//!
//! | module          | contents                                              |
//! |-----------------|-------------------------------------------------------|
//! | `recovery`      | opens a tree that is damaged, replaced or missing     |
//! | `salvage`       | builds a new tree from the intact tables              |

pub(crate) mod recovery;
pub(crate) mod salvage;
