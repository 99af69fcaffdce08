//! Plain English in comments and texts, as far as a pattern can check it.

use crate::{assert_none, files, read, relative, sources::sources};

/// Words with which no doc comment begins. On a type it begins with a noun ("The result of ..."), on a function with a
/// verb ("Returns ...").
const BEGINNINGS: &[&str] = &["What", "Who", "Whose", "Whether", "How", "When", "Where"];

/// Phrases that have a better word: retry, time out, cancel or declare lost; a number; the leader, the caller.
const PHRASES: &[&str] =
    &["give up", "gives up", "giving up", "gave up", "given up", "gives it up", "so many", "whoever"];

/// Words for which the field has its own: placement leader, pending call, overloaded, light client, empty peer, balance,
/// bootstrap, transferee, lock resolver, status or outcome.
const COINED_WORDS: &[&str] = &[
    "placement host",
    "errand",
    "crowded",
    "modest",
    "blank peer",
    "levelling",
    "founds",
    "founders",
    "heirs",
    "janitors",
    "the janitor",
    "the fate",
    "unknown fate",
];

/// Phrases that tell how the project came to be. Pages state the present, and commits keep the history.
const DIARY_PHRASES: &[&str] = &[
    "before this rule",
    "before this change",
    "before that change",
    "we tried",
    "was tried",
    "were tried",
    "in a trial",
    "since then",
    "by now",
    "used to be",
    "an early version",
    "an earlier rule",
    "earlier builds",
    "earlier runs",
    "another day",
    "one afternoon",
    "the plan had",
];

/// The commits that wrote the released formats, and the pages that describe formats and upgrades.
const FORMAT_COMMITS: &[&str] = &["6edfa72", "7a8f4d8", "deeb81f4", "69cde7af", "78068525"];
const FORMAT_PAGES: &[&str] =
    &["docs/manual/upgrade.md", "docs/internals/disk-format.md", "CONTRIBUTING.md", "CHANGELOG.md"];

/// Returns the text of a line of a doc comment. In a `.proto` file every comment is one.
fn doc_text<'a>(name: &str, line: &'a str) -> Option<&'a str> {
    let marks: &[&str] = if name.ends_with(".proto") { &["//"] } else { &["///", "//!"] };
    marks.iter().find_map(|mark| line.trim_start().strip_prefix(mark))
}

/// Returns the names and texts of Rust's sources, and of the files with one of these endings.
fn sources_and(endings: &[&str]) -> impl Iterator<Item = (String, String)> {
    sources().chain(files(endings).into_iter().map(|path| (relative(&path), read(&path))))
}

/// Returns whether a line contains a phrase that is no part of a longer word or a name.
fn has_phrase(line: &str, phrase: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(phrase)
        .any(|(at, _)| !line[..at].ends_with(is_part) && !line[at + phrase.len()..].starts_with(is_part))
}

#[test]
fn doc_comments_begin_with_a_noun_or_a_verb() {
    let mut violations = Vec::new();
    for (name, source) in sources_and(&[".proto"]) {
        let mut previous = None;
        for (number, line) in source.lines().enumerate() {
            let text = doc_text(&name, line);
            let word = text.and_then(|text| text.split_whitespace().next());
            if previous.is_none() && word.is_some_and(|word| BEGINNINGS.contains(&word)) {
                violations.push(format!("{name}:{}: {}", number + 1, line.trim()));
            }
            previous = text;
        }
    }
    assert_none("doc comments that begin with a question word", &violations);
}

/// A reader who jumps to an item does not see the comment of the item above.
#[test]
fn no_comment_continues_another() {
    let mut violations = Vec::new();
    for (name, source) in sources_and(&[".proto"]) {
        let mut was_comment = false;
        for (number, line) in source.lines().enumerate() {
            let text =
                line.trim_start().strip_prefix("//").map(|text| text.trim_start_matches(['/', '!', ' ']));
            if !was_comment && text.is_some_and(|text| text.starts_with("...") || text.starts_with('…')) {
                violations.push(format!("{name}:{}: {}", number + 1, line.trim()));
            }
            was_comment = text.is_some();
        }
    }
    assert_none("comments that begin in the middle of a sentence", &violations);
}

