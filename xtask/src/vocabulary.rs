//! Finds names of items and tests that use a private word where the field has a usual one.
//!
//! Some names mirror documented values, and a few words also have an ordinary meaning, so some matches remain. Invariant:
//! their number only falls.

use std::cmp::Reverse;
use std::time::SystemTime;

/// The number of names that may have a banned word. Lower it when names are fixed, and never raise it.
const LIMIT: usize = 57;

/// How many names a failure lists.
const LISTED: usize = 20;

/// Banned words, with their replacements.
const BANNED: [(&[&str], &str); 26] = [
    (&["alarm"], "alert"),
    (&["balancer"], "proxy, lb or load_balancer"),
    (&["deed", "deeds"], "operation"),
    (&["errand"], "effect"),
    (&["farewell"], "leave"),
    (&["flaw", "flaws", "trouble", "troubles"], "problem, error or fault"),
    (&["folder", "folders"], "directory"),
    (&["happening"], "event"),
    (&["heed"], "apply, acknowledge or barrier"),
    (&["ill"], "unhealthy"),
    (&["judge", "judges", "judged"], "check or evaluate"),
    (&["latecomer"], "late joiner"),
    (&["life", "lives"], "run"),
    (&["nobody", "somebody", "everybody", "whoever"], "no, any or all, with a noun such as member"),
    (&["odd", "oddity"], "invalid or unusual"),
    (&["ours"], "own or villein"),
    (&["parcel"], "packet or message"),
    (&["rehearse", "rehearsal"], "dry run or validate"),
    (&["remark", "remarks"], "warning"),
    (&["say", "says", "said", "saying", "tell", "tells", "told"], "report, log, send or notify"),
    (&["sight"], "observation"),
    (&["spell", "spells"], "period"),
    (&["stranger", "strangers"], "unknown or foreign member"),
    (&["surroundings"], "environment"),
    (&["well"], "healthy"),
    (&["wish", "wishes"], "request"),
];

/// First words that hide the subject of a test.
const VAGUE_STARTS: [&str; 10] =
    ["also", "by", "it", "its", "that", "what", "whatever", "who", "why", "whose"];

const ITEM_KEYWORDS: [&str; 7] = ["const", "enum", "fn", "mod", "struct", "trait", "type"];

/// The names found so far, each with the time at which its file was modified.
#[derive(Default)]
pub(crate) struct Names(Vec<(SystemTime, String)>);

impl Names {
    /// Searches one source file.
    pub(crate) fn search(&mut self, file: &str, text: &str, modified: SystemTime) {
        let mut is_test = false;
        for (number, line) in (1..).zip(text.lines().map(str::trim_start)) {
            is_test |= line == "#[test]" || line == "#[tokio::test]";
            let Some(name) = item_name(line) else { continue };
            if let Some(advice) = advice(name, std::mem::take(&mut is_test)) {
                self.0.push((modified, format!("{file}:{number}: {name}: {advice}")));
            }
        }
    }

    /// Reports a problem if there are too many names.
    pub(crate) fn check(self, problems: &mut Vec<String>) {
        if self.0.len() < LIMIT {
            println!("tidy: lower LIMIT in xtask/src/vocabulary.rs to {}", self.0.len());
        }
        problems.extend(self.excess(LIMIT));
    }

    /// Lists the names in the newest files, because the names that were just added are among them.
    fn excess(mut self, limit: usize) -> Option<String> {
        self.0.sort_by_key(|(modified, _)| Reverse(*modified));
        let newest: Vec<&str> = self.0.iter().take(LISTED).map(|(_, name)| name.as_str()).collect();
        let (count, newest) = (self.0.len(), newest.join("\n    "));
        (count > limit)
            .then(|| format!("{count} names have a banned word, at most {limit}; the newest:\n    {newest}"))
    }
}

/// The name of the item that a line declares.
fn item_name(line: &str) -> Option<&str> {
    let is_modifier = |word: &str| word.starts_with("pub") || word == "async" || word == "unsafe";
    let mut words = line.split(' ').skip_while(|word| is_modifier(word));
    words.next().filter(|keyword| ITEM_KEYWORDS.contains(keyword))?;
    // In `const fn`, a second keyword follows.
    let name = words.find(|word| *word != "fn")?;
    name.split(|letter: char| !letter.is_alphanumeric() && letter != '_').next()
}

/// Splits a name in snake case or camel case into lowercase words.
fn words(name: &str) -> Vec<String> {
    let mut snake_case = String::new();
    for (previous, letter) in " ".chars().chain(name.chars()).zip(name.chars()) {
        if letter.is_uppercase() && previous.is_lowercase() {
            snake_case.push('_');
        }
        snake_case.push(letter.to_ascii_lowercase());
    }
    snake_case.replace("load_balancer", "lb").split('_').map(str::to_owned).collect()
}

fn advice(name: &str, is_test: bool) -> Option<String> {
    let words = words(name);
    let replace = |word: &String| {
        let (_, replacement) = BANNED.iter().find(|(banned, _)| banned.contains(&word.as_str()))?;
        Some(format!("for '{word}', write {replacement}"))
    };
    let is_vague = is_test && VAGUE_STARTS.contains(&words[0].as_str());
    words.iter().find_map(replace).or_else(|| is_vague.then(|| "begin with the subject".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn found(file: &str, text: &str) -> Vec<String> {
        let mut names = Names::default();
        names.search(file, text, SystemTime::UNIX_EPOCH);
        names.0.into_iter().map(|(_, name)| name).collect()
    }

    #[test]
    fn banned_words_are_found_in_every_case_style() {
        let text =
            "pub(crate) struct TempFolder(u8);\n  pub const fn is_ill() {}\nconst ALARM_DELAY: u8 = 1;";
        let expected = [
            "a.rs:1: TempFolder: for 'folder', write directory",
            "a.rs:2: is_ill: for 'ill', write unhealthy",
            "a.rs:3: ALARM_DELAY: for 'alarm', write alert",
        ];
        assert_eq!(found("a.rs", text), expected);
    }

    #[test]
    fn comments_variables_and_longer_words_pass() {
        let text = "// fn folder\nlet folder = 1;\nfn kill(folder: u8) {}\nstruct LoadBalancer;";
        assert_eq!(found("a.rs", text), [""; 0]);
    }

    #[test]
    fn vague_start_is_found_only_in_tests() {
        let text = "#[test]\n#[should_panic]\nfn it_works() {}\nfn by_name() {}";
        assert_eq!(found("a.rs", text), ["a.rs:3: it_works: begin with the subject"]);
    }

    #[test]
    fn excess_lists_the_newest_file_first() {
        let excess = |limit| {
            let mut names = Names::default();
            for (file, seconds) in [("old.rs", 1), ("new.rs", 2)] {
                names.search(file, "mod errand;", SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
            }
            names.excess(limit)
        };
        assert_eq!(excess(2), None);
        let problem = excess(1).expect("there is one too many");
        assert!(
            problem.starts_with("2 names have a banned word, at most 1; the newest:\n    new.rs:1:"),
            "{problem}"
        );
    }
}
