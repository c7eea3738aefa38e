//! Parses the entries of `files`: which members a generated file lists, in what format, and how it is replaced.

use super::Entry;
use super::check::{Method, Url};
use crate::diagnostic::Diagnostic;
use crate::raw::RawFile;

use std::path::Component;
use std::path::PathBuf;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::filter::Filter;
use villein_model::io::ownership::Ownership;
use villein_model::render::hosts::is_host_name;
use villein_model::render::selector::Choice;
use villein_model::render::template::Template;
use villein_model::render::{Form, OWN_PORT};
use villein_model::text::escape;
use villein_model::text::suggest::nearest;
use villein_rpc::request::MemberFilter;
use xxhash_rust::xxh64::xxh64;

/// Names of the formats.
pub const FORMATS: [&str; 4] = ["hosts", "prometheus", "ansible", "json"];

/// Mode of a new file: everybody may read it.
pub const MODE: u32 = 0o644;

/// The same for a file with values of the store, which are secrets.
pub const PRIVATE_MODE: u32 = 0o600;

/// Status that chooses every member.
pub const ANY: &str = "any";

/// A generated file.
#[derive(Clone, Debug)]
pub struct FileRule {
    spec: RawFile,
    pub plan: Plan,
    /// Command that reloads the service.
    pub reload: Option<Text>,
    pub loaded: Option<RevisionSource>,
    pub source: Source,
    pub ownership: Option<Ownership>,
    pub choice: Choice,
    pub at_least: usize,
    /// Whether a service without a healthy instance keeps its last ones.
    pub keep_last: bool,
    pub settle: Duration,
}

/// Origin of the form of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A known format.
    Format(Form),
    /// The template in this file, which is read when the agent starts and when it reads its configuration again.
    Template(PathBuf),
    /// The value of this key, byte for byte.
    Key(Text),
    /// The entry is a directory, with one file for each key below this prefix, which ends with a slash.
    Prefix(Text),
}

/// How a program is asked for the revision that it runs.
#[derive(Clone, Debug, PartialEq)]
pub enum RevisionSource {
    /// The body of the response has it.
    Url(Url),
    /// The output has it.
    Command(Text),
}

/// Whether this host connects to the backends that a file lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probing {
    Never,
    /// When a backend enters the file, and again while that fails.
    Once,
    Repeated,
}

impl FileRule {
    /// The entry that it was parsed from.
    pub fn spec(&self) -> &RawFile {
        &self.spec
    }

    /// Whether both were parsed from equal entries.
    pub fn is_same(&self, other: &FileRule) -> bool {
        self.spec == other.spec
    }

    /// This entry with the `mode`, `owner` and `group` of another. An operator may have changed those to withdraw access.
    #[must_use]
    pub fn with_permissions_of(&self, other: &FileRule) -> FileRule {
        let RawFile { mode, owner, group, .. } = other.spec.clone();
        FileRule {
            spec: RawFile { mode, owner, group, ..self.spec.clone() },
            plan: Plan { mode: other.plan.mode, ..self.plan.clone() },
            ownership: other.ownership.clone(),
            ..self.clone()
        }
    }

    /// The prefix that it mirrors into a directory.
    pub fn prefix(&self) -> Option<&Text> {
        if let Source::Prefix(prefix) = &self.source { Some(prefix) } else { None }
    }

    pub fn is_mirror(&self) -> bool {
        self.prefix().is_some()
    }

    /// The entry that stands for one file of its directory.
    ///
    /// # Panics
    ///
    /// If it is no mirror.
    #[must_use]
    pub fn mirrored_file(&self, name: &str) -> FileRule {
        let prefix = self.prefix().expect("the entry is a mirror");
        let key = Text::from(&[prefix.as_bytes(), name.as_bytes()].concat()[..]);
        let path = self.plan.path.join(name);
        FileRule {
            spec: RawFile {
                path: Some(path.clone()),
                key: Some(key.clone()),
                prefix: None,
                ..self.spec.clone()
            },
            plan: Plan { path, ..self.plan.clone() },
            source: Source::Key(key),
            ..self.clone()
        }
    }

    /// Its path for people.
    pub fn shown_path(&self) -> String {
        escape::line(self.plan.path.as_os_str().as_encoded_bytes()).into_owned()
    }

    /// Tells its entry from others. Another release may give the same entry another hash.
    pub fn hash(&self) -> u64 {
        xxh64(format!("{:?}", self.spec).as_bytes(), 0)
    }

