//! The forms that a cluster stores up to level 8. They are data formats: never change them.

mod attempts;
pub(crate) mod holders;
pub(crate) mod jobs;
mod owners;
pub mod slicing;
pub(crate) mod stride;

pub(crate) use attempts::{convert_sentence, replay_error};
pub(crate) use owners::{owner, settle_owners};

use crate::state::{ReadSection, SECTIONS};

/// The sections of snapshot versions 5 and 6, in their order.
const OLD_SECTIONS: &str = "head clients nodes queue matches configurations locks settings tenants level trust holds archive \
                     drains authorities attempts options dates purposes curves keys slicing";

/// Returns the names and readers of the sections of snapshot versions 5 and 6.
pub(crate) fn sections() -> Vec<(&'static str, ReadSection)> {
    let unchanged = SECTIONS.iter().map(|it| (it.name, it.decode_positional));
    let known = jobs::SECTIONS.iter().copied().chain(unchanged);
    let find = |name| known.clone().find(|(known, _)| *known == name);
    OLD_SECTIONS.split(' ').filter_map(find).collect()
}
