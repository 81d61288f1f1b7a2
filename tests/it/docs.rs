//! The Markdown pages: their links resolve, their listings are compiled, and the book includes
//! every page. The citations in comments resolve too.

use std::{
    collections::{HashMap, HashSet},
    fs,
    path::{Path, PathBuf},
};

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};
use walkdir::{DirEntry, WalkDir};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The attribute's copy of its page. A symlink would not do: Windows often checks one out as plain
/// text, and GitHub does not show the page behind one.
const RUSTDOC: &str = "cache-lock-macros/src/cache_lock.md";

/// The paths and contents of the repository's files with this extension.
fn files(extension: &str) -> impl Iterator<Item = (PathBuf, String)> {
    let is_ours = |entry: &DirEntry| {
        let name = entry.file_name().to_str().expect("a name in ASCII");
        !entry.path().ends_with(RUSTDOC) && !["target", ".git"].contains(&name)
    };
    let entries = WalkDir::new(ROOT).into_iter().filter_entry(is_ours);
    let paths = entries.map(|entry| entry.expect("it is readable").into_path());
    paths.filter(move |path| path.extension().is_some_and(|found| found == extension)).map(|path| {
        let text = read(&path);
        (path, text)
    })
}

fn read(path: impl AsRef<Path>) -> String {
    let path = Path::new(ROOT).join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn parse(page: &str) -> Parser<'_> {
    Parser::new_ext(page, Options::ENABLE_TABLES)
}

fn links(page: &str) -> impl Iterator<Item = String> {
    parse(page).filter_map(|event| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
            Some(dest_url.into_string())
        }
        _ => None,
    })
}

/// The pages that a source file names, such as `docs/redis/sentinel.md`.
fn pages_named(source: &str) -> impl Iterator<Item = String> {
    let words = source.split(|c: char| !c.is_ascii_alphanumeric() && !"/.#-_".contains(c));
    let pages = words.filter(|word| word.starts_with("docs/") && word.contains(".md"));
    pages.map(|page| format!("{ROOT}/{}", page.trim_end_matches('.')))
}

/// The anchors that GitHub, mdBook and rustdoc give to the headings of a page.
fn anchors(page: &str) -> HashSet<String> {
    let mut headings = Vec::new();
    let mut is_heading = false;
    for event in parse(page) {
        match event {
            Event::Start(Tag::Heading { .. }) => {
                is_heading = true;
                headings.push(String::new());
            }
            Event::End(TagEnd::Heading(_)) => is_heading = false,
            Event::Text(text) | Event::Code(text) if is_heading => {
                headings.last_mut().expect("it has begun").push_str(&text);
            }
            _ => {}
        }
    }
    let mut before = HashMap::new();
    let anchor = |heading: String| {
        let kept = |c: &char| c.is_alphanumeric() || " -_".contains(*c);
        let anchor: String = heading.to_lowercase().chars().filter(kept).collect();
        let anchor = anchor.replace(' ', "-");
        let count = before.entry(anchor.clone()).and_modify(|count| *count += 1).or_insert(0);
        if *count == 0 { anchor } else { format!("{anchor}-{count}") }
    };
    headings.into_iter().map(anchor).collect()
}

/// What is wrong with a link, if anything. External links are not checked.
fn problem(from: &Path, link: &str) -> Option<&'static str> {
    let (target, anchor) = link.split_once('#').unwrap_or((link, ""));
    let file = match target {
        _ if target.contains("://") => return None,
        "" => from.to_owned(),
        _ => from.parent().expect("it is a file").join(target),
    };
    if !file.exists() {
        return Some("there is no such file");
    }
    let is_found = anchor.is_empty() || anchors(&read(&file)).contains(anchor);
    (!is_found).then_some("the page has no such heading")
}

