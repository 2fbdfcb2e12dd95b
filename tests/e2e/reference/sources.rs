//! Reads the product's source, for the names that a running binary does not list.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Returns the source of the binary and of every workspace crate that it depends on, without their tests.
pub fn product() -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let workspace = manifest(root);
    let declared = &workspace["workspace"]["dependencies"];
    let (mut source, mut seen) = (String::new(), BTreeSet::new());
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        if !seen.insert(folder.clone()) {
            continue;
        }
        append_folder(&folder.join("src"), &mut source);
        let package = manifest(&folder);
        let used = package.get("dependencies").and_then(toml::Value::as_table);
        let names = used.into_iter().flat_map(toml::Table::keys);
        let paths = names.filter_map(|name| declared.get(name)?.get("path")?.as_str());
        folders.extend(paths.map(|path| root.join(path)));
    }
    source
}

fn manifest(folder: &Path) -> toml::Table {
    toml::from_str(&fs::read_to_string(folder.join("Cargo.toml")).unwrap()).unwrap()
}

fn append_folder(folder: &Path, source: &mut String) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let stem = path.file_stem().unwrap().to_string_lossy();
        if stem == "tests" || stem.ends_with("_tests") {
            continue;
        }
        if path.is_dir() {
            append_folder(&path, source);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            source.push_str(text.split("#[cfg(test)]\nmod tests {").next().unwrap());
        }
    }
}
