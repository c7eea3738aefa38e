//! Recognizes text that comes from other template languages or from a word processor, and says what to write instead.

use villein_text::character;

/// A loop in Jinja2.
const LOOP: &str = "{% for host in members %}{{ host.addr }}{% endfor %}";

/// First words of actions in Go's templates.
const GO: [&str; 14] = [
    "range",
    "if",
    "with",
    "define",
    "template",
    "include",
    "printf",
    "key",
    "keyOrDefault",
    "env",
    "service",
    "getv",
    "getenv",
    "toYaml",
];

/// Explains a fault of syntax at this offset, which the engine describes as `why`.
pub(crate) fn explain(source: &str, offset: usize, why: &str) -> Option<String> {
    let (before, rest) = source.split_at_checked(offset)?;
    if let Some(word) = why.strip_prefix("unknown statement ") {
        return statement(word, before).map(|meant| format!("unknown statement '{word}': use {meant}"));
    }
    if why.contains("end of input") {
        if let Some(open) = open_block(source)
            .filter(|_| source.rfind("{%") < source.rfind("%}") && source.rfind("{{") <= source.rfind("}}"))
        {
            return Some(format!("'{open}' is never closed: add {{% end{open} %}}"));
        }
    } else if why.contains("end of comment") && source.contains("${#") {
        return Some(
            "the shell syntax ${# starts a Jinja2 comment: wrap it in {% raw %} and {% endraw %}".to_owned(),
        );
    }
    let open = before.rfind("{{").filter(|&at| !before[at..].contains("}}") && !before[at..].contains("{%"));
    if let Some(language) = open.and_then(|at| language(&source[at + 2..], source)) {
        return Some(format!(
            "this looks like {language}; use Jinja2 syntax, such as {LOOP}, or wrap it in {{% raw %}} and \
             {{% endraw %}} to keep it as text"
        ));
    }
    character(rest).or_else(|| {
        (before.ends_with('|') && rest.starts_with('|'))
            .then(|| "'||' is not an operator: use 'or'".to_owned())
    })
}

/// The language of a tag, from the text behind its `{{`.
fn language(tag: &str, source: &str) -> Option<&'static str> {
    let inner = tag.trim_start_matches('-').trim_start();
    let first = inner.split_whitespace().next()?;
    if inner.starts_with(['.', '$']) || inner.starts_with("/*") || GO.contains(&first) {
        let is_chart = [".Values", ".Release", ".Chart"].iter().any(|name| source.contains(name));
        Some(if is_chart { "a Helm Go template" } else { "a Go template for consul-template or confd" })
    } else {
        tag.starts_with(['#', '/', '^', '>', '!', '&', '{']).then_some("Mustache or Handlebars")
    }
}

fn character(rest: &str) -> Option<String> {
    let found = rest.chars().next()?;
    if let Some(remedy) = character::remedy(found) {
        return Some(remedy);
    }

    let (name, meant) = match found {
        '´' | '`' => ("an accent", "'"),
        '&' => ("not an operator", "and"),
        '!' if !rest.starts_with("!=") => ("not an operator", "not"),
        '?' => ("not an operator", "A if CONDITION else B"),
        _ if found.is_ascii() => return None,
        _ => ("not allowed outside of quotes", "ASCII"),
    };
    Some(format!("'{found}' (U+{:04X}) is {name}: use {meant} instead", u32::from(found)))
}

fn statement(word: &str, before: &str) -> Option<String> {
    Some(match word {
        "elseif" | "elsif" => "elif".to_owned(),
        "foreach" | "each" | "range" => "for host in members".to_owned(),
        "unless" => "if not".to_owned(),
        "assign" | "let" | "var" => "set".to_owned(),
        "break" | "continue" => "for host in members if CONDITION".to_owned(),
        _ if word.starts_with("end") || ["fi", "done"].contains(&word) => {
            format!("end{}", open_block(before)?)
        }
        _ => return None,
    })
}

/// The innermost block that is open at the end of this text.
fn open_block(text: &str) -> Option<&str> {
    let mut open = Vec::new();
    for tag in text.split("{%").skip(1) {
        let word = tag.split(|character: char| !character.is_alphabetic()).find(|word| !word.is_empty());
        match word.unwrap_or_default() {
            word @ ("for" | "if" | "macro" | "filter" | "with" | "call" | "block") => open.push(word),
            word => drop(open.pop_if(|last| word.strip_prefix("end") == Some(last))),
        }
    }
    open.pop()
}

/// Names the language of a template that has no tag of Jinja2, and so is copied as it is.
pub(crate) fn copied_as_text(source: &str) -> Option<String> {
    if ["{{", "{%", "{#"].iter().any(|tag| source.contains(tag)) {
        return None;
    }
    let languages = [
        ("<%", "an ERB or EPP template for Chef or Puppet"),
        ("%{ ", "a Terraform template"),
        ("${", "an envsubst or Terraform variable"),
    ];
    let (mark, language) = languages.into_iter().find(|(mark, _)| source.contains(mark))?;
    Some(format!(
        "'{}' looks like {language} and is copied unchanged; use Jinja2 syntax, such as {LOOP}",
        mark.trim()
    ))
}
