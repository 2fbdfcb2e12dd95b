//! The empty folders and the links of a folder, which have no bytes in its pieces.

use std::collections::{BTreeMap, BTreeSet};

use super::{FolderError, FolderFile, check_name, find, invalid, under};

/// The most links that Linux follows for one name.
const HOPS_MAX: usize = 40;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FolderLayout {
    /// The folders that no other name implies.
    pub folders: BTreeSet<String>,
    pub links: BTreeMap<String, String>,
}

/// Returns the name to which the link `name` leads, which is empty for the folder itself.
///
/// A target may go up only at its start. There it passes real folders, so no chain of such links leaves the folder.
pub fn link_target(name: &str, target: &str) -> Result<String, FolderError> {
    let mut place = Vec::from_iter(name.split('/'));
    place.pop();
    let mut parts = target.split('/').filter(|_| target != ".").peekable();
    while parts.peek() == Some(&"..") && place.pop().is_some() {
        parts.next();
    }
    let down = Vec::from_iter(parts);
    if !down.is_empty() && check_name(&down.join("/")).is_err() {
        return invalid(format!("the link {name:?} leaves its folder"));
    }
    Ok([place, down].concat().join("/"))
}

/// Joins two names, of which each may be empty.
pub(super) fn join(folder: &str, name: &str) -> String {
    format!("{folder}/{name}").trim_matches('/').to_owned()
}

/// Returns the rest of `name` if it is `folder` or lies below it.
pub(super) fn below<'a>(name: &'a str, folder: &str) -> Option<&'a str> {
    let rest = name.strip_prefix(folder)?;
    let is_whole = folder.is_empty() || rest.is_empty();
    rest.strip_prefix('/').or(is_whole.then_some(rest))
}

/// Returns the folders on the way to `name`, and then itself.
fn way_to(name: &str) -> impl Iterator<Item = &str> {
    let folders = name.match_indices('/').map(|(end, _)| &name[..end]);
    folders.chain([name])
}

impl FolderLayout {
    pub fn is_empty(&self) -> bool {
        self.folders.is_empty() && self.links.is_empty()
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.folders.iter().chain(self.links.keys())
    }

    /// True if an empty folder or a link lies below `folder`, or that is itself an empty folder.
    pub(super) fn has_folder(&self, folder: &str) -> bool {
        // An array asks this for each member, so it must not look at every name.
        let start = format!("{folder}{}", if folder.is_empty() { "" } else { "/" });
        let next_folder = self.folders.range(start.clone()..).take(1);
        let next_link = self.links.range(start.clone()..).take(1);
        let mut next = next_folder.chain(next_link.map(|(name, _)| name));
        self.folders.contains(folder) || next.any(|name| name.starts_with(&start))
    }

    /// Adds the folders and links of another part of the same folder.
    pub(super) fn add(&mut self, other: &Self) -> Result<(), FolderError> {
        self.folders.extend(other.folders.iter().cloned());
        let mut links = other.links.iter();
        links.try_for_each(|(name, target)| self.add_link(name, target.clone()))
    }

    pub(super) fn add_link(&mut self, name: &str, target: String) -> Result<(), FolderError> {
        link_target(name, &target)?;
        match self.links.insert(name.to_owned(), target) {
            Some(_) => invalid(format!("two links are called {name:?}")),
            None => Ok(()),
        }
    }

    /// Checks it against the folder's files, which are sorted by name.
    pub(super) fn check(&self, files: &[FolderFile]) -> Result<(), FolderError> {
        for name in self.names() {
            check_name(name)?;
            let is_link = |place: &str| self.links.contains_key(place);
            let is_twice = is_link(name) && self.folders.contains(name);
            let is_taken =
                |place| find(files, place).is_some() || (place != name && is_link(place));
            if is_twice || way_to(name).any(is_taken) {
                return invalid(format!("a file or a link is in the place of {name:?}"));
            }
        }
        for (name, target) in &self.links {
            link_target(name, target)?;
            if !under(files, name).is_empty() {
                return invalid(format!("{name:?} is both a link and a folder"));
            }
        }
        Ok(())
    }

    /// Returns the name without links that `name` stands for, or `None` if the links form a circle.
    pub(super) fn resolve(&self, name: &str) -> Option<String> {
        let mut name = name.to_owned();
        for _ in 0..HOPS_MAX {
            let first = way_to(&name).find_map(|place| self.links.get_key_value(place));
            let Some((link, target)) = first else {
                return Some(name);
            };
            name = join(&link_target(link, target).ok()?, below(&name, link)?);
        }
        None
    }

    /// Returns the part below `name`, which is called `as_name` there.
    pub(super) fn select(&self, name: &str, as_name: &str) -> Result<Self, FolderError> {
        let folders = self.folders.iter().filter_map(|it| below(it, name));
        let folders = folders.map(|rest| join(as_name, rest));
        let mut part = Self {
            folders: folders.filter(|folder| !folder.is_empty()).collect(),
            links: BTreeMap::new(),
        };
        for (link, target) in &self.links {
            let Some(rest) = below(link, name) else {
                continue;
            };
            if link_target(rest, target).is_err() {
                return invalid(format!(
                    "the link {link:?} leaves {name:?}; take the whole folder"
                ));
            }
            part.links.insert(join(as_name, rest), target.clone());
        }
        Ok(part)
    }
}
