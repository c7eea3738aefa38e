//! Renders a template with two dummy members, to find errors before the agent runs.
//!
//! Invariant: nothing is reported as an error if it could work with the real members.

use super::entries::member;
use super::sites::{self, SiteSource};
use super::{KEYS, List, Scope, Template, VARIABLES, values};
use crate::host::Host;
use crate::limits::TEMPLATE_STEPS;
use crate::render::mirrored::Mirrored;
use crate::render::record::set_identity;
use crate::render::revision::{self, Revision};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use villein_template::value::{Enumerator, Object};
use villein_template::{Cause, Fault, Reads, Value, Values};

/// Filters and tests that need a tag of a certain form, which a made-up one does not have.
const PARSERS: [&str; 7] =
    ["from_json", "b64decode", "regex_search", "regex_findall", "ipaddr", "version(", "split"];

/// The same for the strict filters, which may warn instead.
const STRICT: [&str; 4] = ["as_address", "as_network", "as_integer", "as_number"];

/// Checks a template. `Err` is an error that prevents rendering.
pub fn rehearse(template: &Template) -> Result<(), String> {
    review(template).map(drop)
}

/// The same, with warnings about a template that may still work.
pub fn review(template: &Template) -> Result<Vec<String>, String> {
    let compiled = match template.compiled() {
        Err(why) if template.is_empty() => return Ok(vec![why]),
        compiled => compiled?,
    };
    let is_given = |name: &&str| *name != sites::FUNCTION || template.reads_sites();
    let given: Vec<&str> = VARIABLES.into_iter().filter(is_given).collect();
    if let Some(fault) = compiled.undefined(&given) {
        return Err(template.describe(&fault));
    }
    let mut remarks = template.warnings(compiled, &BTreeSet::new());
    let lookups = Arc::new(Values::default());
    match compiled.fill(&made_up_values(&made_up_scope(template, &lookups)), TEMPLATE_STEPS) {
        Ok(_) | Err(Fault { cause: Cause::Value, .. })
            if STRICT.iter().any(|name| template.text.contains(name)) => {}
        Ok(filled) => remarks.extend(filled.remarks.iter().map(|text| template.warning(text))),
        Err(fault) => match fault.cause {
            // The real values may have any form.
            cause if cause != Cause::Text && !lookups.used().is_empty() => {}
            Cause::Undefined if !is_misspelt(&fault) => {}
            Cause::Undefined if template.text.contains("from_json") => {}
            Cause::Value | Cause::Comparison if PARSERS.iter().any(|name| template.text.contains(name)) => {}
            Cause::Comparison => remarks.push(template.describe(&fault)),
            _ => return Err(template.describe(&fault)),
        },
    }
    Ok(remarks)
}

/// The warning for an entry with `loaded`, if its template cannot make the program answer with the revision.
pub fn unused_revision(template: &Template) -> Option<String> {
    let compiled = template.compiled().ok()?;
    let (revision, reads) = (Revision(0x0123_4567_89ab_cdef), Arc::<Reads>::default());
    let render = |revision| {
        let scope = Scope {
            revision: Some(revision),
            reads: reads.clone(),
            ..made_up_scope(template, &Arc::default())
        };
        compiled.fill(&made_up_values(&scope), TEMPLATE_STEPS).ok().map(|filled| filled.text)
    };

    let is_used = match (render(revision), render(Revision::PLACEHOLDER)) {
        (Some(one), Some(other)) if one != other => revision.is_in(one.as_bytes()),
        // It may be printed in a branch that the made-up members do not reach.
        (one, _) => {
            let others: Vec<&str> =
                VARIABLES.into_iter().filter(|name| *name != revision::VARIABLE).collect();
            let may_read = one.is_none()
                || reads.has_variable(revision::VARIABLE)
                || compiled.undefined(&others).is_some();
            let mut expressions =
                template.text.split("{{").skip(1).filter_map(|rest| rest.split("}}").next());
            may_read && expressions.any(|expression| expression.contains(revision::VARIABLE))
        }
    };
    let why = "does not print {{ revision }} unchanged, so 'loaded' confirms nothing: make the program answer with that variable";
    (!is_used).then(|| template.warning(why))
}