#[test]
fn every_link_leads_somewhere() {
    let pages = files("md").map(|(path, text)| (path, links(&text).collect::<Vec<_>>()));
    let sources = files("rs").map(|(path, text)| (path, pages_named(&text).collect()));
    let mut broken = Vec::new();
    for (path, links) in pages.chain(sources) {
        let problems = links.iter().filter_map(|link| Some((link, problem(&path, link)?)));
        broken.extend(problems.map(|(link, why)| format!("{}: {link}: {why}", path.display())));
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

/// The Rust listings of a page.
fn listings(page: &str) -> Vec<String> {
    let mut listings = Vec::new();
    let mut is_rust = false;
    for event in parse(page) {
        match event {
            Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))) => {
                is_rust = language.split(',').next() == Some("rust");
                if is_rust {
                    listings.push(String::new());
                }
            }
            Event::End(TagEnd::CodeBlock) => is_rust = false,
            Event::Text(text) if is_rust => {
                listings.last_mut().expect("it has begun").push_str(&text);
            }
            _ => {}
        }
    }
    listings
}

/// A listing may be indented less than its source.
fn unindented(source: &str) -> String {
    source.lines().map(|line| format!("{}\n", line.trim_start())).collect()
}

/// Each listing is either a doc-test of its page or an excerpt of a source file.
#[test]
fn every_listing_is_built() {
    let tested = read("tests/ui/edition-2024/src/lib.rs");
    let is_tested = |page: &Path| {
        let path = page.strip_prefix(ROOT).expect("it is ours").display();
        tested.contains(&format!("include_str!(\"../../../../{path}\")"))
    };
    let failing = Path::new(ROOT).join("tests/ui/fail");
    let sources = files("rs").filter(|(path, _)| !path.starts_with(&failing));
    let sources: Vec<_> = sources.map(|(_, text)| unindented(&text)).collect();
    let is_built = |listing: &String| {
        let listing = unindented(listing);
        sources.iter().any(|source| source.contains(listing.trim_end()))
    };
    let mut strange = Vec::new();
    for (page, text) in files("md").filter(|(page, _)| !is_tested(page)) {
        let listings = listings(&text).into_iter().filter(|listing| !is_built(listing));
        strange.extend(listings.map(|listing| format!("{}:\n{listing}", page.display())));
    }
    assert!(strange.is_empty(), "no source has these listings:\n{}", strange.join("\n"));
}

/// GitHub shows the lines that rustdoc hides.
#[test]
fn listings_hide_no_line() {
    for (page, text) in files("md") {
        let listings = listings(&text).concat();
        assert!(!listings.lines().any(|line| line.starts_with("# ")), "{}", page.display());
    }
}

#[test]
fn rustdoc_of_the_attribute_is_the_manuals_page() {
    assert!(read(RUSTDOC) == read("docs/attribute.md"), "run: cp docs/attribute.md {RUSTDOC}");
}

/// The names that follow `phrase` in backticks in the comments of the runtime and the command.
fn cited(phrase: &str) -> Vec<String> {
    let is_product = |path: &Path| {
        let packages = ["cache-lock-runtime/src", "cache-lock-cli/src"];
        packages.iter().any(|package| path.starts_with(Path::new(ROOT).join(package)))
    };
    let sources = files("rs").chain(files("lua")).filter(|(path, _)| is_product(path));

    let mut names = Vec::new();
    for (_, source) in sources {
        // A citation may continue on the next line of its comment.
        let is_marker = |word: &&str| ["//", "///", "//!", "--"].contains(word);
        let words: Vec<_> = source.split_whitespace().filter(|word| !is_marker(word)).collect();

        for rest in words.join(" ").split(&format!("{phrase} `")).skip(1) {
            let (name, _) = rest.split_once('`').expect("the backtick is closed");
            names.push(name.to_owned());
        }
    }

    assert!(!names.is_empty(), "no comment says \"{phrase}\"");
    names
}

