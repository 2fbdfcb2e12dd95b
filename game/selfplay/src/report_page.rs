//! Builds the `index.html` of a report: one file with the dashboard's charts, which needs no server.

use serde::Serialize;

/// The start of every such page, by which a later report knows that it may replace the file.
pub const PAGE_START: &str = "<!doctype html>\n<!-- riftmesh report -->";

const TEMPLATE: &str = include_str!("../pages/report/index.html");
const STYLES: [&str; 4] = [
    include_str!("../pages/base.css"),
    include_str!("../pages/chart.css"),
    include_str!("../pages/table.css"),
    include_str!("../pages/report/style.css"),
];
/// Each module follows those that it imports. They share one scope in the page, so their names must differ.
const MODULES: [&str; 6] = [
    include_str!("../pages/dom.js"),
    include_str!("../pages/format.js"),
    include_str!("../pages/chart.js"),
    include_str!("../pages/curves.js"),
    include_str!("../pages/report/folder.js"),
    include_str!("../pages/report/main.js"),
];

/// Returns the page that shows `report`, whose form is `Report` in `pages/report/types.d.ts`.
pub fn page(report: &impl Serialize) -> serde_json::Result<String> {
    // A browser loads no modules from a file, so they are joined into one.
    let lines = MODULES.iter().flat_map(|module| module.lines());
    let script: Vec<_> = lines.filter(|line| !line.starts_with("import ")).collect();
    // A name that people chose must not end the element.
    let data = serde_json::to_string(report)?.replace('<', "\\u003c");
    let (styles, script) = (STYLES.concat(), script.join("\n"));
    let contents = format!(
        "<style>{styles}</style>\n\
         <script id=\"report\" type=\"application/json\">{data}</script>\n\
         <script type=\"module\">{script}</script>"
    );
    Ok(TEMPLATE.replacen("<!-- contents -->", &contents, 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_end_their_element() {
        let page = page(&["</script><!--"]).unwrap();
        assert!(page.starts_with(PAGE_START));
        assert!(page.contains(r#"["\u003c/script>\u003c!--"]"#));
        assert_eq!(page.matches("</script>").count(), 2);
    }
}
