//! Which files Compose reads now, and which it read when it created a container.

use std::path::{Path, PathBuf};

use villein_model::remedy::argument;

use super::container::Container;

/// Without `-f` and `COMPOSE_FILE`, Compose reads the first of each of these lists that exists.
pub(super) const MAIN: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
pub(super) const OVERRIDES: [&str; 4] =
    ["compose.override.yml", OVERRIDE, "docker-compose.override.yml", "docker-compose.override.yaml"];

/// What `publish` writes: the first if Compose reads the default files and the user has no override file.
pub(super) const OVERRIDE: &str = "compose.override.yaml";
pub(super) const SEPARATE: &str = "compose.villein.yaml";

/// Who has chosen some files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Flags,
    Variable,
    Default,
}

/// The files of one option of Compose.
#[derive(Debug)]
pub(super) struct Selection {
    pub(super) names: Vec<String>,
    pub(super) source: Source,
}

#[derive(Debug)]
pub(super) struct Files {
    /// What their names are relative to.
    pub(super) dir: PathBuf,
    pub(super) compose: Selection,
    pub(super) env: Selection,
    /// What stands between two names in `COMPOSE_FILE`.
    pub(super) separator: String,
}

pub(super) fn first_in(dir: &Path, names: [&'static str; 4]) -> Option<&'static str> {
    names.into_iter().find(|name| dir.join(name).exists())
}

impl Selection {
    pub(super) fn new(
        flags: Vec<String>,
        variable: &str,
        separator: &str,
        default: &[Option<&str>],
    ) -> Selection {
        let (names, source) = match () {
            () if !flags.is_empty() => (flags, Source::Flags),
            () if !variable.is_empty() => {
                (variable.split(separator).map(str::to_owned).collect(), Source::Variable)
            }
            () => (default.iter().flatten().map(|name| (*name).to_owned()).collect(), Source::Default),
        };
        Selection { names, source }
    }

    /// The flags that select them.
    pub(super) fn flags(&self, flag: &str) -> String {
        self.names
            .iter()
            .map(|name| format!("{flag} {}", argument(name.as_bytes())))
            .collect::<Vec<_>>()
            .join(" ")
    }
}

impl Files {
    /// Whether the user's flags leave out what `publish` has written.
    pub(super) fn omits_separate(&self) -> bool {
        let Selection { names, source } = &self.compose;
        *source == Source::Flags
            && self.dir.join(SEPARATE).exists()
            && !names.iter().any(|name| name.ends_with(SEPARATE))
    }

    /// The flags with which a container was created, if it had a file that is not read now. Flags of the user are final.
    pub(super) fn lacking_for(&self, container: &Container) -> Option<String> {
        let real = |name: &str| self.dir.join(name).canonicalize().unwrap_or_else(|_| self.dir.join(name));
        let mut flags = Vec::new();
        for (now, label, flag) in [
            (&self.compose, "project.config_files", "-f"),
            (&self.env, "project.environment_file", "--env-file"),
        ] {
            let names = container.label(label).split(',').filter(|path| !path.is_empty());
            let mut then =
                Selection { names: names.map(|path| self.relative(path, container)).collect(), ..*now };
            let is_read = |name: &String| now.names.iter().any(|known| real(known) == real(name));
            if now.source == Source::Flags || then.names.iter().all(is_read) {
                continue;
            }
            if flag == "-f"
                && self.dir.join(SEPARATE).exists()
                && !then.names.iter().any(|name| name == SEPARATE)
            {
                then.names.push(SEPARATE.to_owned());
            }
            flags.push(then.flags(flag));
        }
        (!flags.is_empty()).then(|| flags.join(" "))
    }

    /// Each release may have a directory of its own, with the same names in it.
    fn relative(&self, path: &str, container: &Container) -> String {
        let (path, first) = (Path::new(path), self.compose.names.first().map(Path::new));
        let moved = || {
            let within = path.strip_prefix(container.label("project.working_dir")).ok()?;
            Some(first?.parent()?.join(within))
        };
        let below = path.strip_prefix(&self.dir).ok().map(Path::to_owned);
        below.or_else(moved).unwrap_or_else(|| path.to_owned()).display().to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn files_of_a_container_must_still_be_read() {
        for (variable, dir, compose, env, expected) in [
            ("", "/p/2", "/p/2/c", "", None),
            ("c:d", "/p/2", "/p/2/c", "/p/2/.env", None),
            ("c:d", "/p/1", "/p/1/c,/p/1/d", "", None),
            ("", "/p/1", "/p/1/c,/p/1/d e", "", Some(r"-f c -f d\ e")),
            ("", "/p/2/prod", "/p/2/prod/c", "/etc/e", Some("-f prod/c --env-file /etc/e")),
        ] {
            let labels = json!({
                "com.docker.compose.project.working_dir": dir, "com.docker.compose.project.config_files": compose,
                "com.docker.compose.project.environment_file": env,
            });
            let container =
                serde_json::from_value(json!({"Config": {"Labels": labels}})).expect("it is valid");
            let [compose, env] = [(variable, "c"), ("", ".env")]
                .map(|(set, default)| Selection::new(Vec::new(), set, ":", &[Some(default)]));
            let files = Files { dir: "/p/2".into(), compose, env, separator: String::new() };
            assert_eq!(files.lacking_for(&container).as_deref(), expected);
        }
    }
}
