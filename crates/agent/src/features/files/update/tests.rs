//! Updates on a disk in memory, for a program that the agent cannot observe. `cargo xtask sim files` searches the other cases.

use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use villein_config::entry::file::Plan;
use villein_model::io::FileOp;

/// Files, and a program that has read some of them.
#[derive(Clone, Debug, Default)]
struct World {
    files: BTreeMap<PathBuf, Vec<u8>>,
    read: BTreeMap<PathBuf, Vec<u8>>,
    commands: Vec<String>,
    /// Commands that fail, and files that cannot be rendered. `reload` fails only with new contents.
    refused: &'static str,
    /// Somebody changes the last file before it is replaced.
    concurrent_edit: Option<&'static str>,
    existing: Existing,
    /// The present contents at each render.
    seen: Vec<String>,
}

fn path(name: &str) -> PathBuf {
    Path::new("/d").join(name)
}

impl World {
    fn holding(files: &[(&str, &str)]) -> World {
        let files: BTreeMap<PathBuf, Vec<u8>> =
            files.iter().map(|(name, text)| (path(name), text.as_bytes().to_vec())).collect();
        World { read: files.clone(), files, ..World::default() }
    }

    /// Does up to `steps` steps of an update that writes `new` into each file.
    fn interrupt(&mut self, names: &[&str], new: &str, steps: usize) -> Option<Outcome> {
        let plan = |name: &&str| Plan { path: path(name), mode: 0o644, check: Some("check {}".into()) };
        let task =
            Task { reload: Some("reload".into()), purpose: Purpose::Follow, may_repair: true, log: "" };
        let mut update = Update::new(task, names.iter().map(plan).map(Target::new).collect());
        for _ in 0..steps {
            let event = self.perform(update.step(), names, new);
            update = match update.handle(Instant::ORIGIN, event, &mut Program::default()) {
                Decision::Continue(update) => update,
                Decision::End(outcome) => return Some(outcome),
            };
        }
        None
    }

    fn update(&mut self, names: &[&str], new: &str) -> Vec<Result<Change, String>> {
        let outcome = self.interrupt(names, new, 200).expect("it ends");
        outcome.files.into_iter().map(|file| file.change).collect()
    }

    fn refuses(&self, what: &str) -> bool {
        self.refused.split_whitespace().any(|word| what.contains(word))
    }

    fn perform(&mut self, step: Step<'_>, names: &[&str], new: &str) -> Event {
        let result = |is_refused| if is_refused { Err("no".to_owned()) } else { Ok(()) };
        match step {
            Step::Render { path, present, .. } => {
                self.seen.push(String::from_utf8_lossy(present.unwrap_or_default()).into_owned());
                let made = result(self.refuses(&format!("render{}", path.display())));
                let wanted =
                    made.map(|()| if new == "-" { Wanted::Absent } else { Wanted::Contents(new.into()) });
                Event::Rendered(Rendered { existing: self.existing, ..Rendered::new(wanted, 0o644) })
            }
            Step::Check(line) => {
                self.commands.push(String::from_utf8(line).unwrap());
                Event::Ran(result(self.refuses(self.commands.last().unwrap())))
            }
            Step::Reload(_) => {
                self.commands.push("reload".to_owned());
                let present = names.iter().filter_map(|name| self.files.get_key_value(&path(name)));
                let present: BTreeMap<_, _> =
                    present.map(|(path, text)| (path.clone(), text.clone())).collect();
                let is_refused =
                    self.refuses("reload") && present.values().any(|text| text == new.as_bytes());
                if !is_refused {
                    self.read = present;
                }
                Event::Ran(result(is_refused))
            }
            Step::File { path: file, op, .. } => {
                let is_last = file == path(names[names.len() - 1]) && matches!(op, FileOp::Replace { .. });
                if let Some(text) = self.concurrent_edit.take_if(|_| is_last) {
                    self.files.insert(file.clone(), text.into());
                }
                Event::File(Ok(self.work_on(file, op)))
            }
            Step::Observe => Event::Observed(Observation::default()),
            Step::Ask(_) | Step::Pause(_) => panic!("there is nothing to wait for"),
        }
    }

    fn work_on(&mut self, path: PathBuf, op: FileOp<'_>) -> Option<Vec<u8>> {
        let present = self.files.get(&path).cloned();
        match op {
            FileOp::Read => return present,
            FileOp::Replace { old, .. } if present.as_deref() != old.map(|old| old.0) => return present,
            FileOp::Keep(new) | FileOp::Replace { new, .. } => self.files.insert(path, new.0.to_vec()),
            FileOp::Remove => self.files.remove(&path),
            other => panic!("an update needs no {other:?}"),
        };
        None
    }

