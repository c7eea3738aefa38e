//! The sites that instances name in a tag of their own. Templates route by them, and site checks request them.
//!
//! The operator chooses the tag, so no tag has this meaning until a template or a site check names it. A host's tags never count.
//!
//! Invariant: a [`SiteName`] has only letters, digits, `-`, `_` and `.`, so it is one word in a configuration, a header or a path.

use super::{Instance, Provider, endpoint};
use std::collections::BTreeMap;
use std::fmt;
use villein_core::catalog;
use villein_core::text::Text;

/// A host name in lower case, without a final dot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SiteName(String);

impl SiteName {
    /// `None` if the text is malformed.
    pub fn parse(text: &[u8]) -> Option<SiteName> {
        let text = str::from_utf8(text).ok()?;
        let name = text.strip_suffix('.').unwrap_or(text);
        endpoint::is_host_name(name).then(|| SiteName(name.to_ascii_lowercase()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for SiteName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// What the instances of some hosts name in one tag, whatever their state is.
#[derive(Debug, Default)]
pub struct Sites<'a> {
    /// The instances that serve each site, in the order of their hosts.
    pub named: BTreeMap<SiteName, Vec<Instance<'a>>>,
    /// The instances that have each text that is no host name.
    pub malformed: BTreeMap<Text, Vec<Instance<'a>>>,
}

impl<'a> Sites<'a> {
    /// Reads the tag, which has one name, or several with commas or spaces between them. A host that has left names none.
    pub fn of(hosts: impl IntoIterator<Item = &'a Provider>, tag: &'a [u8]) -> Sites<'a> {
        let tagged =
            hosts.into_iter().flat_map(|host| host.instances_where(|entry| entry.definition.has_tag(tag)));
        Sites::of_instances(tagged, tag)
    }

    /// The same for some instances.
    pub fn of_instances(instances: impl IntoIterator<Item = Instance<'a>>, tag: &[u8]) -> Sites<'a> {
        let mut sites = Sites::default();
        for instance in instances {
            sites.add(instance, tag);
        }
        sites
    }

    fn add(&mut self, instance: Instance<'a>, tag: &[u8]) {
        let tags = instance.endpoint().service.tags;
        let Some(value) = tags.get(tag) else { return };

        for text in value.as_bytes().split(|byte| b", ".contains(byte)).filter(|text| !text.is_empty()) {
            let instances = match SiteName::parse(text) {
                Some(name) => self.named.entry(name).or_default(),
                None => self.malformed.entry(text.into()).or_default(),
            };
            // A tag may repeat a name.
            if instances.last().is_none_or(|last| !std::ptr::eq(last.entry, instance.entry)) {
                instances.push(instance);
            }
        }
    }
}

/// The instances with this tag that a host has announced last, even if it has left since.
pub fn announced<'a>(host: &'a Provider, tag: &'a [u8]) -> impl Iterator<Item = Instance<'a>> {
    host.entries().filter(move |one| one.definition().has_tag(tag))
}

/// Their entries, by which two states of a host are compared.
pub fn entries<'a>(host: &'a Provider, tag: &'a [u8]) -> Vec<&'a catalog::Instance> {
    announced(host, tag).map(|one| one.entry).collect()
}
