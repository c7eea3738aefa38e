//! The function `sites`, which gives a template each site with its certificate and its instances.
//!
//! Invariant: each instance of a site is an entry of `services.NAME`, and that name is recorded as read. So `keep_last`, drains
//! and the probes of backends need no rule for sites.

use super::Scope;
use crate::render::sites::{Candidate, InstanceKey, Route, SiteTable};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use villein_template::{Reads, Value, cached_function, context};

pub(super) const FUNCTION: &str = "sites";

/// The name of its second argument.
const CERTIFICATES: &str = "certificates";

/// The only site of a dry run.
const MADE_UP_SITE: &str = "www.example.com";

/// Where a render finds its sites.
#[derive(Clone, Debug, Default)]
pub(super) enum SiteSource {
    /// The template does not call the function.
    #[default]
    None,
    MadeUp,
    Table(Arc<SiteTable>),
}

/// The entries of all lists of services, by their instance. One with a DNS name has an entry for each address.
type Entries = BTreeMap<InstanceKey, Vec<Value>>;

/// Whether a text calls the function. Otherwise the name is undefined, so that a loop over `sites` gets a helpful error.
pub(super) fn is_called_in(text: &str) -> bool {
    text.split(FUNCTION).skip(1).any(|rest| rest.trim_start().starts_with('('))
}

/// The value of [`FUNCTION`], in a render with these lists of services.
pub(super) fn function(services: &BTreeMap<String, Vec<Value>>, scope: &Scope<'_>) -> Value {
    match &scope.sites {
        SiteSource::None => Value::UNDEFINED,
        SiteSource::MadeUp => {
            let (instances, mirrored) = (scope.unknown.clone(), scope.mirrored.clone());
            cached_function(CERTIFICATES, move |call| {
                // `validate` learns from this error that no entry mirrors the directory.
                if let Some(directory) = &call.option {
                    mirrored.names(directory)?;
                }
                let certificate = call.option.as_ref().map(|directory| format!("{directory}/{MADE_UP_SITE}"));
                Ok(vec![context! { name => MADE_UP_SITE, certificate, instances }].into())
            })
        }
        SiteSource::Table(table) => {
            let (table, mirrored, reads) = (table.clone(), scope.mirrored.clone(), scope.reads.clone());
            let entries = entries(services);
            cached_function(CERTIFICATES, move |call| {
                let all = table.routes(call, &mirrored)?;
                Ok(all.routes.iter().map(|route| site(route, &entries, &reads)).collect::<Vec<_>>().into())
            })
        }
    }
}

fn entries(services: &BTreeMap<String, Vec<Value>>) -> Entries {
    let mut all = Entries::new();
    for entry in services.values().flatten() {
        let key = InstanceKey { host: field(entry, "host"), id: field(entry, "id") };
        all.entry(key).or_default().push(entry.clone());
    }
    all
}

fn field(entry: &Value, key: &str) -> String {
    entry.get_attr(key).unwrap_or_default().to_string()
}

fn site(route: &Route, entries: &Entries, reads: &Reads) -> Value {
    let mut listed: Vec<(&Candidate, &Value)> = Vec::new();
    for candidate in &route.candidates {
        reads.record(&candidate.service.0);
        let found = candidate.declarations.iter().find_map(|key| entries.get(key));
        listed.extend(found.into_iter().flatten().map(|entry| (candidate, entry)));
    }

    // `keep_last` keeps the instances of each service that is down, but a site needs none of them while another one serves it.
    let serving: BTreeSet<_> =
        listed.iter().filter(|(one, _)| one.is_healthy).map(|&(one, _)| &one.service).collect();
    if !serving.is_empty() {
        listed.retain(|(one, _)| serving.contains(&one.service));
    }

    // A name is unique only within its service, and HAProxy refuses two servers with the same name.
    let has_several_services = listed.windows(2).any(|pair| pair[0].0.service != pair[1].0.service);
    let mut instances = Vec::new();
    for (candidate, entry) in listed {
        if has_several_services {
            let name = format!("{}:{}", candidate.service.0, field(entry, "name"));
            instances.push(context! { name, ..entry.clone() });
        } else {
            instances.push(entry.clone());
        }
    }
    context! { name => route.name.as_str(), certificate => route.certificate, instances }
}

#[cfg(test)]
mod tests {
    use crate::render::extras::{Extras, Names};
    use crate::render::selector::{Choice, choose_services};
    use crate::render::sites::SiteFault;
    use crate::render::template::{Template, rehearse, unmirrored_directory};
    use crate::render::tests::host;
    use crate::render::{Contents, Form};
    use crate::service::{SERVICES, Service, Services, State, write};
    use proptest::prelude::*;
    use std::path::Path;
    use villein_core::catalog::Lists;
    use villein_rpc::request::MemberFilter;
    use villein_rpc::response::Member;

    const LIST: &str = "{% for site in sites('site', certificates='/tls/') %}\
                        {{ site.name }} {{ site.certificate }} {{ site.instances | map(attribute='name') | join(',') }};\
                        {% endfor %}";

    /// A host with these services, each with its state and its tag `site`. The host has that tag too.
    fn member(name: &str, status: &str, services: &[(&str, State, &str)]) -> Member {
        let service = |&(name, state, site): &(&str, State, &str)| Service {
            name: name.to_owned(),
            port: 80,
            tags: [("site".into(), site.into())].into(),
            state,
        };
        let tag = write(&services.iter().map(service).collect::<Vec<_>>()) + ";+untagged:81";
        let host = host(name, "10.0.0.1", &[(SERVICES, tag.as_str()), ("site", "host.test")]);
        Member { status: status.into(), ..host.member }
    }

