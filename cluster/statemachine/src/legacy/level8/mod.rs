//! The forms that a cluster stores up to level 8. They are data formats: never change them.

mod attempts;
pub(crate) mod holders;
pub(crate) mod jobs;
mod owners;
pub mod slicing;
pub(crate) mod stride;

pub(crate) use attempts::{convert_sentence, replay_error};
pub(crate) use owners::{owner, settle_owners};

use crate::state::{SECTIONS, Section};

/// The sections of snapshot versions 5 and 6, in their order.
const OLD_SECTIONS: &str = "head clients nodes queue matches configurations locks settings tenants level trust holds archive \
                     drains authorities attempts options dates purposes curves keys slicing";

/// Returns the sections of snapshot versions 5 and 6. A table whose form has changed since has its old one here.
pub(crate) fn sections() -> Vec<&'static Section> {
    let known = jobs::SECTIONS.iter().chain(SECTIONS);
    let find = |name| known.clone().find(|section| section.name == name);
    OLD_SECTIONS.split(' ').filter_map(find).collect()
}
