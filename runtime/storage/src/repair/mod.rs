//! Opens the tree at startup, and rebuilds it if it is damaged.
//!
//! | module          | contents                                              |
//! |-----------------|-------------------------------------------------------|
//! | `recovery`      | opens a tree that is damaged, replaced or missing     |
//! | `salvage`       | builds a new tree from the intact tables              |
//! | `table_trailer` | checks a table's trailer before the library trusts it |

pub(crate) mod recovery;
pub(crate) mod salvage;
mod table_trailer;