    fn render(text: &str, members: &[Member]) -> Result<Contents, String> {
        let filter = MemberFilter { status: "alive".into(), name: "web.*".into(), ..MemberFilter::default() };
        let choice = Choice::new(&filter, None).expect("it is valid");
        let form = Form::Template(Template::new("t", text));
        let services = Services::of_records(members, &Lists::default());
        let chosen = choose_services(&Names::all(), &choice, &form, members, &services, |_| None);

        let mut extras = Extras::of_services(&Names::all(), Vec::new(), &choice, &form, members, &services);
        let names = ["_.wild.test", "a.test", "b.test", "host.test", "own.wild.test"];
        extras.mirrored = [("/tls".into(), names.map(str::to_owned).to_vec())].into_iter().collect();
        extras.render(&form, &chosen, &host("lb", "10.0.0.9", &[]), None)
    }

    /// The output of [`LIST`], and the faults.
    fn listed(members: &[Member]) -> (String, Vec<String>) {
        let contents = render(LIST, members).expect("no site stops the file");
        let faults = contents.site_faults.iter().map(SiteFault::to_string).collect();
        (String::from_utf8(contents.bytes).expect("it is text"), faults)
    }

    #[test]
    fn site_has_the_healthy_selected_instances_that_name_it() {
        let (text, faults) = listed(&[
            member("db1", "alive", &[("shop", State::Well, "a.test other.test")]),
            member("web1", "alive", &[("shop", State::Well, "A.test., b.test a.test")]),
            member("web2", "alive", &[("Shop", State::Well, "a.test")]),
            member("web3", "alive", &[("shop", State::Drained, "a.test")]),
            member("web4", "failed", &[("shop", State::Well, "a.test")]),
        ]);
        assert_eq!(text, "a.test /tls/a.test web1,web2;b.test /tls/b.test web1;");
        assert!(faults.is_empty(), "{faults:?}");
    }

    #[test]
    fn wildcard_covers_one_label_and_yields_to_an_own_certificate() {
        let names = "x.wild.test own.wild.test wild.test y.x.wild.test";
        let (text, faults) = listed(&[member("web1", "alive", &[("shop", State::Ill, names)])]);
        assert_eq!(text, "own.wild.test /tls/own.wild.test ;x.wild.test /tls/_.wild.test ;");
        let missing = ["wild.test", "y.x.wild.test"]
            .map(|name| format!("leaves out the site {name}, which has no certificate in /tls/"));
        assert_eq!(faults, missing);
    }

    #[test]
    fn different_services_share_a_site_under_different_names() {
        let services = [("blog", State::Well, "a.test"), ("shop", State::Well, "a.test https://b.test")];
        let (text, faults) = listed(&[member("web1", "alive", &services)]);
        assert_eq!(text, "a.test /tls/a.test blog:web1,shop:web1;");
        assert_eq!(
            faults,
            [
                "leaves out the site 'https://b.test' of shop on web1, which is not a host name",
                "routes the site a.test to different services: blog and shop"
            ]
        );
    }

    #[test]
    fn host_that_has_left_keeps_its_sites_and_causes_no_fault() {
        let services = [("blog", State::Well, "a.test"), ("shop", State::Well, "a.test c.test ;")];
        let (text, faults) = listed(&[member("web1", "left", &services)]);
        assert_eq!((text.as_str(), faults.len()), ("a.test /tls/a.test ;", 0));
    }

    #[test]
    fn directory_is_optional_but_must_be_mirrored() {
        let members = [member("web1", "alive", &[("shop", State::Well, "c.test")])];
        let plain = render("{{ sites('site')[0].certificate is none }}", &members).expect("it works");
        assert!(plain.bytes.eq_ignore_ascii_case(b"true") && plain.site_faults.is_empty());

        let why = render("{{ sites('site', '/tsl') }}", &members).expect_err("it is misspelt");
        assert!(why.contains("no entry mirrors the directory '/tsl'"), "{why}");
    }

    #[test]
    fn dry_run_finds_a_wrong_use_and_allows_a_variable_with_that_name() {
        let own = "{% set sites = ['a'] %}{{ sites | join }}";
        assert_eq!(render(own, &[]).expect("it works").bytes, b"a");
        for (text, is_valid) in [
            (own, true),
            (LIST, true),
            ("{% for site in sites %}{% endfor %}", false),
            ("{% for site in sites('site') %}{{ site.cert }}{% endfor %}", false),
        ] {
            assert_eq!(rehearse(&Template::new("t", text)).is_ok(), is_valid, "{text}");
        }

        let template = Template::new("t", LIST);
        assert_eq!(unmirrored_directory(&template, &[Path::new("/tls")]), None);
        assert!(unmirrored_directory(&template, &[]).is_some());
    }

    proptest! {
        #[test]
        fn no_tag_stops_another_site_or_becomes_syntax(tag in "(\\PC|[\n;{}$#'\" ]|\\.wild\\.test){0,12}") {
            let (text, _) = listed(&[
                member("web1", "alive", &[("shop", State::Well, "a.test")]),
                member("web2", "alive", &[("evil", State::Well, tag.as_str())]),
            ]);
            let others = text.replacen("a.test /tls/a.test web1;", "", 1);
            prop_assert_ne!(&others, &text);
            for site in others.split_terminator(';') {
                let (name, rest) = site.split_once(' ').expect("it has fields");
                prop_assert!(name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)));
                prop_assert!(rest.starts_with("/tls/_.wild.test "), "{}", site);
            }
        }
    }
}