    /// Whether a program is reloaded for it, or asked about it.
    pub fn has_program(&self) -> bool {
        self.reload.is_some() || self.loaded.is_some()
    }

    /// Whether its `reload` has this word, in any case.
    pub fn reload_names(&self, program: &str) -> bool {
        let line = self.reload.as_deref().unwrap_or_default();
        line.split(|byte| !byte.is_ascii_alphabetic())
            .any(|word| word.eq_ignore_ascii_case(program.as_bytes()))
    }

    /// Where its program probably says why it has rejected a file.
    pub fn program_log(&self) -> &'static str {
        if self.reload_names("docker") || self.reload_names("podman") {
            "the container's log"
        } else if self.reload_names("haproxy") {
            "'journalctl -u haproxy'"
        } else if self.reload_names("nginx") {
            "nginx's error log, usually /var/log/nginx/error.log"
        } else {
            "its log"
        }
    }

    /// Whether it keeps its inode, so that a container which mounts it singly sees its changes.
    pub fn is_in_place(&self) -> bool {
        self.spec.in_place == Some(true)
    }

    pub fn probing(&self) -> Probing {
        match self.spec.probe_backends {
            Some(true) => Probing::Repeated,
            None if self.has_program() && matches!(self.source, Source::Template(_)) => Probing::Once,
            _ => Probing::Never,
        }
    }

    /// Whether its entry keeps other users from reading it.
    pub fn is_declared_private(&self) -> bool {
        self.has_mode() && self.plan.mode & 0o004 == 0
    }

    /// Whether its entry lets every user read it.
    pub fn is_declared_public(&self) -> bool {
        self.has_mode() && !self.is_declared_private()
    }

    /// Whether its entry says who may read it.
    pub fn has_mode(&self) -> bool {
        self.spec.mode.is_some()
    }

    /// Its mode if it has values of the store.
    pub fn private_mode(&self) -> u32 {
        if self.has_mode() { self.plan.mode } else { PRIVATE_MODE }
    }

    /// Domain that a hosts file adds to the names.
    pub fn domain(&self) -> Option<&str> {
        match &self.source {
            Source::Format(Form::Hosts { domain }) => domain.as_deref(),
            _ => None,
        }
    }

    /// Whether members that have left for good are omitted: the default of the hosts format, which no expression for the
    /// status can say.
    pub fn omits_departed(&self) -> bool {
        matches!(self.source, Source::Format(Form::Hosts { .. }))
            && self.spec.status.as_ref().is_none_or(|status| status.is_empty())
    }
}

pub fn parse(spec: &RawFile) -> Result<FileRule, Diagnostic> {
    let path = spec.path.clone().filter(|path| path.file_name().is_some());
    let path = path.ok_or_else(|| Diagnostic::missing("path", "must name a file"))?;
    let mode = spec
        .mode
        .as_ref()
        .map_or(Ok(MODE), |text| mode(&text.to_string()))
        .map_err(|why| Diagnostic::fatal("mode", why))?;
    let given = |text: &Option<Text>| text.clone().filter(|text| !text.is_empty());
    let source = source(spec)?;
    let [user, group] = [&spec.owner, &spec.group].map(|name| given(name).map(|name| name.to_string()));
    let keep_last = spec.keep_last == Some(true);
    reject_unused(spec, &[("keep_last", keep_last && matches!(source, Source::Format(_)))])?;
    let probes_backends = spec.probe_backends == Some(true);
    reject_unused(spec, &[("probe_backends", probes_backends && matches!(source, Source::Format(_)))])?;
    let at_least = usize::try_from(spec.at_least.unwrap_or(1));
    let settle = u64::try_from(spec.settle_ns.unwrap_or(1_000_000_000));
    let filter = Filter::new(&chosen(spec, &source)).map_err(|why| Diagnostic::fatal("tags", why))?;
    if !filter.can_match() {
        return Err(Diagnostic::fatal(
            "status",
            "matches no status: use alive, leaving, left, failed or any",
        ));
    }
    Ok(FileRule {
        choice: Choice::with(filter, spec.service.as_ref())
            .map_err(|why| Diagnostic::fatal("service", why))?,
        plan: Plan { path, mode, check: given(&spec.check) },
        reload: given(&spec.reload),
        loaded: given(&spec.loaded).map(|text| revision_source(&text, &source)).transpose()?,
        at_least: at_least.map_err(|_| Diagnostic::fatal("at_least", "must not be negative"))?,
        settle: Duration::from_nanos(
            settle.map_err(|_| Diagnostic::fatal("settle", "must not be negative"))?,
        ),
        keep_last,
        ownership: (user.is_some() || group.is_some() || spec.mode.is_some()).then(|| Ownership {
            user,
            group,
            mode: spec.mode.as_ref().map(|_| mode),
        }),
        source,
        spec: spec.clone(),
    })
}

