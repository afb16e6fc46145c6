//! Extracts links and anchors from Markdown.

use std::collections::BTreeSet;

use regex::Regex;

/// The first capture group of every match.
pub fn captures(pattern: &Regex, text: &str) -> Vec<String> {
    pattern.captures_iter(text).map(|found| found[1].to_owned()).collect()
}

pub fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("a valid pattern")
}

fn without_code_blocks(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

/// The targets of inline links and link definitions, without external URLs.
pub fn relative_links(page: &str) -> Vec<String> {
    let prose: String = regex("`[^`\n]*`").split(&without_code_blocks(page)).collect();
    let mut links = captures(&regex(r"(?m)(?:\]\(|^\[[^\]]+\]: +)([^)\s]+)"), &prose);
    links.retain(|link| !link.contains(':'));
    links
}

/// Explicit anchors, and those that GitHub generates for headings.
pub fn anchors(page: &str) -> BTreeSet<String> {
    let prose = without_code_blocks(page);
    let mut anchors = BTreeSet::from_iter(captures(&regex(r#"<a id="([^"]+)""#), &prose));
    for heading in captures(&regex("(?m)^#+ (.+)"), &prose) {
        let mut slug = heading.to_lowercase().replace(' ', "-");
        slug.retain(|char| char.is_alphanumeric() || "-_".contains(char));
        let (mut anchor, mut duplicates) = (slug.clone(), 0);
        while !anchors.insert(anchor) {
            duplicates += 1;
            anchor = format!("{slug}-{duplicates}");
        }
    }
    anchors
}

#[test]
fn links_exclude_code_and_external_urls() {
    let page = "[`a`](a.md#x) [b](https://example.com) `[c](c.md)`\n```\n[d](d.md)\n```\n[e]: e.md\n";
    assert_eq!(relative_links(page), ["a.md#x", "e.md"]);
}

#[test]
fn anchors_follow_github_rules() {
    let page = "# A node's `disk_id`\n## B\n## B\n```sh\n# comment\n```\n<a id=\"c\"></a>";
    assert_eq!(Vec::from_iter(anchors(page)), ["a-nodes-disk_id", "b", "b-1", "c"]);
}
