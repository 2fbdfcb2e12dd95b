//! Counts the lines of Rust: all of them, and the product's code without comments and blanks.

use super::tree::{SourceFile, SourceTree};

/// No file below a folder of one of these names is product.
const NOT_PRODUCT: [&str; 6] = ["tests", "jepsen", "bench", "xtask", "examples", "fuzz"];
/// The modules that serve only tests, but are compiled without `cfg(test)` or included by their path.
const TEST_SUPPORT: [&str; 4] = [
    "cluster/api/src/client/fake_node",
    "cluster/statemachine/src/script",
    "cluster/transport/src/memory",
    "storage/src/memory_log",
];
const FOR_TESTS: [&str; 3] = ["#[cfg(test)]", "#[cfg(all(test", "#[cfg(any(test"];

pub fn all_lines(tree: &SourceTree) -> usize {
    tree.rust().map(|file| file.text.lines().count()).sum()
}

pub fn product_lines(tree: &SourceTree) -> usize {
    let files: Vec<_> = tree.rust().map(|file| (file, read(file))).collect();
    let declared = files.iter().flat_map(|(_, counted)| &counted.test_modules);
    let support: Vec<_> = declared.map(String::as_str).chain(TEST_SUPPORT).collect();
    let is_product = |file: &SourceFile| {
        let is_in = |module: &&str| {
            let rest = file.path.strip_prefix(module);
            rest.is_some_and(|rest| rest.starts_with(['.', '/']))
        };
        let mut folders = file.path.split('/');
        !file.is_test()
            && !folders.any(|folder| NOT_PRODUCT.contains(&folder))
            && !support.iter().any(is_in)
    };
    let product = files.iter().filter(|(file, _)| is_product(file));
    product.map(|(_, counted)| counted.code_lines).sum()
}

#[derive(Default)]
struct Counted {
    code_lines: usize,
    /// The paths, without `.rs`, of the modules that the file declares for tests.
    test_modules: Vec<String>,
}

/// Reads by lines, because rustfmt ends every item at the indentation of its attributes.
fn read(file: &SourceFile) -> Counted {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let (mut counted, mut lines) = (Counted::default(), file.text.lines());
    while let Some(line) = lines.next() {
        let code = line.trim();
        if !FOR_TESTS.iter().any(|start| code.starts_with(start)) {
            counted.code_lines += usize::from(!code.is_empty() && !code.starts_with("//"));
            continue;
        }
        let last = lines.find(|last| {
            let is_code = !last.trim_start().starts_with(['/', '#']);
            is_code && indent(last) == indent(line) && last.ends_with(['}', ';', ','])
        });
        if let Some((_, name)) = last.and_then(|last| last.strip_suffix(';')?.split_once("mod ")) {
            let module = format!("{}/{name}", folder_of_modules(&file.path));
            counted.test_modules.push(module);
        }
    }
    counted
}

fn folder_of_modules(path: &str) -> &str {
    let endings = ["/mod.rs", "/lib.rs", "/main.rs", ".rs"];
    let folder = endings.iter().find_map(|end| path.strip_suffix(end));
    folder.unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_blanks_and_test_code_are_not_product() {
        let library = "// Why.\n\n#[cfg(test)]\nmod fake;\n#[cfg(test)]\nmod tests {\n    fn t() {}\n}\nfn f() {}";
        let tree = SourceTree::of(&[
            ("src/lib.rs", library),
            ("src/fake/disk.rs", "fn f() {}"),
            ("src/faker.rs", "fn f() {}"),
            ("src/a_tests.rs", "fn f() {}"),
            ("jepsen/src/lib.rs", "fn f() {}"),
        ]);
        assert_eq!((all_lines(&tree), product_lines(&tree)), (13, 2));
    }
}