fn revision_source(text: &Text, source: &Source) -> Result<RevisionSource, Diagnostic> {
    let invalid = |why: &str| Diagnostic::fatal("loaded", why);
    if !matches!(source, Source::Template(_)) {
        return Err(invalid(
            "needs a 'template', which makes the program answer with its revision: remove it",
        ));
    }

    let scheme = text.trim_ascii().split(|byte| *byte == b':').next().unwrap_or_default();
    let is_http = scheme.eq_ignore_ascii_case(b"http") || scheme.eq_ignore_ascii_case(b"https");
    match Method::of_host(text) {
        Ok(Method::Http(url, _)) => Ok(RevisionSource::Url(url)),
        Ok(Method::Command(line)) if !is_http && !line.trim_ascii().is_empty() => {
            Ok(RevisionSource::Command(line))
        }
        Err(why) if is_http => Err(invalid(&why)),
        _ => Err(invalid(
            "cannot return a revision: write a URL such as \"http://127.0.0.1:8405/\", or a command",
        )),
    }
}

fn source(spec: &RawFile) -> Result<Source, Diagnostic> {
    if let Some(prefix) = &spec.prefix {
        return of_prefix(prefix, spec);
    }
    if let Some(key) = &spec.key {
        return of_key(key, spec);
    }
    let format = spec.format.as_ref().map(Text::to_string);
    let form = match (format.as_deref(), &spec.template) {
        (None, Some(template)) => {
            reject_unused(spec, &[("port", spec.port.is_some()), ("domain", spec.domain.is_some())])?;
            return Ok(Source::Template(template.clone()));
        }
        (Some(_), Some(_)) => {
            return Err(Diagnostic::fatal("format", "conflicts with 'template': set only one of them"));
        }
        (None, None) => {
            return Err(Diagnostic::missing(
                "format",
                format!(
                    "is missing: use one of {}, or set 'template', 'key' or 'prefix'",
                    FORMATS.join(", ")
                ),
            ));
        }
        (Some("prometheus"), None) if spec.service.is_some() && spec.port.is_none() => {
            Form::Prometheus { port: OWN_PORT }
        }
        (Some(name), None) => parse_form(name, spec.port, spec.domain.as_ref())?,
    };
    reject_unused(
        spec,
        &[
            ("port", spec.port.is_some() && !matches!(form, Form::Prometheus { .. })),
            ("domain", spec.domain.is_some() && !matches!(form, Form::Hosts { .. })),
        ],
    )?;
    Ok(Source::Format(form))
}

fn of_key(key: &Text, spec: &RawFile) -> Result<Source, Diagnostic> {
    if let Some(other) = setting_for_members(spec) {
        return Err(Diagnostic::fatal(
            other,
            "conflicts with 'key', whose value is the whole file: remove one of them",
        ));
    }
    match key.strip_prefix(b"/").unwrap_or(key) {
        [] => Err(Diagnostic::fatal("key", "must name a key of the store")),
        key => Ok(Source::Key(key.into())),
    }
}

fn of_prefix(prefix: &Text, spec: &RawFile) -> Result<Source, Diagnostic> {
    let of_one_file = [("key", spec.key.is_some()), ("in_place", spec.in_place == Some(true))];
    let of_one_file = of_one_file.into_iter().find_map(|(key, is_set)| is_set.then_some(key));
    if let Some(other) = of_one_file.or_else(|| setting_for_members(spec)) {
        return Err(Diagnostic::fatal(
            other,
            "conflicts with 'prefix', whose keys are whole files: remove one of them",
        ));
    }
    match prefix.to_string().trim_matches('/') {
        "" => Err(Diagnostic::fatal("prefix", "must name a prefix of the store, such as \"tls/\"")),
        name => Ok(Source::Prefix(format!("{name}/").into())),
    }
}

