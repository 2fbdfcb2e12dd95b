//! Limits the length of files, functions and comment lines.

use super::Finding;
use super::tokens::SourceToken;
use super::tree::SourceTree;

const FILE_LINES_MAX: usize = 700;
const FILE_LINES_AIM: usize = 400;
const FUNCTION_LINES_AIM: usize = 70;
const COMMENT_COLUMNS_MAX: usize = 120;

pub fn file_length(tree: &SourceTree) -> Vec<Finding> {
    let advice = "split it by subject; tests move to a sibling file first";
    tree.rust()
        .filter_map(|file| match file.text.lines().count() {
            lines if lines > FILE_LINES_MAX => {
                let message = format!("{lines} lines, at most {FILE_LINES_MAX}: {advice}");
                Some(Finding::error(&file.path, 0, message))
            }
            lines if lines > FILE_LINES_AIM => {
                let message = format!("{lines} lines, aim for {FILE_LINES_AIM}: {advice}");
                Some(Finding::warning(&file.path, 0, message))
            }
            _ => None,
        })
        .collect()
}

pub fn function_length(tree: &SourceTree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in tree.rust() {
        for (name, line, lines) in functions(&file.tokens) {
            if lines > FUNCTION_LINES_AIM {
                let message = format!("`{name}` has {lines} lines, aim for {FUNCTION_LINES_AIM}");
                findings.push(Finding::warning(&file.path, line, message));
            }
        }
    }
    findings
}

/// Reports Rust comment lines that are too wide, because rustfmt does not wrap them.
///
/// A comment line is one that starts with `//`. Its width is counted in characters and includes the indentation.
pub fn comment_width(tree: &SourceTree) -> Vec<Finding> {
    let rule = |line: &str| {
        let columns = line.chars().count();
        let is_wide = columns > COMMENT_COLUMNS_MAX && line.trim_start().starts_with("//");
        is_wide.then(|| format!("comment has {columns} columns; wrap it at {COMMENT_COLUMNS_MAX}"))
    };
    let findings = tree.rust().flat_map(|file| file.check_lines(rule));
    findings.collect()
}

/// Returns the name, first line and length of every function with a body.
fn functions(tokens: &[SourceToken]) -> Vec<(&str, usize, usize)> {
    let mut out = Vec::new();
    for (at, pair) in tokens.windows(2).enumerate() {
        let is_letter = |c: char| c.is_alphabetic() || c == '_';
        if pair[0].text == "fn"
            && pair[1].text.starts_with(is_letter)
            && let Some(end) = body_end(&tokens[at..])
        {
            out.push((pair[1].text.as_str(), pair[0].line, end - pair[0].line + 1));
        }
    }
    out
}

/// The line of the brace that closes the first block outside parentheses; none for a signature alone.
fn body_end(tokens: &[SourceToken]) -> Option<usize> {
    let (mut parentheses, mut braces) = (0_usize, 0_usize);
    for token in tokens {
        match token.text.as_str() {
            "(" | "[" => parentheses += 1,
            ")" | "]" => parentheses = parentheses.saturating_sub(1),
            ";" if parentheses == 0 && braces == 0 => return None,
            "{" => braces += 1,
            "}" => {
                braces = braces.saturating_sub(1);
                if braces == 0 {
                    return Some(token.line);
                }
            }
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::super::Severity;
    use super::*;

    /// Exceeding the aim is a warning, and exceeding the maximum is an error.
    #[test]
    fn long_files_are_found() {
        let text = |lines| "fn f() {}\n".repeat(lines);
        let severity = |lines| {
            let tree = SourceTree::of(&[("src/a.rs", &text(lines))]);
            file_length(&tree).first().map(|f| f.severity)
        };
        assert_eq!(severity(FILE_LINES_AIM), None);
        assert_eq!(severity(FILE_LINES_AIM + 1), Some(Severity::Warning));
        assert_eq!(severity(FILE_LINES_MAX + 1), Some(Severity::Error));
    }

    /// Length runs from `fn` to the closing brace; a trait's signature has none.
    #[test]
    fn long_functions_are_found() {
        let source = format!(
            "trait T {{ fn signature(&self); }}\nfn long() {{\n{}}}\nfn short() {{ {{ }} }}",
            "    g();\n".repeat(FUNCTION_LINES_AIM)
        );
        let findings = function_length(&SourceTree::of(&[("src/a.rs", &source)]));
        assert_eq!(findings.len(), 1, "{findings:?}");
        assert_eq!(findings[0].line, 2);
        assert!(findings[0].message.contains("`long` has 72 lines"));
    }

    #[test]
    fn wide_comment_line_is_an_error() {
        for start in ["// ", "/// ", "//! ", "    // "] {
            // The padding has two bytes per character, so counting bytes would also report line 1.
            let source = format!("{start:é<120}\n{start:é<121}\nfn f() {{}}");
            let tree = SourceTree::of(&[("src/a.rs", &source)]);
            let message = "comment has 121 columns; wrap it at 120";
            assert_eq!(
                comment_width(&tree),
                [Finding::error("src/a.rs", 2, message)]
            );
        }
    }

    #[test]
    fn comment_width_ignores_code_and_other_files() {
        let comment = format!("// {}", "x".repeat(COMMENT_COLUMNS_MAX));
        let code = format!("const TEXT: &str = \"{comment}\";");
        let tree = SourceTree::of(&[("src/a.rs", &code), ("docs/a.md", &comment)]);
        assert_eq!(comment_width(&tree), []);
    }
}