    /// The files without their directory, as `NAME=TEXT`.
    fn listing(&self) -> String {
        let listing = self.files.iter().map(|(path, text)| {
            format!("{}={}", path.file_name().unwrap_or_default().display(), String::from_utf8_lossy(text))
        });
        listing.collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn changed_file_is_checked_replaced_and_reloaded() {
    let mut world = World::holding(&[("f", "a")]);
    assert_eq!(world.update(&["f"], "b"), [Ok(Change::Written)]);
    assert_eq!(world.listing(), "f=b");
    assert_eq!(world.commands, ["check /d/.f.villein-new", "reload"]);

    assert_eq!(world.update(&["f"], "b"), [Ok(Change::None)]);
    assert_eq!(world.commands.len(), 2, "nothing is done when nothing has changed");
}

#[test]
fn failed_check_or_reload_leaves_the_old_file() {
    for (refused, commands) in [("check", 1), ("reload", 3)] {
        let mut world = World { refused, ..World::holding(&[("f", "a")]) };
        let why = world.update(&["f"], "b").remove(0).expect_err("it fails");
        assert!(why.starts_with(refused), "{why}");
        assert_eq!((world.listing().as_str(), &world.read), ("f=a", &world.files));
        assert_eq!(world.commands.len(), commands);
    }

    let mut world = World { refused: "reload", ..World::default() };
    assert!(world.update(&["f"], "b")[0].is_err());
    assert_eq!(world.listing(), "", "there was none before");
}

#[test]
fn files_of_one_program_are_one_change() {
    let names = ["f", "g", "h"];
    let mut world = World::holding(&[("f", "a"), ("g", "a"), ("h", "b")]);
    assert_eq!(world.update(&names, "b"), [Ok(Change::Written), Ok(Change::Written), Ok(Change::None)]);
    assert_eq!(world.commands, ["check /d/.f.villein-new", "check /d/.g.villein-new", "reload"]);

    world.refused = "reload";
    assert!(world.update(&names, "c").iter().all(Result::is_err));
    assert_eq!(world.listing(), "f=b g=b h=b");
}

#[test]
fn file_that_fails_by_itself_delays_no_other() {
    for refused in ["render/d/g", ".g.villein-new"] {
        let mut world = World { refused, ..World::holding(&[("f", "a"), ("g", "a"), ("h", "a")]) };
        let ends = world.update(&["f", "g", "h"], "b");
        assert_eq!(ends.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false, true]);
        assert_eq!((world.listing().as_str(), &world.read), ("f=b g=a h=b", &world.files));
    }
}

#[test]
fn concurrent_edit_is_rendered_again_and_loses_no_reload() {
    let mut world = World { concurrent_edit: Some("mine"), ..World::holding(&[("f", "a"), ("g", "a")]) };
    assert_eq!(world.update(&["f", "g"], "b"), [Ok(Change::Written), Ok(Change::Written)]);
    assert_eq!(world.seen, ["a", "a", "b", "mine"]);
    assert_eq!((world.listing().as_str(), &world.read), ("f=b g=b", &world.files));
}

#[test]
fn foreign_file_is_saved_once_and_an_edit_each_time() {
    for (existing, expected) in
        [(Existing::Foreign, ".f.before-villein=mine f=c"), (Existing::Edited, ".f.villein-edited=b f=c")]
    {
        let mut world = World { existing, ..World::holding(&[("f", "mine")]) };
        let outcome = world.interrupt(&["f"], "b", 99).expect("it ends");
        let (who, copy) = outcome.files[0].saved.clone().expect("there is a copy");
        assert_eq!((who, &*world.files[&copy]), (existing, &b"mine"[..]));

        world.update(&["f"], "c");
        assert_eq!(world.listing(), expected);
    }
}

#[test]
fn restoration_keeps_an_edit_instead_of_an_obsolete_backup() {
    for backup in ["ANCIENT", "00000000-0 file\nANCIENT", ""] {
        let mut world = World { refused: "reload", ..World::holding(&[("f", "mine")]) };
        world.files.insert(path(".f.villein-old"), backup.into());
        assert!(world.update(&["f"], "b")[0].is_err());
        assert_eq!(world.listing(), "f=mine", "{backup}");
    }

    let mut world = World { refused: "reload", ..World::holding(&[("f", "")]) };
    assert!(world.update(&["f"], "b")[0].is_err());
    assert_eq!(world.listing(), "f=", "an empty file is a file");
}

#[test]
fn backup_of_an_earlier_release_is_restored() {
    let mut world = World { refused: "reload", ..World::holding(&[("f", "b")]) };
    world.files.insert(path(".f.villein-old"), "71beeff9-1 file\na".into());
    assert!(world.update(&["f"], "b")[0].is_err());
    assert_eq!(world.listing(), "f=a");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// An agent may end at any moment. The next one brings the files and their program together.
    #[test]
    fn interrupted_updates_are_completed_by_the_next(
        updates in prop::collection::vec(
            (0_usize..32, "[bce-]", prop::sample::select(vec!["", "check", "reload", "render/d/g", ".f."])),
            0..4,
        ),
    ) {
        let mut world = World::holding(&[("f", "a"), ("g", "a")]);
        for (steps, new, refused) in updates {
            world.refused = refused;
            world.interrupt(&["f", "g"], &new, steps);
        }
        world.refused = "";
        prop_assert!(world.update(&["f", "g"], "e").iter().all(Result::is_ok));
        // A draft stays until the next check overwrites it.
        world.files.retain(|path, _| path.extension().is_none_or(|extension| extension != "villein-new"));
        prop_assert_eq!(world.listing(), "f=e g=e");
        prop_assert_eq!(world.read, world.files);
    }
}