/// The first setting that only a format or a template can use.
fn setting_for_members(spec: &RawFile) -> Option<&'static str> {
    let others = [
        ("format", spec.format.is_some()),
        ("template", spec.template.is_some()),
        ("port", spec.port.is_some()),
        ("domain", spec.domain.is_some()),
        ("service", spec.service.is_some()),
        ("name", spec.name.is_some()),
        ("status", spec.status.is_some()),
        ("tags", !spec.tags.is_empty()),
        ("at_least", spec.at_least.is_some()),
        ("keep_last", spec.keep_last == Some(true)),
        ("probe_backends", spec.probe_backends == Some(true)),
    ];
    others.into_iter().find_map(|(key, is_set)| is_set.then_some(key))
}

/// The built-in format with this name.
pub fn parse_form(name: &str, port: Option<i64>, domain: Option<&Text>) -> Result<Form, Diagnostic> {
    match name {
        "hosts" => {
            let domain = domain.map(|domain| domain.to_string().trim_matches('.').to_lowercase());
            match domain {
                Some(domain) if !is_host_name(&domain) => {
                    Err(Diagnostic::fatal("domain", format!("'{domain}' is not a valid domain")))
                }
                domain => Ok(Form::Hosts { domain }),
            }
        }
        "prometheus" => {
            let port = port.ok_or_else(|| {
                Diagnostic::missing(
                    "port",
                    "is missing: set the port that Prometheus scrapes, such as 9100, or select a service",
                )
            })?;
            let port = u16::try_from(port).ok().filter(|port| *port > 0);
            Ok(Form::Prometheus {
                port: port.ok_or_else(|| Diagnostic::fatal("port", "must be between 1 and 65535"))?,
            })
        }
        "ansible" => Ok(Form::Ansible),
        "json" => Ok(Form::Json),
        other => {
            let meant = nearest(other, &FORMATS).map(|meant| format!("; did you mean {meant}?"));
            let all = FORMATS.join(", ");
            Err(Diagnostic::fatal(
                "format",
                format!(
                    "'{other}' is unknown{}",
                    meant.unwrap_or_else(|| format!(": valid formats are {all}"))
                ),
            ))
        }
    }
}

fn reject_unused(spec: &RawFile, keys: &[(&'static str, bool)]) -> Result<(), Diagnostic> {
    let unused = keys.iter().find(|(_, is_there)| *is_there);
    let what = spec.format.as_ref().map_or_else(|| "a template".to_owned(), Text::to_string);
    unused.map_or(Ok(()), |(key, _)| Err(Diagnostic::fatal(*key, format!("does not apply to {what}"))))
}

/// Expressions that choose the members.
fn chosen(spec: &RawFile, source: &Source) -> MemberFilter {
    let status = match spec.status.as_deref() {
        None | Some(b"") => match source {
            Source::Format(form) => form.usual_status().into(),
            Source::Template(_) | Source::Key(_) | Source::Prefix(_) => {
                Form::Template(Template::default()).usual_status().into()
            }
        },
        Some(status) if status == ANY.as_bytes() => Text::default(),
        Some(status) => status.into(),
    };
    MemberFilter {
        tags: spec.tags.iter().cloned().collect(),
        status,
        name: spec.name.clone().unwrap_or_default(),
    }
}

fn mode(text: &str) -> Result<u32, String> {
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777);
    mode.ok_or_else(|| format!("'{text}' is not a valid mode: write octal digits, like \"0644\""))
}

/// How one file is replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The file.
    pub path: PathBuf,
    /// Mode of a new file.
    pub mode: u32,
    /// Command that must accept the new contents; `{}` stands for the path of a file that holds them.
    pub check: Option<Text>,
}

impl Entry for RawFile {
    const LIST: &'static str = "files";
    const NOUN: &'static str = "generated file";
    const ID: &'static str = "path";

