//! An operator's template: how its file is read, what it sees of the members, and which members it gets.
//!
//! The language is that of [`villein_template`]. A template sees only the members and the agent's own member, so the
//! same members make the same file. Invariant: its work is bounded, because files and drains wait for it.

mod blame;
mod dry_run;
mod entries;
mod sites;

pub use self::dry_run::{rehearse, review, unmirrored_directory, unused_revision};
pub use villein_template::shell_word;

use self::entries::{seen, with_health};
use self::sites::SiteSource;
use super::Contents;
use super::extras::{AnyInstance, Extras};
use super::mirrored::{self, Mirrored};
use super::record::identity;
use super::revision::{self, Revision};
use super::sites::SiteTable;
use crate::host::Host;
use crate::service::{self, Health, ServiceName};
use crate::text::suggest::nearest;
use crate::text::{encoding, escape};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use villein_template::{
    Cause, FUNCTIONS, Fault, Reads, Suspect, Value, Values, context, recorded_lists, recorded_variables,
};

/// Variables of a template.
const VARIABLES: [&str; 12] = [
    "members",
    "services",
    "all_services",
    ALL_INSTANCES,
    "leaders",
    "self",
    "ansible_managed",
    revision::VARIABLE,
    FUNCTIONS[0],
    FUNCTIONS[1],
    mirrored::FUNCTION,
    sites::FUNCTION,
];

pub(super) const ALL_INSTANCES: &str = "all_instances";

/// The variables that have a list for each service.
const SERVICE_LISTS: [&str; 3] = ["services", "all_services", ALL_INSTANCES];

/// Keys of a member.
const KEYS: [&str; 6] = ["name", "addr", "port", "tags", "status", "rtt_ms"];

/// An operator's template. It is compiled once, and its clones share the result.
#[derive(Clone)]
pub struct Template {
    /// Name of its file, for messages.
    pub name: String,
    /// Its text.
    pub text: String,
    compiled: Arc<Result<villein_template::Template, Fault>>,
    reads_values: bool,
    reads_mirrors: bool,
    reads_sites: bool,
}

impl Template {
    /// Compiles a text. A fault in it is reported by each use.
    pub fn new(name: &str, text: &str) -> Template {
        let compiled = villein_template::Template::compile(text);
        let reads_values = text.contains("kv") && compiled.as_ref().is_ok_and(villein_template::reads_values);
        let reads_mirrors = compiled.as_ref().is_ok_and(|compiled| compiled.needs_any(&mirrored::READERS));
        let reads_sites = sites::is_called_in(text)
            && compiled.as_ref().is_ok_and(|compiled| compiled.needs_any(&[sites::FUNCTION]));
        Template {
            name: name.to_owned(),
            text: text.to_owned(),
            compiled: Arc::new(compiled),
            reads_values,
            reads_mirrors,
            reads_sites,
        }
    }

    /// Reads the contents of the file at `path`: UTF-8, or UTF-16 with a byte-order mark.
    pub fn read(path: &Path, bytes: &[u8]) -> Result<Template, String> {
        let (name, bytes) = (path.display().to_string(), encoding::utf8(bytes));
        if bytes.contains(&0) {
            return Err(format!("{name}: {}", encoding::HAS_NUL_BYTES));
        }

        match str::from_utf8(&bytes) {
            Ok(text) => Ok(Template::new(&name, text)),
            Err(error) => {
                let line = bytes[..error.valid_up_to()].split(|&byte| byte == b'\n').count();
                Err(format!("{name}: has invalid UTF-8 on line {line}: save it as UTF-8"))
            }
        }
    }

    /// Whether it reads values of the store, in any branch.
    pub fn reads_values(&self) -> bool {
        self.reads_values
    }

    /// Whether it reads the names in a mirrored directory, in any branch.
    pub fn reads_mirrors(&self) -> bool {
        self.reads_mirrors
    }

    /// Whether it calls `sites`, in any branch.
    pub fn reads_sites(&self) -> bool {
        self.reads_sites
    }

    /// Whether it may list any service.
    pub fn may_list_services(&self) -> bool {
        self.text.contains("services") || self.text.contains(ALL_INSTANCES) || self.reads_sites
    }