#[test]
fn comments_and_texts_use_plain_words() {
    let mut violations = Vec::new();
    for (name, source) in sources_and(&[".md", ".proto"]) {
        for (number, line) in source.lines().enumerate() {
            let text = line.to_lowercase();
            if let Some(phrase) = PHRASES.iter().chain(COINED_WORDS).find(|phrase| has_phrase(&text, phrase))
            {
                violations.push(format!("{name}:{}: \"{phrase}\"", number + 1));
            }
        }
    }
    assert_none("words that hide who does what, or that mean several things", &violations);
}

/// Returns whether a word looks like the hash of a commit, whole or abbreviated.
fn is_commit(word: &str) -> bool {
    matches!(word.len(), 7..=12 | 40)
        && word.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f'))
        && word.contains(char::is_numeric)
        && word.contains(char::is_alphabetic)
}

#[test]
fn pages_tell_no_history() {
    let mut violations = Vec::new();
    for path in files(&[".md"]) {
        // A phrase may go on in the next line.
        let (name, text) = (relative(&path), read(&path).split_whitespace().collect::<Vec<_>>().join(" "));
        let lower = text.to_lowercase();
        let phrases = DIARY_PHRASES.iter().copied().filter(|phrase| has_phrase(&lower, phrase));
        // Digits behind a colon belong to a name, as in a claim of a certificate.
        let words =
            text.split(|c: char| !c.is_alphanumeric() && c != ':').map(|word| word.trim_end_matches(':'));
        let is_allowed = |word: &str| FORMAT_COMMITS.contains(&word) && FORMAT_PAGES.contains(&name.as_str());
        let commits = words.filter(|word| is_commit(word) && !is_allowed(word));
        violations.extend(phrases.map(|phrase| format!("{name}: \"{phrase}\"")));
        violations.extend(commits.map(|commit| format!("{name}: commit {commit}")));
    }
    assert_none("history in pages", &violations);
}

/// Words that a message does not use, each with the usual term.
const MESSAGE_WORDS: &[(&str, &str)] = &[
    ("copies", "replicas"),
    ("damaged", "corrupt"),
    ("sound", "healthy, or intact"),
    ("room", "free space, or memory"),
    ("silent", "unresponsive"),
    ("heard", "reached"),
    ("mend", "fix"),
    ("anew", "again"),
    ("processor", "CPU"),
    ("for good", "permanently"),
];

/// Phrases in which such a word is a released name.
const RELEASED_PHRASES: &[&str] = &[
    "few-copies",
    "balance_by copies",
    "kinds are copies",
    "copies = ",
    "explain damaged",
    "--problem damaged",
    "damaged, resigned",
];

/// Parts of the paths of code that users do not run.
const NOT_SHIPPED: &[&str] = &["tests", "/examples/", "/conformance/", "components/sim/", "components/raft/"];

/// Looks only at the strings that begin in a line, up to the end of that line.
#[test]
fn messages_use_the_usual_terms() {
    let mut violations = Vec::new();
    for (name, source) in sources().filter(|(name, _)| !NOT_SHIPPED.iter().any(|part| name.contains(part))) {
        let lines = source.lines().take_while(|line| !line.ends_with("mod tests {")).enumerate();
        for (number, line) in lines.filter(|(_, line)| !line.trim_start().starts_with("//")) {
            // A string without a space is a name, and so is a word in braces.
            for string in line.split('"').skip(1).step_by(2).filter(|string| string.contains(' ')) {
                let text = string.to_lowercase().replace('{', "_");
                let text = RELEASED_PHRASES.iter().fold(text, |text, phrase| text.replace(phrase, ""));
                for (word, usual) in MESSAGE_WORDS.iter().filter(|(word, _)| has_phrase(&text, word)) {
                    violations.push(format!("{name}:{}: \"{word}\": write {usual}", number + 1));
                }
            }
        }
    }
    assert_none("messages with a word that has a more usual term", &violations);
}