    fn id(&self) -> Option<Text> {
        let path: PathBuf =
            self.path.as_ref()?.components().filter(|part| *part != Component::CurDir).collect();
        Some(path.as_os_str().as_encoded_bytes().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts() -> RawFile {
        RawFile { path: Some("/etc/hosts".into()), format: Some("hosts".into()), ..RawFile::default() }
    }

    #[test]
    fn an_entry_has_defaults() {
        let rule = parse(&hosts()).expect("it is right");
        assert_eq!((rule.plan.mode, rule.at_least, rule.settle), (0o644, 1, Duration::from_secs(1)));
        assert_eq!(rule.source, Source::Format(Form::Hosts { domain: None }));
    }

    #[test]
    fn loaded_is_an_http_url_or_a_command_of_a_template() {
        let entry = |text: &str| RawFile { loaded: Some(text.into()), ..hosts() };
        for (text, expected) in [
            ("", "None"),
            ("http://127.0.0.1:8405/revision", "port: 8405"),
            ("curl -fsS http://127.0.0.1:8405/", "Command"),
            ("tcp://127.0.0.1:8405", "cannot return a revision"),
            ("ftp://127.0.0.1", "cannot return a revision"),
            ("http:/127.0.0.1", "cannot return a revision"),
            (" ", "cannot return a revision"),
            ("http://127.0.0.1:99999/", "has no valid host and port"),
        ] {
            let parsed = parse(&RawFile { format: None, template: Some("/t".into()), ..entry(text) });
            let found = parsed.map_or_else(|error| error.reason, |rule| format!("{:?}", rule.loaded));
            assert!(found.contains(expected), "{text}: {found}");
        }
        assert!(parse(&entry("true")).is_err_and(|error| error.reason.starts_with("needs a 'template'")));
    }

    #[test]
    fn prefix_ends_with_a_slash_and_excludes_other_sources() {
        let mirror = |prefix: &str| RawFile { format: None, prefix: Some(prefix.into()), ..hosts() };
        for prefix in ["tls", "tls/", "/tls/"] {
            let rule = parse(&mirror(prefix)).expect(prefix).mirrored_file("a");
            assert_eq!((rule.source, rule.plan.path), (Source::Key("tls/a".into()), "/etc/hosts/a".into()));
        }
        for (spec, key) in [
            (mirror("/"), "prefix"),
            (RawFile { key: Some("a".into()), ..mirror("tls") }, "key"),
            (RawFile { template: Some("/t".into()), ..mirror("tls") }, "template"),
            (RawFile { in_place: Some(true), ..mirror("tls") }, "in_place"),
            (RawFile { loaded: Some("true".into()), ..mirror("tls") }, "loaded"),
        ] {
            assert_eq!(parse(&spec).expect_err(key).key, key);
        }
    }

    #[test]
    fn faults_are_named_with_their_key() {
        let template = RawFile { format: None, template: Some("/t".into()), ..hosts() };
        for (spec, key, told) in [
            (RawFile::default(), "path", "must name a file"),
            (RawFile { path: Some("/".into()), ..hosts() }, "path", "must name a file"),
            (RawFile { format: None, ..hosts() }, "format", "is missing"),
            (RawFile { format: Some("host".into()), ..hosts() }, "format", "did you mean hosts?"),
            (RawFile { format: Some("yaml".into()), ..hosts() }, "format", "valid formats are hosts"),
            (RawFile { template: Some("/t".into()), ..hosts() }, "format", "conflicts with"),
            (RawFile { format: Some("prometheus".into()), ..hosts() }, "port", "is missing"),
            (RawFile { port: Some(1), ..hosts() }, "port", "does not apply to hosts"),
            (
                RawFile { domain: Some("lan".into()), ..template.clone() },
                "domain",
                "does not apply to a template",
            ),
            (RawFile { domain: Some("a b".into()), ..hosts() }, "domain", "is not a valid domain"),
            (RawFile { mode: Some("rw".into()), ..hosts() }, "mode", "octal"),
            (RawFile { mode: Some("4755".into()), ..hosts() }, "mode", "octal"),
            (RawFile { name: Some("(".into()), ..hosts() }, "tags", "compile"),
            (RawFile { at_least: Some(-1), ..hosts() }, "at_least", "negative"),
            (RawFile { status: Some("aliv".into()), ..hosts() }, "status", "matches no status"),
            (RawFile { settle_ns: Some(-1), ..hosts() }, "settle", "negative"),
        ] {
            let Diagnostic { key: found, reason: why, .. } = parse(&spec).expect_err(told);
            assert_eq!(found, key, "{why}");
            assert!(why.contains(told), "{why}");
        }
        assert!(
            parse(&RawFile { key: Some("a".into()), ..hosts() }).is_err_and(|error| error.key == "format")
        );
        let copy = RawFile { format: None, key: Some("a".into()), ..hosts() };
        for spec in [hosts(), copy] {
            let error =
                parse(&RawFile { probe_backends: Some(true), ..spec }).expect_err("it has no template");
            assert_eq!(error.key, "probe_backends");
        }
        let keep_last = |spec| RawFile { keep_last: Some(true), ..spec };
        assert!(parse(&keep_last(template)).is_ok_and(|rule| rule.keep_last));
        assert!(parse(&keep_last(hosts())).is_err_and(|error| error.key == "keep_last"));
    }
}