    /// Whether it may read `members`.
    pub fn may_list_members(&self) -> bool {
        self.text.contains("members")
    }

    /// Whether its output may name any host, unlike that of a template that reads only keys.
    pub fn may_name_hosts(&self) -> bool {
        self.may_list_members()
            || self.may_list_services()
            || ["leaders", "self"].iter().any(|variable| self.text.contains(variable))
    }

    /// The services that its text names, as in `services.web`, in lower case.
    pub fn named_services(&self) -> BTreeSet<String> {
        let Ok(compiled) = self.compiled() else { return BTreeSet::new() };
        let keys = SERVICE_LISTS.iter().flat_map(|variable| compiled.keys_of(variable));
        keys.map(|(name, _)| name.to_ascii_lowercase()).collect()
    }

    /// Whether it has nothing but white space.
    fn is_empty(&self) -> bool {
        self.text.trim().is_empty()
    }

    fn compiled(&self) -> Result<&villein_template::Template, String> {
        if self.is_empty() {
            return Err(self.warning(
                "is empty, possibly after a failed copy: restore it, or write {# empty #} to generate an empty file",
            ));
        }
        (*self.compiled).as_ref().map_err(|fault| self.describe(fault))
    }

    /// Warnings about the text that hold for any members with these services.
    fn warnings(&self, compiled: &villein_template::Template, offered: &BTreeSet<&str>) -> Vec<String> {
        let unknown = compiled.unknown().into_iter().map(|fault| self.describe(&fault));
        let names = SERVICE_LISTS.into_iter().flat_map(|variable| compiled.keys_of(variable));
        let is_offered = |name: &str| offered.iter().any(|known| ServiceName(known).is(name));
        let impossible = names.filter_map(|(name, line)| {
            let why = match name.replace('_', "-") {
                _ if !service::is_name(name.as_bytes()) => "is always an empty list, because no service can have this name: use only letters, digits, '-', '_' and '.'".to_owned(),
                meant if meant != name && is_offered(&meant) && !is_offered(name) => format!("is an empty list: write services['{meant}']"),
                _ => return None,
            };
            Some(self.describe(&Fault { cause: Cause::Text, line, part: name.to_owned(), why, suspect: None }))
        });
        compiled.remarks().iter().map(|text| self.warning(text)).chain(unknown).chain(impossible).collect()
    }

    fn warning(&self, text: &str) -> String {
        escape::line(format!("{}: {text}", self.name).as_bytes()).into_owned()
    }

    /// `FILE:LINE: why`, with the name that was probably meant.
    fn describe(&self, fault: &Fault) -> String {
        let meant = suggest(&fault.part).filter(|_| fault.cause == Cause::Undefined);
        let hint = meant.map_or_default(|meant| format!("; did you mean {meant}?"));
        escape::line(format!("{}:{fault}{hint}", self.name).as_bytes()).into_owned()
    }
}

impl Default for Template {
    fn default() -> Template {
        Template::new("", "")
    }
}

impl PartialEq for Template {
    fn eq(&self, other: &Template) -> bool {
        self.name == other.name && self.text == other.text
    }
}

impl Eq for Template {}

impl fmt::Debug for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Template").field("name", &self.name).field("text", &self.text).finish_non_exhaustive()
    }
}

/// The variable or key for a misspelt one, or for one of Ansible or Consul, at the beginning of an expression.
fn suggest(expression: &str) -> Option<&'static str> {
    let path = expression.split([' ', '|', '(']).next()?;
    let mut words = path
        .split(|character: char| !character.is_alphanumeric() && character != '_')
        .filter(|word| !word.is_empty());
    Some(match (words.next()?, words.next()) {
        ("groups", _) => "members | selectattr('tags.role', 'eq', 'NAME'), in place of Ansible's groups",
        ("hostvars" | "ansible_play_hosts" | "play_hosts", _) => "members, each with name, addr and tags",
        ("inventory_hostname" | "ansible_hostname" | "ansible_fqdn", _) => "self.name",
        ("ansible_host" | "ansible_default_ipv4", _) => "self.addr",
        ("leaders", Some(_)) => return None,
        ("duties" | "duty", _) => "leaders",
        ("key" | "keyOrDefault", None) if expression.contains('(') => "kv",
        (sites::FUNCTION, _) if !expression.contains('(') => "sites('TAG')",
        ("hosts" | "nodes", None) => "members",
        (name, None) => nearest(name, &VARIABLES).filter(|meant| *meant != name)?,
        (_, Some(key)) => match key.to_ascii_lowercase().as_str() {
            "ip" | "address" | "ipv4" | "ansible_host" => "addr",
            "hostname" | "host" | "node" => "name",
            "labels" | "meta" | "vars" => "tags",
            "role" => "tags.role",
            "cert" | "crt" => "certificate",
            _ => nearest(key, &KEYS).filter(|meant| *meant != key)?,
        },
    })
}