#[test]
fn tests_and_cost_rows_that_comments_cite_exist() {
    let code: String = files("rs").map(|(_, source)| source).collect();
    for test in cited(" test") {
        assert!(code.contains(&format!("fn {test}(")), "a comment cites the missing test {test}");
    }

    let costs = read("tests/simulation/costs.txt");
    for row in cited("cost row") {
        assert!(costs.contains(&format!("\n{row} ")), "a comment cites the missing row {row}");
    }
}

/// The statements or fields of the top-level item that begins with `start`, without its rustdoc.
fn contents<'a>(source: &'a str, start: &str) -> Vec<&'a str> {
    let (_, rest) = source.split_once(start).expect(start);
    let (_, rest) = rest.split_once("{\n").expect("the item has a block");
    let (block, _) = rest.split_once("\n}\n").expect("the block ends");

    block.lines().filter(|line| !line.contains("///")).collect()
}

#[test]
fn benchmark_times_the_bodies_of_the_examples() {
    let benchmark = read("benches/comparison/suite/src/sale/bodies.rs");
    let of_checkout = ["struct Item", "struct Order", "impl Shop"];

    for (name, function, types) in [
        ("checkout", "fn buy(", &of_checkout[..]),
        ("hot_checkout", "fn buy(", &of_checkout),
        ("group_sale", "fn sell(", &["enum Sale"]),
    ] {
        let example = read(format!("examples/{name}.rs"));
        assert_eq!(contents(&benchmark, &format!("fn {name}(")), contents(&example, function));

        for item in types {
            assert_eq!(contents(&benchmark, item), contents(&example, item), "{name}");
        }
    }
}

#[test]
fn book_has_every_page_once() {
    let mut chapters: Vec<_> = links(&read("docs/SUMMARY.md")).collect();
    let docs = Path::new(ROOT).join("docs");
    let name = |path: PathBuf| Some(path.strip_prefix(&docs).ok()?.to_str()?.to_owned());
    let mut pages: Vec<_> = files("md").filter_map(|(path, _)| name(path)).collect();
    pages.retain(|page| page != "SUMMARY.md");
    chapters.sort_unstable();
    pages.sort_unstable();
    assert_eq!(chapters, pages, "docs/SUMMARY.md, and the pages of docs/");
}

#[test]
fn each_page_has_one_title() {
    let (summary, readme) = (read("docs/SUMMARY.md"), read("README.md"));
    for path in links(&summary) {
        let page = read(format!("docs/{path}"));
        let title = page.lines().find_map(|line| line.strip_prefix("# ")).expect("it has a title");
        assert!(summary.contains(&format!("[{title}]({path})")), "docs/SUMMARY.md lacks {title}");
        // The page of the benchmarks links to its own parts.
        let is_listed =
            path.starts_with("benchmarks/") || readme.contains(&format!("[{title}](docs/{path})"));
        assert!(is_listed, "README.md lacks {title}");
    }
}

/// The words of the pages in `docs` whose paths pass the filter.
fn words(is_counted: impl Fn(&str) -> bool) -> usize {
    let docs = Path::new(ROOT).join("docs");
    let is_counted = |path: &Path| {
        path.strip_prefix(&docs).is_ok_and(|path| is_counted(&path.to_string_lossy()))
    };

    let pages = files("md").filter(|(path, _)| is_counted(path));
    pages.map(|(_, text)| text.split_whitespace().count()).sum()
}

#[test]
fn manual_stays_short() {
    let readme = read("README.md").split_whitespace().count();
    let guide = words(|path| path.starts_with("guide"));
    assert!(
        guide > 0 && readme + guide <= 7300,
        "the README has {readme} words, the guide {guide}"
    );

    let manual = words(|path| !path.starts_with("internals") && !path.starts_with("benchmarks"));
    assert!(manual <= 24_000, "the manual has {manual} words");

    let internals = words(|path| path.starts_with("internals"));
    assert!(internals <= 20_000, "the internals have {internals} words");
}
