//! Messages on this node: [`post`] has them leave its shards, each [`delivery`] with one parcel, [`sent`]
//! tells clients what has become of theirs, [`listing`] tells people what there is and changes it,
//! [`troubles`] says what needs somebody's attention.
//!
//! How they arrive and are carried out is in [`calls`](crate::calls).

pub mod delivery;
pub mod listing;
pub mod post;
pub mod sent;
pub mod troubles;