/// One list of a template.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum List<'a> {
    Members,
    Service(&'a str),
    AllInstances(&'a str),
}

/// A host as a template sees it, in this list.
type Seen<'a> = (List<'a>, Value);

/// What a template sees whichever hosts it gets.
#[derive(Default)]
struct Scope<'a> {
    me: Value,
    /// Names of the services that have an instance, in any state.
    offered: BTreeSet<&'a str>,
    /// The leaders of each duty.
    leaders: BTreeMap<String, Vec<Value>>,
    /// The list of a service that nobody offers, and of a duty without a leader.
    unknown: Vec<Value>,
    /// `kv` and `kv_tree`.
    functions: [Value; 2],
    /// The table in which they look keys up.
    table: Option<Arc<Values>>,
    mirrored: Mirrored,
    sites: SiteSource,
    revision: Option<Revision>,
    reads: Arc<Reads>,
}

impl<'a> Scope<'a> {
    fn new(me: &Host, offered: BTreeSet<&'a str>, extras: &Extras) -> Scope<'a> {
        let mut leaders = BTreeMap::<String, Vec<Value>>::new();
        for (duty, host) in &extras.leaders {
            if !host.has_control_characters() && host.ip().is_some() {
                leaders.entry(escape::line(duty.as_bytes()).into_owned()).or_default().push(seen(host));
            }
        }

        Scope {
            me: seen(me),
            offered,
            leaders,
            unknown: Vec::new(),
            functions: extras.values.as_ref().map_or_default(Values::functions),
            table: extras.values.clone(),
            mirrored: extras.mirrored.clone(),
            sites: extras.sites.clone().map_or_default(SiteSource::Table),
            revision: extras.revision,
            reads: extras.reads.clone(),
        }
    }
}

/// The variables of a template.
fn values(hosts: Vec<Seen<'_>>, scope: &Scope<'_>) -> Value {
    let mut members = Vec::new();
    let mut services = BTreeMap::<&str, Vec<Value>>::new();
    let mut instances = BTreeMap::<&str, Vec<Value>>::new();
    for (list, host) in hosts {
        match list {
            List::Members => members.push(host),
            List::Service(name) => services.entry(name).or_default().push(host),
            List::AllInstances(name) => instances.entry(name).or_default().push(host),
        }
    }
    let [services, instances]: [BTreeMap<String, Vec<Value>>; 2] = [services, instances]
        .map(|lists| lists.into_iter().map(|(name, list)| (name.to_owned(), list)).collect());

    let sites = sites::function(&services, scope);
    let unknown = scope.unknown.iter().zip([Health::Healthy, Health::Drained]);
    let all_instances = recorded_lists(
        instances,
        unknown.map(|(one, health)| with_health(one.clone(), "192.0.2.1", 80, health)).collect(),
        scope.reads.clone(),
    );
    let mut all: BTreeMap<_, _> = scope.offered.iter().map(|&name| (name.to_owned(), Vec::new())).collect();
    all.extend(services.clone());
    let [services, all_services] =
        [services, all].map(|known| recorded_lists(known, scope.unknown.clone(), scope.reads.clone()));
    let leaders = villein_template::lists(scope.leaders.clone(), scope.unknown.clone());
    let [kv, kv_tree] = scope.functions.clone();
    let mirrored = scope.mirrored.function();
    let revision =
        scope.revision.map_or_else(|| revision::CONSTANT.to_owned(), |revision| revision.to_string());
    let all = context! { members => Value::from(members), services, all_services, all_instances, leaders, kv, kv_tree, mirrored, sites, revision, self => scope.me, ansible_managed => "Ansible managed" };
    recorded_variables(all, scope.reads.clone())
}

pub(super) fn render(template: &Template, members: &[Host], me: &Host) -> Result<Contents, String> {
    render_with(template, (members, &[]), &Extras::default(), me)
}

/// Renders a template, without hosts that are out of service, could inject a line, or cause an error.
pub(super) fn render_with(
    template: &Template,
    (members, services): (&[Host], &[(String, Host)]),
    extras: &Extras,
    me: &Host,
) -> Result<Contents, String> {
    let compiled = template.compiled()?;
    let mut lists = BTreeMap::<_, Vec<&Host>>::new();
    for (name, host) in services {
        ServiceName(name.as_str()).entry(&mut lists).push(host);
    }
    let scope = Scope::new(me, lists.keys().map(|name| name.0).collect(), extras);
    // The warning about an underscore depends on the services with either spelling.
    for (name, _) in SERVICE_LISTS.into_iter().flat_map(|variable| compiled.keys_of(variable)) {
        extras.reads.record(name);
        extras.reads.record(&name.replace('_', "-"));
    }

    // Members that the template does not read are only counted.
    let lists_members = template.may_list_members();
    let value = |list: List<'_>, host: &Host| {
        if list == List::Members && !lists_members { Value::UNDEFINED } else { seen(host) }
    };
    let services =
        lists.iter().flat_map(|(name, hosts)| hosts.iter().map(|host| (List::Service(name.0), *host)));
    let in_service = members
        .iter()
        .map(|host| (List::Members, host))
        .chain(services)
        .filter(|(_, host)| host.takes_work());
    let (odd, kept): (Vec<_>, Vec<_>) = (in_service.map(|(list, host)| ((list, host), value(list, host))))
        .chain(all_instances(&extras.instances))
        .partition(|((_, host), _)| host.has_control_characters() || host.ip().is_none());
    let (kept, all): (Vec<_>, Vec<Seen<'_>>) =
        kept.into_iter().map(|(entry, value)| (entry, (entry.0, value))).unzip();
    let (filled, failed) = fill(template, compiled, &all, (&scope, extras))?;
    let mut lengths = BTreeMap::<List<'_>, usize>::new();
    for (list, _) in &all {
        *lengths.entry(*list).or_default() += 1;
    }
    for (place, fault) in &failed {
        let length = lengths.entry(all[*place].0).or_default();
        *length -= 1;
        // A template that works for nobody in a list is itself at fault, and must not empty a load balancer.
        if *length == 0 {
            return Err(template.describe(fault));
        }
    }
    let odd = odd
        .iter()
        .map(|(entry, _)| about(*entry, "has no address, or a control character in its name or a tag"));
    let blamed = failed.iter().map(|(place, fault)| {
        about(kept[*place], &format!("causes a template error at {}", template.describe(fault)))
    });
    Ok(Contents {
        members: lengths.get(&List::Members).copied().unwrap_or(0),
        left_out: odd.chain(blamed).collect(),
        remarks: filled
            .remarks
            .iter()
            .map(|text| template.warning(text))
            .chain(template.warnings(compiled, &scope.offered))
            .collect(),
        site_faults: extras.sites.as_deref().map_or_default(SiteTable::faults),
        bytes: filled.text.into_bytes(),
    })
}

fn fill(
    template: &Template,
    compiled: &villein_template::Template,
    hosts: &[Seen<'_>],
    (scope, extras): (&Scope<'_>, &Extras),
) -> Result<blame::Outcome, String> {
    let outcome = hide_values(blame::fill(compiled, hosts, scope), extras)
        .map_err(|fault| template.describe(&fault))?;
    extras.values.as_deref().and_then(Values::garbled).map_or(Ok(outcome), |key| {
        Err(template.warning(&format!(
            "the key '{key}' is not UTF-8: for a binary file, set \"key\" instead of \"template\""
        )))
    })
}

/// Removes the messages that may quote a value, in whatever form a filter has given it, and names its key instead.
fn hide_values(mut result: Result<blame::Outcome, Fault>, extras: &Extras) -> Result<blame::Outcome, Fault> {
    let invalid = extras.invalid_keys();
    let hide = |fault: &mut Fault| {
        if let Some(why) = invalid.values().find(|why| fault.why.ends_with(*why)) {
            fault.why = format!("fails: {why}");
        } else {
            fault.why = without_value(fault);
        }
    };
    match &mut result {
        _ if !extras.hides_values => {}
        Ok((filled, failed)) => {
            filled.remarks.clear();
            failed.iter_mut().map(|(_, fault)| fault).for_each(hide);
        }
        Err(fault) => hide(fault),
    }
    result
}

/// The reason of a fault, for people who may not read the values.
fn without_value(fault: &Fault) -> String {
    let place = match &fault.suspect {
        Some(Suspect::Refused(key)) => format!(" for the value of the key '{key}'"),
        Some(Suspect::Parsed(key)) => format!(" after parsing the key '{key}'"),
        Some(Suspect::Read(key)) => format!(" after reading '{key}'"),
        None => String::new(),
    };
    match (fault.cause, &fault.suspect) {
        // A document may lack a field. These reasons quote only the template.
        (Cause::Undefined, Some(Suspect::Parsed(_))) => format!("{}{place}", fault.why),
        (Cause::Undefined | Cause::Steps, _) => fault.why.clone(),
        _ => format!("fails{place}; the reason may quote a value, so only 'villein render' shows it"),
    }
}

/// The entries of `all_instances`, with one spelling for each service.
fn all_instances(all: &[AnyInstance]) -> impl Iterator<Item = ((List<'_>, &Host), Value)> {
    let mut lists = BTreeMap::<_, Vec<&AnyInstance>>::new();
    for one in all {
        ServiceName(one.service.as_str()).entry(&mut lists).push(one);
    }
    lists.into_iter().flat_map(|(name, all)| {
        all.into_iter().map(move |AnyInstance { host, address, health, .. }| {
            ((List::AllInstances(name.0), host), with_health(seen(host), address, host.member.port, *health))
        })
    })
}

/// Says why a host is left out of a list.
fn about((list, host): (List<'_>, &Host), why: &str) -> String {
    let service = match list {
        List::Members => String::new(),
        List::Service(name) | List::AllInstances(name) => format!(" (service {name})"),
    };
    let id = identity(&host.member.tags).filter(|(service, id)| service != id);
    let id = id.map_or_default(|(_, id)| format!(":{}", escape::line(id.as_bytes())));
    format!("'{}{id}'{service} {why}", escape::line(&host.member.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::Form;
    use crate::render::selector::Choice;
    use crate::render::tests::host;
    use crate::service::SERVICES;
    use crate::tags::UNAVAILABLE_TAG;
    use proptest::prelude::*;
    use villein_rpc::request::MemberFilter;

    fn filled(text: &str, members: &[Host]) -> Result<String, String> {
        let template = Template::new("x.j2", text);
        let me = host("me", "10.0.0.9", &[("role", "lb")]);
        let contents = render(&template, members, &me)?;
        Ok(String::from_utf8(contents.bytes).expect("templates make text"))
    }

    #[test]
    fn members_fill_a_template_as_in_ansible() {
        let members = [host("a", "10.0.0.1", &[("port", "81")]), host("b", "fe80::1", &[])];
        let text = "# {{ self.name }} {{ self.tags.role }}\n{% for m in members %}\n\
                    server {{ m.name }} {{ m.addr }}:{{ m.tags.get('port', '80') }} {{ m.tags.port | default('x') }}\n\
                    {% endfor %}\n{{ members | map(attribute='name') | join(',') }} {{ members | length }}\n";
        let expected = "# me lb\nserver a 10.0.0.1:81 81\nserver b fe80::1:80 x\na,b 2\n";
        assert_eq!(filled(text, &members).as_deref(), Ok(expected));
        let json = r#"{"a":{"name":"me","addr":"10.0.0.9","port":7946,"tags":{"role":"lb"},"status":"alive","rtt_ms":null},"b":1}"#;
        assert_eq!(
            filled("{{ {'b': 1, 'a': self} | tojson }}", &[]).as_deref(),
            Ok(json),
            "as in release 0.2"
        );
    }

    #[test]
    fn errors_report_their_location() {
        let members = [host("a", "10.0.0.1", &[])];
        for (text, told) in [
            ("a\n{{ nobody }}\n", "x.j2:2: 'nobody' is not defined"),
            ("{% for m in members %}\n\n{{ m.tags.prt }}{% endfor %}", "x.j2:3: 'm.tags.prt' is not defined"),
            ("{% for m in members %}", "x.j2:1: "),
            ("{{ 'a' | nosuch }}", "x.j2:1: "),
            (
                "{% for a in range(99999) %}{% for b in range(99999) %}{% endfor %}{% endfor %}",
                "exceeds the work limit",
            ),
        ] {
            let why = filled(text, &members).expect_err(text);
            assert!(why.contains(told), "{why}");
        }
        let rehearsed = |text: &str| rehearse(&Template::new("t", text));
        let sound = "{{ members[1].tags.port | int + 1 }}{{ self.tags.get('x', 'y') }}{% for t in self.tags %}{% endfor %}";
        assert_eq!(rehearsed(sound), Ok(()));
        let looks = "{{ (members | selectattr('name', 'equalto', 'b') | list)[0].addr }}";
        assert_eq!(rehearsed(looks), Ok(()), "there may be a member b");
        assert_eq!(
            rehearsed("\n{{ membres | length }}"),
            Err("t:2: 'membres' is not defined; did you mean members?".to_owned())
        );
        assert_eq!(
            rehearsed("{{ self.nam | word }}"),
            Err("t:1: 'self.nam' is not defined; did you mean name?".to_owned())
        );
        assert_eq!(
            rehearsed("{{ self.nam }}"),
            Err("t:1: 'self.nam' is not defined; did you mean name?".to_owned())
        );
    }

    #[test]
    fn drained_members_and_control_characters_are_omitted() {
        let members = [
            host("a", "10.0.0.1", &[(UNAVAILABLE_TAG, "drained")]),
            host("b\nevil", "10.0.0.2", &[]),
            host("c", "10.0.0.3", &[("x", "\u{85}")]),
            host("d", "10.0.0.4", &[("x", "{{ 7 * 7 }}")]),
        ];
        assert_eq!(
            filled("{% for m in members %}{{ m.name }}{{ m.tags.x }}{% endfor %}", &members).as_deref(),
            Ok("d{{ 7 * 7 }}")
        );
    }

    fn template(text: &str) -> Template {
        Template::read(Path::new("t"), text.as_bytes()).expect("it is UTF-8")
    }

    #[test]
    fn member_is_omitted_only_if_it_causes_the_error() {
        let each = |body: &str| format!("{{% for m in members %}}{body}{{% endfor %}}");
        let ports = each("{{ m.tags.p | port }}");
        let needs_b = "{{ (members | selectattr('name', 'eq', 'b') | first).name }}";
        // Each letter is the tag of one member; the result is the text and the members that it lacks.
        for (text, tags, expected) in [
            (ports.clone(), "1x3", Some("13 b")),
            (ports.clone(), "x2-4y", Some("24 ace")),
            (each("{{ m.name if m.tags.p > 1 }}"), "12x", Some("b c")),
            ("{{ members | map(attribute='tags.p') | map('port') | join }}".to_owned(), "1x3", Some("13 b")),
            (format!("{needs_b}{ports}"), "12x4y", Some("b124 ce")),
            (format!("{{{{ members[1].name }}}}{ports}"), "12x", Some("b12 c")),
            (format!("{needs_b}{ports}"), "1x3", None),
            (ports.clone(), "xy", None),
            (ports.clone(), "x", None),
            (format!("{ports}{{{{ self.tags.q }}}}"), "1x3", None),
            (each("{{ m.ip }}"), "123", None),
            (each("{{ comma if not loop.last }}"), "12", None),
            (each("{{ m.tags.q if loop.index > 2 }}"), "123", None),
            (each("{{ m.name | nosuch if m.name == 'b' }}"), "123", None),
            (each("{{ typo if m.name == 'b' }}"), "123", None),
        ] {
            let member = |(name, tag): (char, char)| {
                host(&name.to_string(), "10.0.0.1", &[(if tag == '-' { "o" } else { "p" }, &tag.to_string())])
            };
            let members: Vec<Host> = ('a'..).zip(tags.chars()).map(member).collect();
            let told = render(&template(&text), &members, &members[0]).ok().map(|contents| {
                assert_eq!(contents.members + contents.left_out.len(), members.len());
                let names: String = contents.left_out.iter().map(|why| &why[1..2]).collect();
                format!("{} {names}", String::from_utf8_lossy(&contents.bytes))
            });
            assert_eq!(told.as_deref(), expected, "{text} {tags}");
        }
        let many: Vec<Host> =
            (0..900).map(|at| host("a", "10.0.0.1", &[("p", ["1", "1", "x"][at % 3])])).collect();
        assert_eq!(filled(&ports, &many), Ok("1".repeat(600)));
    }

    #[test]
    fn only_all_services_lists_services_without_healthy_instances() {
        let mut members = [
            host("a", "10.0.0.1", &[(SERVICES, "+web:80;!api:81")]),
            host("b", "10.0.0.2", &[(SERVICES, "+db:1")]),
        ]
        .map(|host| host.member);
        members[1].status = "failed".into();
        let filter = MemberFilter { status: "alive".into(), ..MemberFilter::default() };
        let text = "{% for all in [services, all_services] %}{% for name, hosts in all.items() %}{{ name }}={{ hosts | length }} \
                    {% endfor %}{{ ['web', 'api', 'x'] | select('in', all) | join(',') }} {{ 'x' not in all }} {{ all.x }};{% endfor %}";
        let form = Form::Template(template(text));
        let chosen =
            crate::render::tests::chosen(&Choice::new(&filter, None).expect("it is valid"), &form, &members);
        let contents = crate::render::extras::Extras::default()
            .render(&form, &chosen, &Host::default(), None)
            .expect("it works");
        let expected = "web=1 web True [];api=0 db=0 web=1 web,api True [];";
        assert_eq!(String::from_utf8_lossy(&contents.bytes), expected);
    }

    #[test]
    fn an_underscore_is_a_mistake_if_only_the_name_with_a_hyphen_exists() {
        let template = template("{{ services.a_b | length }}");
        let compiled = template.compiled().expect("it is valid");
        for (offered, count) in [(&["a-b"][..], 1), (&["a-b", "a_b"], 0), (&[], 0)] {
            assert_eq!(
                template.warnings(compiled, &offered.iter().copied().collect()).len(),
                count,
                "{offered:?}"
            );
        }
    }

    #[test]
    fn a_review_warns_of_lists_that_are_always_empty() {
        for (text, expected) in [
            ("{{ services['node exporter'] | length }}", "no service can have this name"),
            ("{{ services.web | map(attribute='address') | join }}", "'address', which no item has"),
        ] {
            let remarks = review(&template(text)).expect("it may work");
            assert!(matches!(&remarks[..], [remark] if remark.contains(expected)), "{remarks:?}");
        }
        let guarded = "{% if 'api' in services %}{{ services.get('api') | length }}{{ self.nam }}{% endif %}";
        assert!(review(&template(guarded)).is_err_and(|why| why.contains("did you mean name")));
    }

    #[test]
    fn names_of_other_tools_get_a_hint() {
        let me = host("a", "10.0.0.1", &[]);
        for (expression, meant) in [
            ("self.ip", "addr"),
            ("self.Address | ipwrap", "addr"),
            ("self['address']", "addr"),
            ("self.hostname", "name"),
            ("self.Name", "name"),
            ("self.tag.port", "tags"),
            ("self.role == 'web'", "tags.role"),
            ("groups['web']", "members | selectattr"),
            ("hostvars['a'].ansible_host", "members, each"),
            ("inventory_hostname", "self.name"),
            ("ansible_default_ipv4.address", "self.addr"),
        ] {
            let why = render(&template(&format!("{{{{ {expression} }}}}")), &[], &me).expect_err(expression);
            assert!(why.contains(&format!("did you mean {meant}")), "{why}");
        }
    }

    #[test]
    fn a_value_that_fails_a_template_is_named_by_its_key_and_never_quoted() {
        let each = |body: &str| format!("{{% for text in kv_tree('t').values() %}}{body}{{% endfor %}}");
        let domains = each("{{ (text | from_json).domain }}");
        for (text, value, told) in [
            (domains.clone(), r#"{"sekret",}"#, "fails: the key 't/b' is not a valid JSON document"),
            (domains, r#"{"sekret": 1}"#, "not defined after parsing the key 't/b'"),
            (each("{{ text | port if 'k' in text }}"), "sekret", "fails for the value of the key 't/b'"),
            (each("{{ text > 1 }}"), "sekret", "fails after reading 't/'"),
            (each("{{ kv(text, text) > 1 if 'k' in text }}"), "sekret", "fails; the reason"),
        ] {
            let mut values = Values::default();
            let found = [("t/a", r#"{"domain": "a"}"#), ("t/b", value), ("t/c", r#"{"domain": "c"}"#)];
            let found = found.into_iter().map(|(key, value)| (key.as_bytes(), value.as_bytes()));
            values.insert(villein_template::Lookup::Tree("t/".to_owned()), found);
            let extras = Extras { values: Some(values.into()), hides_values: true, ..Extras::default() };

            let members = [host("a", "10.0.0.1", &[]), host("b", "10.0.0.2", &[])];
            let why = render_with(&template(&text), (&members, &[]), &extras, &members[0]).expect_err(&text);
            assert!(why.contains(told) && !why.contains("sekret") && !why.contains("doctor"), "{why}");
        }
    }

    #[test]
    fn emptied_template_produces_no_file() {
        for bytes in [
            &b""[..],
            b"\n",
            b"\r\n",
            b" \t\n\n",
            b"\xef\xbb\xbf",
            b"\xef\xbb\xbf\r\n",
            b"\xff\xfe",
            b"\xff\xfe\r\0\n\0",
            b"\xfe\xff",
        ] {
            let template = Template::read(Path::new("t"), bytes).expect("it is text");
            let why = render(&template, &[], &Host::default()).expect_err("it is empty");
            assert!(why.starts_with("t: is empty"), "{why}");
            assert_eq!(review(&template), Ok(vec![why]));
        }
        assert_eq!(filled("{# empty #}\n", &[]).as_deref(), Ok(""));
        assert!(Template::read(Path::new("t"), b"a\nK\xf6ln").is_err_and(|why| why.contains("line 2")));
    }

    #[test]
    fn template_with_nul_bytes_is_refused() {
        // After a crash a file may hold only zeros. The last one is UTF-32.
        for bytes in [&[0; 4096][..], b"a\n\0\0", b"a\0b\0", b"\0a\0b", b"\xf6\0a\0", b"\xff\xfe\0\0a\0\0\0"]
        {
            let why = Template::read(Path::new("t"), bytes).expect_err("it is no text");
            assert!(why.starts_with("t: contains NUL bytes") && why.contains("iconv"), "{why}");
        }
    }

    #[test]
    fn a_review_refuses_no_template_that_may_work() {
        for (text, remarks) in [
            ("{{ self.name > 1 }}", 1),
            ("{% if false %}{{ 1 | nosuch is nothing }}{% endif %}", 2),
            ("<%= @ip %>", 1),
            ("# {{ ansible_managed }} {{ members.index(self) }} {{ self.tags.port | port }}", 0),
            ("{% set all = self.tags.x | from_json %}{{ all.key }}", 0),
            ("{{ self.name | regex_search('web(.)', '\\\\1') | first }}", 0),
            ("{% set l = [] %}{% do l.append(self.tags | combine({'a': 1})) %}{{ l | to_yaml }}", 0),
        ] {
            assert_eq!(review(&template(text)).map(|all| all.len()), Ok(remarks), "{text}");
        }
    }

    proptest! {
        #[test]
        fn encoding_and_line_endings_are_ignored(line in "[a-zé東😀 ]{0,9}", bom in "\u{feff}?", end in "\n|\r\n|\r") {
            let text = format!("{bom}#!{line}\n{{% if true %}}\n{{{{ '{line}' }}}}\n{{% endif %}}\n").replace('\n', &end);
            let marked = format!("\u{feff}{}", text.trim_start_matches('\u{feff}'));
            let wide = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
            for bytes in [text.as_bytes(), &wide(u16::to_le_bytes), &wide(u16::to_be_bytes)] {
                let template = Template::read(Path::new("t"), bytes).expect("it is text");
                prop_assert_eq!(filled(&template.text, &[]), Ok(format!("#!{line}\n{line}\n")));
            }
        }
    }
}