/// The warning for a template that lists a directory which is not among these mirrored ones.
pub fn unmirrored_directory(template: &Template, directories: &[&Path]) -> Option<String> {
    let compiled = template.compiled().ok().filter(|_| template.reads_mirrors())?;
    let render = |mirrored| {
        let scope = Scope { mirrored, ..made_up_scope(template, &Arc::default()) };
        compiled.fill(&made_up_values(&scope), TEMPLATE_STEPS)
    };

    // Any other fault is the same for every directory.
    render(Mirrored::MadeUp).ok()?;
    let made_up = Mirrored::MadeUp.names("").ok()?;
    let known = directories.iter().map(|directory| (directory.to_path_buf(), made_up.clone()));
    render(known.collect()).err().map(|fault| template.describe(&fault))
}

fn made_up_scope(template: &Template, lookups: &Arc<Values>) -> Scope<'static> {
    // The entry may name a service, and then its members are instances.
    let (me, both) = (made_up(1, false), vec![made_up(1, true), made_up(2, true)]);
    Scope {
        me,
        unknown: both,
        functions: lookups.functions(),
        mirrored: Mirrored::MadeUp,
        sites: if template.reads_sites() { SiteSource::MadeUp } else { SiteSource::None },
        ..Scope::default()
    }
}

fn made_up_values(scope: &Scope<'_>) -> Value {
    values(scope.unknown.iter().map(|host| (List::Members, host.clone())).collect(), scope)
}

/// Whether the missing value is a key that no member has. Other expressions may look for a certain member.
fn is_misspelt(fault: &Fault) -> bool {
    let is_word = |text: &str| text.chars().all(|character| character.is_alphanumeric() || character == '_');
    let first = fault.part.split('|').next().unwrap_or_default().trim_end();
    first.split_once('.').is_some_and(|(of, key)| is_word(of) && is_word(key) && !KEYS.contains(&key))
}

fn made_up(number: u8, is_instance: bool) -> Value {
    let mut host = Host { rtt_ms: Some(0.5), ..Host::default() };
    host.member.name = format!("example{number}").as_str().into();
    host.member.addr = vec![192, 0, 2, number];
    host.member.port = 7946;
    host.member.status = "alive".into();
    if is_instance {
        set_identity(&mut host.member.tags, "web", "web");
    }
    member(&host, Value::from_object(EveryTag))
}

/// Tags of a member that has all of them.
#[derive(Debug)]
struct EveryTag;

impl Object for EveryTag {
    fn get_value(self: &Arc<Self>, _: &Value) -> Option<Value> {
        // Templates take it for a text and for a number.
        Some(Value::from("1"))
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Str(&["role"])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revision_counts_as_used_only_if_it_can_reach_the_file_unchanged() {
        for (text, is_used) in [
            ("return {{ revision }}", true),
            ("{{ revision | default('none') | to_json }}", true),
            ("{% if revision is defined and revision != 'none' %}{{ revision }}{% endif %}", true),
            ("{% if self.name == 'lb1' %}{{ revision }}{% endif %}", true),
            ("# revision {# {{ revision }} #}", false),
            ("{% set revision = 3 %}{{ revision }}", false),
            ("{{ revision | upper }}", false),
            ("{% set revision = revision | default('none') %}{{ revision }}", true),
            (
                "{% set revision = revision | default('none') %}{% if revision != 'none' %}listen{% endif %}",
                false,
            ),
        ] {
            let template = Template::new("t", text);
            assert_eq!(unused_revision(&template).is_none(), is_used, "{text}");
        }
    }
}
