//! Every reference within the documentation, and between it and the source, has a target.

use std::collections::BTreeSet;
use std::path::Path;

use registry_tests::repository::{files, root};

use crate::markdown::{anchors, captures, regex, relative_links};

/// Pairs of a file name and text from that file.
type Texts = Vec<(String, String)>;

/// The text files whose path is selected. Binary files are skipped.
fn read(select: impl Fn(&str) -> bool) -> Texts {
    let read = |name: String| std::fs::read_to_string(root().join(&name)).ok().map(|text| (name, text));
    files().into_iter().filter(|name| select(name)).filter_map(read).collect()
}

fn pages() -> Texts {
    read(|name| name.ends_with(".md"))
}

fn sources() -> Texts {
    read(|name| !name.ends_with(".md") && !name.starts_with("tests/docs/") && !name.contains("/gen/"))
}

fn extract(texts: Texts, find: impl Fn(&str) -> Vec<String>) -> Texts {
    let found =
        |(name, text): (String, String)| find(&text).into_iter().map(move |item| (name.clone(), item));
    texts.into_iter().flat_map(found).collect()
}

fn matches(texts: Texts, pattern: &str) -> Texts {
    let pattern = regex(pattern);
    extract(texts, |text| captures(&pattern, text))
}

#[track_caller]
fn assert_resolved(references: Texts, resolves: impl Fn(&str, &str) -> bool) {
    assert!(!references.is_empty(), "found nothing to check");
    let broken = references.iter().filter(|(file, target)| !resolves(file, target));
    let broken: Vec<_> = broken.map(|(file, target)| format!("{file}: {target}")).collect();
    assert!(broken.is_empty(), "unresolved references:\n{}", broken.join("\n"));
}

/// Whether `link`, relative to `file`, names an existing path and anchor.
fn link_resolves(file: &str, link: &str) -> bool {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let file = root().join(file);
    let target = if path.is_empty() { file } else { file.with_file_name(path) };
    if anchor.is_empty() {
        return target.exists();
    }
    std::fs::read_to_string(target).is_ok_and(|page| anchors(&page).contains(anchor))
}

#[test]
fn relative_links_and_anchors_resolve() {
    assert_resolved(extract(pages(), relative_links), link_resolves);
}

#[test]
fn index_lists_every_page() {
    let listed = extract(read(|name| name == "docs/README.md"), relative_links);
    let pages = files().into_iter().filter(|name| name.ends_with(".md"));
    let pages = pages.filter_map(|name| Some(("index".to_owned(), name.strip_prefix("docs/")?.to_owned())));
    assert_resolved(pages.collect(), |_, page| {
        page == "README.md" || listed.iter().any(|(_, link)| link == page)
    });
}

#[test]
fn pages_named_in_source_files_exist() {
    // The optional prefix captures external URLs whole, so that they can be recognized.
    let pattern = r"(?-u)((?:https?://[!-~]+/)?(?:docs/[\w/-]+|\b[A-Z]+)\.md(?:#[\w-]+)?)";
    assert_resolved(matches(sources(), pattern), |_, page| {
        page.contains("://") || link_resolves("README.md", page)
    });
}

#[test]
fn source_paths_named_in_pages_exist() {
    let files = files();
    let pattern = r"`([\w/.-]+\.(?:rs|proto)|(?:\.ci|charts|docs|manifests|operator|proto|registry|tests)/[\w/.-]*)[` ]";
    assert_resolved(matches(pages(), pattern), |_, path| {
        root().join(path).exists() || files.iter().any(|file| Path::new(file).ends_with(path))
    });
}

fn all_anchors() -> BTreeSet<String> {
    pages().iter().flat_map(|(_, page)| anchors(page)).collect()
}

#[test]
fn cited_rule_ids_have_anchors() {
    let defined = all_anchors();
    // I32, F64 and the like are type names.
    let citation = r"(?-u)\b((?:P|API)/[A-Z]\d+(?:(?:, | to | and )[A-Z]\d+)*|I[12]?\d|F\d)\b";
    let id = regex(r"([A-Z]\d+)");
    let texts = [sources(), pages()].concat().into_iter().filter(|(name, _)| !name.ends_with("go.sum"));
    assert_resolved(matches(texts.collect(), citation), |_, list| {
        // In "P/N1, N3" the prefix applies to the whole list, except to invariants and openraft facts.
        let prefix = list.split_once('/').map_or("", |(prefix, _)| prefix);
        captures(&id, list).iter().all(|id| {
            defined.contains(&format!("{prefix}-{id}").to_lowercase()) || defined.contains(&id.to_lowercase())
        })
    });
}

/// Returns a function that finds the IDs of `P/` and `API/` rules that a Rust comment cites without the prefix.
/// Code spans and Rust paths are skipped, so a name such as `V4` can be written in backticks.
fn unprefixed_rule_ids(defined: BTreeSet<String>) -> impl Fn(&str) -> Vec<String> {
    let comment = regex(r"(?m)(?:^|[ \t])//(.*)");
    let code_span = regex("`[^`]*`");
    let id = regex(r"(?-u)((?:\bP/|\bAPI/|::)?\b[A-Z]{1,2}\d+)\b");
    move |source| {
        let lines = captures(&comment, source);
        let ids = lines.iter().flat_map(|line| captures(&id, &code_span.replace_all(line, " ")));
        let is_rule =
            |id: &str| ["p", "api"].iter().any(|prefix| defined.contains(&format!("{prefix}-{id}")));
        // S3 is also the object store.
        ids.filter(|id| id != "S3" && is_rule(&id.to_lowercase())).collect()
    }
}

#[test]
fn rule_ids_in_rust_comments_have_a_prefix() {
    let rust = sources().into_iter().filter(|(name, _)| name.ends_with(".rs")).collect();
    let found = extract(rust, unprefixed_rule_ids(all_anchors()));
    let found: Vec<_> = found.iter().map(|(file, id)| format!("{file}: {id}")).collect();
    assert!(found.is_empty(), "write P/ or API/ before each of these rule IDs:\n{}", found.join("\n"));
}

#[test]
fn only_unprefixed_rule_ids_are_reported() {
    let find = unprefixed_rule_ids(all_anchors());
    let bad = "/// Replaces a voter (R4).\nrun(); // P/N1, N3 and API/W1 to W3\n//! HC1";
    assert_eq!(find(bad), ["R4", "N3", "W3", "HC1"]);
    let good = "// P/N1, API/HC1, I12, F7, S3, P99, `V4`, SocketAddr::V4\nlet R4 = \"https://a/R4\";";
    assert_eq!(find(good), [""; 0]);
}

#[test]
fn metrics_named_in_operations_guides_are_in_the_reference() {
    let name = r"\b(registry_[a-z_]+)";
    let tables = ["docs/reference/metrics.md", "docs/kubernetes/conditions.md"];
    let known = matches(read(|file| tables.contains(&file)), name);
    let named = matches(read(|file| file.starts_with("docs/operations/")), name);
    assert_resolved(named, |_, metric| known.iter().any(|(_, known)| known == metric));
}
